//! The agent types `Tally` and `Tail`, which note their records.

use afdg_agent::{AgentError, AgentType, Context, NativeHost, Record, async_trait};
use serde::Serialize;
use std::sync::Arc;
use v1::{Entry, Note, Notes, Rows, TailAgent, TallyAgent};

pub mod v1 {
    afdg_agent::include_agent!("tally.v1");
}

pub const TALLY: &str = "tally.v1.Tally";
pub const TAIL: &str = "tally.v1.Tail";
/// The number that a tally with the defect refuses, with the reason `DEFECT`.
pub const POISON: i64 = -13;
/// Entity with a [`StoredNote`] for each record.
const NOTES: &str = "notes";

/// The fields of a [`Note`].
type StoredNote = (String, u32, u64, i64, Option<i64>);

/// The entity `last`. All fields have the last number, so that searches with and without an index can be compared.
#[derive(Serialize)]
struct Last {
    declared: Option<i64>,
    created: Option<i64>,
    scanned: Option<i64>,
}

/// Returns a program with counters and tallies.
pub fn program() -> Arc<NativeHost> {
    program_of([tally()])
}

/// Returns a program whose tallies refuse [`POISON`].
pub fn program_with_defect() -> Arc<NativeHost> {
    program_of([v1::tally_agent(Tally { has_defect: true })])
}

/// Returns a program with counters and these types.
pub fn program_of(types: impl IntoIterator<Item = AgentType>) -> Arc<NativeHost> {
    let counters = NativeHost::new().with(afdg_example_counter::counter());
    Arc::new(types.into_iter().fold(counters, NativeHost::with))
}

pub fn tally() -> AgentType {
    v1::tally_agent(Tally { has_defect: false })
}

pub fn tail() -> AgentType {
    v1::tail_agent(Tail)
}

struct Tally {
    has_defect: bool,
}

#[async_trait]
impl TallyAgent for Tally {
    async fn on_entry(&self, ctx: &mut Context, entry: Entry) -> Result<(), AgentError> {
        if self.has_defect && entry.number == POISON {
            return Err(AgentError::refused("DEFECT", "this program can't handle the number"));
        }
        note(ctx, Some(entry.number)).await
    }

    async fn on_json(&self, ctx: &mut Context, entry: Entry) -> Result<(), AgentError> {
        note(ctx, Some(entry.number)).await
    }

    async fn on_row(&self, ctx: &mut Context, record: Record) -> Result<(), AgentError> {
        let number = record.value.map(|value| String::from_utf8_lossy(&value).parse::<i64>()).transpose();
        note(ctx, number.map_err(|error| AgentError::invalid("NO_NUMBER", error.to_string()))?).await
    }

    async fn on_outside(&self, ctx: &mut Context, entry: Entry) -> Result<(), AgentError> {
        note(ctx, Some(entry.number)).await
    }

    async fn put(&self, ctx: &mut Context, request: Rows) -> Result<(), AgentError> {
        for row in request.rows {
            match row.number {
                Some(number) => ctx.publish_keyed_bytes("table", row.key, number.to_string())?,
                None => ctx.publish_tombstone("table", row.key)?,
            }
        }
        Ok(())
    }

    async fn read(&self, ctx: &mut Context, _: ()) -> Result<Notes, AgentError> {
        notes(ctx).await
    }
}

struct Tail;

#[async_trait]
impl TailAgent for Tail {
    async fn on_entry(&self, ctx: &mut Context, entry: Entry) -> Result<(), AgentError> {
        note(ctx, Some(entry.number)).await
    }

    async fn read(&self, ctx: &mut Context, _: ()) -> Result<Notes, AgentError> {
        notes(ctx).await
    }
}

/// Stores the number. Also adds a note, unless a client has called the method.
async fn note(ctx: &mut Context, number: Option<i64>) -> Result<(), AgentError> {
    if let Some(record) = ctx.record() {
        let note: StoredNote = (record.topic, record.partition, record.offset, record.time_ms, number);
        ctx.entity(NOTES).push(&note).await?;
    }
    ctx.entity("last").set_value(&Last { declared: number, created: number, scanned: number }).await
}

async fn notes(ctx: &mut Context) -> Result<Notes, AgentError> {
    let mut notes = Vec::new();
    for (topic, partition, offset, time_ms, number) in
        ctx.entity(NOTES).range::<StoredNote>(0..u64::MAX).await?
    {
        notes.push(Note { topic, partition, offset, time_ms, number });
    }
    Ok(Notes { notes })
}
