//! Stuck turns: they have called another agent and can't be finished. They are stored and listed until a
//! fixed program finishes them, or an operator ends them. The part of the called agent takes effect once.

use crate::turns::whereabouts::{home_of, until_settled};
use afdg_agent::{
    AgentError, AgentRef, NativeHost, async_trait,
    host::{AgentHost, Turn, TurnFailure, TurnOutput, TurnView, TypeDescription},
};
use afdg_dev_grid::DevGrid;
use afdg_example_bank::v1::{Balance, DepositRequest, GetBalanceRequest, TransferRequest, TransferResponse};
use afdg_proto::pb::{
    admin::{
        DeadLetter, ListDeadLettersRequest, SettleDeadLettersRequest, dead_letters_client::DeadLettersClient,
        settle_dead_letters_request::Action,
    },
    v1::{AttachRequest, SendRequest, attach_request, grid_client::GridClient},
};
use afdg_tests::{
    client::Client,
    grid,
    relay::{
        self,
        v1::{Errand, KeepRequest, Kept, Marks, ReadRequest, errand::Way},
    },
    until,
};
use anyhow::{Context, Result};
use parking_lot::Mutex;
use prost::Message;
use std::{collections::BTreeMap, sync::Arc};
use tempfile::TempDir;
use tonic::Status;
use tonic_types::StatusExt;

/// Bugs in the program that all nodes run, by the key of the agent whose turns have them.
#[derive(Clone, Default)]
struct Defects(Arc<Mutex<BTreeMap<String, Defect>>>);

#[derive(Clone, Copy)]
struct Defect {
    kind: Kind,
    /// Number of turns that had the bug.
    seen: u32,
}

#[derive(Clone, Copy, PartialEq)]
enum Kind {
    /// Panics at the end of the turn.
    Panics,
    /// Refuses at the end of the turn.
    Refuses,
    /// Panics in the first run, and makes no calls in later runs.
    Forgets,
}

impl Defects {
    fn plant(&self, key: &str, kind: Kind) {
        self.all().insert(key.to_owned(), Defect { kind, seen: 0 });
    }

    fn mend(&self) {
        self.all().clear();
    }

    fn seen(&self, key: &str) -> u32 {
        self.all().get(key).map_or(0, |defect| defect.seen)
    }

    fn all(&self) -> parking_lot::MutexGuard<'_, BTreeMap<String, Defect>> {
        self.0.lock()
    }
}

struct Host {
    agents: NativeHost,
    defects: Defects,
}

#[async_trait]
impl AgentHost for Host {
    fn types(&self) -> Vec<TypeDescription> {
        self.agents.types()
    }

    async fn run(&self, mut turn: Turn, view: Arc<dyn TurnView>) -> Result<TurnOutput, TurnFailure> {
        let (key, calls) = (turn.agent.key().to_owned(), ["Transfer", "Keep"].contains(&&*turn.method));
        let found = self.defects.all().get_mut(&key).filter(|_| calls).map(|defect| {
            defect.seen += 1;
            *defect
        });
        let forgets = found.is_some_and(|defect| defect.kind == Kind::Forgets && defect.seen > 1);
        if forgets {
            let request = KeepRequest::decode(turn.request).expect("only a relay forgets");
            turn.request = KeepRequest { errands: Vec::new(), ..request }.encode_to_vec().into();
        }
        let output = self.agents.run(turn, view).await?;
        match found.map(|defect| defect.kind) {
            Some(Kind::Refuses) => Ok(TurnOutput {
                reply: Err(AgentError::refused("NOT_NOW", "a defect")),
                writes: Vec::new(),
                sends: Vec::new(),
                schedules: Vec::new(),
                records: Vec::new(),
                suspension: None,
            }),
            Some(Kind::Forgets) if forgets => Ok(output),
            Some(_) => panic!("a defect"),
            None => Ok(output),
        }
    }
}

async fn start(defects: &Defects) -> Result<(DevGrid, Client, TempDir)> {
    let agents = NativeHost::new()
        .with(afdg_example_bank::account())
        .with(afdg_example_counter::counter())
        .with(relay::relay());
    let host = Host { agents, defects: defects.clone() };
    let (grid, folder) = grid(|options| {
        options.agents = Arc::new(host);
        options.size.regions = Some(1);
    })
    .await?;
    let client = Client::connect(&grid.endpoint()).await?;
    Ok((grid, client, folder))
}

fn reason(status: &Status) -> String {
    status.get_details_error_info().map(|info| info.reason).unwrap_or_default()
}

async fn listed(client: &Client, stuck: bool) -> Result<Vec<DeadLetter>> {
    let request = ListDeadLettersRequest { stuck, ..ListDeadLettersRequest::default() };
    Ok(DeadLettersClient::new(client.channel()).list_dead_letters(request).await?.into_inner().letters)
}

pub async fn stuck_turns(client: &Client) -> Result<Vec<DeadLetter>> {
    listed(client, true).await
}

/// Retries or drops stuck turns or dead letters.
pub async fn settle(client: &Client, names: Vec<String>, action: Action) -> Result<u32> {
    let request = SettleDeadLettersRequest {
        names,
        action: action.into(),
        actor: "ann".to_owned(),
        reason: "a test".to_owned(),
        ..Default::default()
    };
    let mut client = DeadLettersClient::new(client.channel());
    Ok(client.settle_dead_letters(request).await?.into_inner().settled)
}

fn calls(letter: &DeadLetter) -> Vec<(&str, &str, &str)> {
    letter.calls.iter().map(|call| (&*call.callee, &*call.method, &*call.end)).collect()
}

async fn balance(client: &Client, account: &str) -> Result<i64, Status> {
    let request = GetBalanceRequest { account: account.to_owned() };
    Ok(client.call::<_, Balance>("/bank.v1.Account/GetBalance", request).await?.cents)
}

async fn deposit(client: &Client, account: &str, cents: i64) -> Result<Balance, Status> {
    let request = DepositRequest { account: account.to_owned(), cents };
    client.call("/bank.v1.Account/Deposit", request).await
}

/// Transfers 30 cents from alice to bob.
async fn transfer(client: &Client, key: &str) -> Result<TransferResponse, Status> {
    let request = TransferRequest { from: "alice".to_owned(), to: "bob".to_owned(), cents: 30 };
    client.call_once("/bank.v1.Account/Transfer", request, key).await
}

async fn send(client: &Client, agent: &str, method: &str, request: &impl Message) -> Result<String> {
    let request = SendRequest {
        agent: agent.to_owned(),
        method: method.to_owned(),
        request: request.encode_to_vec().into(),
        ..SendRequest::default()
    };
    Ok(GridClient::new(client.channel()).send(request).await?.into_inner().message_id)
}

#[tokio::test(flavor = "multi_thread")]
async fn a_transfer_that_panics_after_its_call_is_kept_until_a_program_or_a_person_ends_it() -> Result<()> {
    let defects = Defects::default();
    let (mut grid, client, _folder) = start(&defects).await?;
    let home = home_of(&client, &AgentRef::new("bank.v1.Account", "alice")?).await?;
    until_settled(&grid, &home).await?;
    deposit(&client, "alice", 100).await?;

    defects.plant("alice", Kind::Panics);
    let stuck = transfer(&client, "first").await.unwrap_err();
    assert_eq!(reason(&stuck), "TURN_STUCK", "{stuck:?}");
    assert!(defects.seen("alice") > 1, "a panic may pass, so the turn runs again");
    // Committed data can be read. Other calls fail immediately with the reason, and sends wait.
    assert_eq!((balance(&client, "alice").await?, balance(&client, "bob").await?), (100, 30));
    let refused = deposit(&client, "alice", 1).await.unwrap_err();
    assert_eq!(reason(&refused), "AGENT_STUCK", "{refused:?}");
    let waits = DepositRequest { account: "alice".to_owned(), cents: 5 };
    send(&client, "bank.v1.Account/alice", "Deposit", &waits).await?;
    let turns = stuck_turns(&client).await?;
    let [turn] = &turns[..] else { panic!("{turns:?}") };
    assert_eq!((&*turn.agent, &*turn.reason), ("bank.v1.Account/alice", "HANDLER_PANICKED"));
    assert_eq!(calls(turn), [("bank.v1.Account/bob", "Deposit", "answered")]);

    // The next leader runs the turn again, and can't finish it either.
    let seen = defects.seen("alice");
    grid.stop_node(&home.preferred).await?;
    until("the next leader has given up", async || {
        let refused = deposit(&client, "alice", 1).await.err();
        Ok(defects.seen("alice") > seen && refused.is_some_and(|refused| reason(&refused) == "AGENT_STUCK"))
    })
    .await?;
    assert_eq!(stuck_turns(&client).await?.len(), 1);

    defects.mend();
    settle(&client, vec![turn.name.clone()], Action::Retry).await?;
    assert_eq!(transfer(&client, "first").await?, TransferResponse { from_cents: 70, to_cents: 30 });
    until("what was sent meanwhile", async || Ok(balance(&client, "alice").await? == 75)).await?;
    assert_eq!((balance(&client, "bob").await?, stuck_turns(&client).await?), (30, Vec::new()));

    defects.plant("alice", Kind::Panics);
    assert_eq!(reason(&transfer(&client, "second").await.unwrap_err()), "TURN_STUCK");
    let names = stuck_turns(&client).await?.into_iter().map(|turn| turn.name).collect();
    assert_eq!(settle(&client, names, Action::Drop).await?, 1);
    assert_eq!(reason(&transfer(&client, "second").await.unwrap_err()), "TURN_ABANDONED");
    assert_eq!(deposit(&client, "alice", 1).await?.cents, 76);
    assert_eq!((balance(&client, "bob").await?, stuck_turns(&client).await?), (60, Vec::new()));
    grid.stop().await;
    Ok(())
}

async fn marks(client: &Client, relay: &str) -> Result<Vec<String>> {
    let request = ReadRequest { relay: relay.to_owned() };
    Ok(client.call::<_, Marks>("/relay.v1.Relay/Read", request).await?.marks)
}

/// Waits until the send is a dead letter whose last attempt failed for this reason.
async fn given_up(client: &Client, why: &str) -> Result<DeadLetter> {
    let mut found = None;
    until(&format!("a dead letter of {why}"), async || {
        found = listed(client, false).await?.into_iter().find(|letter| letter.reason == why);
        Ok(found.is_some())
    })
    .await?;
    found.context("there is one")
}

/// Waits for the relay's final answer to a message.
async fn kept(client: &Client, relay: &str, id: String) -> Result<Kept> {
    let message = Some(attach_request::Message::MessageId(id));
    let attach =
        AttachRequest { agent: format!("relay.v1.Relay/{relay}"), message, ..AttachRequest::default() };
    let answer = GridClient::new(client.channel()).attach(attach).await?.into_inner();
    Ok(Kept::decode(answer.response)?)
}

fn call(to: &str, errands: Vec<Errand>) -> Errand {
    let (way, to, mark) = (Way::Call.into(), to.to_owned(), "called".to_owned());
    Errand { way, to, mark, errands, ..Errand::default() }
}

#[tokio::test(flavor = "multi_thread")]
async fn no_attempt_of_a_send_repeats_what_an_earlier_one_has_called() -> Result<()> {
    let defects = Defects::default();
    let (grid, client, _folder) = start(&defects).await?;
    let errands = vec![call("b", Vec::new())];
    let request = KeepRequest { mark: "own".to_owned(), errands, ..KeepRequest::default() };

    defects.plant("a", Kind::Panics);
    let id = send(&client, "relay.v1.Relay/a", "Keep", &request).await?;
    let letter = given_up(&client, "HANDLER_PANICKED").await?;
    assert_eq!((letter.attempts, defects.seen("a")), (5, 5));
    let failure = kept(&client, "a", id.clone()).await.unwrap_err().downcast::<Status>()?;
    assert!(failure.message().ends_with("the effects of its calls and actions remain"), "{failure:?}");
    assert!(failure.get_details_error_info().is_some_and(|info| info.metadata["changed_others"] == "true"));
    assert_eq!(calls(&letter), [("relay.v1.Relay/b", "Keep", "answered")]);

    // Effects aren't repeated after a refusal, either.
    defects.plant("a", Kind::Refuses);
    assert_eq!(settle(&client, vec![letter.name], Action::Retry).await?, 1);
    let letter = given_up(&client, "NOT_NOW").await?;
    assert_eq!(defects.seen("a"), 5);
    assert_eq!(calls(&letter), [("relay.v1.Relay/b", "Keep", "answered")]);

    defects.mend();
    assert_eq!(settle(&client, vec![letter.name], Action::Retry).await?, 1);
    assert_eq!(kept(&client, "a", id).await?, Kept { marks: 1, called: vec![1] });
    assert_eq!(
        (marks(&client, "a").await?, marks(&client, "b").await?),
        (vec!["own".to_owned()], vec!["called".to_owned()])
    );
    grid.stop().await;
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn an_agent_that_refuses_after_it_has_changed_others_is_not_asked_again() -> Result<()> {
    let defects = Defects::default();
    let (grid, client, _folder) = start(&defects).await?;
    let errands = vec![call("b", vec![call("c", Vec::new())])];
    let request = KeepRequest { errands, ..KeepRequest::default() };

    defects.plant("b", Kind::Refuses);
    send(&client, "relay.v1.Relay/a", "Keep", &request).await?;
    let letter = given_up(&client, "NOT_NOW").await?;
    assert_eq!((letter.attempts, defects.seen("b")), (5, 1));
    assert_eq!(calls(&letter), [("relay.v1.Relay/b", "Keep", "refused in part")]);
    assert_eq!(marks(&client, "c").await?, ["called"]);
    assert!(marks(&client, "a").await?.is_empty() && marks(&client, "b").await?.is_empty());
    grid.stop().await;
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn a_turn_that_leaves_out_a_call_when_it_is_run_again_is_stuck() -> Result<()> {
    let defects = Defects::default();
    let (grid, client, _folder) = start(&defects).await?;
    let (relay, errands) = ("a".to_owned(), vec![call("b", Vec::new())]);
    let request = KeepRequest { relay, errands, ..KeepRequest::default() };

    defects.plant("a", Kind::Forgets);
    let keep = async || client.call_once::<_, Kept>("/relay.v1.Relay/Keep", request.clone(), "key").await;
    assert_eq!(reason(&keep().await.unwrap_err()), "TURN_STUCK");
    let turns = stuck_turns(&client).await?;
    let [turn] = &turns[..] else { panic!("{turns:?}") };
    assert!(turn.error.contains("did not call relay.v1.Relay/b/Keep"), "{}", turn.error);

    defects.mend();
    settle(&client, vec![turn.name.clone()], Action::Retry).await?;
    assert_eq!(keep().await?, Kept { marks: 1, called: vec![1] });
    assert_eq!((marks(&client, "a").await?.len(), marks(&client, "b").await?.len()), (1, 1));
    grid.stop().await;
    Ok(())
}
