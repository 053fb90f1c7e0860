//! Request digests that are equal for equal messages, however they were encoded.
//!
//! Protobuf encoders may choose the order of fields and map entries, whether lists are packed, and whether
//! default values are written. So equal messages may have different bytes. The *canonical form* of a request
//! fixes these choices. It is the encoding that `prost` produces for a message with ordered maps:
//!
//! - Fields are in the order of their numbers, map entries in the order of their keys.
//! - Default values are omitted in fields without presence and in map entries.
//! - If a singular field occurs several times, the last value counts. Messages are merged.
//! - Lists of numbers are packed as declared, and varints are as short as possible.
//! - Fields that are not in the descriptors keep their bytes, and so does the content of a
//!   `google.protobuf.Any`.
//!
//! Nearly all requests are in canonical form already. [`RequestForms::digest`] detects this in one pass
//! without allocation and returns no digest: the receiver can hash the bytes itself. For other requests, the
//! canonical form is written, hashed and dropped. The request itself is never changed.

mod check;
mod plan;
mod write;

#[cfg(test)]
mod tests;

use crate::wire;
use afdg_types::RequestDigest;
use plan::Message;
use std::collections::BTreeMap;

/// Maximum depth of nested messages. A request with deeper nesting can't be decoded; its digest is the hash
/// of its bytes.
const DEPTH_MAX: usize = wire::DEPTH_MAX;

/// The request messages of one agent type, reduced to the properties on which the canonical form depends.
#[derive(Debug, Default)]
pub struct RequestForms {
    /// The index of each method's request message in `messages`.
    methods: BTreeMap<String, usize>,
    /// The request messages, and all messages nested in them.
    messages: Vec<Message>,
}

impl RequestForms {
    /// Returns the digest of a request if it is not in canonical form.
    ///
    /// Returns `None` if the request is in canonical form, if it is not a valid message, or if the method is
    /// unknown. The digest is then the hash of the request's bytes.
    pub fn digest(&self, method: &str, request: &[u8]) -> Option<RequestDigest> {
        let form = *self.methods.get(method)?;
        if check::is_canonical(&self.messages, form, request) {
            return None;
        }
        write::canonical(&self.messages, form, request).map(|canonical| RequestDigest::of(&canonical))
    }
}
