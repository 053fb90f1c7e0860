//! Records with their own key.
//!
//! Hosts construct [`TurnRecord`], so it can't get more fields. The key is packed into the existing ones, which are
//! never stored: `message` begins with [`MARK`], and `value` is a flag for tombstones, the key's length, the key and the value.

use crate::host::TurnRecord;
use bytes::Bytes;

/// No name of a protobuf message begins with this character.
const MARK: char = '$';

/// The content of a record that [`TurnRecord::keyed`] has created.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct KeyedRecord {
    /// The key, whose hash selects the partition.
    pub key: Bytes,
    /// Full name of the value's protobuf message. Empty for other values.
    pub message: String,
    /// `None` in a tombstone.
    pub value: Option<Bytes>,
}

impl TurnRecord {
    /// Creates a record with its own key. Read its content with [`TurnRecord::unpack_keyed`], not from the fields.
    pub fn keyed(ordinal: u32, topic: String, key: Bytes, message: String, value: Option<Bytes>) -> Self {
        let (is_tombstone, key_bytes) = ([u8::from(value.is_none())], (key.len() as u64).to_be_bytes());
        let parts: [&[u8]; 4] = [&is_tombstone, &key_bytes, &key, value.as_deref().unwrap_or_default()];
        Self { ordinal, topic, message: format!("{MARK}{message}"), value: parts.concat().into() }
    }

    /// Returns the content of a record with its own key, or `None` if the record has the agent's key.
    pub fn unpack_keyed(&self) -> Option<KeyedRecord> {
        let message = self.message.strip_prefix(MARK)?.to_owned();
        let (is_tombstone, rest) = self.value.split_first()?;
        let (key_bytes, rest) = rest.split_first_chunk::<8>()?;
        let (key, value) = rest.split_at_checked(usize::try_from(u64::from_be_bytes(*key_bytes)).ok()?)?;
        let value = (*is_tombstone == 0).then(|| self.value.slice_ref(value));
        Some(KeyedRecord { key: self.value.slice_ref(key), message, value })
    }
}
