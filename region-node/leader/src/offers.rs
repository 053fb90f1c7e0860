//! Records that the readers of subscriptions offer to the region.
//!
//! Offers wait for room in the order of their arrival, and are proposed in parts. A reader gets its reply once all of its
//! records are committed, or once it has waited for too long. In that case, its next offer keeps the position in the
//! queue, so that no partition starves. Nothing here is stored: readers repeat their offers.

use crate::{
    input::Ticket,
    load::overloaded,
    miscount::{Miscount, Underflow},
    now::Now,
};
use afdg_region_machine::op::SubscribedRecord;
use afdg_types::{
    AgentRef, GridError, MessageId, Reason, SubscriptionId, shares::Amount, topics::PartitionId,
};
use bytes::Bytes;
use std::{
    collections::{BTreeMap, VecDeque},
    time::Duration,
};

/// Maximum number of offers without a reply. One subscription may use half of it, and of `OFFERS_BYTES_MAX`.
const OFFERS_MAX: usize = 1_024;
/// Further offers are refused once those without a reply have this total size.
const OFFERS_BYTES_MAX: usize = 64 * 1024 * 1024;
/// Estimated size of a record in memory, without its request.
const RECORD_BYTES: usize = 256;
/// Longest wait of an offer for room. The router's timeout for an attempt leaves time for a commit.
const WAIT_MAX: Duration = Duration::from_secs(1);
/// Interval at which all offers are checked, for their deadlines and for room that only time brings.
const CHECK_INTERVAL: Duration = Duration::from_millis(20);

/// Records of one partition for agents of this region.
#[derive(Debug)]
pub struct Offer {
    pub subscription: SubscriptionId,
    pub generation: u64,
    /// Index of the partition.
    pub partition: u32,
    /// Ordered by offset.
    pub records: Vec<OfferedRecord>,
}

/// A record, with the message that it becomes.
#[derive(Debug)]
pub struct OfferedRecord {
    pub offset: u64,
    /// The record's time, milliseconds since the Unix epoch.
    pub time_ms: i64,
    pub agent: AgentRef,
    /// `None` if the leader has to create an id.
    pub message_id: Option<MessageId>,
    pub method: String,
    pub request: Bytes,
}

#[derive(Debug, Default)]
pub(crate) struct Offers {
    open: BTreeMap<Ticket, OpenOffer>,
    /// By subscription and partition: the rank of the last offer, if that got no room. At most [`OFFERS_MAX`].
    kept_ranks: BTreeMap<(SubscriptionId, u32), Ticket>,
    /// By agent type. Only hosted types have an entry.
    intakes: BTreeMap<String, Intake>,
    checked: Duration,
    /// The random bits of the last id. Consecutive ids keep the rows of a part together.
    last_id: u128,
    underflow: Underflow,
}

/// An offer that has passed the checks, and has no reply yet.
#[derive(Debug)]
pub(crate) struct OpenOffer {
    pub subscription: SubscriptionId,
    pub generation: u64,
    pub agent_type: String,
    pub topic: String,
    pub partition: PartitionId,
    /// The records that are not proposed yet.
    rest: VecDeque<OfferedRecord>,
    /// Offers with lower ranks get room first.
    rank: Ticket,
    /// Size at the arrival.
    bytes: usize,
    until: Duration,
    parts_in_flight: usize,
    committed: usize,
    /// The machine has refused a part, so later ones don't extend the committed prefix.
    has_gap: bool,
    /// Why the remaining records were dropped.
    refusal: Option<GridError>,
}

/// The records of an agent type on their way into the inbox.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Intake {
    pub uncommitted: Amount,
    /// Monotonic time of the last part, or `None` before the first one.
    pub last: Option<Duration>,
}

impl Offers {
    /// `random` distinguishes the ids of this leadership from those of all others.
    pub fn new(random: u128) -> Self {
        Self { last_id: random, ..Self::default() }
    }

    /// Adds an offer, unless too many wait.
    pub fn add(&mut self, ticket: Ticket, mut offer: OpenOffer) -> Result<(), GridError> {
        let (mut all, mut own) = (Amount::default(), Amount::default());
        for other in self.open.values() {
            let amount = Amount::new(1, other.bytes);
            all = all.plus(amount);
            if other.subscription == offer.subscription {
                own = own.plus(amount);
            }
        }
        let is_full = |used: Amount, shares: usize| {
            used.messages() >= OFFERS_MAX / shares || used.bytes() >= OFFERS_BYTES_MAX / shares
        };
        if is_full(all, 1) || is_full(own, 2) {
            return Err(overloaded("too many records of subscriptions wait for room in the region"));
        }
        offer.rank = self.kept_ranks.remove(&(offer.subscription, offer.partition.index)).unwrap_or(ticket);
        self.open.insert(ticket, offer);
        Ok(())
    }

    /// Returns the offers with records that are not proposed, by rank.
    pub fn waiting(&self) -> Vec<(Ticket, SubscriptionId)> {
        let mut waiting: Vec<_> = self.open.iter().filter(|(_, offer)| offer.is_waiting()).collect();
        waiting.sort_by_key(|(_, offer)| offer.rank);
        waiting.into_iter().map(|(ticket, offer)| (*ticket, offer.subscription)).collect()
    }

    /// Removes an offer until [`Offers::put_back`].
    pub fn take(&mut self, ticket: Ticket) -> Option<OpenOffer> {
        self.open.remove(&ticket)
    }

    /// Keeps an unfinished offer. Returns the reply to a finished one.
    pub fn put_back(&mut self, ticket: Ticket, offer: OpenOffer) -> Option<Result<u32, GridError>> {
        if offer.is_waiting() || offer.parts_in_flight > 0 {
            self.open.insert(ticket, offer);
            return None;
        }
        let Some(error) = offer.refusal.filter(|_| offer.committed == 0) else {
            return Some(Ok(offer.committed as u32));
        };
        if error.reason == Reason::Overloaded {
            if self.kept_ranks.len() >= OFFERS_MAX {
                self.kept_ranks.pop_first();
            }
            self.kept_ranks.insert((offer.subscription, offer.partition.index), offer.rank);
        }
        Some(Err(error))
    }

    /// Returns the monotonic time of the next check of all offers.
    pub fn next_check(&self) -> Option<Duration> {
        (!self.open.is_empty()).then(|| self.checked + CHECK_INTERVAL)
    }

    /// Returns `true` if all offers have to be checked now.
    pub fn start_check(&mut self, now: Now) -> bool {
        let is_due = self.next_check().is_some_and(|at| at <= now.elapsed());
        if is_due {
            self.checked = now.elapsed();
        }
        is_due
    }

    pub fn intake(&self, agent_type: &str) -> Intake {
        self.intakes.get(agent_type).copied().unwrap_or_default()
    }

    /// Removes the offer's next records for an operation, and gives them ids.
    pub fn start_part(&mut self, now: Now, offer: &mut OpenOffer, part: Amount) -> Vec<SubscribedRecord> {
        let intake = self.intakes.entry(offer.agent_type.clone()).or_default();
        *intake = Intake { uncommitted: intake.uncommitted.plus(part), last: Some(now.elapsed()) };
        offer.parts_in_flight += 1;
        let records = offer.rest.drain(..part.messages()).map(|record| {
            let OfferedRecord { offset, time_ms, agent, message_id, method, request } = record;
            self.last_id = self.last_id.wrapping_add(1);
            let message_id = message_id.unwrap_or(MessageId::from_router(now.wall_ms(), self.last_id));
            SubscribedRecord { offset, time_ms, agent, message_id, method, request }
        });
        records.collect()
    }

    /// The operation of a part is applied. It has changed nothing if there is a `refusal`.
    pub fn end_part(&mut self, offer: &mut OpenOffer, part: Amount, refusal: Option<GridError>) {
        if let Some(intake) = self.intakes.get_mut(&offer.agent_type) {
            self.underflow.subtract_amount(&mut intake.uncommitted, part);
        }
        self.underflow.subtract("parts of an offer", &mut offer.parts_in_flight, 1);
        if let Some(error) = refusal {
            offer.has_gap = true;
            offer.stop(error);
        } else if !offer.has_gap {
            offer.committed += part.messages();
        }
    }

    /// Compares the counters with the number of records whose operations are not applied.
    pub fn validate(&self, uncommitted: usize) -> Result<(), Miscount> {
        self.underflow.check()?;
        let counted = self.intakes.values().map(|intake| intake.uncommitted.messages()).sum();
        Miscount::compare("uncommitted records", "all types", counted, uncommitted)
    }
}

impl OpenOffer {
    pub fn new(now: Now, offer: Offer, agent_type: String, topic: String, partition: PartitionId) -> Self {
        let Offer { subscription, generation, records, .. } = offer;
        Self {
            subscription,
            generation,
            agent_type,
            topic,
            partition,
            bytes: records.iter().map(|record| RECORD_BYTES + record.request.len()).sum(),
            rest: records.into(),
            rank: 0,
            until: now.elapsed() + WAIT_MAX,
            parts_in_flight: 0,
            committed: 0,
            has_gap: false,
            refusal: None,
        }
    }

    /// Returns `true` if some records are not proposed yet.
    pub fn is_waiting(&self) -> bool {
        !self.rest.is_empty()
    }

    pub fn is_overdue(&self, now: Now) -> bool {
        now.elapsed() >= self.until
    }

    /// Returns the records that are not proposed yet.
    pub fn rest(&self) -> impl Iterator<Item = &OfferedRecord> {
        self.rest.iter()
    }

    /// Drops the records that are not proposed yet. The reader gets `error` if none is committed in the end.
    pub fn stop(&mut self, error: GridError) {
        self.rest.clear();
        self.refusal = Some(error);
    }
}
