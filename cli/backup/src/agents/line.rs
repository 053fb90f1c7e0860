//! One agent as JSON.

use afdg_types::{AgentRef, Missed, Timing, When, import::ImportedSchedule};
use bytes::Bytes;
use data_encoding::BASE64;
use rmpv::Value;
use serde::{Deserialize, Deserializer, Serialize, Serializer, de::Error};
use std::collections::BTreeMap;

/// The only key of an object that contains an item's bytes in base64.
const ENCODED: &str = "$msgpack";
/// Items with deeper nesting are exported as bytes, because JSON parsers limit the depth.
const DEPTH_MAX: usize = 64;

#[derive(Debug, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub(super) struct Line {
    pub agent: AgentRef,
    #[serde(default)]
    pub entities: BTreeMap<String, Vec<Item>>,
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub schedules: BTreeMap<String, Schedule>,
}

impl Line {
    pub fn new(agent: AgentRef) -> Self {
        Self { agent, entities: BTreeMap::new(), schedules: BTreeMap::new() }
    }
}

#[derive(Debug, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub(super) struct Schedule {
    pub when: When,
    pub missed: Missed,
    pub to: AgentRef,
    pub method: String,
    /// Base64.
    pub request: String,
}

impl Schedule {
    /// Makes the periods of an imported schedule count from its next due time instead of from the import.
    pub fn keep_phase(&mut self, due_ms: u64) {
        if let Timing::Every { .. } = self.when.timing {
            self.when.start_ms.get_or_insert(due_ms);
        }
    }

    pub fn into_import(self, name: String) -> Result<ImportedSchedule, String> {
        let Self { when, missed, to, method, request } = self;
        let request = BASE64
            .decode(request.as_bytes())
            .map_err(|error| format!("the request of '{name}' is not base64: {error}"))?;
        Ok(ImportedSchedule { name, when, missed, to, method, request: request.into() })
    }
}

/// An item in MessagePack. Written as plain JSON if reading that gives the same bytes, otherwise as [`ENCODED`].
#[derive(Debug, PartialEq)]
pub(super) struct Item(pub Bytes);

impl Item {
    fn plain(&self) -> Option<Value> {
        let value = rmpv::decode::read_value_with_max_depth(&mut &*self.0, DEPTH_MAX).ok()?;
        let again: Self = serde_json::from_slice(&serde_json::to_vec(&value).ok()?).ok()?;
        (again == *self).then_some(value)
    }
}

impl Serialize for Item {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        match self.plain() {
            Some(value) => value.serialize(serializer),
            None => serializer.collect_map([(ENCODED, BASE64.encode(&self.0))]),
        }
    }
}

impl<'de> Deserialize<'de> for Item {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        let (value, mut bytes) = (Value::deserialize(deserializer)?, Vec::new());
        match value.as_map().map(Vec::as_slice) {
            Some([(key, Value::String(text))]) if key.as_str() == Some(ENCODED) => {
                bytes = BASE64.decode(text.as_bytes()).map_err(D::Error::custom)?;
            }
            _ => rmpv::encode::write_value(&mut bytes, &value).map_err(D::Error::custom)?,
        }
        Ok(Self(bytes.into()))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_item_keeps_its_bytes_and_common_ones_are_readable() {
        let json = |value: Value| {
            let mut bytes = Vec::new();
            rmpv::encode::write_value(&mut bytes, &value).unwrap();
            let item = Item(bytes.into());
            let text = serde_json::to_string(&item).unwrap();
            assert_eq!(serde_json::from_str::<Item>(&text).unwrap(), item, "{text}");
            text
        };
        let numbers = vec![u64::MAX.into(), i64::MIN.into(), 0.1_f64.into(), 2.0_f64.into(), Value::Nil];
        let plain = Value::Map(vec![("z".into(), numbers.into()), ("a".into(), "\n".into())]);
        assert_eq!(json(plain), r#"{"z":[18446744073709551615,-9223372036854775808,0.1,2.0,null],"a":"\n"}"#);

        let deep = (0..200).fold(Value::Nil, |inner, _| Value::Array(vec![inner]));
        let map = |key: Value| Value::Map(vec![(key, "AQ==".into())]);
        for value in [
            Value::Binary(vec![0, 255]),
            f64::NAN.into(),
            0.1_f32.into(),
            map(1.into()),
            map(ENCODED.into()),
            deep,
        ] {
            assert!(json(value).starts_with(r#"{"$msgpack":"#));
        }
    }
}
