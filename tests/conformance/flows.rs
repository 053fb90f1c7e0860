//! The workflows of `tests/e2e/workers/programs/flows.py`, in Rust.

use crate::rust_v1::*;
use afdg_agent::{
    Action, AgentError, AgentType, Call, Context, NamedPromise, RetryPolicy, Signal, Tasks, async_trait,
};
use std::time::Duration;
use tokio::{
    io::{AsyncReadExt, AsyncWriteExt},
    net::TcpStream,
};

const LONG: Duration = Duration::from_secs(600);
const READY: NamedPromise<i64> = NamedPromise::new("ready");
const NUMBERS: Signal<i64> = Signal::new("numbers");
/// Selects the code of the workflow `changing`: `old`, `broken` or `patched`.
const CODE_VARIABLE: &str = "FLOWS_CODE";

type Names = Result<Vec<String>, AgentError>;

pub fn types() -> [AgentType; 2] {
    [releasing_agent(Flows), holding_agent(Flows)]
        .map(|agent_type| agent_type.with_entity::<String>("notes").with_promise::<String>("answer"))
}

struct Flows;

#[async_trait]
impl ReleasingAgent for Flows {
    async fn run(&self, ctx: &mut Context, request: RunRequest) -> Result<RunResponse, AgentError> {
        Ok(RunResponse { value: run(ctx, request).await?.join(" ") })
    }
}

#[async_trait]
impl HoldingAgent for Flows {
    async fn run(&self, ctx: &mut Context, request: RunRequest) -> Result<RunResponse, AgentError> {
        Ok(RunResponse { value: run(ctx, request).await?.join(" ") })
    }
}

async fn run(ctx: &mut Context, RunRequest { flow, text, number, .. }: RunRequest) -> Names {
    let (url, time) = (text.as_str(), Duration::from_millis(number.unsigned_abs()));
    let mut tasks = Tasks::<Result<String, AgentError>>::new();
    match flow.as_str() {
        "note" => ctx.entity("notes").push(&text).await?,
        "notes" => return ctx.entity("notes").range(0..u64::MAX).await,
        "ask" => return Ok(vec![ctx.run_action(ask(url, "call")).await?]),
        "complete" => drop(ctx.complete(&READY, &number).await?),
        "send" => ctx.signal(&NUMBERS, &number).await?,
        "sleeps" | "sleeps-and-action" => {
            (1..=3).rev().for_each(|factor| tasks.sleep(time * factor, Ok(factor.to_string())));
            if flow == "sleeps-and-action" {
                tasks.run_action(ask(url, "action"), |name| name);
            }
        }
        "first" | "action-or-timer" | "call-or-timer" => {
            match flow.as_str() {
                "first" => tasks.sleep(LONG, Ok("long".to_owned())),
                "action-or-timer" => tasks.run_action(ask(url, "action"), |name| name),
                _ => tasks.call(helper(ctx, "ask", url), |response| Ok(response?.value)),
            }
            tasks.sleep(time, Ok("timer".to_owned()));
            return tasks.join_next(ctx).await?.into_iter().collect();
        }
        "slots" => return slots(ctx, url).await,
        "order" => return order(ctx, url).await,
        "wait" => {
            let value = ctx.wait_for(&READY, LONG).await?;
            ctx.reset(&READY).await?;
            return Ok(value.iter().map(i64::to_string).collect());
        }
        "receive" => {
            let mut values = Vec::new();
            for _ in 0..number {
                values.extend(ctx.wait_for(&NUMBERS, LONG).await?.map(|value| value.to_string()));
            }
            return Ok(values);
        }
        "book" => {
            let promise = ctx.promise_of::<String>("answer").await?;
            let policy =
                RetryPolicy::attempts(1_000).backoff(Duration::from_millis(50), Duration::from_millis(200));
            ctx.run_action(ask(url, "flaky").retry(policy)).await?;
            let answer = ctx.wait_for(&promise, time).await?;
            return Ok(vec![answer.ok_or_else(|| AgentError::refused("EXPIRED", "no answer"))?]);
        }
        "changing" => return changing(ctx).await,
        _ => return count(ctx, &flow, url, number).await,
    }
    let mut names = Vec::new();
    while let Some(name) = tasks.join_next(ctx).await? {
        names.push(name?);
    }
    Ok(names)
}

async fn slots(ctx: &mut Context, url: &str) -> Names {
    let (mut tasks, mut waiting, mut names) = (Tasks::new(), ["a", "b", "c", "d"].into_iter(), Vec::new());
    loop {
        for name in waiting.by_ref().take(2 - tasks.len()) {
            tasks.run_action(ask(url, name), |name| name);
        }
        let Some(name) = tasks.join_next(ctx).await? else { return Ok(names) };
        names.push(name?);
    }
}

async fn order(ctx: &mut Context, url: &str) -> Names {
    let (promise, mut tasks, mut names) =
        (ctx.promise_of::<String>("answer").await?, Tasks::new(), Vec::new());
    tasks.run_action(ask(url, "a"), |name| name);
    tasks.run_action(ask(url, "b"), |name| name);
    tasks.call(helper(ctx, "ask", url), |response| Ok(response?.value));
    tasks.wait_for(&promise, LONG, |value| value.map(Option::unwrap_or_default));
    while let Some(name) = tasks.join_next(ctx).await? {
        let name = name?;
        ctx.call(helper(ctx, "note", &name)).await?;
        names.push(name);
    }
    ctx.sleep(Duration::ZERO).await?;
    Ok(names)
}

/// The workflows `loop`, `poll` and `too-many`.
async fn count(ctx: &mut Context, flow: &str, url: &str, rounds: i64) -> Names {
    let actions = (0..rounds).map(|round| Action::new(round.to_string(), move |_| async move { Ok(round) }));
    let mut sum = 0;
    if flow == "too-many" {
        ctx.run_action(ask(url, "first")).await?;
        sum = ctx.run_all(actions.collect()).await.into_iter().sum::<Result<i64, _>>()?;
    } else {
        for (round, action) in (0..).zip(actions) {
            sum += ctx.run_action(action).await?;
            if flow == "poll" {
                ctx.sleep(Duration::ZERO).await?;
            }
            if !url.is_empty() && round % 100 == 99 {
                ctx.run_action(ask(url, &format!("round-{}", round + 1))).await?;
            }
        }
    }
    Ok(vec![sum.to_string()])
}

async fn changing(ctx: &mut Context) -> Names {
    let code = std::env::var(CODE_VARIABLE).unwrap_or_default();
    let is_new = code == "broken" || (code == "patched" && ctx.patched("count-notes").await?);
    if is_new {
        ctx.entity("notes").len().await?;
    }
    ctx.wait_for(&READY, LONG).await?;
    Ok(vec![if is_new { "new" } else { "old" }.to_owned()])
}

/// Returns a call to another agent, which has its own key for each workflow.
fn helper(ctx: &Context, flow: &str, text: &str) -> Call<RunResponse> {
    let request = RunRequest { flow: flow.to_owned(), text: text.to_owned(), ..RunRequest::default() };
    HoldingCalls::run(&format!("{}-{flow}", ctx.key()), request)
}

/// Returns an action that asks the provider, and returns its own name.
fn ask(url: &str, name: &str) -> Action<'static, String> {
    let (url, own) = (url.trim_start_matches("http://").to_owned(), name.to_owned());
    Action::new(name, move |attempt| {
        let (url, name) = (url.clone(), own.clone());
        async move {
            let (address, path) = url.split_once('/').unwrap_or((&url, ""));
            let request = format!("GET /{path}/{name}?{} HTTP/1.0\r\n\r\n", attempt.idempotency_key());
            let asked = async {
                let mut stream = TcpStream::connect(address).await?;
                stream.write_all(request.as_bytes()).await?;
                let mut response = String::new();
                stream.read_to_string(&mut response).await?;
                match response.split(' ').nth(1).unwrap_or_default() {
                    "200" => Ok(()),
                    status => Err(std::io::Error::other(format!("status {status}"))),
                }
            };
            asked.await.map(|()| name).map_err(|error| AgentError::refused("NO_ANSWER", error.to_string()))
        }
    })
}
