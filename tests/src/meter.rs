//! A subscriber that lists its records, so that a test can compare them with the topic.

use afdg_agent::{AgentError, AgentType, Context, async_trait};
use serde::{Deserialize, Serialize};
use v1::{AnnounceRequest, Announced, MeterAgent, Noted, NotedRecord, Notes, ReadRequest, Reading};

pub mod v1 {
    afdg_agent::include_agent!("meter.v1");
}

pub const TYPE: &str = "meter.v1.Meter";
/// The topic that the type declares, and its number of partitions.
pub const TOPIC: &str = "readings";
pub const PARTITIONS: u32 = 3;

const RECORDS: &str = "records";
const TOTAL: &str = "total";
const ANNOUNCED: &str = "announced";

pub fn meter() -> AgentType {
    v1::meter_agent(Meter)
}

#[derive(Serialize, Deserialize)]
struct Position {
    partition: u32,
    offset: u64,
}

#[derive(Serialize)]
struct Total {
    count: u64,
}

struct Meter;

#[async_trait]
impl MeterAgent for Meter {
    async fn note(&self, ctx: &mut Context, reading: Reading) -> Result<Noted, AgentError> {
        let record = ctx.record().ok_or_else(|| AgentError::refused("NO_RECORD", "publish the reading"))?;
        let position = Position { partition: record.partition, offset: record.offset };
        ctx.entity(RECORDS).push(&position).await?;
        let count = ctx.entity(RECORDS).len().await?;
        ctx.entity(TOTAL).set_value(&Total { count }).await?;
        // After the changes, which must then reach neither the rows nor the indexes.
        if ctx.random_u64() % 100 < u64::from(reading.refused_percent) {
            return Err(AgentError::refused("NOT_NOW", "the reading is refused for now"));
        }
        Ok(Noted {})
    }

    async fn announce(&self, ctx: &mut Context, request: AnnounceRequest) -> Result<Announced, AgentError> {
        let mut number: u64 = ctx.entity(ANNOUNCED).value().await?.unwrap_or(0);
        for to in &request.to {
            number += 1;
            ctx.publish_keyed(TOPIC, to, &Reading { number, ..Reading::default() })?;
        }
        ctx.entity(ANNOUNCED).set_value(&number).await?;
        Ok(Announced {})
    }

    async fn read(&self, ctx: &mut Context, _: ReadRequest) -> Result<Notes, AgentError> {
        let noted: Vec<Position> = ctx.entity(RECORDS).range(0..u64::MAX).await?;
        let records =
            noted.into_iter().map(|Position { partition, offset }| NotedRecord { partition, offset });
        let announced = ctx.entity(ANNOUNCED).value().await?.unwrap_or(0);
        Ok(Notes { records: records.collect(), announced })
    }
}
