//! Turns loaded batches into the routed records of one delivery.

use super::{ReaderId, cursor::Cursor, schemas::KnownSchemas};
use afdg_declarations::{Header, Route, Subscriber};
use afdg_proto::pb::internal::RoutedRecord;
use afdg_records::{BatchError, Batches, Record, Records};
use afdg_schemas::Registry;
use afdg_types::{
    MessageId, Slot,
    limits::MESSAGE_BYTES_MAX,
    subscriptions::{DELIVERY_BYTES_TARGET, DELIVERY_RECORDS_MAX, RECORD_METHOD},
};
use bytes::Bytes;
use prost::Message;

/// A delivery ends after this many records, even if most are skipped.
const EXAMINED_RECORDS_MAX: usize = 16 * DELIVERY_RECORDS_MAX;
/// The same limit in decompressed bytes.
const EXAMINED_BYTES_MAX: usize = 16 * DELIVERY_BYTES_TARGET;

/// The remaining records of some batches. Holds at most one decompressed batch.
pub(super) struct Loaded {
    batches: Batches,
    records: Option<Records>,
    /// The offset from which the next batches are loaded.
    end: u64,
    /// Decoding ends before the first record that no method takes.
    pub must_hold: bool,
}

/// A record with the slot of its agent. Shares no memory with its batch.
pub(super) struct Routed {
    pub slot: Slot,
    pub record: RoutedRecord,
}

pub(super) struct Decoded {
    /// Ordered by offset.
    pub records: Vec<Routed>,
    /// Number of records that no method takes.
    pub skipped: u64,
    /// All wanted records below this offset were examined.
    pub next: u64,
    /// The record at `next` would have been skipped.
    pub is_held: bool,
    /// The id of a schema that the record at `next` needs.
    pub missing_schema: Option<u32>,
}

impl Loaded {
    pub fn new(batches: Bytes, end: u64) -> Self {
        Self { batches: Batches(batches), records: None, end, must_hold: false }
    }

    /// Routes the records that the cursor wants next. Also returns the records from [`Decoded::next`] on, if a limit has left
    /// them out. Blocks.
    ///
    /// Fails only if the first wanted record is corrupt, so that the records before a corrupt one are delivered.
    pub fn decode(
        mut self,
        cursor: &Cursor,
        route: impl Fn(Record) -> Result<Option<Routed>, u32>,
    ) -> Result<(Decoded, Option<Self>), BatchError> {
        let mut decoded = Decoded {
            records: Vec::new(),
            skipped: 0,
            next: cursor.offset(),
            is_held: false,
            missing_schema: None,
        };
        let (mut examined, mut examined_bytes, mut bytes) = (0, 0, 0);
        while let Some(record) = self.next_record() {
            let record = match record {
                Ok(record) => record,
                Err(error) if examined == 0 => return Err(error),
                Err(_) => return Ok((decoded, None)),
            };
            if cursor.ends_before(record.offset) {
                return Ok((Decoded { next: record.offset, ..decoded }, None));
            }
            if !cursor.wants(record.offset) {
                continue;
            }
            let offset = record.offset;
            decoded.next = offset + 1;
            (examined, examined_bytes) = (examined + 1, examined_bytes + record.bytes());
            match route(record) {
                Err(id) => return Ok((Decoded { next: offset, missing_schema: Some(id), ..decoded }, None)),
                Ok(Some(routed)) => {
                    bytes += routed.record.encoded_len();
                    decoded.records.push(routed);
                }
                Ok(None) if self.must_hold => {
                    return Ok((Decoded { next: offset, is_held: true, ..decoded }, None));
                }
                Ok(None) => decoded.skipped += 1,
            }
            if decoded.records.len() >= DELIVERY_RECORDS_MAX
                || bytes >= DELIVERY_BYTES_TARGET
                || examined >= EXAMINED_RECORDS_MAX
                || examined_bytes >= EXAMINED_BYTES_MAX
            {
                return Ok((decoded, Some(self)));
            }
        }
        decoded.next = decoded.next.max(self.end);
        Ok((decoded, None))
    }

    fn next_record(&mut self) -> Option<Result<Record, BatchError>> {
        loop {
            if let Some(record) = self.records.as_mut().and_then(Iterator::next) {
                return Some(record);
            }
            self.records = None;
            match self.batches.next()?.and_then(|batch| batch.records()) {
                Ok(records) => self.records = Some(records),
                Err(error) => return Some(Err(error)),
            }
        }
    }
}

/// Returns the message that a record becomes, or `None` if it is skipped. Fails with the id of a schema that it needs.
///
/// The registered `subscriber` decides, so that all nodes agree. This node's `own` one gets only what that skips.
pub(super) fn route(
    reader: ReaderId,
    subscriber: &Subscriber,
    own: Option<&Subscriber>,
    registry: &Registry,
    record: Record,
) -> Result<Option<Routed>, u32> {
    let Record { offset, time_ms, key, value, headers } = record;
    let headers = headers.into_iter().map(|header| Header {
        name: String::from_utf8_lossy(&header.name).into_owned(),
        value: header.value,
    });
    let record = afdg_declarations::Record {
        topic: subscriber.topic().to_owned(),
        partition: reader.partition.index,
        offset,
        time_ms,
        key,
        value,
        headers: headers.collect(),
    };
    let schemas = KnownSchemas::of(registry);
    let route = match (subscriber.route_with(&record, &schemas), own) {
        (Route::Skip, Some(own)) => own.route_with(&record, &schemas),
        (route, _) => route,
    };
    let (agent, method, request, identity) = match schemas.check(route)? {
        Route::Skip => return Ok(None),
        Route::Deliver { agent, method, request, identity } if request.len() <= MESSAGE_BYTES_MAX => {
            (agent, method, request.to_vec(), identity)
        }
        Route::Deliver { agent, .. } | Route::Undecodable { agent, .. } => {
            (agent, RECORD_METHOD.to_owned(), record.encode_to_vec(), None)
        }
    };
    let message_id = identity.map_or_else(Bytes::new, |identity| {
        let key = format!("record:{}:{}:{identity}", reader.subscription.0, reader.generation);
        Bytes::copy_from_slice(MessageId::from_idempotency_key(&agent, &key).as_bytes())
    });
    let (key, request) = (agent.key().to_owned(), request.into());
    let record = RoutedRecord { offset, time_ms, key, method, request, message_id };
    Ok(Some(Routed { slot: Slot::of(&agent), record }))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::server::declared::testing::{paid, projection};
    use afdg_records::BatchBuilder;
    use std::ops::Range;

    fn batch(offsets: Range<u64>, value_bytes: usize) -> Vec<u8> {
        let mut builder = BatchBuilder::default();
        let record = Record { value: Some(vec![0; value_bytes].into()), ..Record::default() };
        offsets.clone().for_each(|_| builder.push(&record));
        builder.finish(None).unwrap().placed_at(offsets.start).concat()
    }

    fn loaded(batches: &[Vec<u8>], end: u64) -> Loaded {
        Loaded::new(batches.concat().into(), end)
    }

    fn take(Record { offset, value, .. }: Record) -> Result<Option<Routed>, u32> {
        Ok(value.map(|request| Routed {
            slot: Slot(0),
            record: RoutedRecord { offset, request, ..Default::default() },
        }))
    }

    fn offsets(decoded: &Decoded) -> Vec<u64> {
        decoded.records.iter().map(|routed| routed.record.offset).collect()
    }

    #[test]
    fn skipped_records_and_gaps_advance_the_offset() {
        let take_even = |record: Record| if record.offset & 1 == 0 { take(record) } else { Ok(None) };
        let loaded = loaded(&[batch(0..4, 1), batch(8..10, 1)], 20);
        let (decoded, rest) = loaded.decode(&Cursor::at(1), take_even).unwrap();
        assert_eq!((offsets(&decoded), decoded.skipped, decoded.next), (vec![2, 8], 3, 20));
        assert!(rest.is_none());
    }

    #[test]
    fn a_delivery_ends_at_its_limits_and_the_next_one_continues_in_the_batch() {
        let (first, rest) = loaded(&[batch(0..1_500, 1)], 1_500).decode(&Cursor::at(0), take).unwrap();
        let (second, _) = rest.unwrap().decode(&Cursor::at(first.next), take).unwrap();
        assert_eq!((first.records.len(), first.next), (1_000, 1_000));
        assert_eq!((offsets(&second), second.next), ((1_000..1_500).collect(), 1_500));

        let (large, _) = loaded(&[batch(0..3, 300_000)], 3).decode(&Cursor::at(0), take).unwrap();
        assert_eq!((offsets(&large), large.next), (vec![0, 1], 2));
        let (skipped, _) =
            loaded(&[batch(0..17_000, 0)], 17_000).decode(&Cursor::at(0), |_| Ok(None)).unwrap();
        assert_eq!((skipped.skipped, skipped.next), (16_000, 16_000));
    }

    #[test]
    fn a_held_record_ends_the_delivery_and_is_not_passed() {
        let decode = |offset| {
            let holding = Loaded { must_hold: true, ..loaded(&[batch(0..4, 1)], 4) };
            let take_others = |record: Record| if record.offset != 2 { take(record) } else { Ok(None) };
            let (decoded, _) = holding.decode(&Cursor::at(offset), take_others).unwrap();
            (offsets(&decoded), decoded.next, decoded.is_held)
        };
        assert_eq!([0, 2, 3].map(decode), [(vec![0, 1], 2, true), (vec![], 2, true), (vec![3], 4, false)]);
    }

    #[test]
    fn a_record_without_its_schema_ends_the_delivery_and_is_not_passed() {
        let take_first = |record: Record| if record.offset == 0 { take(record) } else { Err(7) };
        let (decoded, _) = loaded(&[batch(0..4, 1)], 4).decode(&Cursor::at(0), take_first).unwrap();
        assert_eq!((offsets(&decoded), decoded.next, decoded.missing_schema), (vec![0], 1, Some(7)));
    }

    #[test]
    fn a_retry_has_only_the_open_records() {
        let mut cursor = Cursor::at(0);
        cursor.begin_attempt([1, 3].into_iter(), 6);
        let (decoded, _) = loaded(&[batch(0..9, 1)], 9).decode(&cursor, take).unwrap();
        assert_eq!((offsets(&decoded), decoded.next), (vec![1, 3], 4));
    }

    #[test]
    fn a_corrupt_batch_fails_after_the_records_before_it() {
        let batches = [batch(0..2, 1), batch(2..4, 1)[..65].to_vec()];
        let (decoded, _) = loaded(&batches, 4).decode(&Cursor::at(0), take).unwrap();
        assert_eq!((offsets(&decoded), decoded.next), (vec![0, 1], 2));
        assert!(loaded(&batches, 4).decode(&Cursor::at(2), take).is_err());
    }

    #[test]
    fn an_identity_holds_for_one_generation_and_an_undecodable_record_is_kept_whole() {
        let declared = projection("");
        let subscriber = declared.subscriber("t.Sum", "paid").unwrap();
        let routed = |generation, offset, value: Bytes| {
            let id = afdg_records::Header { name: "id".into(), value: Some("7".into()) };
            let (key, value) = (Some("k".into()), Some(value));
            let record = Record { offset, time_ms: 9, key, value, headers: vec![id] };
            let reader = ReaderId { generation, ..ReaderId::example(4) };
            route(reader, subscriber, None, &Registry::default(), record).unwrap().unwrap().record
        };
        let first = routed(2, 0, paid("ann"));
        assert_eq!(
            (first.key.as_str(), first.method.as_str(), first.message_id.len()),
            ("ann", "OnPaid", 16)
        );
        assert_eq!(routed(2, 1, paid("ann")).message_id, first.message_id);
        assert_ne!(routed(3, 0, paid("ann")).message_id, first.message_id);

        let broken = routed(2, 5, Bytes::from_static(&[0xff]));
        let kept = afdg_declarations::Record::decode(broken.request).unwrap();
        assert_eq!((broken.method.as_str(), broken.message_id.len()), (RECORD_METHOD, 0));
        assert_eq!((kept.topic.as_str(), kept.partition, kept.offset), ("paid", 4, 5));
    }
}
