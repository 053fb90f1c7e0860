//! The id of a topic on the wire.

use crate::{DecodeError, field::Field, reader::Reader, writer::Writer};

/// The id of a topic (KIP-516). The default is [`Uuid::ZERO`].
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Uuid(pub [u8; 16]);

impl Uuid {
    /// Stands for no id.
    pub const ZERO: Self = Self([0; 16]);

    pub fn is_zero(self) -> bool {
        self == Self::ZERO
    }
}

impl Field for Uuid {
    fn read(reader: &mut Reader) -> Result<Self, DecodeError> {
        reader.fixed().map(Self)
    }

    fn write(&self, writer: &mut Writer) {
        writer.copy(&self.0);
    }
}
