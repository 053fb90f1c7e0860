//! Durations as text, in flags and in metadata.

const UNITS: [(&str, u64); 5] = [("ms", 1), ("s", 1_000), ("m", 60_000), ("h", 3_600_000), ("d", 86_400_000)];

/// Parses a whole number with one of the units `ms`, `s`, `m`, `h` and `d`, such as `500ms`. Returns milliseconds, or
/// `None` if the text is malformed or the result overflows.
pub fn parse_duration_ms(text: &str) -> Option<u64> {
    let (count, unit) = text.split_at(text.bytes().take_while(u8::is_ascii_digit).count());
    let (_, unit_ms) = UNITS.into_iter().find(|(name, _)| *name == unit)?;
    count.parse::<u64>().ok()?.checked_mul(unit_ms)
}

/// The inverse of [`parse_duration_ms`], with the largest unit that needs no fraction.
pub fn format_duration_ms(ms: u64) -> String {
    let (unit, unit_ms) =
        UNITS.into_iter().rfind(|(_, unit_ms)| ms.is_multiple_of(*unit_ms)).unwrap_or(UNITS[0]);
    format!("{}{unit}", ms / unit_ms)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_duration_is_digits_and_a_unit() {
        let parsed = ["0s", "007ms", "5s", "2m", "1h", "3d"].map(parse_duration_ms);
        assert_eq!(parsed, [0, 7, 5_000, 120_000, 3_600_000, 259_200_000].map(Some));
        assert_eq!(
            [1_500, 90_000, 120_000, 259_200_000].map(format_duration_ms),
            ["1500ms", "90s", "2m", "3d"]
        );
        for wrong in ["", "5", "s", "+1s", "-1s", "1.5s", "1 s", "1S", "1m5s", "٣s", "18446744073709551615s"]
        {
            assert_eq!(parse_duration_ms(wrong), None, "{wrong}");
        }
    }
}
