//! Decodes the records that a subscription's reader offers. Runs in the request's task, so that the owner is spared the work.

use afdg_proto::pb::internal::{AcceptRecordsRequest, RoutedRecord};
use afdg_region_leader::{Offer, OfferedRecord, subscribed_type};
use afdg_types::{AgentRef, GridError, MessageId, SubscriptionId, definitions::Definitions};

pub fn decode(definitions: &Definitions, request: AcceptRecordsRequest) -> Result<Offer, GridError> {
    let AcceptRecordsRequest { subscription, generation, partition, records, .. } = request;
    let subscription = SubscriptionId(subscription);
    let agent_type = subscribed_type(definitions, subscription)?;
    let records = records.into_iter().map(|record| decode_record(agent_type, record));
    Ok(Offer { subscription, generation, partition, records: records.collect::<Result<_, _>>()? })
}

fn decode_record(agent_type: &str, record: RoutedRecord) -> Result<OfferedRecord, GridError> {
    let RoutedRecord { offset, time_ms, key, method, request, message_id } = record;
    let agent = AgentRef::new(agent_type, &key).map_err(|error| GridError::malformed("key", error))?;
    let message_id = (!message_id.is_empty()).then(|| MessageId::from_bytes(&message_id)).transpose();
    let message_id = message_id.map_err(|error| GridError::malformed("message_id", error))?;
    Ok(OfferedRecord { offset, time_ms, agent, message_id, method, request })
}
