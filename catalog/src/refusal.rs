//! Converts refusals of the state machine and errors of the log into [`GridError`]s.

use crate::node_names::{mark_ids, name_nodes};
use afdg_catalog_machine::{CatalogState, Refusal};
use afdg_replication::{Addresses, Lead, WriteError};
use afdg_types::{GridError, Reason};

/// Metadata key of `NOT_LEADER` errors: the address of the leader.
const LEADER_ADDRESS: &str = "leader_address";

pub(crate) fn of_refusal(refusal: &Refusal, state: &CatalogState) -> GridError {
    let reason = match refusal {
        // Worth a retry: a name becomes available once its node has missed its lease.
        Refusal::NotFormed
        | Refusal::NodesMissing { .. }
        | Refusal::NameInUse { .. }
        | Refusal::MoveInProgress { .. }
        | Refusal::Outdated
        | Refusal::Unverified
        | Refusal::Recovering { .. } => Reason::NotReady,
        Refusal::WrongCluster { .. }
        | Refusal::DataOfAnotherNode { .. }
        | Refusal::UnknownData { .. }
        | Refusal::NodeReplaced { .. }
        | Refusal::ProgramTooOld { .. } => Reason::WrongCluster,
        Refusal::UnknownNode { .. }
        | Refusal::UnknownRegion { .. }
        | Refusal::UnknownServer { .. }
        | Refusal::SubscriptionDeleted
        | Refusal::UnknownRule { .. } => Reason::NotFound,
        Refusal::UnknownType { .. } => Reason::UnknownType,
        Refusal::UnknownTopic { .. } | Refusal::TopicDeleted => Reason::UnknownTopic,
        Refusal::TopicExists { .. } => Reason::TopicExists,
        Refusal::AlreadyFormed { .. }
        | Refusal::AlreadyPlaced
        | Refusal::NodeStateChanged { .. }
        | Refusal::NotAReplica { .. }
        | Refusal::LastServer { .. }
        | Refusal::HasReplica { .. }
        | Refusal::HasLeader { .. }
        | Refusal::NoSurvivor { .. }
        | Refusal::NoMove { .. }
        | Refusal::NothingToCancel { .. }
        | Refusal::TakesNoReplicas { .. }
        | Refusal::TooFewNodes { .. }
        | Refusal::NodeRuns { .. }
        | Refusal::NodeHasReplicas { .. }
        | Refusal::Invalid { .. }
        | Refusal::InvalidType { .. }
        | Refusal::FormatNotReady { .. }
        | Refusal::TypeInUse { .. }
        | Refusal::InvalidRule { .. }
        | Refusal::InvalidDefinition { .. }
        | Refusal::LocksOut { .. }
        | Refusal::Reshaping { .. }
        | Refusal::TooFewSlots { .. }
        | Refusal::LastRegion { .. }
        | Refusal::RegionInUse { .. }
        | Refusal::NoPlace { .. }
        | Refusal::Full { .. } => Reason::InvalidRequest,
    };
    let text = refusal.to_string();
    let text = match refusal {
        // These quote the request.
        Refusal::Invalid { .. }
        | Refusal::InvalidRule { .. }
        | Refusal::InvalidDefinition { .. }
        | Refusal::LocksOut { .. }
        | Refusal::UnknownType { .. } => text,
        Refusal::DataOfAnotherNode { .. } | Refusal::UnknownData { .. } | Refusal::NameInUse { .. } => {
            mark_ids(&text)
        }
        _ => name_nodes(state, &text),
    };
    let error = GridError::new(reason, text);
    match refusal {
        Refusal::Invalid { field, .. } => error.with("field", field),
        _ => error,
    }
}

/// Returns the error for a request that only the leader can handle. Names the leader if it is known.
pub(crate) fn not_leader(lead: Lead, addresses: &Addresses) -> GridError {
    // A server that can't confirm its own leadership must not redirect clients to itself.
    let leader = lead.leader.filter(|_| !lead.is_mine).and_then(|id| addresses.of(id));
    match leader {
        Some(address) => {
            let message = format!("this catalog server does not lead; {address} does");
            GridError::new(Reason::NotLeader, message).with(LEADER_ADDRESS, address)
        }
        None => GridError::new(Reason::NoLeader, "the catalog has no leader at the moment"),
    }
}

pub(crate) fn of_write_error(error: &WriteError, lead: Lead, addresses: &Addresses) -> GridError {
    match error {
        WriteError::NotLeader { hint: Some(id) } => {
            not_leader(Lead { term: lead.term, leader: Some(*id), is_mine: false }, addresses)
        }
        WriteError::NotLeader { hint: None } => not_leader(lead, addresses),
        WriteError::Unknown => GridError::new(
            Reason::OutcomeUnknown,
            "the catalog's leader changed before the outcome was known; asking again tells",
        ),
        WriteError::Stopped(why) => {
            GridError::new(Reason::Draining, format!("this catalog server is stopping: {why}"))
        }
    }
}
