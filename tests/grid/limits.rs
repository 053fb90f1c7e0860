//! Limits of agent types that are changed while the grid runs, and handlers that use up resources. Such
//! handlers may affect their own agents, but no others.

use afdg_agent::{AgentError, Context, NativeHost, async_trait};
use afdg_dev_grid::{DevGrid, DevGridOptions};
use afdg_example_counter::v1::{
    AddManyRequest, AddManyResponse, AddRequest, Count, CounterAgent, FanoutAgent, GetRequest, counter_agent,
    fanout_agent,
};
use afdg_proto::{
    pb::admin::{
        CreateTopicRequest, DeleteAgentsRequest, DeleteAgentsResponse, GetStatusRequest,
        SetTypeLimitsRequest, TypeLimit, cluster_client::ClusterClient, topics_client::TopicsClient,
    },
    status::to_call_error,
};
use afdg_tests::{PATIENCE, client::Client, cluster::Cluster, eventually, grid, until};
use afdg_types::{CallError, GridError, Reason};
use anyhow::{Result, ensure};
use futures::future::join_all;
use std::{
    collections::HashMap,
    sync::{
        Arc,
        atomic::{AtomicBool, AtomicU64, Ordering::SeqCst},
    },
    time::Duration,
};
use tokio::{
    io::{AsyncReadExt, AsyncWriteExt},
    net::TcpStream,
    time::{Instant, sleep},
};
use tonic::{Request, Status};

const TYPE: &str = "counter.v1.Fanout";

/// Instructions for a handler, in place of the number to add.
const LOOPS: i64 = -1;
const PANICS: i64 = -2;
const PUSHES: i64 = -3;
const COUNTS: i64 = -4;
const ADDS: i64 = -5;
const CLEARS: i64 = -6;

/// Follows the instruction in each request. Values from 0 are the duration of the turn in milliseconds.
#[derive(Clone, Default)]
struct Greedy {
    /// Ends the loops.
    stop: Arc<AtomicBool>,
    looping: Arc<AtomicU64>,
    running: Arc<AtomicU64>,
    most_running: Arc<AtomicU64>,
}

#[async_trait]
impl FanoutAgent for Greedy {
    async fn add_many(
        &self,
        ctx: &mut Context,
        request: AddManyRequest,
    ) -> Result<AddManyResponse, AgentError> {
        let sum = match request.delta {
            LOOPS => {
                self.looping.fetch_add(1, SeqCst);
                while !self.stop.load(SeqCst) {
                    std::hint::spin_loop();
                    std::thread::yield_now();
                }
                0
            }
            PANICS => panic!("as it was told"),
            PUSHES => loop {
                ctx.entity("pushed").push(&"x".repeat(1_000)).await?;
            },
            COUNTS => ctx.entity("pushed").len().await? as i64,
            ADDS => {
                ctx.entity("pushed").push(&"x".repeat(1_000)).await?;
                ctx.entity("pushed").len().await? as i64
            }
            CLEARS => {
                ctx.entity("pushed").clear().await?;
                0
            }
            ms => {
                let running = self.running.fetch_add(1, SeqCst) + 1;
                self.most_running.fetch_max(running, SeqCst);
                sleep(Duration::from_millis(ms.unsigned_abs())).await;
                self.running.fetch_sub(1, SeqCst);
                0
            }
        };
        Ok(AddManyResponse { sum })
    }
}

/// Ends all loops, however a test ends. Otherwise, the runtime would wait for them.
struct StopsLoops(Arc<AtomicBool>);

impl Drop for StopsLoops {
    fn drop(&mut self) {
        self.0.store(true, SeqCst);
    }
}

fn host(greedy: &Greedy) -> Arc<NativeHost> {
    Arc::new(NativeHost::new().with(afdg_example_counter::counter()).with(fanout_agent(greedy.clone())))
}

async fn tell(client: &Client, key: &str, what: i64) -> Result<i64, GridError> {
    let mut request =
        Request::new(AddManyRequest { fanout: key.to_owned(), counters: Vec::new(), delta: what });
    request.set_timeout(PATIENCE);
    let answer: Result<AddManyResponse, Status> = client.request("/counter.v1.Fanout/AddMany", request).await;
    answer.map(|answer| answer.sum).map_err(|status| match to_call_error(&status) {
        CallError::Grid(error) => error,
        CallError::Agent(error) => GridError::new(Reason::Internal, error.message),
    })
}

async fn set(client: &Client, set: &[(&str, u64)], reset: &[&str]) -> Result<Vec<TypeLimit>, Status> {
    set_of(client, TYPE, set, reset).await
}

async fn set_of(
    client: &Client,
    agent_type: &str,
    set: &[(&str, u64)],
    reset: &[&str],
) -> Result<Vec<TypeLimit>, Status> {
    let request = SetTypeLimitsRequest {
        r#type: agent_type.to_owned(),
        set: set.iter().map(|(name, value)| ((*name).to_owned(), *value)).collect::<HashMap<_, _>>(),
        reset: reset.iter().map(|name| (*name).to_owned()).collect(),
        actor: "a test".to_owned(),
        reason: "to see what holds".to_owned(),
    };
    let response = ClusterClient::new(client.channel()).set_type_limits(request).await?;
    Ok(response.into_inner().limits)
}

#[tokio::test(flavor = "multi_thread", worker_threads = 3)]
async fn handlers_that_loop_panic_or_write_without_end_hurt_their_own_agents_only() -> Result<()> {
    let greedy = Greedy::default();
    let _stops = StopsLoops(Arc::clone(&greedy.stop));
    let (grid, _folder) = grid(|options| options.agents = host(&greedy)).await?;
    let client = Client::connect(&grid.endpoint()).await?;
    // These come before the short limit, because printing a backtrace or filling a turn can take longer.
    let panicked = tell(&client, "panics", PANICS).await.unwrap_err();
    assert_eq!(panicked.reason, Reason::HandlerPanicked);
    let too_large = tell(&client, "pushes", PUSHES).await.unwrap_err();
    assert_eq!(too_large.reason, Reason::TurnTooLarge, "{too_large:?}");
    assert_eq!(tell(&client, "pushes", COUNTS).await?, 0, "the agent is as it was");

    set(&client, &[("turn_ms_max", 300)], &[]).await?;
    let is_short = || async {
        let began = Instant::now();
        let failed = tell(&client, "slow", 2_000).await.is_err();
        Ok(failed && began.elapsed() < Duration::from_millis(1_900))
    };
    until("a turn of 2 s is given up", is_short).await?;

    // Start more loops than there are threads, in different agents.
    let loops: Vec<_> = (0..16)
        .map(|number| {
            let client = client.clone();
            tokio::spawn(async move { tell(&client, &format!("loops-{number}"), LOOPS).await })
        })
        .collect();
    until("handlers loop", || async { Ok(greedy.looping.load(SeqCst) >= 4) }).await?;
    for number in 0..50 {
        let add = AddRequest { counter: format!("c-{number}"), delta: 1 };
        let mut request = Request::new(add);
        request.set_timeout(PATIENCE);
        let count: Count = client.request("/counter.v1.Counter/Add", request).await?;
        assert_eq!(count.value, 1);
    }
    let mut timed_out = 0;
    for looped in loops {
        let error = looped.await?.unwrap_err();
        assert_eq!(error.reason, Reason::HandlerTimedOut, "{error:?}");
        timed_out += 1;
    }
    assert_eq!(timed_out, 16, "each caller is told");
    // The agents accept other messages as soon as threads are free. The loops have no further effect.
    greedy.stop.store(true, SeqCst);
    for number in 0..16 {
        let key = format!("loops-{number}");
        until("the agent goes on", || async { Ok(tell(&client, &key, 0).await.is_ok()) }).await?;
    }
    grid.stop().await;
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 3)]
async fn a_full_disk_refuses_what_needs_space_and_takes_reads_and_deletions() -> Result<()> {
    let greedy = Greedy::default();
    let (first, folder) = grid(|options| options.agents = host(&greedy)).await?;
    let client = Client::connect(&first.endpoint()).await?;
    assert_eq!(tell(&client, "a", ADDS).await?, 1);
    first.stop().await;

    let full = |options: &mut DevGridOptions| {
        options.agents = host(&greedy);
        options.data = Some(folder.path().to_owned());
        options.disk_reserve_bytes = Some(u64::MAX);
    };
    let (second, _folder) = grid(full).await?;
    let client = Client::connect(&second.endpoint()).await?;
    until("the nodes have looked at their disks", || async {
        Ok(tell(&client, "b", ADDS).await.is_err_and(|error| error.reason == Reason::DiskFull))
    })
    .await?;
    assert_eq!(tell(&client, "a", ADDS).await.unwrap_err().reason, Reason::DiskFull);
    assert_eq!(tell(&client, "a", COUNTS).await?, 1);
    assert_eq!(tell(&client, "a", CLEARS).await?, 0);
    assert_eq!(tell(&client, "a", COUNTS).await?, 0);
    // The agent has no data anymore, so its deletion frees nothing.
    let (agents, reason) = (vec![format!("{TYPE}/a")], "a test".to_owned());
    let delete = DeleteAgentsRequest { agents, actor: reason.clone(), reason, ..Default::default() };
    let deleted: DeleteAgentsResponse = client.call("/afdg.admin.v1.Agents/DeleteAgents", delete).await?;
    assert_eq!(deleted.failures, []);
    let status = ClusterClient::new(client.channel()).get_status(GetStatusRequest {}).await?.into_inner();
    assert!(status.nodes_short_of_disk > 0 && status.disk_free_bytes_min > 0, "{status:?}");
    second.stop().await;
    Ok(())
}

/// Reads of the agent `c` never end. The grid itself reads other agents when it starts.
struct LoopingReads(Arc<AtomicBool>);

#[async_trait]
impl CounterAgent for LoopingReads {
    async fn add(&self, _: &mut Context, request: AddRequest) -> Result<Count, AgentError> {
        Ok(Count { value: request.delta })
    }

    async fn get(&self, ctx: &mut Context, _: GetRequest) -> Result<Count, AgentError> {
        if ctx.key() == "slow" {
            tokio::time::sleep(Duration::from_secs(1)).await;
        }
        while ctx.key() == "c" && !self.0.load(SeqCst) {
            std::hint::spin_loop();
            std::thread::yield_now();
        }
        Ok(Count { value: 0 })
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 3)]
async fn a_read_that_loops_is_given_up_and_its_place_goes_to_others() -> Result<()> {
    const COUNTER: &str = "counter.v1.Counter";
    let stop = Arc::<AtomicBool>::default();
    let _stops = StopsLoops(Arc::clone(&stop));
    let host = NativeHost::new().with(counter_agent(LoopingReads(stop)));
    let (grid, _folder) = grid(|options| {
        options.agents = Arc::new(host);
        options.size.regions = Some(1);
    })
    .await?;
    let client = Client::connect(&grid.endpoint()).await?;
    set_of(&client, COUNTER, &[("turn_ms_max", 300), ("turns_concurrent_max", 1)], &[]).await?;
    let call = |counter: &'static str, method: &'static str| {
        let client = &client;
        async move {
            let mut request = Request::new(AddRequest { counter: counter.to_owned(), delta: 7 });
            request.set_timeout(PATIENCE);
            client.request::<_, Count>(method, request).await
        }
    };
    // The region learns of the limits a moment later, and of both at once.
    eventually(async || match call("slow", "/counter.v1.Counter/Get").await {
        Ok(_) => anyhow::bail!("the turn has no limit yet"),
        Err(status) => match to_call_error(&status) {
            CallError::Grid(error) if error.reason == Reason::HandlerTimedOut => Ok(()),
            _ => Err(status.into()),
        },
    })
    .await?;
    let status = call("c", "/counter.v1.Counter/Get").await.unwrap_err();
    let CallError::Grid(error) = to_call_error(&status) else { anyhow::bail!("{status}") };
    assert_eq!(error.reason, Reason::HandlerTimedOut, "{error:?}");
    assert_eq!(call("c", "/counter.v1.Counter/Add").await?.value, 7, "the one place is free again");
    grid.stop().await;
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn limits_are_set_and_given_back_while_the_grid_runs() -> Result<()> {
    let greedy = Greedy::default();
    let (grid, _folder) = grid(|options| options.agents = host(&greedy)).await?;
    let client = Client::connect(&grid.endpoint()).await?;

    // Invalid limits are refused, and nothing is changed.
    for (name, value, part) in [
        ("turns_max", 1, "there is no limit 'turns_max'"),
        ("turn_ms_max", 0, "turn_ms_max can be 1 to 60000"),
    ] {
        let refused = set(&client, &[(name, value)], &[]).await.unwrap_err();
        assert!(refused.message().contains(part), "{}", refused.message());
    }
    let shown = set(&client, &[("turns_per_second_max", 5)], &[]).await?;
    let rate = shown.iter().find(|limit| limit.name == "turns_per_second_max").unwrap();
    assert_eq!((rate.value, rate.default, rate.set), (5, 0, true));
    assert_eq!(shown.iter().filter(|limit| limit.set).count(), 1);
    let end = Instant::now() + PATIENCE;
    let refused = loop {
        if let Err(refused) = tell(&client, "fast", 0).await {
            break refused;
        }
        ensure!(Instant::now() < end, "never: a message past the rate is refused");
    };
    assert_eq!(refused.reason, Reason::Overloaded);
    assert_eq!(refused.metadata["limit"], "turns_per_second_max");
    assert!((1..=200).contains(&refused.retry_after_ms.unwrap_or(0)), "{refused:?}");
    let count: Count =
        client.call("/counter.v1.Counter/Add", AddRequest { counter: "c".into(), delta: 1 }).await?;
    assert_eq!(count.value, 1, "another type is let in");

    set(&client, &[("turns_concurrent_max", 1)], &["turns_per_second_max"]).await?;
    // Until the nodes receive the limit, turns run concurrently. Then each region runs one at a time.
    let most_at_once = || {
        let (client, greedy) = (&client, &greedy);
        async move {
            greedy.most_running.store(0, SeqCst);
            // All agents are in one slot, and therefore in one region.
            let calls = (0..8).map(|number| {
                let client = client.clone();
                tokio::spawn(async move { tell(&client, &format!("{{one}}-{number}"), 20).await })
            });
            let mut all = true;
            for call in calls.collect::<Vec<_>>() {
                all &= call.await?.is_ok();
            }
            Ok(all && greedy.most_running.load(SeqCst) == 1)
        }
    };
    until("turns run one at a time", most_at_once).await?;

    set(&client, &[("mailbox_messages_max", 2)], &["turns_concurrent_max"]).await?;
    let is_full = || {
        let client = &client;
        async move {
            let calls = (0..8).map(|_| {
                let client = client.clone();
                tokio::spawn(async move { tell(&client, "full", 50).await })
            });
            let mut refused = Vec::new();
            for call in calls.collect::<Vec<_>>() {
                refused.extend(call.await?.err());
            }
            let of_mailbox = |error: &GridError| {
                error.metadata.get("limit").is_some_and(|limit| limit == "mailbox_messages_max")
            };
            ensure!(refused.iter().all(of_mailbox), "{refused:?}");
            // One message is running and two are waiting.
            Ok(refused.len() == 5)
        }
    };
    until("a full mailbox takes no more", is_full).await?;
    let shown = set(&client, &[], &["mailbox_messages_max"]).await?;
    assert!(shown.iter().all(|limit| !limit.set));
    grid.stop().await;
    Ok(())
}

/// Returns how many messages all regions together have refused because of a limit.
async fn refused_in_regions(grid: &DevGrid) -> Result<u64> {
    let mut sum = 0;
    for address in grid.health_addresses().into_values() {
        let mut stream = TcpStream::connect(address).await?;
        let request = format!("GET /metrics HTTP/1.1\r\nHost: {address}\r\nConnection: close\r\n\r\n");
        stream.write_all(request.as_bytes()).await?;
        let mut page = String::new();
        stream.read_to_string(&mut page).await?;
        ensure!(page.starts_with("HTTP/1.1 200"), "{page}");
        let lines = page.lines().filter(|line| line.starts_with("afdg_region_refused_messages_total{"));
        for line in lines {
            let value = line.rsplit(' ').next().unwrap_or_default();
            sum += value.parse::<u64>()?;
        }
    }
    Ok(sum)
}

#[tokio::test(flavor = "multi_thread")]
async fn a_region_hears_little_of_a_flood_past_its_rate_and_lets_in_as_much_as_ever() -> Result<()> {
    const PER_SECOND: u64 = 20;
    const REFUSED: u64 = 3_000;
    let (grid, _folder) = grid(|options| options.agents = host(&Greedy::default())).await?;
    let client = Client::connect(&grid.endpoint()).await?;
    set(&client, &[("turns_per_second_max", PER_SECOND)], &[]).await?;
    until("a message past the rate is refused", || async {
        // At the same time, because a busy machine handles fewer than `PER_SECOND` one after the other.
        let results = join_all((0..2 * PER_SECOND).map(|_| tell(&client, "one", 0))).await;
        Ok(results.iter().any(Result::is_err))
    })
    .await?;
    let (began, before) = (Instant::now(), refused_in_regions(&grid).await?);
    let (done, refused) = (Arc::<AtomicU64>::default(), Arc::<AtomicU64>::default());
    let callers: Vec<_> = (0..16)
        .map(|_| {
            let (client, done, refused) = (client.clone(), Arc::clone(&done), Arc::clone(&refused));
            tokio::spawn(async move {
                while refused.load(SeqCst) < REFUSED {
                    match tell(&client, "one", 0).await {
                        Ok(_) => done.fetch_add(1, SeqCst),
                        Err(error) => {
                            let text = format!("is at its limit turns_per_second_max = {PER_SECOND} in this");
                            ensure!(error.message.contains(&text), "{error:?}");
                            let pause_ms = error.retry_after_ms.unwrap_or(0);
                            ensure!((1..=1_000).contains(&pause_ms), "{error:?}");
                            refused.fetch_add(1, SeqCst)
                        }
                    };
                }
                Ok(())
            })
        })
        .collect();
    for caller in callers {
        caller.await??;
    }
    let seconds = began.elapsed().as_secs_f64();
    let (done, refused) = (done.load(SeqCst), refused.load(SeqCst));
    let heard = refused_in_regions(&grid).await? - before;
    ensure!(heard < refused / 5, "the region refused {heard} of {refused} itself, in {seconds} s");
    let places = seconds * PER_SECOND as f64;
    ensure!(done as f64 > 0.5 * places - 2.0, "{done} got in within {seconds} s");
    // After the pause, messages are admitted again.
    until("a message gets in", || async { Ok(tell(&client, "one", 0).await.is_ok()) }).await?;
    grid.stop().await;
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn of_a_type_whose_messages_wait_for_the_region_fewer_are_taken_on() -> Result<()> {
    // Many times the number of messages that three regions admit in any case with a limit of 1 ms.
    const AT_ONCE: usize = 3_200;
    let (grid, _folder) = grid(|options| options.agents = host(&Greedy::default())).await?;
    let client = Client::connect(&grid.endpoint()).await?;
    let flood = || async {
        let calls = (0..AT_ONCE).map(|number| {
            let (client, key) = (client.clone(), format!("one-{number}"));
            tokio::spawn(async move { tell(&client, &key, 0).await.err() })
        });
        let mut refusals = Vec::new();
        for call in calls.collect::<Vec<_>>() {
            refusals.extend(call.await?);
        }
        anyhow::Ok(refusals)
    };
    set(&client, &[("wait_ms_max", 1)], &[]).await?;
    until("some of many messages are refused", || async {
        let refusals = flood().await?;
        for error in &refusals {
            ensure!(error.message.contains("is at its limit wait_ms_max = 1 in this region"), "{error:?}");
            ensure!(error.retry_after_ms.is_some_and(|pause_ms| pause_ms > 0), "{error:?}");
        }
        ensure!(refusals.len() < AT_ONCE, "none got in");
        Ok(!refusals.is_empty())
    })
    .await?;
    set(&client, &[("wait_ms_max", 0)], &[]).await?;
    until("all get in, however long they wait", || async { Ok(flood().await?.is_empty()) }).await?;
    grid.stop().await;
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn a_default_cluster_has_the_limits_and_partitions_of_64_regions() -> Result<()> {
    let (grid, _folder) = grid(|options| {
        (options.agents, options.size.regions) = (host(&Greedy::default()), None);
    })
    .await?;
    let (client, cluster) = (Client::connect(&grid.endpoint()).await?, Cluster::new(&grid.endpoint())?);
    set(&client, &[("turns_per_second_max", 1)], &[]).await?;
    let is_refused_at = async |rates: &[u64]| {
        let results = join_all((0..200).map(|_| tell(&client, "one", 0))).await;
        let mut told =
            results.iter().filter_map(|result| result.as_ref().err()?.metadata.get(afdg_types::PER_SECOND));
        Ok(told.any(|told| rates.iter().any(|rate| *told == rate.to_string())))
    };
    until("a third of the slots has a third of the rate", || is_refused_at(&[21, 22])).await?;

    cluster.set("regions_per_node", 0).await?;
    for region in [2, 3] {
        cluster.merge(region, 1).await?;
    }
    until("the only region has the whole rate", || is_refused_at(&[64])).await?;
    let [name, actor, reason] = ["t", "a test", "a test"].map(str::to_owned);
    let request = CreateTopicRequest { name, actor, reason, ..Default::default() };
    let created = TopicsClient::new(client.channel()).create_topic(request).await?.into_inner();
    assert_eq!(created.topic.map(|topic| topic.partitions), Some(64));
    Ok(())
}
