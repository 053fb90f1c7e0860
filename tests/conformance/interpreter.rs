//! Runs the steps of a script. `README.md` defines them.

use crate::{
    actions::Plan,
    agents::Ledger,
    promises::{Promises, named},
    v1::{Added, Event, LoadRequest, Note, Renamed, Report, Sample, Script, StoreRequest, event::Kind},
};
use afdg_agent::{AgentError, Call, Code, Context, Missed, Schedule};
use serde::{Deserialize, Serialize, Serializer, de::DeserializeOwned, ser::Error};
use serde_json::{Value, json};
use std::{
    path::PathBuf,
    pin::Pin,
    time::{Duration, SystemTime},
};

type Outcome = Result<Value, AgentError>;

pub async fn run_script(ctx: &mut Context, script: Script) -> Result<Report, AgentError> {
    let steps: Vec<Step> = parse(&script.steps)?;
    let results = Interpreter { ctx, promises: Promises::default() }.run(&steps).await?;
    Ok(Report { results: results.to_string() })
}

/// A list that begins with the step's name, which serde takes as the tag.
#[derive(Deserialize)]
#[serde(untagged)]
enum Step {
    Control(Control),
    Data(Data),
    Message(Message),
    Outside(Outside),
}

#[derive(Deserialize)]
#[serde(tag = "step", rename_all = "snake_case")]
enum Control {
    Try { steps: Vec<Step> },
    Repeat { times: usize, steps: Vec<Step> },
    Refuse { code: i32, reason: String, is_final: bool },
    Throw,
    Identity,
    Origin { name: String },
    Random,
    IdempotencyKey { name: String },
}

#[derive(Deserialize)]
#[serde(tag = "step", rename_all = "snake_case")]
enum Data {
    Count,
    Add { amount: i64 },
    Unwritable,
    Replace { entity: String, item: Value },
    Push { entity: String, item: Value },
    Set { entity: String, index: u64, item: Value },
    Truncate { entity: String, length: u64 },
    Clear { entity: String },
    DeleteSelf,
    Get { entity: String, index: u64 },
    Range { entity: String, start: u64, end: u64 },
    Len { entity: String },
    Entities { prefix: String },
    EntitiesPage { prefix: String, after: Option<String>, limit: usize },
    Emit { event: Value },
    Restart { event: Value },
    State,
    Events { start: u64, end: u64 },
}

#[derive(Deserialize)]
#[serde(tag = "step", rename_all = "snake_case")]
enum Message {
    Call { target: Target },
    CallAll { targets: Vec<Target>, timeout_ms: Option<u64> },
    CopySample { from: (String, String), to: (String, String) },
    Send { target: Target, delay_ms: u64 },
    SendNamed { name: String, target: Target, delay_ms: u64 },
    CancelSend { name: String },
    Schedule { name: String, target: Target, timing: Timing, missed: String, bounds: Option<(u64, u64)> },
    CancelSchedule { name: String },
    Publish { topic: String, key: Option<String>, format: String, text: String },
}

#[derive(Deserialize)]
#[serde(tag = "step", rename_all = "snake_case")]
enum Outside {
    Run { plan: Plan },
    RunAll { plans: Vec<Plan> },
    Promise { name: String, file: PathBuf, is_typed: bool },
    Wait { name: String, timeout_ms: u64 },
    WaitFirst { names: Vec<String>, timeout_ms: u64 },
    Close { name: String },
    Sleep { ms: u64 },
    Complete { name: String, text: String },
    Reject { name: String, text: String },
    Peek { name: String },
    Reset { name: String },
}

/// The type's short name, the key, the method and the script.
#[derive(Deserialize)]
struct Target(String, String, String, String);

#[derive(Deserialize)]
#[serde(untagged)]
enum Timing {
    Every(u64),
    Cron(String, String),
}

struct Interpreter<'a> {
    ctx: &'a mut Context,
    promises: Promises,
}

impl Interpreter<'_> {
    fn run<'a>(&'a mut self, steps: &'a [Step]) -> Pin<Box<dyn Future<Output = Outcome> + Send + 'a>> {
        Box::pin(async move {
            let mut results = Vec::new();
            for step in steps {
                results.push(match step {
                    Step::Control(step) => self.control(step).await?,
                    Step::Data(step) => data(self.ctx, step).await?,
                    Step::Message(step) => message(self.ctx, step).await?,
                    Step::Outside(step) => self.outside(step).await?,
                });
            }
            Ok(results.into())
        })
    }

    async fn control(&mut self, step: &Control) -> Outcome {
        Ok(match step {
            Control::Try { steps } => caught(self.run(steps).await),
            Control::Repeat { times, steps } => {
                for _ in 0..*times {
                    self.run(steps).await?;
                }
                Value::Null
            }
            Control::Refuse { code, reason, is_final } => {
                let code = Code::from_number(*code).unwrap_or(Code::Unknown);
                let refusal = AgentError::new(code, reason, "the script says so").with("detail", "é");
                return Err(if *is_final { refusal.into_final() } else { refusal });
            }
            Control::Throw => panic!("the script says so"),
            Control::Identity => {
                json!([self.ctx.key(), self.ctx.message_id().to_string(), self.ctx.now_ms()])
            }
            Control::Origin { name } => json!([self.ctx.caller(), self.ctx.metadata(name)]),
            Control::Random => json!(self.ctx.random_u64().to_string()),
            Control::IdempotencyKey { name } => json!(self.ctx.idempotency_key(name)),
        })
    }

    async fn outside(&mut self, step: &Outside) -> Outcome {
        let Self { ctx, promises } = self;
        Ok(match step {
            Outside::Run { plan } => json!(ctx.run_action(plan.action()).await?),
            Outside::RunAll { plans } => {
                let results = ctx.run_all(plans.iter().map(Plan::action).collect()).await;
                results.into_iter().map(|result| caught(result.map(|attempts| json!(attempts)))).collect()
            }
            Outside::Promise { name, file, is_typed } => {
                json!(promises.create(ctx, name, file, *is_typed).await?)
            }
            Outside::Wait { name, timeout_ms } => promises.wait(ctx, name, millis(*timeout_ms)).await?,
            Outside::WaitFirst { names, timeout_ms } => {
                json!(promises.wait_first(ctx, names, millis(*timeout_ms)).await?)
            }
            Outside::Close { name } => json!(promises.close(ctx, name).await?),
            Outside::Sleep { ms } => json!(ctx.sleep(millis(*ms)).await?),
            Outside::Complete { name, text } => json!(ctx.complete(&named(name), text).await?),
            Outside::Reject { name, text } => json!(ctx.reject(&named(name), text).await?),
            Outside::Peek { name } => json!(ctx.peek(&named(name)).await?),
            Outside::Reset { name } => json!(ctx.reset(&named(name)).await?),
        })
    }
}

async fn data(ctx: &mut Context, step: &Data) -> Outcome {
    Ok(match step {
        Data::Count => json!(count(ctx).await?),
        Data::Add { amount } => {
            let sum = count(ctx).await? + amount;
            ctx.entity("count").set_value(&sum).await?;
            json!(sum)
        }
        Data::Unwritable => json!(ctx.entity("count").set_value(&Unwritable).await?),
        Data::Replace { entity, item } => json!(ctx.entity(entity).set_value(item).await?),
        Data::Push { entity, item } => json!(ctx.entity(entity).push(item).await?),
        Data::Set { entity, index, item } => json!(ctx.entity(entity).set(*index, item).await?),
        Data::Truncate { entity, length } => json!(ctx.entity(entity).truncate(*length).await?),
        Data::Clear { entity } => json!(ctx.entity(entity).clear().await?),
        Data::DeleteSelf => json!(ctx.delete_self().await?),
        Data::Get { entity, index } => json!(ctx.entity(entity).get::<Value>(*index).await?),
        Data::Range { entity, start, end } => json!(ctx.entity(entity).range::<Value>(*start..*end).await?),
        Data::Len { entity } => json!(ctx.entity(entity).len().await?),
        Data::Entities { prefix } => json!(ctx.entities(prefix).await?),
        Data::EntitiesPage { prefix, after, limit } => {
            let page = ctx.entities_page(prefix, after.as_deref(), *limit).await?;
            json!([page.keys, page.next])
        }
        Data::Emit { event } => json!(ctx.emit::<Ledger>(event_of(event)).await?),
        Data::Restart { event } => json!(ctx.restart::<Ledger>(event_of(event)).await?),
        Data::State => json!([ctx.state::<Ledger>().await?, ctx.event_count().await?]),
        Data::Events { start, end } => {
            let events = ctx.events::<Ledger>(*start..*end).await?;
            events.into_iter().map(|past| json!([past.time_ms, value_of(past.event)])).collect()
        }
    })
}

async fn message(ctx: &mut Context, step: &Message) -> Outcome {
    Ok(match step {
        Message::Call { target } => parse(&ctx.call(target.call()).await?.results)?,
        Message::CallAll { targets, timeout_ms } => {
            let calls = targets.iter().map(Target::call).collect();
            let reports = match timeout_ms {
                Some(timeout_ms) => ctx.call_all_within(millis(*timeout_ms), calls).await,
                None => ctx.call_all(calls).await,
            };
            let results = reports.into_iter().map(|report| parse(&report?.results));
            results.map(caught).collect()
        }
        Message::CopySample { from, to } => {
            let load = LoadRequest { key: from.1.clone() };
            let sample: Sample = ctx.call(Call::new(&full_name(&from.0), &from.1, "Load", &load)).await?;
            let store = StoreRequest { key: to.1.clone(), sample: Some(sample) };
            json!(ctx.call(Call::<()>::new(&full_name(&to.0), &to.1, "Store", &store)).await?)
        }
        Message::Send { target, delay_ms } => {
            json!(ctx.send_after(millis(*delay_ms), target.call())?.to_string())
        }
        Message::SendNamed { name, target, delay_ms } => {
            json!(ctx.send_named(name, millis(*delay_ms), target.call())?)
        }
        Message::CancelSend { name } => json!(ctx.cancel_send(name)?),
        Message::Schedule { name, target, timing, missed, bounds } => {
            json!(ctx.schedule(name, schedule_of(timing, missed, *bounds), target.call())?)
        }
        Message::CancelSchedule { name } => json!(ctx.cancel_schedule(name)?),
        Message::Publish { topic, key, format, text } => {
            json!(publish(ctx, topic, key.as_deref(), format, text)?)
        }
    })
}

async fn count(ctx: &mut Context) -> Result<i64, AgentError> {
    Ok(ctx.entity("count").value().await?.unwrap_or(0))
}

fn publish(
    ctx: &mut Context,
    topic: &str,
    key: Option<&str>,
    format: &str,
    text: &str,
) -> Result<(), AgentError> {
    let note = Note { text: text.to_owned() };
    match (format, key) {
        ("note", None) => ctx.publish(topic, &note),
        ("note", Some(key)) => ctx.publish_keyed(topic, key, &note),
        ("json", None) => ctx.publish_json(topic, &[text]),
        ("json", Some(key)) => ctx.publish_keyed_json(topic, key, &[text]),
        ("bytes", None) => ctx.publish_bytes(topic, note.text),
        ("bytes", Some(key)) => ctx.publish_keyed_bytes(topic, key, note.text),
        (_, key) => ctx.publish_tombstone(topic, key.unwrap_or_default()),
    }
}

fn schedule_of(timing: &Timing, missed: &str, bounds: Option<(u64, u64)>) -> Schedule {
    let schedule = match timing {
        Timing::Every(period_ms) => Schedule::every(millis(*period_ms)),
        Timing::Cron(text, zone) => Schedule::cron(text, zone),
    };
    let schedule = schedule.missed(match missed {
        "all" => Missed::All,
        "skip" => Missed::Skip,
        _ => Missed::Once,
    });
    let time = |ms| SystemTime::UNIX_EPOCH + millis(ms);
    match bounds {
        Some((start_ms, until_ms)) => schedule.starting_at(time(start_ms)).until(time(until_ms)),
        None => schedule,
    }
}

impl Target {
    fn call(&self) -> Call<Report> {
        let Self(agent_type, key, method, steps) = self;
        Call::new(&full_name(agent_type), key, method, &Script { key: key.clone(), steps: steps.clone() })
    }
}

fn full_name(agent_type: &str) -> String {
    format!("conformance.v1.{agent_type}")
}

/// A text stands for `Renamed`, and a number for `Added`.
fn event_of(value: &Value) -> Event {
    let kind = match value {
        Value::String(name) => Kind::Renamed(Renamed { name: name.clone() }),
        amount => Kind::Added(Added { amount: amount.as_i64().unwrap_or_default() }),
    };
    Event { kind: Some(kind) }
}

fn value_of(event: Event) -> Value {
    match event.kind {
        Some(Kind::Added(added)) => added.amount.into(),
        Some(Kind::Renamed(renamed)) => renamed.name.into(),
        None => Value::Null,
    }
}

fn caught(outcome: Outcome) -> Value {
    outcome.unwrap_or_else(|AgentError { code, reason, message, metadata }| {
        json!({"code": code as i32, "reason": reason, "message": message, "metadata": metadata})
    })
}

fn parse<T: DeserializeOwned>(json: &str) -> Result<T, AgentError> {
    serde_json::from_str(json).map_err(|error| AgentError::invalid("SCRIPT_INVALID", error.to_string()))
}

fn millis(ms: u64) -> Duration {
    Duration::from_millis(ms)
}

struct Unwritable;

impl Serialize for Unwritable {
    fn serialize<S: Serializer>(&self, _: S) -> Result<S::Ok, S::Error> {
        Err(S::Error::custom("the script says so"))
    }
}
