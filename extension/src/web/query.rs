//! The parameters of a URL, and the request that they describe.

use crate::grpc::headers::percent_decoded;
use afdg_types::GridError;
use prost_reflect::{FieldDescriptor, Kind, MessageDescriptor};
use serde_json::{Map, Value};

/// The parameter with the whole request as JSON.
pub(super) const MESSAGE: &str = "message";

/// The parameter with the version of the Connect protocol.
pub(super) const CONNECT: &str = "connect";

/// Decoded names and values.
pub(super) struct Query(Vec<(String, String)>);

impl Query {
    pub(super) fn parse(query: Option<&str>) -> Result<Self, GridError> {
        let decode = |text: &str| {
            let bytes = percent_decoded(text.replace('+', " ").as_bytes());
            bytes.and_then(|bytes| String::from_utf8(bytes).ok()).ok_or_else(|| {
                GridError::malformed(
                    "query",
                    "the query is not percent-encoded UTF-8; write '%' itself as %25",
                )
            })
        };
        let mut parameters = Vec::new();
        for parameter in query.unwrap_or_default().split('&').filter(|parameter| !parameter.is_empty()) {
            let (name, value) = parameter.split_once('=').unwrap_or((parameter, ""));
            parameters.push((decode(name)?, decode(value)?));
        }
        Ok(Self(parameters))
    }

    pub(super) fn has(&self, name: &str, value: &str) -> bool {
        self.0.iter().any(|(given, its_value)| given == name && its_value == value)
    }

    pub(super) fn contains(&self, name: &str) -> bool {
        self.0.iter().any(|(given, _)| given == name)
    }

    /// Removes a parameter, and returns its value.
    pub(super) fn take(&mut self, name: &str) -> Result<Option<String>, GridError> {
        let Some(index) = self.0.iter().position(|(given, _)| given == name) else { return Ok(None) };
        let (_, value) = self.0.remove(index);
        if self.contains(name) { Err(repeated(name)) } else { Ok(Some(value)) }
    }

    /// Fails if any parameter is left.
    pub(super) fn check_empty(&self) -> Result<(), GridError> {
        let Some((name, _)) = self.0.first() else { return Ok(()) };
        let text = format!(
            "this path takes no query parameter '{}': put the request into the body, and a token into the header \
             'Authorization: Bearer TOKEN'",
            name.escape_debug()
        );
        Err(GridError::malformed("query", text))
    }

    /// Returns the request as JSON: the parameter `message`, or else an object with a field for each parameter.
    pub(super) fn into_json(mut self, request: &MessageDescriptor) -> Result<String, GridError> {
        if let Some(json) = self.take(MESSAGE)? {
            let text =
                "give the request either as JSON in the parameter 'message', or as one parameter per field";
            return if self.0.is_empty() { Ok(json) } else { Err(GridError::malformed("query", text)) };
        }
        let mut object = Map::new();
        for (name, text) in self.0 {
            // The conversion of the JSON reports unknown fields and wrong values.
            let field = request.get_field_by_json_name(&name).or_else(|| request.get_field_by_name(&name));
            let value = value_of(field.as_ref(), text);
            match object.get_mut(&name) {
                Some(Value::Array(values)) => values.push(value),
                Some(_) => return Err(repeated(&name)),
                None => {
                    let is_list = field.is_some_and(|field| field.is_list());
                    object.insert(name, if is_list { Value::Array(vec![value]) } else { value });
                }
            }
        }
        Ok(Value::Object(object).to_string())
    }
}

/// Protobuf's JSON format accepts a string for every other scalar.
fn value_of(field: Option<&FieldDescriptor>, text: String) -> Value {
    let unquoted = match field.map(FieldDescriptor::kind) {
        Some(Kind::Bool) => text.parse().ok().map(Value::Bool),
        Some(Kind::Enum(_)) => text.parse::<i32>().ok().map(Value::from),
        _ => None,
    };
    unquoted.unwrap_or(Value::String(text))
}

fn repeated(name: &str) -> GridError {
    GridError::malformed("query", format!("the parameter '{}' is given more than once", name.escape_debug()))
}
