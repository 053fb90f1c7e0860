//! The handlers of all types, and the forms of their items.

use crate::{interpreter::run_script, v1::*};
use afdg_agent::{AgentError, AgentType, Context, Cursor, EventSourced, Record, Updates, async_trait};
use afdg_types::topics::MESSAGE_HEADER;
use bytes::Bytes;
use serde::{Deserialize, Serialize};
use serde_json::json;
use std::collections::BTreeMap;

/// Returns the types with this letter. The default is A.
pub fn types(letter: &str) -> [AgentType; 3] {
    let types = match letter {
        "B" => [holding_b_agent(Agent), releasing_b_agent(Agent), reentrant_b_agent(Agent)],
        "C" => [holding_c_agent(Agent), releasing_c_agent(Agent), reentrant_c_agent(Agent)],
        _ => [holding_a_agent(Agent), releasing_a_agent(Agent), reentrant_a_agent(Agent)],
    };
    types.map(|agent_type| agent_type.with_promise::<i64>("amount"))
}

#[derive(Default, Serialize, Deserialize)]
pub struct Ledger {
    pub total: i64,
    pub name: String,
}

impl EventSourced for Ledger {
    type Event = Event;
    const VERSION: u32 = 1;
    const TOPIC: Option<&str> = Some("records");

    fn apply(&mut self, event: &Event) {
        match &event.kind {
            Some(event::Kind::Added(added)) => self.total += added.amount,
            Some(event::Kind::Renamed(renamed)) => self.name.clone_from(&renamed.name),
            None => {}
        }
    }
}

struct Agent;

macro_rules! implement {
    ($holding:ident, $($other:ident),*) => {
        #[async_trait]
        impl $holding for Agent {
            async fn run(&self, ctx: &mut Context, script: Script) -> Result<Report, AgentError> {
                run_script(ctx, script).await
            }

            async fn read(&self, ctx: &mut Context, script: Script) -> Result<Report, AgentError> {
                run_script(ctx, script).await
            }

            async fn transact(&self, ctx: &mut Context, script: Script) -> Result<Report, AgentError> {
                run_script(ctx, script).await
            }

            async fn snapshot(&self, ctx: &mut Context, script: Script) -> Result<Report, AgentError> {
                run_script(ctx, script).await
            }

            async fn store(&self, ctx: &mut Context, request: StoreRequest) -> Result<(), AgentError> {
                ctx.entity("sample").set_value(&StoredSample::of(request.sample.unwrap_or_default())).await
            }

            async fn load(&self, ctx: &mut Context, _: LoadRequest) -> Result<Sample, AgentError> {
                let stored: Option<StoredSample> = ctx.entity("sample").value().await?;
                stored.ok_or_else(|| AgentError::refused("EMPTY", "there is no sample"))?.into_message()
            }

            async fn watch(
                &self,
                ctx: &mut Context,
                request: WatchRequest,
                cursor: Option<Cursor>,
            ) -> Result<Updates<Line>, AgentError> {
                watch(ctx, &request.mode, cursor).await
            }

            async fn on_note(&self, ctx: &mut Context, note: Note) -> Result<(), AgentError> {
                let record = ctx.record().map(|at| json!([at.topic, at.partition, at.offset, at.time_ms]));
                ctx.entity("received").push(&json!([note.text, record])).await
            }

            async fn on_record(&self, ctx: &mut Context, record: Record) -> Result<(), AgentError> {
                let message = record.header(MESSAGE_HEADER).map(String::from_utf8_lossy);
                ctx.entity("received").push(&json!([message, record.value.as_deref().map(String::from_utf8_lossy)])).await
            }
        }

        $(
            #[async_trait]
            impl $other for Agent {
                async fn run(&self, ctx: &mut Context, script: Script) -> Result<Report, AgentError> {
                    run_script(ctx, script).await
                }
            }
        )*
    };
}

implement!(HoldingAAgent, ReleasingAAgent, ReentrantAAgent);
implement!(HoldingBAgent, ReleasingBAgent, ReentrantBAgent);
implement!(HoldingCAgent, ReleasingCAgent, ReentrantCAgent);

async fn watch(ctx: &mut Context, mode: &str, cursor: Option<Cursor>) -> Result<Updates<Line>, AgentError> {
    let line = |text: String| Line { text, ..Line::default() };
    let count: u64 = ctx.entity("count").value().await?.unwrap_or(0);
    match mode {
        "latest" => Ok(Updates::latest(cursor, &line(count.to_string()))),
        "follow" => {
            let unit = ctx.metadata("unit").unwrap_or_default().to_owned();
            let updates = Updates::follow(ctx, "lines", cursor, |text: String| line(text + &unit)).await?;
            Ok(if count > 0 { updates.end() } else { updates })
        }
        _ => {
            let next = cursor.as_ref().map_or(Ok(0), Cursor::to_u64)? + 1;
            let mut updates = Updates::new();
            updates.push(next, &line(next.to_string()));
            Ok(if next >= count { updates.end() } else { updates })
        }
    }
}

/// A [`Sample`] as an author would store it.
#[derive(Serialize, Deserialize)]
struct StoredSample {
    flag: bool,
    small: i32,
    large: i64,
    huge: i64,
    fraction: f64,
    whole: f64,
    text: String,
    data: Bytes,
    /// RFC 3339.
    time: String,
    note: Option<String>,
    part: StoredPart,
    parts: Vec<StoredPart>,
    totals: BTreeMap<String, i64>,
}

#[derive(Serialize, Deserialize)]
struct StoredPart {
    name: String,
    weight: Option<i64>,
}

impl StoredSample {
    fn of(sample: Sample) -> Self {
        let stored = |Part { name, weight }| StoredPart { name, weight };
        Self {
            flag: sample.flag,
            small: sample.small,
            large: sample.large,
            huge: sample.huge,
            fraction: sample.fraction,
            whole: sample.whole,
            text: sample.text,
            data: sample.data.into(),
            time: sample.time.unwrap_or_default().to_string(),
            note: sample.note,
            part: stored(sample.part.unwrap_or_default()),
            parts: sample.parts.into_iter().map(stored).collect(),
            totals: sample.totals,
        }
    }

    fn into_message(self) -> Result<Sample, AgentError> {
        let part = |StoredPart { name, weight }| Part { name, weight };
        let time = self.time.parse().map_err(|_| AgentError::refused("TIME_UNREADABLE", &self.time))?;
        Ok(Sample {
            flag: self.flag,
            small: self.small,
            large: self.large,
            huge: self.huge,
            fraction: self.fraction,
            whole: self.whole,
            text: self.text,
            data: self.data.into(),
            time: Some(time),
            note: self.note,
            part: Some(part(self.part)),
            parts: self.parts.into_iter().map(part).collect(),
            totals: self.totals,
        })
    }
}
