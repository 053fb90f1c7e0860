//! Decimal numbers that are stored as text, such as Python's `Decimal`.

use std::cmp::Ordering;

/// The number `0.DIGITS` times 10 to the power of `magnitude`. Equal numbers have equal fields.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct Decimal {
    is_negative: bool,
    /// Without zeros at either end, so empty for 0.
    digits: String,
    magnitude: i64,
}

impl Decimal {
    /// Parses a stored text, such as `-9.50` or `1.5E+3`. A text with leading zeros, such as a postal code, is no number.
    pub(crate) fn of_stored(text: &str) -> Option<Self> {
        let unsigned = text.strip_prefix('-').unwrap_or(text);
        let whole = unsigned.split(['.', 'e', 'E']).next()?;
        let is_usual = match unsigned.contains(['e', 'E']) {
            // With a sign, because `1e5` may be a hexadecimal id.
            true => whole.len() == 1 && !unsigned.starts_with("0.") && unsigned.contains(['+', '-']),
            false => whole.len() == 1 || !whole.starts_with('0'),
        };
        Self::parse(text).filter(|_| is_usual)
    }

    /// Parses a number of JSON.
    pub(crate) fn parse(text: &str) -> Option<Self> {
        let unsigned = text.strip_prefix('-').unwrap_or(text);
        let (mantissa, exponent) = unsigned.split_once(['e', 'E']).unwrap_or((unsigned, "0"));
        let (whole, fraction) = mantissa.split_once('.').unwrap_or((mantissa, "0"));
        let is_digits = |part: &str| !part.is_empty() && part.bytes().all(|byte| byte.is_ascii_digit());
        let exponent = exponent.parse::<i32>().ok().filter(|_| is_digits(whole) && is_digits(fraction))?;
        let all = [whole, fraction].concat();
        let significant = all.trim_start_matches('0');
        if significant.is_empty() {
            return Some(Self::default());
        }
        Some(Self {
            is_negative: unsigned.len() < text.len(),
            digits: significant.trim_end_matches('0').to_owned(),
            magnitude: i64::from(exponent) + significant.len() as i64 - fraction.len() as i64,
        })
    }

    /// Returns texts with one of which each stored form of this number begins. None has more than `bytes_max` bytes.
    pub(crate) fn beginnings(&self, bytes_max: usize) -> Vec<String> {
        let Some(first) = self.digits.get(..1) else { return vec!["0".to_owned(), "-0".to_owned()] };
        let (sign, places) = (if self.is_negative { "-" } else { "" }, self.magnitude.unsigned_abs());
        let places = places.min(bytes_max as u64) as usize;
        let mut plain = match self.digits.split_at_checked(places) {
            _ if self.magnitude <= 0 => format!("{sign}0.{}{}", "0".repeat(places), self.digits),
            Some((whole, fraction)) if !fraction.is_empty() => format!("{sign}{whole}.{fraction}"),
            _ => format!("{sign}{:0<places$}", self.digits),
        };
        plain.truncate(bytes_max);
        let mut scientific = format!("{sign}{first}.{}", &self.digits[1..]);
        scientific.truncate(bytes_max);
        let short = ["E", "e"].into_iter().filter(|_| self.digits.len() == 1);
        [plain, scientific].into_iter().chain(short.map(|letter| format!("{sign}{first}{letter}"))).collect()
    }

    pub(crate) fn compare(&self, other: &Self) -> Ordering {
        let sign = |one: &Self| if one.is_negative { -1 } else { i8::from(!one.digits.is_empty()) };
        let size = (self.magnitude, &self.digits).cmp(&(other.magnitude, &other.digits));
        sign(self).cmp(&sign(other)).then(if self.is_negative { size.reverse() } else { size })
    }
}
