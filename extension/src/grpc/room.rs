//! Limits the size of responses of the built-in services. Client libraries refuse a message above the gRPC
//! limit, and all of its content would be lost.

use afdg_types::limits::GRPC_MESSAGE_BYTES_MAX;
use prost::Message;

/// Bytes that a message needs in addition to its own as a field of another message.
const FIELD_BYTES: usize = 6;
/// Bytes reserved for other fields of the response, such as a page token.
const REST_BYTES: usize = 4 * 1024;

#[derive(Clone, Copy)]
pub(crate) struct Room(usize);

impl Room {
    /// Returns the room of a whole response, which is enough for the largest message of an agent.
    pub(crate) fn new() -> Self {
        Self(GRPC_MESSAGE_BYTES_MAX - REST_BYTES)
    }

    /// Reserves room for all messages. If they do not fit, returns `false` and reserves nothing.
    pub(crate) fn take<'a, T: Message + 'a>(&mut self, messages: impl IntoIterator<Item = &'a T>) -> bool {
        let bytes = messages.into_iter().map(|message| message.encoded_len() + FIELD_BYTES).sum();
        let left = self.0.checked_sub(bytes);
        self.0 = left.unwrap_or(self.0);
        left.is_some()
    }

    /// Returns the longest prefix of `messages` that fits.
    pub(crate) fn first_of<T: Message>(mut self, mut messages: Vec<T>) -> Vec<T> {
        let fitting = messages.iter().take_while(|message| self.take([*message])).count();
        messages.truncate(fitting);
        messages
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use afdg_types::limits::MESSAGE_BYTES_MAX;

    #[test]
    fn there_is_room_for_the_largest_message_or_for_many_small_ones() {
        let of = |bytes: usize| vec![0_u8; bytes];
        let mut room = Room::new();
        assert!(room.take([&of(MESSAGE_BYTES_MAX + 8 * 1024)]));
        assert!(!room.take([&of(MESSAGE_BYTES_MAX)]) && room.take([&of(1)]));
        assert_eq!(Room::new().first_of(vec![of(1024 * 1024); 5]).len(), 3);
    }
}
