//! The format of log entries and stored values: a version byte, then postcard
//! (<https://postcard.jamesmunns.com/wire-format>).

use bytes::Bytes;
use serde::{Serialize, de::DeserializeOwned};
use std::{error::Error, fmt::Display};

/// The value can't be encoded. Happens only because of a defect.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("a value can't be encoded: {0}")]
pub struct EncodeError(String);

/// The bytes are damaged, or a newer server wrote them.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum DecodeError {
    #[error("{what} has version {version}, and this server reads version {known}: start a newer server")]
    Version { what: String, version: u8, known: u8 },
    #[error("{what} can't be decoded: {why}")]
    Malformed { what: String, why: String },
}

impl DecodeError {
    pub fn malformed(what: impl Display, why: impl Display) -> Self {
        Self::Malformed { what: what.to_string(), why: why.to_string() }
    }
}

impl From<DecodeError> for std::io::Error {
    fn from(error: DecodeError) -> Self {
        Self::new(std::io::ErrorKind::InvalidData, error)
    }
}

pub fn encode<T: Serialize + ?Sized>(version: u8, value: &T) -> Result<Bytes, EncodeError> {
    /// Most values are smaller.
    const CAPACITY: usize = 256;
    let mut encoded = Vec::with_capacity(CAPACITY);
    encoded.push(version);
    postcard::to_extend(value, &mut encoded).map_err(|error| EncodeError(error.to_string()))?;
    // The bytes may stay in memory for long, so drop the spare capacity of the vector.
    Ok(Bytes::from(encoded.into_boxed_slice()))
}

/// Decodes a value that [`encode`] wrote with the same version. Remaining bytes are an error. `what` describes the value
/// in errors.
pub fn decode<T: DeserializeOwned>(version: u8, what: impl Display, bytes: &[u8]) -> Result<T, DecodeError> {
    let Some((&found, body)) = bytes.split_first() else {
        return Err(DecodeError::malformed(what, "it is empty"));
    };
    if found != version {
        return Err(DecodeError::Version { what: what.to_string(), version: found, known: version });
    }
    match postcard::take_from_bytes(body) {
        Ok((value, [])) => Ok(value),
        Ok((_, rest)) => {
            Err(DecodeError::malformed(what, format_args!("{} bytes are left over", rest.len())))
        }
        // Of a lack of bytes, only the source says what it is.
        Err(error) => Err(DecodeError::malformed(what, error.source().unwrap_or(&error))),
    }
}
