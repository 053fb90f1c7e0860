//! A handler that makes another call when it is run again, because it depends on data from outside its
//! context. The other call has no effect, and the turn is stuck until a program makes the first call again.

use crate::turns::{
    stuck::{settle, stuck_turns},
    whereabouts::{Home, home_of, until_settled},
};
use afdg_agent::{AgentError, AgentRef, Context, NativeHost, async_trait};
use afdg_example_counter::v1::{
    AddManyRequest, AddManyResponse, AddRequest, Count, CounterCalls, FanoutAgent, GetRequest, fanout_agent,
};
use afdg_proto::pb::admin::settle_dead_letters_request::Action;
use afdg_tests::{
    PATIENCE,
    client::{Client, with_key},
    grid, until,
};
use anyhow::{Context as _, Result};
use parking_lot::Mutex;
use std::{
    collections::BTreeMap,
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering},
    },
};
use tokio::{
    sync::watch,
    time::{Duration, timeout},
};
use tonic::Status;
use tonic_types::StatusExt;

const FANOUT: &str = "counter.v1.Fanout";
const DEADLINE: Duration = Duration::from_secs(120);
/// Values of `delta` that select what differs in later runs.
const SAME: i64 = 1;
const REQUEST: i64 = 2;
const METHOD: i64 = 3;
const AGENT: i64 = 4;

/// Adds 10 to its first counter. The first run never ends. Later runs do the same, or something else.
struct Fickle {
    /// Number of runs by agent key. All nodes share it, although a handler must not depend on such data.
    runs: Mutex<BTreeMap<String, u32>>,
    /// Number of first runs that have made their call.
    called: watch::Sender<usize>,
    /// Once it is set, all runs do the same as the first one.
    mended: Arc<AtomicBool>,
}

#[async_trait]
impl FanoutAgent for Fickle {
    async fn add_many(
        &self,
        ctx: &mut Context,
        request: AddManyRequest,
    ) -> Result<AddManyResponse, AgentError> {
        let run = {
            let mut runs = self.runs.lock();
            let run = runs.entry(ctx.key().to_owned()).or_default();
            *run += 1;
            *run
        };
        let [first, second] = &request.counters[..] else {
            return Err(AgentError::refused("COUNTERS", "two counters are needed"));
        };
        let add = |key: &str, delta: i64| CounterCalls::add(key, AddRequest { delta, ..Default::default() });
        let again = run > 1 && !self.mended.load(Ordering::Relaxed);
        let value = match request.delta {
            REQUEST if again => ctx.call(add(first, 20)).await?.value,
            METHOD if again => ctx.call(CounterCalls::get(first, GetRequest::default())).await?.value,
            AGENT if again => ctx.call(add(second, 10)).await?.value,
            _ => ctx.call(add(first, 10)).await?.value,
        };
        if run == 1 {
            self.called.send_modify(|called| *called += 1);
            std::future::pending::<()>().await;
        }
        Ok(AddManyResponse { sum: value })
    }
}

/// Returns `count` keys of an agent type whose homes meet a condition.
async fn keys(
    client: &Client,
    agent_type: &str,
    count: usize,
    fits: impl Fn(&Home) -> bool,
) -> Result<Vec<String>> {
    let mut keys = Vec::new();
    for number in 0..10_000 {
        let key = format!("k{number}");
        if fits(&home_of(client, &AgentRef::new(agent_type, &key)?).await?) {
            keys.push(key);
        }
        if keys.len() == count {
            return Ok(keys);
        }
    }
    anyhow::bail!("there are only {keys:?}")
}

async fn value(client: &Client, counter: &str) -> Result<i64> {
    let get = GetRequest { counter: counter.to_owned() };
    Ok(client.call::<_, Count>("/counter.v1.Counter/Get", get).await?.value)
}

async fn run(client: Client, fanout: String, counters: [String; 2], delta: i64) -> Result<i64, Status> {
    let request = AddManyRequest { fanout, counters: counters.to_vec(), delta };
    let mut request = with_key(request, "once")?;
    request.set_timeout(DEADLINE);
    let answer: AddManyResponse = client.request("/counter.v1.Fanout/AddMany", request).await?;
    Ok(answer.sum)
}

#[tokio::test(flavor = "multi_thread")]
async fn a_turn_that_is_run_again_and_calls_otherwise_is_stuck_until_it_calls_as_before() -> Result<()> {
    let mended = Arc::new(AtomicBool::new(false));
    let fickle =
        Fickle { runs: Mutex::default(), called: watch::Sender::new(0), mended: Arc::clone(&mended) };
    let mut called = fickle.called.subscribe();
    let host = NativeHost::new().with(afdg_example_counter::counter()).with(fanout_agent(fickle));
    let (mut grid, _folder) = grid(|options| {
        options.agents = Arc::new(host);
        options.size.regions = Some(3);
    })
    .await?;
    let client = Client::connect(&grid.endpoint()).await?;
    let home = home_of(&client, &AgentRef::new(FANOUT, "k0")?).await?;
    until_settled(&grid, &home).await?;
    let fanouts = keys(&client, FANOUT, 4, |found| *found == home).await?;
    // The counters are in two other regions, whose leaders don't stop. A call to the other counter therefore
    // goes to another region.
    let counters = "counter.v1.Counter";
    let is_elsewhere = |found: &Home| found.region != home.region && found.preferred != home.preferred;
    let some = keys(&client, counters, 1, is_elsewhere).await?;
    let region = home_of(&client, &AgentRef::new(counters, &some[0])?).await?.region;
    let first = keys(&client, counters, 4, |found| found.region == region).await?;
    let second = keys(&client, counters, 4, |found| is_elsewhere(found) && found.region != region).await?;

    let ways = [SAME, REQUEST, METHOD, AGENT];
    let turns = ways.iter().enumerate().map(|(place, way)| {
        let counters = [first[place].clone(), second[place].clone()];
        tokio::spawn(run(client.clone(), fanouts[place].clone(), counters, *way))
    });
    let turns: Vec<_> = turns.collect();
    timeout(PATIENCE, called.wait_for(|called| *called == ways.len())).await??;
    grid.stop_node(&home.preferred).await?;

    for (place, (turn, way)) in turns.into_iter().zip(ways).enumerate() {
        let answer = turn.await?;
        if way == SAME {
            assert_eq!(answer?, 10);
            continue;
        }
        let stuck = answer.unwrap_err();
        let info = stuck.get_details_error_info().context("an error has its facts")?;
        let reasons = (&*info.reason, info.metadata.get("stuck_reason").map(String::as_str));
        assert_eq!(reasons, ("TURN_STUCK", Some("ID_REUSED")), "{stuck:?}");
        let whose = format!("on {FANOUT}/{}", fanouts[place]);
        for part in ["call or send number 1 of the turn of message", &*whose, "its Context only"] {
            assert!(stuck.message().contains(part), "{stuck:?}");
        }
        let differs = match way {
            REQUEST => "what differs: request",
            METHOD => "what differs: method",
            _ => "what differs: agent, request; it called an agent of slot",
        };
        assert!(stuck.message().contains(differs), "{stuck:?}");
        // A repeat of the message gets the same error.
        let counters = [first[place].clone(), second[place].clone()];
        let again = run(client.clone(), fanouts[place].clone(), counters, way).await.unwrap_err();
        assert_eq!(again.message(), stuck.message());
    }
    // The first call took effect once, whatever later runs did.
    for place in 0..ways.len() {
        until("the counters can be read", async || Ok(value(&client, &second[place]).await.is_ok())).await?;
        assert_eq!((value(&client, &first[place]).await?, value(&client, &second[place]).await?), (10, 0));
    }

    mended.store(true, Ordering::Relaxed);
    let names = stuck_turns(&client).await?.into_iter().map(|turn| turn.name).collect();
    settle(&client, names, Action::Retry).await?;
    for (place, way) in ways.into_iter().enumerate() {
        let counters = [first[place].clone(), second[place].clone()];
        assert_eq!(run(client.clone(), fanouts[place].clone(), counters, way).await?, 10);
        assert_eq!((value(&client, &first[place]).await?, value(&client, &second[place]).await?), (10, 0));
    }
    grid.stop().await;
    Ok(())
}
