//! Types for handlers in other processes, whose messages and items are encoded already.
//!
//! The methods that take them are in `context/encoded.rs`, and beside their typed forms.

pub use crate::{
    action::{ActionCode, Attempted, checked_result},
    context::{Ended, check_signal_position},
    error::shorten,
    promise::Source,
};

use bytes::{Buf, BufMut, Bytes};
use prost::{
    DecodeError, Message,
    encoding::{DecodeContext, WireType, skip_field},
};

/// A protobuf message of any type. Encoding and decoding pass its bytes through.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Encoded(pub Bytes);

impl Message for Encoded {
    fn encode_raw(&self, output: &mut impl BufMut) {
        output.put_slice(&self.0);
    }

    fn merge(&mut self, mut input: impl Buf) -> Result<(), DecodeError> {
        self.0 = input.copy_to_bytes(input.remaining());
        Ok(())
    }

    /// Only a message that is a field of another one is decoded in this way.
    fn merge_field(
        &mut self,
        tag: u32,
        wire_type: WireType,
        input: &mut impl Buf,
        context: DecodeContext,
    ) -> Result<(), DecodeError> {
        skip_field(wire_type, tag, input, context)
    }

    fn encoded_len(&self) -> usize {
        self.0.len()
    }

    fn clear(&mut self) {
        self.0.clear();
    }
}

/// The constants of an [`EventSourced`](crate::EventSourced) state.
#[derive(Clone, Copy, Debug)]
pub struct EventLayout<'a> {
    /// The full name of the events' message.
    pub message: &'a str,
    /// See [`EventSourced::VERSION`](crate::EventSourced::VERSION).
    pub version: u32,
    /// See [`EventSourced::TOPIC`](crate::EventSourced::TOPIC).
    pub topic: Option<&'a str>,
}
