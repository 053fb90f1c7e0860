//! Message ids, by which the grid recognizes repeated messages.

use crate::AgentRef;
use serde::{Deserialize, Serialize};
use std::{fmt, str::FromStr};
use xxhash_rust::xxh3::{Xxh3, xxh3_128};

/// A message id of 128 bits, in the form of a UUID (RFC 9562):
///
/// - Ids created by a router have version 7: 48 bits of Unix time in milliseconds and 74 random bits.
/// - Ids derived from an idempotency key, or from the message that caused this one, have version 8: a hash.
/// - Ids derived from an idempotency key and its [caller](Self::of_caller) have version 5: a cryptographic hash.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[serde(transparent)]
pub struct MessageId([u8; 16]);

/// The origin of a message id, which decides how long the id is kept: see
/// [`ClusterSettings::id_kept_ms`](crate::ClusterSettings::id_kept_ms).
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum MessageIdKind {
    /// Created by a router for one message.
    Router,
    /// Derived from a client's idempotency key.
    Keyed,
    /// Derived from the turn or schedule that sent the message.
    Derived,
}

const VERSION_OF_CALLER: u8 = 0x50;
const VERSION_ROUTER: u8 = 0x70;
const VERSION_HASHED: u8 = 0x80;
const VARIANT_ROUTER_OR_KEYED: u8 = 0x80;
/// Distinguishes the ordinals of sends from those of calls. A turn makes fewer than 2^31 of either.
const SEND_BIT: u32 = 1 << 31;
/// Replaces one bit of the hash to distinguish derived ids from keyed ones.
const DERIVED_BIT: u8 = 0x20;

impl MessageId {
    pub const BYTES: usize = 16;

    /// Creates an id for a message sent at `now_ms`, in milliseconds since the Unix epoch.
    pub fn from_router(now_ms: u64, random: u128) -> Self {
        let mut bytes = random.to_be_bytes();
        bytes[..6].copy_from_slice(&now_ms.to_be_bytes()[2..]);
        bytes[6] = VERSION_ROUTER | bytes[6] & 0x0f;
        bytes[8] = VARIANT_ROUTER_OR_KEYED | bytes[8] & 0x3f;
        Self(bytes)
    }

    /// Returns the [shared](Self::is_shared) id of all messages to `agent` with this idempotency key.
    pub fn from_idempotency_key(agent: &AgentRef, idempotency_key: &str) -> Self {
        let mut hasher = Xxh3::new();
        hasher.update(agent.as_str().as_bytes());
        hasher.update(&[0]);
        hasher.update(idempotency_key.as_bytes());
        Self::hashed(hasher.digest128(), 0)
    }

    /// Returns the id of all requests to an HTTP method that have the id `delivery`. No idempotency key has the same id,
    /// because none contains the byte 0xff.
    pub fn from_http_delivery(agent: &AgentRef, method: &str, delivery: &str) -> Self {
        let mut hasher = Xxh3::new();
        for part in [agent.as_str().as_bytes(), &[0, 0xff], method.as_bytes(), &[0xff], delivery.as_bytes()] {
            hasher.update(part);
        }
        Self::hashed(hasher.digest128(), 0)
    }

    /// Returns one caller's own id for the idempotency key of `shared`. `hash` is a cryptographic hash of both.
    ///
    /// Anybody can find a key with a given shared id, so the two kinds have different versions. They begin with the same
    /// four bytes, so that looking up both reads one block of rows.
    pub fn of_caller(shared: MessageId, hash: u128) -> Self {
        let Self(mut bytes) = Self::hashed(hash, 0);
        bytes[..4].copy_from_slice(&shared.0[..4]);
        bytes[6] = VERSION_OF_CALLER | bytes[6] & 0x0f;
        Self(bytes)
    }

    /// Returns `true` for the id of an idempotency key that is the same for all callers.
    pub fn is_shared(self) -> bool {
        self.0[6] & 0xf0 == VERSION_HASHED && self.kind() == MessageIdKind::Keyed
    }

    /// Returns the parent of the calls and sends of a message whose id is `keyed`, and which has arrived at `time_ms`.
    ///
    /// A key can be used again once it has expired, while receivers still know the messages of its last use. Two uses are
    /// more than `kept_ms` apart, so they fall into different periods of that length, and get different parents. A turn
    /// that is repeated after a loss of data usually falls into the same period.
    pub fn of_use(keyed: MessageId, time_ms: u64, kept_ms: u64) -> Self {
        let mut input = [0; 32];
        input[..16].copy_from_slice(&keyed.0);
        input[16..24].copy_from_slice(&(time_ms / kept_ms.max(1)).to_be_bytes());
        input[24..].copy_from_slice(&kept_ms.to_be_bytes());
        Self::hashed(xxh3_128(&input), DERIVED_BIT)
    }

    /// Returns the id of the call number `ordinal` of the turn of message `parent`.
    pub fn derived(parent: MessageId, ordinal: u32) -> Self {
        let mut input = [0; 20];
        input[..16].copy_from_slice(&parent.0);
        input[16..].copy_from_slice(&ordinal.to_be_bytes());
        Self::hashed(xxh3_128(&input), DERIVED_BIT)
    }

    /// Returns the id of the send number `ordinal` of the turn of message `parent`. Calls and sends share one
    /// sequence of ordinals.
    ///
    /// The id differs from that of a call with the same ordinal, since a turn that runs again may call where
    /// it sent before.
    pub fn of_send(parent: MessageId, ordinal: u32) -> Self {
        Self::derived(parent, ordinal | SEND_BIT)
    }

    /// Returns the id of the message that a schedule of `agent` sends for a due time. `generation`
    /// distinguishes the schedule from earlier ones with the same name.
    pub fn of_firing(agent: &AgentRef, name: &str, generation: u64, due_ms: u64) -> Self {
        let mut hasher = Xxh3::new();
        for text in [agent.as_str(), name] {
            hasher.update(&(text.len() as u64).to_be_bytes());
            hasher.update(text.as_bytes());
        }
        hasher.update(&generation.to_be_bytes());
        hasher.update(&due_ms.to_be_bytes());
        Self::hashed(hasher.digest128(), DERIVED_BIT)
    }

    /// Returns the id of the [step](crate::steps) with this name. It is the same in all attempts to handle `message`.
    pub fn of_step(message: MessageId, name: &str) -> Self {
        // The seed separates these ids from those of calls, which also hash a message id.
        let mut hasher = Xxh3::with_seed(1);
        hasher.update(&message.0);
        hasher.update(name.as_bytes());
        Self::hashed(hasher.digest128(), DERIVED_BIT)
    }

    fn hashed(hash: u128, derived: u8) -> Self {
        let mut bytes = hash.to_be_bytes();
        bytes[6] = VERSION_HASHED | bytes[6] & 0x0f;
        bytes[8] = VARIANT_ROUTER_OR_KEYED | derived | bytes[8] & 0x1f;
        Self(bytes)
    }

    pub fn kind(self) -> MessageIdKind {
        match (self.0[6] & 0xf0, self.0[8] & DERIVED_BIT) {
            (VERSION_ROUTER, _) => MessageIdKind::Router,
            (_, 0) => MessageIdKind::Keyed,
            _ => MessageIdKind::Derived,
        }
    }

    /// Returns when the id was created, in milliseconds since the Unix epoch by the router's clock. `None`
    /// for hashed ids.
    pub fn made_at_ms(self) -> Option<u64> {
        let mut time = [0; 8];
        time[2..].copy_from_slice(&self.0[..6]);
        (self.kind() == MessageIdKind::Router).then(|| u64::from_be_bytes(time))
    }

    pub fn as_bytes(&self) -> &[u8; 16] {
        &self.0
    }

    /// Returns the id's text, without an allocation.
    #[doc(hidden)] // For the extension.
    pub fn to_ascii(self) -> [u8; 36] {
        const DIGITS: &[u8; 16] = b"0123456789abcdef";
        const PLACES: [usize; 16] = [0, 2, 4, 6, 9, 11, 14, 16, 19, 21, 24, 26, 28, 30, 32, 34];
        let mut text = [b'-'; 36];
        for (place, byte) in PLACES.into_iter().zip(self.0) {
            text[place] = DIGITS[usize::from(byte >> 4)];
            text[place + 1] = DIGITS[usize::from(byte & 15)];
        }
        text
    }

    pub fn from_bytes(bytes: &[u8]) -> Result<Self, MessageIdError> {
        let bytes: [u8; 16] = bytes.try_into().map_err(|_| MessageIdError)?;
        match (bytes[6] & 0xf0, bytes[8] & 0xc0) {
            (VERSION_OF_CALLER | VERSION_ROUTER | VERSION_HASHED, 0x80) => Ok(Self(bytes)),
            _ => Err(MessageIdError),
        }
    }
}

/// The error for bytes or a text that are not a valid message id.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("a message id has 16 bytes, written like a UUID of version 5, 7 or 8")]
pub struct MessageIdError;

impl fmt::Display for MessageId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(str::from_utf8(&self.to_ascii()).map_err(|_| fmt::Error)?)
    }
}

impl fmt::Debug for MessageId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Display::fmt(self, f)
    }
}

impl FromStr for MessageId {
    type Err = MessageIdError;

    fn from_str(text: &str) -> Result<Self, Self::Err> {
        let digits: Vec<u8> = text.bytes().filter(|byte| *byte != b'-').collect();
        if digits.len() != 32 || !text.is_ascii() {
            return Err(MessageIdError);
        }
        let mut bytes = [0; 16];
        for (byte, pair) in bytes.iter_mut().zip(digits.chunks(2)) {
            let high = (pair[0] as char).to_digit(16).ok_or(MessageIdError)?;
            let low = (pair[1] as char).to_digit(16).ok_or(MessageIdError)?;
            *byte = (high * 16 + low) as u8;
        }
        Self::from_bytes(&bytes)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_id_knows_who_made_it_and_reads_back() {
        let agent: AgentRef = "bank.v1.Account/alice".parse().unwrap();
        let router = MessageId::from_router(1_700_000_000_000, u128::MAX);
        let keyed = MessageId::from_idempotency_key(&agent, "order-1");
        let derived = MessageId::derived(router, 0);
        assert_eq!(router.kind(), MessageIdKind::Router);
        assert_eq!(router.made_at_ms(), Some(1_700_000_000_000));
        assert_eq!(keyed.made_at_ms(), None);
        assert_eq!(keyed.kind(), MessageIdKind::Keyed);
        assert_eq!(derived.kind(), MessageIdKind::Derived);
        for id in [router, keyed, derived] {
            assert_eq!(id.to_string().parse(), Ok(id));
            assert_eq!(MessageId::from_bytes(id.as_bytes()), Ok(id));
        }
        assert_ne!(MessageId::derived(router, 0), MessageId::derived(router, 1));
        assert_ne!(MessageId::derived(router, 0), MessageId::of_send(router, 0));
        let firing = MessageId::of_firing(&agent, "rent", 7, 1_000);
        assert_eq!(firing.kind(), MessageIdKind::Derived);
        for other in [("ren", 7, 1_000), ("rent", 8, 1_000), ("rent", 7, 1_001)] {
            assert_ne!(MessageId::of_firing(&agent, other.0, other.1, other.2), firing);
        }
    }

    #[test]
    fn ids_that_are_stored_never_change() {
        let agent: AgentRef = "bank.v1.Account/alice".parse().unwrap();
        let keyed = MessageId::from_idempotency_key(&agent, "order-1");
        assert_eq!(keyed.to_string(), "a53817a3-8c29-8a5d-935d-c454a3c69ce9");
        assert_eq!(MessageId::derived(keyed, 7).to_string(), "47ba93dc-810c-8390-a713-5998c0732bad");
        assert_eq!(MessageId::of_send(keyed, 7), MessageId::derived(keyed, 0x8000_0007));
        let firing = MessageId::of_firing(&agent, "rent", 7, 1_700_000_000_000);
        assert_eq!(firing.to_string(), "2d2f5259-1de2-8902-b6a8-77b8ef1eb577");
    }

    #[test]
    fn other_bytes_are_refused() {
        assert!(MessageId::from_bytes(&[]).is_err());
        assert!(MessageId::from_bytes(&[0; 16]).is_err());
        assert!(MessageId::from_bytes(&[0xff; 17]).is_err());
        assert!("not-an-id".parse::<MessageId>().is_err());
    }
}
