//! Reads the primitive types of the protocol from untrusted bytes.

use bytes::{Buf, Bytes, TryGetError};

/// Maximum number of elements in all arrays of a message, including its tagged fields. One byte can decode to an
/// element of many, so a limit on the frame's size is not enough. One consumer can name 1,024 topics of 64 partitions.
pub const ELEMENTS_MAX: usize = 80 * 1024;

/// Bytes are not a supported message.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum DecodeError {
    #[error("version {version} of the request type {key} is not supported")]
    Unsupported { key: i16, version: i16, correlation_id: i32 },
    #[error("the message ends within a field")]
    Truncated,
    #[error("the message has more than {ELEMENTS_MAX} array elements")]
    TooManyElements,
    #[error("the message is malformed: {0}")]
    Malformed(&'static str),
}

impl From<TryGetError> for DecodeError {
    fn from(_: TryGetError) -> Self {
        Self::Truncated
    }
}

/// Determines which fields a message has, and how they are encoded.
#[derive(Clone, Copy, Debug, Default)]
pub struct Format {
    pub version: i16,
    /// Lengths are variable-length integers, and structures end with tagged fields (KIP-482).
    pub is_flexible: bool,
}

/// The size of a length in formats that are not flexible.
#[derive(Clone, Copy)]
pub enum Width {
    Short,
    Long,
}

pub struct Reader {
    pub format: Format,
    input: Bytes,
    elements: usize,
}

impl Reader {
    pub fn new(input: Bytes) -> Self {
        Self { format: Format::default(), input, elements: 0 }
    }

    pub fn fixed<const N: usize>(&mut self) -> Result<[u8; N], DecodeError> {
        let mut bytes = [0; N];
        self.input.try_copy_to_slice(&mut bytes)?;
        Ok(bytes)
    }

    pub fn bytes(&mut self, length: usize) -> Result<Bytes, DecodeError> {
        (length <= self.input.len()).then(|| self.input.split_to(length)).ok_or(DecodeError::Truncated)
    }

    /// Reads a length. `None` stands for null.
    pub fn length(&mut self, width: Width) -> Result<Option<usize>, DecodeError> {
        let length = match width {
            _ if self.format.is_flexible => return Ok(self.varint()?.checked_sub(1)),
            Width::Short => self.input.try_get_i16()?.into(),
            Width::Long => self.input.try_get_i32()?,
        };
        if length < -1 {
            return Err(DecodeError::Malformed("a length is negative"));
        }
        Ok(usize::try_from(length).ok())
    }

    /// Counts elements towards [`ELEMENTS_MAX`].
    pub fn count_elements(&mut self, count: usize) -> Result<(), DecodeError> {
        self.elements = self.elements.saturating_add(count);
        if self.elements > ELEMENTS_MAX { Err(DecodeError::TooManyElements) } else { Ok(()) }
    }

    pub fn elements(&self) -> usize {
        self.elements
    }

    /// Skips the tagged fields at the end of a structure. All of them are optional.
    pub fn skip_tags(&mut self) -> Result<(), DecodeError> {
        let count = if self.format.is_flexible { self.varint()? } else { 0 };
        self.count_elements(count)?;
        for _ in 0..count {
            let (_tag, length) = (self.varint()?, self.varint()?);
            self.bytes(length)?;
        }
        Ok(())
    }

    fn varint(&mut self) -> Result<usize, DecodeError> {
        let mut value = 0;
        for shift in (0..u32::BITS).step_by(7) {
            let byte = self.input.try_get_u8()?;
            value |= usize::from(byte & 0x7f) << shift;
            if byte < 0x80 {
                return Ok(value);
            }
        }
        Err(DecodeError::Malformed("a variable-length integer has more than five bytes"))
    }
}
