//! `afdg bench --streams`: the delay of a change to many watchers, and the cost of idle streams.
//!
//! As with browsers, each stream has server-sent events on a connection of its own.

use super::{
    BenchArgs, cpu, grid::Grid, http1::Connection, measurement::sort_to_median, recorder::Window,
    subscriptions::SUBSCRIBER, workload,
};
use crate::{
    arguments::Format,
    client::{CallFailure, Client, Pipe},
    failure::tell,
    output::{Output, Table, grouped},
};
use afdg_example_counter::feed::v1::Addition;
use afdg_proto::pb::v1::CallRequest;
use afdg_runtime::OpenFiles;
use anyhow::{Context, ensure};
use futures::{StreamExt, TryStreamExt, stream::FuturesUnordered};
use prost::Message;
use rustix::process::{Resource, getrlimit};
use serde::Serialize;
use std::time::{Duration, Instant};

const WATCHERS: u64 = 1_000;
/// The key of their counter.
const WATCHED_KEY: &str = "watched";
/// Changes that are measured, and those before them.
const CHANGES: usize = 100;
const WARM_UP_CHANGES: usize = 5;
/// Pause before each change, in which the streams become idle.
const CHANGE_PAUSE: Duration = Duration::from_millis(50);
/// Time limit for a stream to open, and for a change to reach all streams.
const STALL_MAX: Duration = Duration::from_secs(60);
/// Streams that are opened at the same time.
const OPENING_MAX: usize = 64;
/// Connections that an extension must allow besides those of the streams.
const SPARE_CONNECTIONS: u64 = 16;

/// The results, as printed.
#[derive(Serialize)]
struct Figures {
    watchers: u64,
    #[serde(flatten)]
    delays: Delays,
    idle_streams: u64,
    idle_seconds: u64,
    /// The extension's resident memory before the first stream.
    empty_mib: f64,
    /// The same at the end of the idle time.
    idle_mib: f64,
    /// Its maximum until then.
    peak_mib: f64,
    /// CPU time of all servers, divided by the idle time.
    idle_cores: f64,
}

/// Times from the start of a call.
#[derive(Serialize)]
struct Delays {
    /// Until the last watcher has the change.
    delay_p50_ms: f64,
    delay_max_ms: f64,
    /// Until the caller has its response.
    update_p50_ms: f64,
}

/// Fails unless an extension can accept the connections of the measurement.
pub fn check_open_files(args: &BenchArgs) -> anyhow::Result<()> {
    // Raises the limit of this process. The extension inherits it, and gives 9/16 of it to the HTTP port.
    OpenFiles::of_process();
    let limit = getrlimit(Resource::Nofile).current.unwrap_or(u64::MAX);
    let needed = (args.agents + WATCHERS + SPARE_CONNECTIONS).div_ceil(9) * 16;
    ensure!(
        limit >= needed,
        "the streams need a limit of {needed} open files, but it is {limit}: raise it with 'ulimit -n', or lower --agents"
    );
    Ok(())
}

/// Measures a new grid of processes that hosts [`SUBSCRIBER`], and prints the results.
pub async fn run(args: &BenchArgs, grid: &Grid, output: &mut Output) -> anyhow::Result<()> {
    let (client, address, servers) = (&grid.connect().await?, grid.http_address()?, grid.servers());
    let extension = *servers.extension.first().context("the extension does not run")?;
    let empty_mib = memory_mib(extension, "VmRSS:")?;
    tell(format_args!("sending {CHANGES} changes to {} watchers ...", grouped(WATCHERS)));
    let delays = measure_delays(client, address).await?;

    tell(format_args!("opening a stream of each of {} agents ...", grouped(args.agents)));
    workload::fill(client, SUBSCRIBER, args.agents).await?;
    let mut idle = open_all(address, args.agents, workload::key).await?;
    await_value(&mut idle, 1).await?;
    tell(format_args!("leaving them idle for {} s ...", args.seconds));
    let window = Window::after(Duration::ZERO, Duration::from_secs(args.seconds));
    let used = cpu::over(window, servers).await?;
    let figures = Figures {
        watchers: WATCHERS,
        delays,
        idle_streams: args.agents,
        idle_seconds: args.seconds,
        empty_mib,
        idle_mib: memory_mib(extension, "VmRSS:")?,
        peak_mib: memory_mib(extension, "VmHWM:")?,
        idle_cores: used.server.unwrap_or_default().as_secs_f64() / args.seconds as f64,
    };
    // The memory only counts if all streams still work.
    workload::fill(client, SUBSCRIBER, args.agents).await?;
    await_value(&mut idle, 2).await?;
    if args.output.output == Format::Json {
        output.json_line(&figures)?;
    } else {
        output.table(&figures.table())?;
    }
    Ok(())
}

async fn measure_delays(client: &Client, address: &str) -> anyhow::Result<Delays> {
    let pipe = Pipe::new(client);
    let mut watchers = open_all(address, WATCHERS, |_| WATCHED_KEY.to_owned()).await?;
    await_value(&mut watchers, 0).await?;
    let (mut delays_ms, mut updates_ms) = (Vec::new(), Vec::new());
    for value in 1..=WARM_UP_CHANGES + CHANGES {
        let (seen, (sent, answered)) = tokio::try_join!(await_value(&mut watchers, value), change(&pipe))?;
        if value > WARM_UP_CHANGES {
            delays_ms.push(seen.duration_since(sent).as_secs_f64() * 1_000.0);
            updates_ms.push(answered.duration_since(sent).as_secs_f64() * 1_000.0);
        }
    }
    Ok(Delays {
        delay_p50_ms: sort_to_median(&mut delays_ms),
        delay_max_ms: delays_ms.iter().copied().fold(0.0, f64::max),
        update_p50_ms: sort_to_median(&mut updates_ms),
    })
}

/// Adds 1 to the watched counter after a pause. Returns the times of the call and of its response.
async fn change(pipe: &Pipe) -> anyhow::Result<(Instant, Instant)> {
    let call = CallRequest {
        agent: format!("{SUBSCRIBER}/{WATCHED_KEY}"),
        method: "Add".to_owned(),
        request: Addition { counter: WATCHED_KEY.to_owned(), delta: 1 }.encode_to_vec().into(),
        ..Default::default()
    };
    tokio::time::sleep(CHANGE_PAUSE).await;
    let sent = Instant::now();
    pipe.call(call).await.map_err(CallFailure::of_call_error).context("can't change the watched counter")?;
    Ok((sent, Instant::now()))
}

/// Opens `count` streams. `key_of` returns the counter of a stream's number.
async fn open_all(address: &str, count: u64, key_of: fn(u64) -> String) -> anyhow::Result<Vec<Connection>> {
    let streams = (0..count).map(|number| async move {
        let path = format!("/{SUBSCRIBER}/Watch?counter={}", key_of(number));
        let mut connection = Connection::open(address).await?;
        tokio::time::timeout(STALL_MAX, connection.watch(&path)).await??;
        anyhow::Ok(connection)
    });
    let opened = futures::stream::iter(streams).buffer_unordered(OPENING_MAX).try_collect::<Vec<_>>().await;
    opened.context("can't open a stream")
}

/// Reads the next event of each stream, which must have this value. Returns the time of the last one.
async fn await_value(streams: &mut [Connection], value: usize) -> anyhow::Result<Instant> {
    let expected = format!(r#"{{"value":"{value}"}}"#);
    let mut events: FuturesUnordered<_> = streams.iter_mut().map(Connection::next_event).collect();
    let all = async {
        while let Some(event) = events.next().await {
            let event = event?;
            ensure!(event == expected, "it has got {event}");
        }
        anyhow::Ok(Instant::now())
    };
    let seen = tokio::time::timeout(STALL_MAX, all).await.unwrap_or_else(|elapsed| Err(elapsed.into()));
    seen.with_context(|| format!("a stream has not got the value {value}"))
}

/// Returns a size in `/proc/PID/status`, see proc(5).
fn memory_mib(pid: u32, name: &str) -> anyhow::Result<f64> {
    let file = format!("/proc/{pid}/status");
    let status = std::fs::read_to_string(&file).with_context(|| format!("can't read {file}"))?;
    let line = status.lines().find_map(|line| line.strip_prefix(name));
    let kib = line.and_then(|line| line.trim_end_matches("kB").trim().parse::<f64>().ok());
    Ok(kib.with_context(|| format!("{file} has no line '{name}'; is the process still running?"))? / 1_024.0)
}

impl Figures {
    fn table(&self) -> Table {
        let Delays { delay_p50_ms, delay_max_ms, update_p50_ms } = self.delays;
        let mut table = Table::new(&["MEASUREMENT", "#RESULT", "DETAILS"]);
        table.row([
            format!("p50 ms to {} watchers", grouped(self.watchers)),
            format!("{delay_p50_ms:.1}"),
            format!("p50 of the update {update_p50_ms:.1} ms"),
        ]);
        table.row(["worst ms".to_owned(), format!("{delay_max_ms:.1}"), format!("of {CHANGES} changes")]);
        table.row([
            format!("MiB with {} idle streams", grouped(self.idle_streams)),
            format!("{:.0}", self.idle_mib),
            format!("extension: {:.0} without, peak {:.0}", self.empty_mib, self.peak_mib),
        ]);
        table.row([
            "cores with idle streams".to_owned(),
            format!("{:.2}", self.idle_cores),
            format!("all servers, for {} s", self.idle_seconds),
        ]);
        table
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_memory_of_a_running_process_is_found() {
        let own = std::process::id();
        assert!(memory_mib(own, "VmRSS:").unwrap() > 1.0);
        assert!(memory_mib(own, "Unknown:").is_err() && memory_mib(0, "VmRSS:").is_err());
    }
}
