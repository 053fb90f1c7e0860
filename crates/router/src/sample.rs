//! Samples of stored items and of waiting messages, against which a new program is checked.

use crate::{Router, ask_slots, coverage::ask_part, split_by_region};
use afdg_proto::{
    pb::{
        admin::SampledItem,
        internal::{SampleItemsRequest, SaveMessagesRequest},
    },
    shifts::slots_to_wire,
};
use afdg_region_client::RegionClient;
use afdg_types::{CallError, FailedAttempts, RegionId, SlotSet};
use futures::{FutureExt, StreamExt, future::BoxFuture};
use prost::Message;
use tokio::time::Instant;

/// A sample ends once it has this size. Two samples, one more item and the type's descriptors fit into a gRPC message.
const SAMPLE_BYTES_TARGET: u32 = 1536 * 1024;

impl Router {
    /// Returns items of at most `agents` agents of a type. Agents are stored in the order of their hashes, so the first
    /// ones are a fair sample.
    pub fn sample_items<'a>(
        &'a self,
        agent_type: &'a str,
        agents: u32,
        until: Instant,
    ) -> BoxFuture<'a, Result<Vec<SampledItem>, CallError>> {
        async move {
            let (mut items, mut agents_max, mut bytes_target) = (Vec::new(), agents, SAMPLE_BYTES_TARGET);
            let mut open = split_by_region(&self.routes(), &SlotSet::all());
            while let Some((region, slots)) = open.pop_front().filter(|_| agents_max > 0 && bytes_target > 0)
            {
                let ask = move |node: RegionClient, time, region: RegionId, slots: SlotSet| async move {
                    let (region, r#type, slots) = (region.0, agent_type.to_owned(), slots_to_wire(&slots));
                    let request = SampleItemsRequest { region, r#type, agents_max, bytes_target, slots };
                    node.sample_items(request, time).await
                };
                let (part, rest) =
                    ask_part(self, (region, slots), until, &ask, FailedAttempts::most_telling).await;
                open.extend(split_by_region(&self.routes(), &rest));
                let (_, sample) = part.answer?;
                let found = sample.items.chunk_by(|one, next| one.key == next.key).count();
                agents_max = agents_max.saturating_sub(found as u32);
                bytes_target = bytes_target.saturating_sub(sample.encoded_len() as u32);
                items.extend(sample.items);
            }
            Ok(items)
        }
        .boxed()
    }

    /// Returns some suspended messages of a type as saved workflows, and the number of others that did not fit. A `version`
    /// selects those that it has begun.
    pub fn sample_workflows<'a>(
        &'a self,
        agent_type: &'a str,
        version: Option<u32>,
        until: Instant,
    ) -> BoxFuture<'a, Result<(Vec<String>, u32), CallError>> {
        async move {
            let bytes_max = SAMPLE_BYTES_TARGET / self.routes().regions.len().max(1) as u32;
            let ask = move |node: RegionClient, time, region: RegionId, slots: SlotSet| async move {
                let (region, r#type, slots) = (region.0, agent_type.to_owned(), slots_to_wire(&slots));
                node.save_messages(
                    SaveMessagesRequest { region, r#type, bytes_max, slots, version, ..Default::default() },
                    time,
                )
                .await
            };
            let (all, mut texts, mut too_large) = (SlotSet::all(), Vec::new(), 0);
            let mut parts = ask_slots(self, &all, move || until, &ask);
            while let Some(part) = parts.next().await {
                let (_, saved) = part.answer?;
                texts.extend(saved.texts);
                too_large += saved.too_large;
            }
            Ok((texts, too_large))
        }
        .boxed()
    }
}
