//! Selects a call that shows an author that the agents of a file answer.

use afdg_agent::host::{MethodDescription, TypeDescription};
use prost_reflect::{DescriptorPool, FieldDescriptor, Kind};

/// Returns the arguments of an `afdg call` of one of `types`. Prefers a read-only method.
pub(super) fn call(types: &[TypeDescription]) -> Option<String> {
    let calls = types.iter().flat_map(|hosted| {
        let pool = DescriptorPool::decode(hosted.descriptors.clone()).unwrap_or_default();
        hosted.methods.iter().filter_map(move |method| {
            let text = format!("{}/alice {}{}", hosted.name, method.name, request(&pool, hosted, method)?);
            Some((method.read_only, text))
        })
    });
    calls.min_by_key(|(is_read_only, _)| !is_read_only).map(|(_, text)| text)
}

/// Returns the request as a further word for a shell, or `None` if the method streams.
fn request(pool: &DescriptorPool, hosted: &TypeDescription, method: &MethodDescription) -> Option<String> {
    let found = pool.get_service_by_name(&hosted.name)?.methods().find(|found| found.name() == method.name);
    let input = found.filter(|found| !found.is_server_streaming())?.input();
    let needed = input.fields().filter(|field| Some(field.number()) != method.key_field);
    let fields = needed.filter_map(|field| Some(format!("\"{}\":{}", field.name(), value(&field)?)));
    let fields = fields.collect::<Vec<_>>().join(",");
    Some(if fields.is_empty() { fields } else { format!(" '{{{fields}}}'") })
}

/// Returns a value in JSON for a number or a string without a default.
fn value(field: &FieldDescriptor) -> Option<&'static str> {
    match field.kind() {
        _ if field.is_list() || field.supports_presence() => None,
        Kind::Message(_) | Kind::Enum(_) | Kind::Bytes | Kind::Bool => None,
        Kind::String => Some("\"text\""),
        _ => Some("1"),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use afdg_agent::{NativeHost, host::AgentHost};

    #[test]
    fn a_method_that_writes_is_suggested_only_if_no_other_exists() {
        let mut types = NativeHost::new().with(afdg_example_bank::account()).types();
        assert_eq!(call(&types).unwrap(), "bank.v1.Account/alice GetBalance");
        types[0].methods.retain(|method| method.name == "Deposit");
        assert_eq!(call(&types).unwrap(), r#"bank.v1.Account/alice Deposit '{"cents":1}'"#);
    }
}
