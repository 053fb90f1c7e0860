//! The claims of JSON web tokens that rules and handlers get.

use afdg_types::access::{Claims, is_claim_name};
use serde_json::{Map, Value};
use std::str::FromStr;

/// The claims whose text is a list with spaces between its values: that of RFC 9068, and that of Microsoft Entra.
const SCOPES: [&str; 2] = ["scope", "scp"];

/// An entry of the setting `jwt.claims`: `NAME`, or `NAME=PATH` for a claim that is nested or has another name.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ChosenClaim {
    name: String,
    path: String,
}

impl FromStr for ChosenClaim {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        let (name, path) = text.split_once('=').unwrap_or((text, text));
        if !is_claim_name(name) || path.is_empty() {
            return Err(format!(
                "has '{}', but a name has only letters, digits, '_' and '-'; give another claim a name, as in \
                 'roles=realm_access.roles'",
                text.escape_debug()
            ));
        }
        Ok(Self { name: name.to_owned(), path: path.to_owned() })
    }
}

/// Returns the chosen claims of a token's payload. Leaves out objects, and texts that are empty or have control characters.
pub(super) fn choose(chosen: &[ChosenClaim], payload: &Map<String, Value>) -> Claims {
    let mut claims = Claims::new();
    for ChosenClaim { name, path } in chosen {
        let values = match find(payload, path) {
            Some(Value::Array(values)) => values.as_slice(),
            other => other.map(std::slice::from_ref).unwrap_or_default(),
        };
        let mut texts: Vec<String> = values.iter().filter_map(text_of).collect();
        if SCOPES.contains(&path.as_str()) {
            texts = texts.iter().flat_map(|text| text.split_whitespace()).map(str::to_owned).collect();
        }
        texts.into_iter().for_each(|text| claims.entry(name.clone()).or_default().push(text));
    }
    claims
}

/// A claim's own name can have dots, as a URL does.
fn find<'a>(object: &'a Map<String, Value>, path: &str) -> Option<&'a Value> {
    let nested = |(at, _): (usize, &str)| find(object.get(&path[..at])?.as_object()?, &path[at + 1..]);
    object.get(path).or_else(|| path.match_indices('.').find_map(nested))
}

fn text_of(value: &Value) -> Option<String> {
    match value {
        Value::String(text) => {
            Some(text.clone()).filter(|text| !text.is_empty() && !text.contains(char::is_control))
        }
        Value::Bool(_) => Some(value.to_string()),
        // Other numbers may have been rounded, so that two organizations would become one.
        Value::Number(number) if !number.is_f64() => Some(number.to_string()),
        Value::Number(_) | Value::Null | Value::Array(_) | Value::Object(_) => None,
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    #[test]
    fn claims_are_found_in_the_shapes_of_common_providers() {
        let payload = json!({
            "org": "acme", "https://example.com/tenant": 17, "email": "ann@example.com", "is_staff": false,
            "realm_access": { "roles": ["editor", "a\nadmin", "", {}, "viewer"] }, "huge": 1e30,
            "scope": "orders:read  orders:write", "scp": ["a", "b c"], "team": "Sales Europe",
        });
        let chosen = [
            "org",
            "tenant=https://example.com/tenant",
            "roles=realm_access.roles",
            "is_staff",
            "huge",
            "gone",
            "scope",
            "may=scp",
            "team",
        ];
        let claims = choose(&chosen.map(|text| text.parse().unwrap()), payload.as_object().unwrap());
        let expected = json!({
            "is_staff": ["false"], "org": ["acme"], "roles": ["editor", "viewer"], "tenant": ["17"],
            "scope": ["orders:read", "orders:write"], "may": ["a", "b", "c"], "team": ["Sales Europe"],
        });
        assert_eq!(json!(claims), expected);
        assert!(["realm_access.roles", "", "org="].iter().all(|bad| bad.parse::<ChosenClaim>().is_err()));
    }
}
