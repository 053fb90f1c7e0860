//! Clients that leave, and handlers' timeouts. Only a call without a turn is cancelled: a turn that has begun is finished,
//! with all its calls.

use crate::turns::whereabouts::{Home, home_of, until_settled};
use afdg_agent::{AgentError, AgentRef, Context, NativeHost, async_trait};
use afdg_dev_grid::DevGrid;
use afdg_example_counter::v1::{
    AddManyRequest, AddManyResponse, AddRequest, Count, CounterCalls, FanoutAgent, FanoutCalls, GetRequest,
    fanout_agent,
};
use afdg_proto::pb::{
    admin::{ListBlockedAgentsRequest, agents_client::AgentsClient},
    v1::{CallRequest, PipeRequest, call_result, grid_client::GridClient, pipe_request},
};
use afdg_tests::{client::Client, grid, until};
use anyhow::{Context as _, Result};
use parking_lot::Mutex;
use prost::Message;
use std::{collections::BTreeMap, sync::Arc};
use tempfile::TempDir;
use tokio::{sync::watch, task::JoinHandle, time::Duration};
use tonic::{Request, Status};
use tonic_types::StatusExt;

const TYPE: &str = "counter.v1.Fanout";
/// Deadline of calls that wait for a door.
const LONG: Duration = Duration::from_secs(300);
/// Instructs a handler to call all given agents concurrently, with a time limit. An agent `x>y` is `x`, which calls `y`.
const ALL_WITHIN: i64 = 2;

/// State that the handlers on all nodes share with their test.
#[derive(Default)]
struct Board {
    /// Agents whose turns wait until their door is open.
    doors: BTreeMap<String, watch::Sender<bool>>,
    /// Events in the order in which they happened.
    log: Mutex<Vec<String>>,
}

impl Board {
    fn note(&self, what: String) {
        self.log.lock().push(what);
    }

    fn log(&self) -> Vec<String> {
        self.log.lock().clone()
    }

    fn open(&self, key: &str) {
        self.doors[key].send_replace(true);
    }
}

/// Adds to its own counter, and then calls the first of the given agents with the others.
struct Chained(Arc<Board>);

#[async_trait]
impl FanoutAgent for Chained {
    async fn add_many(
        &self,
        ctx: &mut Context,
        request: AddManyRequest,
    ) -> Result<AddManyResponse, AgentError> {
        let AddManyRequest { mut counters, delta, .. } = request;
        let (board, key) = (&self.0, ctx.key().to_owned());
        if counters.is_empty() {
            board.note(format!("{key} begins"));
            if let Some(door) = board.doors.get(&key) {
                let _ = door.subscribe().wait_for(|open| *open).await;
            }
            return Ok(AddManyResponse { sum: 1 });
        }
        if delta == ALL_WITHIN {
            let calls = counters.iter().map(|chain| {
                let chain: Vec<_> = chain.split('>').collect();
                FanoutCalls::add_many(chain[0], self::request(&chain, 0))
            });
            let answers = ctx.call_all_within(Duration::from_secs(3), calls.collect()).await;
            let told =
                answers.iter().map(|answer| answer.as_ref().map_or_else(|error| error.reason(), |_| "done"));
            board.note(format!("{key} hears {}", told.collect::<Vec<_>>().join(", ")));
            return Ok(AddManyResponse { sum: answers.iter().flatten().map(|answer| answer.sum).sum() });
        }
        let add = |what: String| CounterCalls::add(&what, AddRequest { delta: 1, ..Default::default() });
        ctx.call(add(format!("done-{key}"))).await?;
        let next = counters.remove(0);
        let rest = AddManyRequest { counters, delta, ..Default::default() };
        match ctx.call(FanoutCalls::add_many(&next, rest)).await {
            Ok(answer) => {
                board.note(format!("{key} hears an answer"));
                Ok(answer)
            }
            Err(error) => {
                board.note(format!("{key} hears {}", error.reason()));
                Err(error.into())
            }
        }
    }
}

struct Stage {
    grid: DevGrid,
    client: Client,
    board: Arc<Board>,
    _folder: TempDir,
}

impl Stage {
    /// Starts a grid in which each agent in `busy` runs a turn that ends when its door is opened.
    async fn with_busy(busy: &[&str]) -> Result<Self> {
        let doors = busy.iter().map(|key| ((*key).to_owned(), watch::Sender::new(false))).collect();
        let board = Arc::new(Board { doors, log: Mutex::default() });
        let fanout = fanout_agent(Chained(Arc::clone(&board)));
        let host = Arc::new(NativeHost::new().with(afdg_example_counter::counter()).with(fanout));
        let (grid, folder) = grid(|options| options.agents = host).await?;
        let client = Client::connect(&grid.endpoint()).await?;
        let stage = Self { grid, client, board, _folder: folder };
        // A turn that has made no call is lost if the leader changes. Wait until the preferred node leads.
        for key in busy {
            until_settled(&stage.grid, &stage.home(key).await?).await?;
            stage.call(&[key], 0, None);
            stage.heard(&format!("{key} begins")).await?;
        }
        Ok(stage)
    }

    /// Calls the first agent of a chain with the others. The deadline is [`LONG`].
    fn call(&self, chain: &[&str], delta: i64, key: Option<&str>) -> JoinHandle<Result<i64, Status>> {
        let mut request = Request::new(request(chain, delta));
        request.set_timeout(LONG);
        if let Some(key) = key.and_then(|key| key.parse().ok()) {
            request.metadata_mut().insert("afdg-idempotency-key", key);
        }
        let client = self.client.clone();
        tokio::spawn(async move {
            let answer: AddManyResponse = client.request("/counter.v1.Fanout/AddMany", request).await?;
            Ok(answer.sum)
        })
    }

    /// Waits until `count` agents wait for the next agent in their chain, and not for a counter.
    async fn blocked(&self, count: usize) -> Result<()> {
        until(&format!("{count} agents wait"), async || {
            let request = ListBlockedAgentsRequest::default();
            let found = AgentsClient::new(self.client.channel()).list_blocked_agents(request).await?;
            let calls = found.into_inner().agents.into_iter().filter_map(|agent| agent.turn?.calls.pop());
            let methods: Vec<_> = calls.map(|call| call.method).collect();
            Ok(methods.len() == count && methods.iter().all(|method| method == "AddMany"))
        })
        .await
    }

    async fn heard(&self, what: &str) -> Result<()> {
        until(what, async || Ok(self.board.log().iter().any(|line| line == what))).await
    }

    /// Returns the events so far, except for the starts of turns.
    fn log(&self) -> Vec<String> {
        self.board.log().into_iter().filter(|line| !line.ends_with(" begins")).collect()
    }

    fn begun(&self, key: &str) -> usize {
        let line = format!("{key} begins");
        self.board.log().iter().filter(|known| **known == line).count()
    }

    async fn count(&self, counter: &str) -> Result<i64> {
        let request = GetRequest { counter: counter.to_owned() };
        Ok(self.client.call::<_, Count>("/counter.v1.Counter/Get", request).await?.value)
    }

    async fn home(&self, key: &str) -> Result<Home> {
        home_of(&self.client, &AgentRef::new(TYPE, key)?).await
    }

    /// Returns an agent whose region prefers other leaders than `homes`.
    async fn led_elsewhere(&self, prefix: &str, homes: &[&Home]) -> Result<String> {
        for number in 0..1_000 {
            let key = format!("{prefix}{number}");
            let home = self.home(&key).await?;
            if homes.iter().all(|other| other.preferred != home.preferred) {
                return Ok(key);
            }
        }
        anyhow::bail!("there is no region elsewhere than {homes:?}")
    }

    /// Opens the door of a busy agent, and checks that no cancelled call to it has run.
    async fn ran_once(&self, key: &str) -> Result<()> {
        self.board.open(key);
        assert_eq!(self.call(&[key], 0, None).await??, 1);
        assert_eq!(self.begun(key), 2, "{:?}", self.board.log());
        Ok(())
    }
}

fn request(chain: &[&str], delta: i64) -> AddManyRequest {
    let counters = chain[1..].iter().map(|key| (*key).to_owned()).collect();
    AddManyRequest { fanout: chain[0].to_owned(), counters, delta }
}

fn grid_call(chain: &[&str], key: &str, timeout: Duration) -> CallRequest {
    CallRequest {
        agent: format!("{TYPE}/{}", chain[0]),
        method: "AddMany".to_owned(),
        request: request(chain, 0).encode_to_vec().into(),
        idempotency_key: key.to_owned(),
        timeout_ms: timeout.as_millis() as u64,
        ..CallRequest::default()
    }
}

fn reason_of(status: &Status) -> String {
    status.get_details_error_info().map(|info| info.reason).unwrap_or_default()
}

/// Makes a call whose own timeout passes while `busy` has its turn. This takes longer than the grid needs to notice that
/// a client has left.
async fn outwait(stage: &Stage, busy: &str) -> Result<()> {
    assert_eq!(stage.call(&["timer", busy], ALL_WITHIN, None).await??, 0);
    Ok(())
}

const FINISHED: [&str; 4] =
    ["timer hears CALL_CANCELLED", "c hears an answer", "b hears an answer", "a hears an answer"];

#[tokio::test(flavor = "multi_thread")]
async fn a_chain_is_finished_after_its_deadline_and_its_key_returns_the_result() -> Result<()> {
    const CHAIN: [&str; 4] = ["a", "b", "c", "d"];
    let stage = Stage::with_busy(&["d"]).await?;
    let mut grid = GridClient::new(stage.client.channel());
    // Only the grid has this deadline. The transport has none.
    let late = grid.call(grid_call(&CHAIN, "late", Duration::from_secs(4))).await.unwrap_err();
    assert_eq!(reason_of(&late), "DEADLINE_OUTCOME_UNKNOWN", "{late:?}");
    outwait(&stage, "d").await?;
    stage.board.open("d");
    stage.heard("a hears an answer").await?;
    grid.call(grid_call(&CHAIN, "late", LONG)).await?;
    assert_eq!(stage.log(), FINISHED);
    for done in ["done-a", "done-b", "done-c"] {
        assert_eq!(stage.count(done).await?, 1, "{done}");
    }
    stage.grid.stop().await;
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn a_client_that_leaves_loses_only_a_message_without_a_turn() -> Result<()> {
    let stage = Stage::with_busy(&["d"]).await?;
    let caller = stage.call(&["a", "b", "c", "d"], 0, None);
    stage.blocked(3).await?;
    let behind = stage.call(&["a"], 0, None);
    outwait(&stage, "d").await?;
    caller.abort();
    behind.abort();
    outwait(&stage, "d").await?;
    stage.board.open("d");
    assert_eq!(stage.call(&["a"], 0, None).await??, 1);
    assert_eq!(stage.log()[1..], FINISHED);
    assert_eq!(stage.begun("a"), 1, "the message behind the chain has not run");
    stage.grid.stop().await;
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn a_waiting_message_stays_while_another_client_waits_under_its_key() -> Result<()> {
    let stage = Stage::with_busy(&["d"]).await?;
    let first = stage.call(&["d"], 0, Some("shared"));
    let neighbour = neighbour_of("d", &stage).await?;
    // Both requests go to the same region. Once the second one is answered, the first one has arrived there.
    let requests = [grid_call(&["d"], "shared", LONG), grid_call(&[&neighbour], "", LONG)];
    let requests = (1..)
        .zip(requests)
        .map(|(id, call)| PipeRequest { id, message: Some(pipe_request::Message::Call(call)) });
    let requests = futures::StreamExt::chain(
        futures::stream::iter(requests.collect::<Vec<_>>()),
        futures::stream::pending(),
    );
    let mut answers = GridClient::new(stage.client.channel()).pipe(requests).await?.into_inner();
    assert_eq!(answers.message().await?.context("the neighbour answers")?.id, 2);
    first.abort();
    outwait(&stage, "d").await?;

    stage.board.open("d");
    let answer = answers.message().await?.context("the second caller is answered")?;
    assert_eq!(answer.id, 1);
    let result = answer.result.and_then(|result| result.result);
    assert!(matches!(result, Some(call_result::Result::Response(_))), "{result:?}");
    stage.grid.stop().await;
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn a_time_for_calls_side_by_side_returns_what_is_done_and_cuts_the_rest() -> Result<()> {
    let stage = Stage::with_busy(&["d"]).await?;
    let call = stage.call(&["a", "x", "d", "y"], ALL_WITHIN, Some("within"));
    assert_eq!(call.await??, 2);
    assert_eq!(stage.log(), ["a hears done, CALL_CANCELLED, done"]);
    stage.ran_once("d").await?;
    // A cancelled call stays cancelled.
    let again = stage.call(&["a", "x", "d", "y"], ALL_WITHIN, Some("within"));
    assert_eq!(again.await??, 2);
    assert_eq!((stage.begun("x"), stage.begun("d"), stage.begun("y")), (1, 2, 1));
    stage.grid.stop().await;
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn a_handlers_timeout_does_not_cancel_the_calls_of_the_agent_that_it_has_called() -> Result<()> {
    let stage = Stage::with_busy(&["d"]).await?;
    let call = stage.call(&["a", "b>d"], ALL_WITHIN, None);
    stage.blocked(2).await?;
    outwait(&stage, "d").await?;
    outwait(&stage, "d").await?;
    stage.board.open("d");
    assert_eq!(call.await??, 1);
    assert_eq!(stage.log()[2..], ["b hears an answer", "a hears done"]);
    stage.grid.stop().await;
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn an_error_that_a_handler_passes_on_tells_of_the_handlers_other_effects() -> Result<()> {
    let stage = Stage::with_busy(&[]).await?;
    let refused = stage.call(&["a", "b", "a"], 0, None).await?.unwrap_err();
    let details = refused.get_details_error_info().context("there are no details")?;
    assert_eq!((&*details.reason, &*details.metadata["changed_others"]), ("CALL_CYCLE", "true"));
    assert_eq!(refused.message().matches("has had other effects before").count(), 1, "{refused:?}");
    assert!(!refused.message().contains("no effect"), "{refused:?}");
    stage.grid.stop().await;
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn a_chain_without_a_client_is_finished_past_a_leader_that_changed() -> Result<()> {
    let mut stage = Stage::with_busy(&["d"]).await?;
    let busy = stage.home("d").await?;
    let lost = stage.led_elsewhere("b", &[&busy]).await?;
    let of_lost = stage.home(&lost).await?;
    let (first, third) =
        (stage.led_elsewhere("a", &[&of_lost]).await?, stage.led_elsewhere("c", &[&of_lost]).await?);
    for home in [&busy, &of_lost, &stage.home(&first).await?, &stage.home(&third).await?] {
        until_settled(&stage.grid, home).await?;
    }
    let caller = stage.call(&[&first, &lost, &third, "d"], 0, None);
    stage.blocked(3).await?;
    caller.abort();
    stage.grid.stop_node(&of_lost.preferred).await?;
    // The next leader repeats the turn in the middle of the chain, which then waits for the same call.
    stage.blocked(3).await?;
    stage.board.open("d");
    let heard = |key: &str| format!("{key} hears an answer");
    stage.heard(&heard(&first)).await?;
    assert_eq!(stage.log(), [heard(&third), heard(&lost), heard(&first)]);
    for key in [&first, &lost, &third] {
        assert_eq!(stage.count(&format!("done-{key}")).await?, 1, "{key}");
    }
    stage.grid.stop().await;
    Ok(())
}

/// Returns another agent in the same region.
async fn neighbour_of(key: &str, stage: &Stage) -> Result<String> {
    let home = stage.home(key).await?;
    for number in 0..1_000 {
        let neighbour = format!("n{number}");
        if stage.home(&neighbour).await?.region == home.region {
            return Ok(neighbour);
        }
    }
    anyhow::bail!("{key} is alone in region {}", home.region)
}
