//! Converts `google.protobuf.Timestamp` from and to RFC 3339 text.
//!
//! Uses civil times, because `jiff::Timestamp` lacks the last hours of the year 9999, which programs use for "never".

use super::{Failure, quoted};
use jiff::{
    SignedDuration,
    civil::{DateTime, datetime},
    fmt::temporal::Pieces,
};
use std::ops::{Range, RangeInclusive};

const EPOCH: DateTime = datetime(1970, 1, 1, 0, 0, 0, 0);
/// The years 1 to 9999.
const SECONDS: RangeInclusive<i64> = -62_135_596_800..=253_402_300_799;
const NANOS: Range<i32> = 0..1_000_000_000;

/// Returns the time in UTC, with as many digits as it needs.
pub(super) fn format(seconds: i64, nanos: i32) -> Result<String, Failure> {
    let since =
        (SECONDS.contains(&seconds) && NANOS.contains(&nanos)).then(|| SignedDuration::new(seconds, nanos));
    let time = since.and_then(|since| EPOCH.checked_add(since).ok());
    time.map(|time| format!("{time}Z")).ok_or_else(|| {
        Failure::new(format!("{seconds} seconds and {nanos} nanos are not a time of the years 1 to 9999"))
    })
}

/// Returns the seconds and the nanoseconds.
pub(super) fn parse(text: &str) -> Result<(i64, i32), Failure> {
    let invalid = |problem: &str| Failure::new(format!("{} {problem}", quoted(text)));
    let pieces = Pieces::parse(text).ok().and_then(|pieces| Some((pieces.time()?, pieces)));
    let (time, pieces) = pieces.ok_or_else(|| invalid("is not a time such as 2030-01-31T12:00:00Z"))?;
    let offset =
        pieces.to_numeric_offset().ok_or_else(|| invalid("has no time zone; add one, such as UTC"))?;
    let since =
        pieces.date().to_datetime(time).duration_since(EPOCH) - offset.duration_since(jiff::tz::Offset::UTC);
    let nanos = i128::from(NANOS.end);
    let (seconds, nanos) =
        (since.as_nanos().div_euclid(nanos) as i64, since.as_nanos().rem_euclid(nanos) as i32);
    if SECONDS.contains(&seconds) {
        Ok((seconds, nanos))
    } else {
        Err(invalid("is not in the years 1 to 9999"))
    }
}
