//! The readers of subscriptions. A reader delivers the records of one partition to the inboxes of their agents.
//!
//! A reader runs on the leader of its partition's region. Readers need no fencing, because the receiving regions drop records
//! that they have accepted before. For that, a reader offers a record only together with, or after, all earlier ones for the
//! same slot.
//!
//! | file | content |
//! | --- | --- |
//! | `led_region` | starts and ends readers as leaderships, slots and routes change |
//! | `reader` | the loop of one reader |
//! | `cursor` | which records a reader still has to deliver |
//! | `decoding` | turns loaded batches into routed records |
//! | `schemas` | decodes the framing of a schema registry |
//! | `rollout` | holds records that only a newer program may take |
//! | `delivery` | offers routed records to their regions |
//! | `positions` | stores how far the readers have come |
//! | `active` | the state and the limits that the node's readers share |
//! | `progress`, `metrics` | report that state |
//! | `record_turn` | the turn of a record that its reader could not decode |

mod active;
mod cursor;
mod decoding;
mod delivery;
mod led_region;
mod metrics;
mod positions;
mod progress;
mod reader;
mod record_turn;
mod rollout;
mod schemas;

pub use active::ActiveReaders;
pub use led_region::attend;
pub use metrics::put_metrics;
pub use positions::delivered_until;
pub use progress::progress;
pub use record_turn::run_record_turn;

use afdg_catalog_client::Routes;
use afdg_types::{
    SlotSet, SubscriptionId,
    subscriptions::Subscription,
    topics::{PartitionId, Topic},
};

/// Identifies a reader. A seek replaces the reader, because it changes the generation.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
struct ReaderId {
    subscription: SubscriptionId,
    generation: u64,
    partition: PartitionId,
}

/// Returns the readers that the routes demand for the partitions in `slots`.
fn wanted_readers<'a>(routes: &'a Routes, slots: &SlotSet) -> Vec<(ReaderId, &'a Subscription, &'a Topic)> {
    let mut wanted = Vec::new();
    for (id, subscription) in &routes.definitions.subscriptions {
        let Ok(topic) = routes.topics.with_id(subscription.topic) else { continue };
        for partition in topic.all_partitions().filter(|partition| slots.contains(partition.slot)) {
            let reader = ReaderId { subscription: *id, generation: subscription.generation, partition };
            wanted.push((reader, subscription, topic));
        }
    }
    wanted
}

#[cfg(test)]
impl ReaderId {
    /// Returns the reader of a partition of topic 3.
    fn example(index: u32) -> Self {
        let partition = PartitionId { slot: afdg_types::Slot(0), topic: afdg_types::TopicId(3), index };
        Self { subscription: SubscriptionId(1), generation: 2, partition }
    }
}
