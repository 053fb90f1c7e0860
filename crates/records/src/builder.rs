//! Encodes records as a batch. Replicas must build equal bytes from equal records, so the encoding must never change.

use crate::{
    Batch, HEADER_BYTES, Producer, Record,
    batch::{VERSION, at},
    varint,
};
use bytes::BufMut;

/// Collects the records of one uncompressed batch. Enforces no limits: [`Batch::validate`] does.
#[derive(Debug, Default)]
pub struct BatchBuilder {
    /// Room for the header, and the records.
    bytes: Vec<u8>,
    /// Buffer for the fields of one record.
    fields: Vec<u8>,
    count: u32,
    base_time_ms: i64,
    max_time_ms: i64,
}

impl BatchBuilder {
    pub fn push(&mut self, record: &Record) {
        if self.count == 0 {
            self.bytes.resize(HEADER_BYTES, 0);
            (self.base_time_ms, self.max_time_ms) = (record.time_ms, record.time_ms);
        }
        let fields = &mut self.fields;
        fields.clear();
        fields.put_u8(0);
        varint::put(fields, record.time_ms.wrapping_sub(self.base_time_ms));
        varint::put(fields, self.count.into());
        varint::put_bytes(fields, record.key.as_deref());
        varint::put_bytes(fields, record.value.as_deref());
        varint::put(fields, record.headers.len() as i64);
        for header in &record.headers {
            varint::put_bytes(fields, Some(&header.name));
            varint::put_bytes(fields, header.value.as_deref());
        }
        varint::put_bytes(&mut self.bytes, Some(fields));
        (self.count, self.max_time_ms) = (self.count + 1, self.max_time_ms.max(record.time_ms));
    }

    /// Returns the size of the batch so far.
    pub fn bytes(&self) -> usize {
        self.bytes.len()
    }

    /// Returns the batch with the base offset 0, or `None` if it has no records.
    pub fn finish(mut self, producer: Option<Producer>) -> Option<Batch> {
        let last_offset_delta = self.count.checked_sub(1)?;
        let length = (self.bytes.len() - at::LEADER_EPOCH) as u32;
        let mut header = &mut self.bytes[at::LENGTH..];
        header.put_u32(length);
        header.put_i32(-1);
        header.put_u8(VERSION);
        let mut header = &mut self.bytes[at::LAST_OFFSET_DELTA..];
        header.put_u32(last_offset_delta);
        header.put_i64(self.base_time_ms);
        header.put_i64(self.max_time_ms);
        // Without a producer, all three are -1.
        let producer = producer.unwrap_or(Producer { id: u64::MAX, epoch: u16::MAX, sequence: u32::MAX });
        header.put_u64(producer.id);
        header.put_u16(producer.epoch);
        header.put_u32(producer.sequence);
        header.put_u32(self.count);
        Some(Batch::seal(self.bytes))
    }
}
