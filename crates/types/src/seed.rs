//! The seed of a turn's random numbers. See docs/internals/adr/0076-random-numbers.md.

use serde::{
    Deserialize, Deserializer, Serialize, Serializer,
    de::{self, SeqAccess, Visitor},
};
use std::fmt;

/// Precedes a stored seed that has a secret. Any other number is a whole seed.
const HAS_SECRET: u64 = 0xafd6_5eed_0000_0015;

/// Determines the random numbers of a turn.
///
/// Those of a seed with a *secret* can't be predicted. Only tests, and turns that began without
/// [`Feature::SecretSeeds`](crate::Feature::SecretSeeds), have none.
#[derive(Clone, Copy, Default, PartialEq, Eq)]
pub struct Seed {
    number: u64,
    secret: Option<[u8; 16]>,
}

impl Seed {
    pub fn with_secret(number: u64, secret: u128) -> Self {
        Self { number, secret: Some(secret.to_be_bytes()) }
    }

    /// Returns the part that tells turns apart. It reveals nothing about the secret.
    pub fn number(self) -> u64 {
        self.number
    }

    pub fn has_secret(self) -> bool {
        self.secret.is_some()
    }

    /// Returns the number in big-endian order, followed by the secret.
    pub fn to_bytes(self) -> Vec<u8> {
        self.number.to_be_bytes().into_iter().chain(self.secret.into_iter().flatten()).collect()
    }
}

impl From<u64> for Seed {
    fn from(number: u64) -> Self {
        Self { number, secret: None }
    }
}

/// Omits the secret.
impl fmt::Debug for Seed {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}{}", self.number, if self.has_secret() { " with a secret" } else { "" })
    }
}

/// For postcard, which stores no length for a tuple. So a seed without a secret has the bytes of its number.
impl Serialize for Seed {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        match self.secret {
            Some(secret) => (HAS_SECRET, (self.number, secret)).serialize(serializer),
            None => (self.number,).serialize(serializer),
        }
    }
}

impl<'de> Deserialize<'de> for Seed {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        deserializer.deserialize_tuple(2, SeedVisitor)
    }
}

struct SeedVisitor;

impl<'de> Visitor<'de> for SeedVisitor {
    type Value = Seed;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("a seed")
    }

    fn visit_seq<A: SeqAccess<'de>>(self, mut parts: A) -> Result<Seed, A::Error> {
        let first: u64 = parts.next_element()?.ok_or_else(|| de::Error::invalid_length(0, &self))?;
        if first != HAS_SECRET {
            return Ok(first.into());
        }
        let (number, secret) = parts.next_element()?.ok_or_else(|| de::Error::invalid_length(1, &self))?;
        Ok(Seed { number, secret: Some(secret) })
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::encoding;

    #[test]
    fn stored_bytes_never_change() {
        for (seed, hex) in [
            (Seed::from(300), "01ac0209"),
            (Seed::with_secret(300, 0x0102), "0195808080d0dd97ebaf01ac020000000000000000000000000000010209"),
        ] {
            let bytes = encoding::encode(1, &(seed, 9_u8)).unwrap();
            assert_eq!(bytes.iter().map(|byte| format!("{byte:02x}")).collect::<String>(), hex);
            assert_eq!(encoding::decode(1, "a seed", &bytes), Ok((seed, 9_u8)));
        }
    }

    #[test]
    fn the_secret_is_never_printed() {
        assert_eq!(format!("{:?}", Seed::with_secret(7, u128::MAX)), "7 with a secret");
    }
}
