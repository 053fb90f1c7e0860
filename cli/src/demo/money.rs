//! Amounts of money as a whole number of cents, never as floating-point numbers.

use std::fmt;

/// A sum of money in cents.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub struct Cents(pub i64);

impl Cents {
    /// Returns the sum, or `None` on overflow.
    pub fn plus(self, other: Cents) -> Option<Cents> {
        self.0.checked_add(other.0).map(Cents)
    }
}

impl fmt::Display for Cents {
    /// Formats the amount with separators, such as `2,500,315.63`.
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let sign = if self.0 < 0 { "-" } else { "" };
        let all = self.0.unsigned_abs();
        write!(f, "{sign}{}.{:02}", crate::output::grouped(all / 100), all % 100)
    }
}

impl serde::Serialize for Cents {
    /// Serializes the amount as a string such as `"2500315.63"`, since JSON numbers may be read as floats.
    fn serialize<S: serde::Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.collect_str(&self.to_string().replace(',', ""))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn sums_are_told_as_people_write_them() {
        assert_eq!(Cents(250_031_563).to_string(), "2,500,315.63");
        assert_eq!(Cents(5).to_string(), "0.05");
        assert_eq!(Cents(-150).to_string(), "-1.50");
        assert_eq!(serde_json::to_string(&Cents(250_031_563)).unwrap(), "\"2500315.63\"");
        assert_eq!(Cents(i64::MAX).plus(Cents(1)), None);
    }
}
