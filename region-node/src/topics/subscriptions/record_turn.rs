//! The turn of [`RECORD_METHOD`](afdg_types::subscriptions::RECORD_METHOD).

use super::schemas::KnownSchemas;
use crate::server::declared::Declared;
use afdg_agent::host::{TurnFailure, TurnOutput, TurnSend};
use afdg_declarations::{Record, Route};
use afdg_schemas::Registry;
use afdg_types::limits::MESSAGE_BYTES_MAX;
use bytes::Bytes;
use prost::Message;

/// Routes a record that its reader could not decode by the declarations of this node's program, and sends it to its agent.
///
/// Fails with [`TurnFailure::RequestMalformed`] if this program can't decode it either, which makes it a dead letter.
pub async fn run_record_turn(
    declared: &Declared,
    registry: &Registry,
    agent_type: &str,
    request: Bytes,
) -> Result<TurnOutput, TurnFailure> {
    let malformed =
        |error: String| TurnFailure::RequestMalformed { message: "valid record".to_owned(), error };
    let record = Record::decode(request).map_err(|error| malformed(error.to_string()))?;
    let subscriber = declared.subscriber(agent_type, &record.topic);
    let subscriber = subscriber.ok_or_else(|| {
        malformed(format!("{agent_type} does not subscribe to the topic '{}'", record.topic))
    })?;
    let fetched = registry.fetch_for(record.key.as_deref(), record.value.as_deref()).await;
    fetched.map_err(|error| malformed(error.to_string()))?;
    let sends = match subscriber.route_with(&record, &KnownSchemas::of(registry)) {
        Route::Deliver { request, .. } if request.len() > MESSAGE_BYTES_MAX => {
            let bytes = request.len();
            return Err(malformed(format!("its request has {bytes} bytes; at most {MESSAGE_BYTES_MAX} fit")));
        }
        Route::Deliver { agent, method, request, .. } => {
            vec![TurnSend { ordinal: 0, agent, method, request, delay_ms: 0 }]
        }
        Route::Skip => Vec::new(),
        Route::Undecodable { error, .. } => return Err(malformed(error)),
    };
    Ok(TurnOutput {
        reply: Ok(Bytes::new()),
        writes: Vec::new(),
        sends,
        schedules: Vec::new(),
        records: Vec::new(),
        suspension: None,
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::server::declared::testing::{paid, projection};

    fn run(topic: &str, value: Option<Bytes>) -> Result<Vec<TurnSend>, TurnFailure> {
        let record = Record { topic: topic.to_owned(), value, ..Record::default() };
        let (declared, registry) = (projection(""), Registry::default());
        let turn = run_record_turn(&declared, &registry, "t.Sum", record.encode_to_vec().into());
        futures::executor::block_on(turn).map(|output| output.sends)
    }

    #[test]
    fn a_record_that_the_program_can_decode_is_sent_to_its_agent() {
        let sends = run("paid", Some(paid("ann"))).unwrap();
        let [send] = sends.as_slice() else { panic!("{sends:?}") };
        assert_eq!((send.agent.key(), send.method.as_str(), &send.request), ("ann", "OnPaid", &paid("ann")));
        assert!(run("paid", None).unwrap().is_empty());
    }

    #[test]
    fn other_records_are_malformed() {
        for (topic, value) in [("paid", Bytes::from_static(&[0xff])), ("other", paid("ann"))] {
            assert!(matches!(run(topic, Some(value)), Err(TurnFailure::RequestMalformed { .. })), "{topic}");
        }
    }
}
