//! `afdg bench --http`: calls with JSON on the HTTP port, compared with unary gRPC calls.
//!
//! HTTP/1.1 has a connection for each call in flight. HTTP/2 has one connection, and the same client library as gRPC.

use super::{
    BenchArgs, Plan, Transport,
    grid::Grid,
    http1,
    measurement::{ROUNDS, measure, report, sort_to_median, spread},
    one_run,
    recorder::{Recorder, Run, Window},
    unary::CALL_MS_MAX,
    workload::{self, COUNTER, Targets, WorkloadKind},
};
use crate::{
    arguments::{Format, IdentityArgs},
    client::transport_for,
    failure::tell,
    output::{Output, Table, grouped},
};
use anyhow::ensure;
use http::{Request, StatusCode, header::CONTENT_TYPE};
use serde::Serialize;
use std::{future::poll_fn, pin::Pin, time::Instant};
use tonic::{
    body::Body,
    codegen::{Body as _, Service},
    transport::Channel,
};

const IN_FLIGHT_DEFAULT: usize = 64;

/// The results, as printed.
#[derive(Serialize)]
struct Figures {
    workload: &'static str,
    in_flight: usize,
    /// Median of `http1_round_ratios`.
    http1_ratio: f64,
    /// Median of `http2_round_ratios`.
    http2_ratio: f64,
    /// The rate of calls over HTTP/1.1, divided by that over gRPC, in ascending order.
    http1_round_ratios: [f64; ROUNDS],
    /// The same for HTTP/2.
    http2_round_ratios: [f64; ROUNDS],
    grpc: Medians,
    http1: Medians,
    http2: Medians,
}

/// The medians of one protocol's runs.
#[derive(Serialize)]
struct Medians {
    rate_per_s: f64,
    extension_cpu_us_per_op: f64,
    client_cpu_us_per_op: f64,
}

/// Measures a new grid of processes, and prints the results. Fails at the first failed call.
pub async fn run(args: &BenchArgs, grid: &Grid, output: &mut Output) -> anyhow::Result<()> {
    let client = &grid.connect().await?;
    let plan = Plan {
        workload: args.workload.unwrap_or(WorkloadKind::Update),
        transport: Transport::Unary,
        in_flight: args.in_flight.unwrap_or(IN_FLIGHT_DEFAULT),
        baseline: None,
    };
    tell(format_args!("creating {} agents ...", grouped(args.agents)));
    workload::fill(client, COUNTER, args.agents).await?;
    let (mut grpc, mut json) = (Vec::new(), [Vec::new(), Vec::new()]);
    for round in 0..ROUNDS {
        // gRPC runs in the middle, so that it is a neighbour of both versions of HTTP.
        let (first, last) = (round % 2, 1 - round % 2);
        json[first].push(json_run(first == 1, &plan, args, grid).await?);
        grpc.push(report(one_run(client, &plan, args.agents, args, grid.servers()).await?)?);
        json[last].push(json_run(last == 1, &plan, args, grid).await?);
    }
    let [mut http1_round_ratios, mut http2_round_ratios] = json.each_ref().map(|runs| ratios(runs, &grpc));
    let figures = Figures {
        workload: plan.workload.name(),
        in_flight: plan.in_flight,
        http1_ratio: sort_to_median(&mut http1_round_ratios),
        http2_ratio: sort_to_median(&mut http2_round_ratios),
        http1_round_ratios,
        http2_round_ratios,
        grpc: Medians::of(&grpc),
        http1: Medians::of(&json[0]),
        http2: Medians::of(&json[1]),
    };
    if args.output.output == Format::Json {
        output.json_line(&figures)?;
    } else {
        output.table(&figures.table())?;
    }
    Ok(())
}

async fn json_run(is_http2: bool, plan: &Plan, args: &BenchArgs, grid: &Grid) -> anyhow::Result<Run> {
    let address = grid.http_address()?;
    let channel = if is_http2 {
        Some(transport_for(&format!("http://{address}"), &IdentityArgs::default())?.connect().await?)
    } else {
        None
    };
    let targets = Targets::of(plan.workload, args.agents, args.seed);
    let name = if is_http2 { "http/2" } else { "http/1.1" };
    measure(name, plan.in_flight as u64, args.seconds, grid.servers(), |worker, window| {
        let (channel, targets) = (channel.clone(), targets.for_worker(worker as usize));
        async move {
            let connection = match channel {
                Some(channel) => Connection::Http2(channel),
                None => Connection::Http1(http1::Connection::open(address).await?),
            };
            // A task for each caller, as with gRPC.
            tokio::spawn(caller(connection, targets, window)).await?
        }
    })
    .await
}

enum Connection {
    Http1(http1::Connection),
    Http2(Channel),
}

async fn caller(
    mut connection: Connection,
    mut targets: Targets,
    window: Window,
) -> anyhow::Result<Recorder> {
    let (mut recorder, path, mut sent) = (Recorder::new(window), targets.path()?, Instant::now());
    while sent < window.end {
        let json = targets.next_json();
        match &mut connection {
            Connection::Http1(connection) => connection.post(path.as_str(), &json, CALL_MS_MAX).await?,
            Connection::Http2(channel) => post_with_http2(channel, path.as_str(), json).await?,
        }
        let now = Instant::now();
        recorder.answered(sent, now);
        sent = now;
    }
    Ok(recorder)
}

async fn post_with_http2(channel: &mut Channel, path: &str, json: String) -> anyhow::Result<()> {
    let request = Request::post(path)
        .header(CONTENT_TYPE, "application/json")
        .header("connect-timeout-ms", CALL_MS_MAX)
        .body(Body::new(json))?;
    poll_fn(|cx| channel.poll_ready(cx)).await?;
    let response = channel.call(request).await?;
    let status = response.status();
    let (mut body, mut content) = (response.into_body(), Vec::<u8>::new());
    while let Some(frame) = poll_fn(|cx| Pin::new(&mut body).poll_frame(cx)).await {
        content.extend_from_slice(&frame?.into_data().unwrap_or_default());
    }
    ensure!(status == StatusCode::OK, "{status}: {}", String::from_utf8_lossy(&content));
    Ok(())
}

fn ratios(json: &[Run], grpc: &[Run]) -> [f64; ROUNDS] {
    std::array::from_fn(|round| json[round].rate_per_s / grpc[round].rate_per_s)
}

impl Medians {
    fn of(runs: &[Run]) -> Self {
        let median = |value: fn(&Run) -> f64| sort_to_median(&mut runs.iter().map(value).collect::<Vec<_>>());
        Self {
            rate_per_s: median(|run| run.rate_per_s),
            extension_cpu_us_per_op: median(|run| run.extension_cpu_us_per_op.unwrap_or(f64::NAN)),
            client_cpu_us_per_op: median(|run| run.client_cpu_us_per_op.unwrap_or(f64::NAN)),
        }
    }
}

impl Figures {
    fn table(&self) -> Table {
        let mut table = Table::new(&["MEASUREMENT", "#RESULT", "DETAILS"]);
        for (name, medians) in [("gRPC", &self.grpc), ("HTTP/1.1", &self.http1), ("HTTP/2", &self.http2)] {
            let (extension, client) = (medians.extension_cpu_us_per_op, medians.client_cpu_us_per_op);
            let cpu = format!("CPU per call: extension {extension:.1} us, client {client:.1} us");
            table.row([format!("{name} calls/s"), grouped(medians.rate_per_s.round() as u64), cpu]);
        }
        for (name, ratio, rounds) in [
            ("HTTP/1.1", self.http1_ratio, self.http1_round_ratios),
            ("HTTP/2", self.http2_ratio, self.http2_round_ratios),
        ] {
            table.row([format!("{name} / gRPC"), format!("{ratio:.2}"), spread(rounds)]);
        }
        table
    }
}
