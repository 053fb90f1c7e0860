//! The metadata and assignments of groups whose protocol type is `consumer`.
//!
//! All versions of these formats begin with the same fields. The bytes come from clients, and may be anything.

use bytes::Buf;
use std::collections::BTreeSet;

/// The protocol type of consumers. Other programs, such as the workers of Kafka Connect, have their own.
pub const PROTOCOL_TYPE: &str = "consumer";
/// The protocol of Kafka Streams, which fails on an assignment without its own data.
pub(crate) const STREAMS_PROTOCOL: &str = "stream";
/// An assignment of version 0, without topics and with empty user data.
pub(crate) const NO_PARTITIONS: &[u8] = &[0; 10];

/// Returns the topics in a member's metadata.
pub fn subscribed_topics(mut metadata: &[u8]) -> Option<BTreeSet<&str>> {
    let _version = metadata.try_get_i16().ok()?;
    (0..metadata.try_get_i32().ok()?).map(|_| take_string(&mut metadata)).collect()
}

/// Returns the topics and partitions in a member's assignment.
pub fn assigned_partitions(mut assignment: &[u8]) -> Option<Vec<(&str, u32)>> {
    let _version = assignment.try_get_i16().ok()?;
    partitions(assignment)
}

/// Returns `true` if a member has joined with a partition that its assignment takes away.
pub(crate) fn must_release(metadata: &[u8], assignment: &[u8]) -> bool {
    let assigned: BTreeSet<_> = assigned_partitions(assignment).into_iter().flatten().collect();
    owned_partitions(metadata).into_iter().flatten().any(|partition| !assigned.contains(&partition))
}

/// Returns the partitions that a cooperative member keeps during a rebalance. Version 0 has none.
fn owned_partitions(mut metadata: &[u8]) -> Option<Vec<(&str, u32)>> {
    metadata.try_get_i16().ok().filter(|version| *version >= 1)?;
    for _ in 0..metadata.try_get_i32().ok()? {
        take_string(&mut metadata)?;
    }
    let user_data_bytes = usize::try_from(metadata.try_get_i32().ok()?).unwrap_or(0);
    partitions(metadata.get(user_data_bytes..)?)
}

fn partitions(mut bytes: &[u8]) -> Option<Vec<(&str, u32)>> {
    let mut partitions = Vec::new();
    for _ in 0..bytes.try_get_i32().ok()? {
        let topic = take_string(&mut bytes)?;
        for _ in 0..bytes.try_get_i32().ok()? {
            partitions.push((topic, bytes.try_get_u32().ok()?));
        }
    }
    Some(partitions)
}

fn take_string<'a>(bytes: &mut &'a [u8]) -> Option<&'a str> {
    let length = usize::from(bytes.try_get_u16().ok()?);
    std::str::from_utf8(bytes.split_off(..length)?).ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_complete_lists_are_read() {
        let assignment = b"\0\x03\0\0\0\x01\0\x02ab\0\0\0\x02\0\0\0\x05\0\0\0\x07";
        assert_eq!(assigned_partitions(assignment), Some(vec![("ab", 5), ("ab", 7)]));
        assert!((0..assignment.len()).all(|end| assigned_partitions(&assignment[..end]).is_none()));
        assert_eq!(assigned_partitions(NO_PARTITIONS), Some(Vec::new()));
        assert_eq!(subscribed_topics(b"\0\0\0\0\0\x01\0\x02ab.."), Some(["ab"].into()));
        assert_eq!(subscribed_topics(b"\0\0\x7f\xff\xff\xff\0\x02ab"), None);
    }
}
