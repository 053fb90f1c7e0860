//! A condition on an agent's data: `ENTITY[.field...] OPERATOR VALUE`.

use crate::{
    decimal::Decimal,
    invalid,
    number::{Exact, exact, exact_integer},
    path::{self, Path, RESERVED},
    time::Time,
};
use afdg_agent::row::EntityKey;
use afdg_types::GridError;
use serde_json::Value;
use std::cmp::Ordering;

/// Maximum number of conditions of one search.
pub const CONDITIONS_MAX: usize = 8;
const CONDITION_BYTES_MAX: usize = 1_024;
/// An operator comes before its own prefix.
const OPERATORS: [(&str, Operator); 7] = [
    ("==", |order| order.is_some_and(Ordering::is_eq)),
    ("!=", |order| order.is_none_or(Ordering::is_ne)),
    ("<=", |order| order.is_some_and(Ordering::is_le)),
    (">=", |order| order.is_some_and(Ordering::is_ge)),
    ("=", |order| order.is_some_and(Ordering::is_eq)),
    ("<", |order| order.is_some_and(Ordering::is_lt)),
    (">", |order| order.is_some_and(Ordering::is_gt)),
];

/// Decides by the order of two values, which is `None` if they are of different kinds.
type Operator = fn(Option<Ordering>) -> bool;

#[derive(Clone, Debug)]
pub struct Condition {
    path: Path,
    operator: Operator,
    value: Value,
    /// Present if the value is a number.
    number: Option<Exact>,
    /// The same number, for decimals that are stored as text.
    decimal: Option<Decimal>,
    /// Present if the value is a text with a time. Stored times are then compared as instants.
    time: Option<Time>,
}

/// Parses the conditions of one search.
pub fn parse_all(texts: &[String]) -> Result<Vec<Condition>, GridError> {
    if texts.len() > CONDITIONS_MAX {
        return Err(invalid("conditions", format!("a search has at most {CONDITIONS_MAX} conditions")));
    }
    texts.iter().map(|text| Condition::parse(text)).collect()
}

impl Condition {
    pub fn parse(text: &str) -> Result<Self, GridError> {
        if text.len() > CONDITION_BYTES_MAX {
            return Err(invalid(
                "conditions",
                format!("a condition has at most {CONDITION_BYTES_MAX} bytes"),
            ));
        }
        let condition = Self::parse_parts(text.trim()).map_err(|problem| {
            let form = "ENTITY[.field] OPERATOR VALUE, such as 'order.total >= 100'";
            invalid("conditions", format!("the condition {text:?} {problem}; write {form}"))
        })?;
        condition.entity()?;
        Ok(condition)
    }

    fn parse_parts(mut rest: &str) -> Result<Self, &'static str> {
        let path = Path::take(&mut rest)?;
        let found =
            OPERATORS.iter().find_map(|(sign, operator)| Some((*operator, rest.trim().strip_prefix(sign)?)));
        let (operator, value) = found.ok_or("has none of the operators = != < <= > >=")?;
        let (text, value) = (value.trim(), parse_value(value.trim())?);
        let number = exact_integer(text).or_else(|| exact(&value)).filter(|_| value.is_number());
        let decimal = number.and_then(|_| Decimal::parse(text));
        // A date is a bound of times, but is equal to none.
        let is_bound = operator(Some(Ordering::Less)) != operator(Some(Ordering::Greater));
        let time = value.as_str().and_then(if is_bound { Time::parse_partial } else { Time::parse });
        Ok(Self { path, operator, value, number, decimal, time })
    }

    pub fn path(&self) -> &Path {
        &self.path
    }

    pub fn entity(&self) -> Result<EntityKey<'_>, GridError> {
        EntityKey::new(&self.path.entity).map_err(|error| invalid("conditions", error.to_string()))
    }

    /// Returns the part of an item that is compared, if the item has it.
    pub fn select(&self, item: Value) -> Option<Value> {
        path::select(&self.path.fields, item)
    }

    pub fn is_met_by(&self, value: &Value) -> bool {
        self.accepts(self.compare(value))
    }

    /// Returns `false` if the value is of another kind, which suggests a mistake in the condition.
    pub fn is_comparable_with(&self, value: &Value) -> bool {
        value.is_null() || self.value.is_null() || self.compare(value).is_some()
    }

    /// Returns `true` if the condition is met by a value that has this order relative to the operand.
    pub(crate) fn accepts(&self, order: Option<Ordering>) -> bool {
        (self.operator)(order)
    }

    /// Returns the value with which the condition compares, and its exact form if it is a number.
    pub(crate) fn operand(&self) -> (&Value, Option<Exact>) {
        (&self.value, self.number)
    }

    pub(crate) fn decimal(&self) -> Option<&Decimal> {
        self.decimal.as_ref()
    }

    pub(crate) fn time(&self) -> Option<&Time> {
        self.time.as_ref()
    }

    fn compare(&self, value: &Value) -> Option<Ordering> {
        match (value, &self.value) {
            (Value::Null, Value::Null) => Some(Ordering::Equal),
            (Value::Bool(one), Value::Bool(other)) => Some(one.cmp(other)),
            (Value::String(one), Value::String(other)) => {
                let as_times = self.time.as_ref().and_then(|time| Some(Time::parse(one)?.cmp(time)));
                Some(as_times.unwrap_or_else(|| one.cmp(other)))
            }
            (Value::String(text), _) if exact(value).is_none() => {
                Some(Decimal::of_stored(text)?.compare(self.decimal.as_ref()?))
            }
            _ => exact(value)?.partial_cmp(&self.number?),
        }
    }
}

fn parse_value(text: &str) -> Result<Value, &'static str> {
    match serde_json::from_str(text) {
        Ok(Value::Array(_) | Value::Object(_)) => {
            Err("compares with a list or an object instead of one field")
        }
        // It would be rounded, and could then equal a stored integer.
        Ok(Value::Number(number))
            if number.is_f64() && exact_integer(text).is_none() && !text.contains(['.', 'e', 'E']) =>
        {
            Err("has an integer of more than 128 bits")
        }
        Ok(value) => Ok(value),
        Err(_) if text.is_empty() => Err("has no value"),
        // Otherwise, `a => 1` and `a = 1 and b = 2` would compare with a text, and silently find nothing.
        Err(_) if text.starts_with(RESERVED) || text.contains(char::is_whitespace) => {
            Err("needs one operator and one value, with double quotes around a text that has spaces")
        }
        Err(_) => Ok(text.into()),
    }
}
