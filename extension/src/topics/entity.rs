//! An agent's entity as the source of a read.

use super::{TopicDirectory, page::Page, read::Source};
use crate::{access::Who, grpc::key_field::parse_agent};
use afdg_proto::pb::{
    internal::ReadEntityRequest,
    v1::{AgentEntity, ReadResponse, Record},
};
use afdg_region_client::RegionClient;
use afdg_router::{Start, ask_slot_leader, grid_error};
use afdg_types::{AgentRef, GridError, Reason, RegionId, Slot};
use std::time::Duration;
use tokio::time::{Instant, sleep};

/// Interval at which a waiting read asks for new items. Notifying readers would add work to every turn.
const POLL_EVERY: Duration = Duration::from_millis(50);

pub(super) struct EntitySource<'a> {
    directory: &'a TopicDirectory,
    who: &'a Who,
    agent: AgentRef,
    entity: String,
    /// `None` stands for the end, until the first load.
    index: Option<u64>,
}

impl<'a> EntitySource<'a> {
    pub(super) fn new(
        directory: &'a TopicDirectory,
        who: &'a Who,
        wanted: AgentEntity,
        from: (Start, Option<String>),
    ) -> Result<Self, GridError> {
        let index = match from {
            (Start::Time(_) | Start::LatestTime, _) | (_, Some(_)) => {
                let text =
                    "an entity has neither times nor groups; read from an offset, the beginning or the end";
                return Err(GridError::malformed("from", text));
            }
            (Start::Beginning, None) => Some(0),
            (Start::Offset(index), None) => Some(index),
            (Start::End, None) => None,
        };
        Ok(Self { directory, who, agent: parse_agent(&wanted.agent)?, entity: wanted.entity, index })
    }
}

impl Source for EntitySource<'_> {
    const WAIT_PERMITS: usize = 32;

    fn slot(&self) -> Slot {
        Slot::of(&self.agent)
    }

    async fn prepare(&mut self, deadline: Instant) -> Result<(), GridError> {
        let TopicDirectory { access, router, .. } = self.directory;
        access.check_read(self.who, self.agent.as_str())?;
        router.agent_type(self.agent.agent_type(), deadline).await.map(drop)
    }

    async fn load(&mut self, empty: &Page, deadline: Instant) -> Result<Page, GridError> {
        let router = &self.directory.router;
        let request = &ReadEntityRequest {
            region: 0,
            agent: self.agent.to_string(),
            entity: self.entity.clone(),
            index: self.index.unwrap_or(u64::MAX),
            items_max: empty.records_max,
            bytes_max: empty.bytes_max,
        };
        let ask = |node: RegionClient, time, region: RegionId| async move {
            node.read_entity(ReadEntityRequest { region: region.0, ..request.clone() }, time).await
        };
        let found = ask_slot_leader(router, self.slot(), deadline, ask).await.map_err(grid_error)?.answer;
        let (index, length) = (*self.index.get_or_insert(found.length), found.length);
        if index > length {
            let text = format!("the entity has no index {index}; read from 0 to {length}");
            return Err(GridError::new(Reason::OffsetOutOfRange, text)
                .with("first_offset", 0)
                .with("end_offset", length));
        }
        let mut page =
            empty.begin(ReadResponse { next_offset: index, end_offset: length, ..ReadResponse::default() });
        for (offset, json) in (index..length).zip(found.items_json) {
            if !page.push(Record { offset, value: Some(json), ..Record::default() }) {
                break;
            }
        }
        Ok(page)
    }

    async fn changed(&mut self, _: &ReadResponse, _: Instant) {
        sleep(POLL_EVERY).await;
    }
}
