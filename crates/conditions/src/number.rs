//! The exact order of floats and of integers of up to 128 bits.

use serde_json::Value;

/// A key that orders all numbers exactly: the nearest float, and the difference from it.
pub(crate) type Exact = (f64, i128);

/// Returns the number that a value stands for, if any.
pub(crate) fn exact(value: &Value) -> Option<Exact> {
    match value {
        Value::Number(number) if number.is_f64() => Some((number.as_f64()?, 0)),
        Value::Number(number) => number.as_i128().map(exact_signed),
        // An integer of more than 64 bits is shown as text.
        Value::String(text) if text.parse::<i64>().is_err() && text.parse::<u64>().is_err() => {
            exact_integer(text)
        }
        _ => None,
    }
}

pub(crate) fn exact_integer(text: &str) -> Option<Exact> {
    match text.parse::<u128>() {
        Ok(number) => Some((number as f64, number.wrapping_sub(number as f64 as u128) as i128)),
        Err(_) => text.parse().ok().map(exact_signed),
    }
}

fn exact_signed(number: i128) -> Exact {
    (number as f64, number - number as f64 as i128)
}
