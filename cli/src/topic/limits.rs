//! The limits of a topic, as arguments and as text.

use crate::{arguments::duration, output::bytes};
use afdg_proto::pb::admin::TopicLimits;
use clap::Args;

const FOREVER: &str = "forever";
const UNLIMITED: &str = "unlimited";

#[derive(Args, Clone, Copy, Debug)]
pub struct LimitArgs {
    /// Delete records after this time, such as 12h or 30d, or keep them 'forever' [new topic: 7d]
    #[arg(long, value_name = "DURATION", value_parser = parse_time)]
    retain: Option<u64>,
    /// Delete a partition's oldest records above this size, such as 10GiB [new topic: unlimited]
    #[arg(long, value_name = "SIZE", value_parser = parse_size)]
    retain_bytes: Option<u64>,
    /// Refuse new records once a partition has this size [new topic: unlimited]
    #[arg(long, value_name = "SIZE", value_parser = parse_size)]
    bytes_max: Option<u64>,
}

impl From<LimitArgs> for TopicLimits {
    fn from(LimitArgs { retain, retain_bytes, bytes_max }: LimitArgs) -> Self {
        Self { retain_ms: retain, retain_bytes, bytes_max }
    }
}

pub fn retention_text(retain_ms: Option<u64>) -> String {
    retain_ms.map_or(FOREVER.to_owned(), time_text)
}

pub fn size_text(bytes_max: Option<u64>) -> String {
    bytes_max.map_or(UNLIMITED.to_owned(), bytes)
}

pub fn time_text(ms: u64) -> String {
    let mut units = [(86_400_000, "d"), (3_600_000, "h"), (60_000, "m"), (1_000, "s")].into_iter();
    let (length, unit) = units.find(|(length, _)| ms > 0 && ms.is_multiple_of(*length)).unwrap_or((1, "ms"));
    format!("{}{unit}", ms / length)
}

fn parse_time(text: &str) -> Result<u64, String> {
    if text == FOREVER {
        return Ok(0);
    }
    duration(text)
        .map(|time| time.as_millis() as u64)
        .map_err(|error| format!("{error}; '{FOREVER}' sets no limit"))
}

pub fn parse_size(text: &str) -> Result<u64, String> {
    if text == UNLIMITED {
        return Ok(0);
    }
    let (number, unit) = text.split_at(text.find(|c: char| !c.is_ascii_digit()).unwrap_or(text.len()));
    let factor = |units: [&str; 5], base: u64| {
        Some(base.pow(units.iter().position(|known| known.eq_ignore_ascii_case(unit.trim()))? as u32))
    };
    let factor =
        factor(["", "KiB", "MiB", "GiB", "TiB"], 1_024).or(factor(["B", "kB", "MB", "GB", "TB"], 1_000));
    let size = factor.and_then(|factor| factor.checked_mul(number.parse().ok()?)).filter(|size| *size > 0);
    size.ok_or_else(|| format!("give a size such as 500MiB or 10GB, or '{UNLIMITED}'"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_word_removes_a_limit() {
        assert_eq!(["7", "2KiB", "3 mb", UNLIMITED].map(parse_size), [7, 2_048, 3_000_000, 0].map(Ok));
        assert!(
            ["0", "", "-1", "1.5GiB", "5m", "99999999TiB"].iter().all(|wrong| parse_size(wrong).is_err())
        );
        assert!(parse_time("0s").is_err() && parse_time(FOREVER) == Ok(0));
    }
}
