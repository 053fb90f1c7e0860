//! Conditions on the data of agents.

use std::fmt;

/// A comparison for [`Client::find`](crate::Client::find).
///
/// The path names an entity and fields of its last item, such as `order.status`. A name with special characters is
/// written as a JSON string. An agent whose item lacks a field does not meet the condition.
///
/// The value may come from a user: a text is always compared as that text. The path is part of the program.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Condition(pub(crate) String);

impl Condition {
    /// The field equals the value.
    pub fn equal(path: &str, value: impl Into<Operand>) -> Self {
        Self::new(path, "=", value.into())
    }

    /// The field has another value, or a value of another kind. No index helps with this condition.
    pub fn not_equal(path: &str, value: impl Into<Operand>) -> Self {
        Self::new(path, "!=", value.into())
    }

    /// The field is less than the value.
    pub fn less(path: &str, value: impl Into<Operand>) -> Self {
        Self::new(path, "<", value.into())
    }

    /// The field is less than or equal to the value.
    pub fn at_most(path: &str, value: impl Into<Operand>) -> Self {
        Self::new(path, "<=", value.into())
    }

    /// The field is greater than the value.
    pub fn greater(path: &str, value: impl Into<Operand>) -> Self {
        Self::new(path, ">", value.into())
    }

    /// The field is greater than or equal to the value.
    pub fn at_least(path: &str, value: impl Into<Operand>) -> Self {
        Self::new(path, ">=", value.into())
    }

    fn new(path: &str, operator: &str, Operand(value): Operand) -> Self {
        Self(format!("{path} {operator} {value}"))
    }
}

/// Writes the condition as `afdg agent list --where` takes it.
impl fmt::Display for Condition {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.0)
    }
}

/// The value of a [`Condition`]: a text, a number, a `bool`, or null for `None`.
///
/// The grid refuses a condition with an infinite number or NaN.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Operand(String);

impl From<&str> for Operand {
    fn from(text: &str) -> Self {
        Self(serde_json::Value::from(text).to_string())
    }
}

impl From<&String> for Operand {
    fn from(text: &String) -> Self {
        text.as_str().into()
    }
}

impl From<String> for Operand {
    fn from(text: String) -> Self {
        text.as_str().into()
    }
}

impl From<f64> for Operand {
    fn from(number: f64) -> Self {
        // JSON has no such number, and the grid would take `NaN` for a text. So the condition gets no value.
        Self(serde_json::Number::from_f64(number).map(|number| number.to_string()).unwrap_or_default())
    }
}

impl<T: Into<Operand>> From<Option<T>> for Operand {
    fn from(value: Option<T>) -> Self {
        value.map_or_else(|| Self("null".to_owned()), Into::into)
    }
}

macro_rules! written_as_displayed {
    ($($kind:ty),*) => {
        $(impl From<$kind> for Operand {
            fn from(value: $kind) -> Self {
                Self(value.to_string())
            }
        })*
    };
}

written_as_displayed!(bool, i32, i64, i128, u32, u64, u128);
