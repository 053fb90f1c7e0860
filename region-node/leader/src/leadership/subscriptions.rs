//! The records of subscriptions enter the inbox, and then their agents' queues.
//!
//! Records are proposed only as fast as their type has room for stored sends. So they rarely have to be parked and read
//! again, and half of each limit remains for calls. The machine drops repeated records, so no id is looked up here. For
//! the same reason, the age of a record's id never matters.

use super::Leadership;
use crate::{
    callers::Acceptance,
    effect::Effect,
    entries::Then,
    input::Ticket,
    load::overloaded,
    offers::{Offer, OfferedRecord, OpenOffer},
};
use afdg_region_machine::{
    Op,
    op::{AcceptRecords, ReplayRecords, SavePositions},
    table::inbox::AcceptedSend,
};
use afdg_types::{
    AgentRef, GridError, MessageKind, Reason, SubscriptionId,
    definitions::Definitions,
    limits,
    shares::Amount,
    subscriptions::{DELIVERY_BYTES_TARGET, DELIVERY_RECORDS_MAX, SUBSCRIPTION_SENDS_MAX, Subscription},
};
use std::{collections::BTreeMap, time::Duration};

/// Maximum number of records in one operation, which counts only once towards the window of entries.
const PART_RECORDS_MAX: usize = 256;
/// A type that is kept busy by calls or by a few slow agents still gets one part per interval.
const WITHOUT_ROOM_INTERVAL: Duration = Duration::from_millis(100);

/// The records of one operation.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Part {
    ticket: Ticket,
    pub amount: Amount,
    /// The type had room for the turns of these records, and no other part has been given that room.
    has_room: bool,
}

impl<R> Leadership<R> {
    /// Returns the number of records that are in the inbox or proposed, for each subscription that has any.
    pub fn pending_records(&self) -> BTreeMap<SubscriptionId, u64> {
        let subscriptions = self.admission.cluster().definitions.subscriptions.iter();
        let counts =
            subscriptions.map(|(id, one)| (*id, self.inbox.records(&one.agent_type, one.topic) as u64));
        counts.filter(|(_, count)| *count > 0).collect()
    }

    pub(super) fn save_positions(&mut self, ticket: Ticket, op: SavePositions) {
        match self.copy.exists() {
            true => self.entries.push(Op::SavePositions(op), Then::PositionsSaved { ticket }),
            false => self.effects.push(Effect::OperatorDone { ticket, is_done: false }),
        }
    }

    // --- an offer arrives ---

    pub(super) fn records_offered(&mut self, ticket: Ticket, offer: Offer) {
        if let Err(error) = self.open_offer(offer).and_then(|offer| self.offers.add(ticket, offer)) {
            self.answer_offer(ticket, Err(error));
        }
    }

    /// Checks an offer, and cuts it before the first record that this leader can't accept.
    fn open_offer(&self, mut offer: Offer) -> Result<OpenOffer, GridError> {
        let subscription = self.check_offer(offer.subscription, offer.generation)?;
        let topic = self.admission.cluster().topics.with_id(subscription.topic)?;
        let partition = crate::requested_partition(topic, offer.partition)?;
        if !(1..=DELIVERY_RECORDS_MAX).contains(&offer.records.len())
            || !offer.records.is_sorted_by(|one, next| one.offset < next.offset)
        {
            let rule = format!("a request has 1 to {DELIVERY_RECORDS_MAX} records with ascending offsets");
            return Err(GridError::malformed("records", rule));
        }
        let refused = offer.records.iter().enumerate().find_map(|(index, record)| {
            self.check_record(&subscription.agent_type, record).err().map(|error| (index, error))
        });
        match refused {
            Some((0, error)) => return Err(error),
            Some((index, _)) => offer.records.truncate(index),
            None => {}
        }
        Ok(OpenOffer::new(self.now, offer, subscription.agent_type.clone(), topic.name.clone(), partition))
    }

    /// Checks what can change while an offer waits.
    fn check_offer(&self, id: SubscriptionId, generation: u64) -> Result<&Subscription, GridError> {
        self.admission.check_intake()?;
        match self.admission.cluster().definitions.subscriptions.get(&id) {
            Some(known) if known.generation == generation => Ok(known),
            Some(known) if known.generation > generation => Err(other_generation()),
            _ => Err(unknown_subscription()),
        }
    }

    fn check_record(&self, agent_type: &str, record: &OfferedRecord) -> Result<(), GridError> {
        let OfferedRecord { agent, method, request, .. } = record;
        self.admission.check_region(agent)?;
        if agent.agent_type() != agent_type || request.len() > limits::MESSAGE_BYTES_MAX {
            let bytes_max = limits::MESSAGE_BYTES_MAX;
            let rule = format!("a record is for an agent of {agent_type}, and has at most {bytes_max} bytes");
            return Err(GridError::malformed("records", rule));
        }
        let program = self.admission.program();
        let is_hosted = match MessageKind::of(agent, method) {
            MessageKind::Handler => program.is_read_only(agent_type, method).is_ok(),
            MessageKind::Record => program.hosts(agent_type),
            MessageKind::Append
            | MessageKind::Complete
            | MessageKind::Import
            | MessageKind::Delete
            | MessageKind::Expire => {
                return Err(GridError::malformed("records", format!("{method} can't receive records")));
            }
        };
        if is_hosted {
            return Ok(());
        }
        let text = format!(
            "the program of the region's leader lacks {agent_type}/{method}; deploy it on all region nodes"
        );
        Err(GridError::new(Reason::NotReady, text))
    }

    // --- offers wait for room ---

    /// Proposes the offered records for which there is room.
    pub(super) fn serve_offers(&mut self) {
        let checks_all = self.offers.start_check(self.now);
        let mut without_room = Vec::new();
        for (ticket, subscription) in self.offers.waiting() {
            if !checks_all && without_room.contains(&subscription) {
                continue;
            }
            let Some(mut offer) = self.offers.take(ticket) else { continue };
            if let Err(error) = self.check_offer(offer.subscription, offer.generation) {
                offer.stop(error);
            } else if let Err(why) = self.propose_parts(ticket, &mut offer) {
                without_room.push(subscription);
                if offer.is_overdue(self.now) {
                    offer.stop(overloaded(why));
                }
            }
            self.put_back(ticket, offer);
        }
    }

    /// Proposes the offer's remaining records. Returns the reason if some of them have to wait.
    fn propose_parts(&mut self, ticket: Ticket, offer: &mut OpenOffer) -> Result<(), &'static str> {
        while offer.is_waiting() {
            let (records_max, has_room) = self.room_for(offer)?;
            let amount = self.measure_part(offer, records_max)?;
            self.inbox.add_records(&offer.agent_type, offer.partition.topic, amount);
            let accept = AcceptRecords {
                subscription: offer.subscription,
                generation: offer.generation,
                topic: offer.topic.clone(),
                partition: offer.partition,
                now_ms: self.now.wall_ms(),
                records: self.offers.start_part(self.now, offer, amount),
            };
            let until = self
                .admission
                .cluster()
                .definitions
                .replayed_until(offer.subscription, offer.partition.index);
            let op = match accept.records.first() {
                Some(first) if first.offset < until => Op::ReplayRecords(ReplayRecords { accept, until }),
                _ => Op::AcceptRecords(accept),
            };
            self.entries.push(op, Then::RecordsAccepted(Part { ticket, amount, has_room }));
        }
        Ok(())
    }

    /// Returns the maximum number of records in the offer's next part, and [`Part::has_room`].
    fn room_for(&mut self, offer: &OpenOffer) -> Result<(usize, bool), &'static str> {
        let agent_type = offer.agent_type.as_str();
        // Otherwise, the machine could refuse a generation because it is too new.
        if !self.copy.has_committed(self.admission.cluster().definitions.revision) {
            return Err("the region has not stored the newest subscriptions yet");
        }
        if self.admission.is_storage_behind() {
            return Err("the node's checkpoints are behind");
        }
        if !self.outbox.quota().has_room(agent_type, Amount::new(1, 1)) {
            return Err("the outbox has no room for more sends of the subscriber");
        }
        let free =
            SUBSCRIPTION_SENDS_MAX.saturating_sub(self.inbox.records(agent_type, offer.partition.topic));
        if free == 0 {
            return Err("too many of the subscription's records wait for slow, failing or paused agents");
        }
        let (records_max, intake) = (free.min(PART_RECORDS_MAX), self.offers.intake(agent_type));
        let room = self.load.room_for_stored(agent_type).saturating_sub(intake.uncommitted.messages());
        if room > 0 && intake.uncommitted.bytes() < limits::ENTRY_BYTES_TARGET {
            return Ok((records_max.min(room), true));
        }
        let is_starved = intake.uncommitted.messages() == 0
            && intake.last.is_none_or(|last| self.now.elapsed() >= last + WITHOUT_ROOM_INTERVAL);
        if is_starved {
            Ok((records_max, false))
        } else {
            Err("the subscriber has too many messages in flight")
        }
    }

    /// Returns the size of the offer's next part, and takes its records from the type's rate.
    fn measure_part(&mut self, offer: &OpenOffer, records_max: usize) -> Result<Amount, &'static str> {
        let (mut part, mut why) = (Amount::default(), "the subscriber has reached its turns_per_second_max");
        for record in offer.rest().take(records_max) {
            let larger = part.plus(Amount::new(1, record.request.len()));
            if !self.inbox.quota().has_room(&offer.agent_type, larger) {
                why = "the inbox has no room for more sends to the subscriber";
                break;
            }
            if part.bytes() >= DELIVERY_BYTES_TARGET
                || self.load.take_rate(&offer.agent_type, self.now).is_err()
            {
                break;
            }
            part = larger;
        }
        if part.messages() > 0 { Ok(part) } else { Err(why) }
    }

    // --- a part is applied ---

    /// `sends` are the part's records that were new, or `None` if the subscription has a later generation by now.
    pub(super) fn part_applied(&mut self, part: Part, sends: Option<Vec<(AgentRef, AcceptedSend)>>) {
        let Some(mut offer) = self.offers.take(part.ticket) else {
            return self.start_over("accepted records have no offer");
        };
        self.offers.end_part(&mut offer, part.amount, sends.is_none().then(other_generation));
        let sends = sends.unwrap_or_default();
        let added = Amount::new(sends.len(), sends.iter().map(|(_, send)| send.request.len()).sum());
        self.inbox.add_records(&offer.agent_type, offer.partition.topic, added);
        self.inbox.remove_records(&offer.agent_type, offer.partition.topic, part.amount);
        self.put_back(part.ticket, offer);
        for (agent, send) in sends {
            // An id from a record's header can equal that of an idempotency key. Starting over keeps only the record.
            if self.callers.contains(send.message_id) {
                return self.start_over("a record has the id of a message in flight");
            }
            let held = self.holdings.add(&send.origin, send.request.len());
            self.callers.insert(send.message_id, &agent, send.digest, Acceptance::Committed, held);
            match part.has_room {
                true => self.enqueue_record(agent, send),
                false => self.enqueue_due(agent, send),
            }
        }
    }

    /// Keeps an offer, or replies if it is finished.
    fn put_back(&mut self, ticket: Ticket, offer: OpenOffer) {
        if let Some(result) = self.offers.put_back(ticket, offer) {
            self.answer_offer(ticket, result);
        }
    }

    fn answer_offer(&mut self, ticket: Ticket, result: Result<u32, GridError>) {
        if result.as_ref().is_err_and(|error| error.reason == Reason::Overloaded) {
            self.load.record_refused();
        }
        self.effects.push(Effect::OfferEnded { ticket, result });
    }
}

/// Returns the agent type of the subscription that a reader names.
pub fn subscribed_type(definitions: &Definitions, id: SubscriptionId) -> Result<&str, GridError> {
    definitions.subscriptions.get(&id).map(|known| known.agent_type.as_str()).ok_or_else(unknown_subscription)
}

fn unknown_subscription() -> GridError {
    let text = "the subscription or its generation is not known here yet; try again shortly";
    GridError::new(Reason::NotReady, text)
}

fn other_generation() -> GridError {
    let text = "the subscription has had a seek or a rebuild since these records were read, or is deleted";
    GridError::new(Reason::InvalidRequest, text)
}
