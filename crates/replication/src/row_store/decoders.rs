//! Checks of the checkpoint store's decoders, for [`crate::decoders`].

use super::{
    blocks::{self, BlockRows, RowChange, Value},
    redo::{self, Batch},
};
use bytes::Bytes;

pub fn block(data: &[u8]) {
    let block = Bytes::copy_from_slice(data);
    let rows: Result<Vec<_>, _> = BlockRows::new(block.clone()).collect();
    let rewritten = blocks::rewrite(b"", None, block.clone(), [].iter());
    assert_eq!(rewritten.is_ok(), rows.is_ok());
    for (key, _) in rows.into_iter().flatten() {
        // If the keys are out of order, a row may not be found. The lookup must still not panic.
        let _ = blocks::find(block.clone(), &key);
    }
}

pub fn blocks() -> Vec<Vec<u8>> {
    let mut values = [Value::Inline("value".into()), Value::Inline(Bytes::new()), large()].into_iter();
    let changes: Vec<RowChange> = ["a", "bc", "d"].map(|key| (Bytes::from(key), values.next())).to_vec();
    let rewritten = blocks::rewrite(b"", None, Bytes::new(), changes.iter()).unwrap_or_default();
    rewritten.blocks.into_iter().map(|(_, block)| block).collect()
}

/// Appends the correct checksum first. Without it, nearly all inputs would be refused as incomplete.
pub fn batch(data: &[u8]) {
    let sealed = [data, &crc32c::crc32c(data).to_le_bytes()].concat();
    if let Ok(Some(batch)) = redo::decode(sealed.clone().into()) {
        assert_eq!(encode(&batch), sealed);
    }
    let _ = redo::decode(Bytes::copy_from_slice(data));
}

pub fn batches() -> Vec<Vec<u8>> {
    let changes = vec![("key".into(), Some("value".into())), ("gone".into(), None)];
    let mut batch = encode(&Batch { changes, before: "state".into(), mark: "mark".into() });
    batch.truncate(batch.len() - 4);
    vec![batch]
}

fn encode(batch: &Batch) -> Vec<u8> {
    let mut bytes = Vec::new();
    let written = redo::encode(&mut bytes, batch);
    assert!(written.is_ok());
    bytes
}

fn large() -> Value {
    let value = Value::take(&mut Bytes::from_static(&[0xff; 20]));
    value.unwrap_or(Value::Inline(Bytes::new()))
}
