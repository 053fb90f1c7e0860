//! Reports common mistakes in subscriptions, topics and indexes at build time.
//!
//! `afdg-declarations` has all rules, and applies them when a program starts. A build script that used it would compile
//! that crate's dependencies a second time.

use crate::{Error, agents::Agents};
use prost_reflect::{DescriptorPool, DynamicMessage, ServiceDescriptor, Value};
use std::collections::BTreeMap;

/// These limits equal those of `afdg-types`.
const TOPIC_NAME_BYTES_MAX: usize = 249;
const TYPE_INDEXES_MAX: usize = 8;

/// Checks all services, except those of packages for which `is_extern` returns `true`.
pub(crate) fn check(
    pool: &DescriptorPool,
    agents: &Agents,
    is_extern: impl Fn(&str) -> bool,
) -> Result<(), Error> {
    for service in pool.services().filter(|service| !is_extern(service.package_name())) {
        check_service(&service).and_then(|()| check_methods(&service, agents)).map_err(Error::Proto)?;
    }
    Ok(())
}

fn check_service(service: &ServiceDescriptor) -> Result<(), String> {
    let name = service.full_name();
    let Some(options) = option(&service.options(), service.parent_pool(), "afdg.agent") else {
        return Ok(());
    };
    for topic in list(&options, "topics").iter().filter_map(Value::as_message) {
        let topic = text(topic, "name");
        check_topic_name(&topic).map_err(|rule| format!("{name} declares the topic {topic:?}: {rule}"))?;
    }
    match list(&options, "indexes").len() {
        ..=TYPE_INDEXES_MAX => Ok(()),
        count => Err(format!("{name} declares {count} indexes; keep at most {TYPE_INDEXES_MAX}")),
    }
}

fn check_methods(service: &ServiceDescriptor, agents: &Agents) -> Result<(), String> {
    // The methods so far, by topic and request.
    let mut subscribed = BTreeMap::new();
    for method in service.methods() {
        let Some(options) = option(&method.options(), service.parent_pool(), "afdg.subscribe") else {
            continue;
        };
        let topic = text(&options, "topic");
        let subscribes = format!("{} subscribes to {topic:?}", method.full_name());
        check_topic_name(&topic).map_err(|rule| format!("{subscribes}: {rule}"))?;
        let Some(known) =
            agents.agent_type(service.full_name()).and_then(|agent| agent.methods.get(method.name()))
        else {
            return Err(format!(
                "{subscribes}, but its service is no agent type; add `option (afdg.agent) = {{}};`"
            ));
        };
        if known.stream.is_some() {
            return Err(format!(
                "{subscribes}, but streams its responses and so is read-only; let another method handle the records"
            ));
        }
        if known.read_only {
            return Err(format!(
                "{subscribes}, but is read-only, so records would have no effect; remove (afdg.read_only)"
            ));
        }
        if let Some(other) = subscribed.insert((topic, &known.request), method.name().to_owned()) {
            return Err(format!(
                "{subscribes} with the request {}, as {other} does; let one method handle these records",
                known.request
            ));
        }
    }
    Ok(())
}

fn check_topic_name(name: &str) -> Result<(), String> {
    let is_allowed = |byte: u8| byte.is_ascii_alphanumeric() || b"._-".contains(&byte);
    if (1..=TOPIC_NAME_BYTES_MAX).contains(&name.len())
        && name.bytes().all(is_allowed)
        && ![".", ".."].contains(&name)
    {
        return Ok(());
    }
    Err(format!(
        "a topic's name has 1 to {TOPIC_NAME_BYTES_MAX} letters, digits, '.', '_' or '-', and is not '.' or '..'"
    ))
}

/// Returns an option that is set. A descriptor set may contain an older `afdg/options.proto`, which lacks it.
pub fn option(options: &DynamicMessage, pool: &DescriptorPool, name: &str) -> Option<DynamicMessage> {
    let extension = pool.get_extension_by_name(name).filter(|extension| options.has_extension(extension))?;
    options.get_extension(&extension).as_message().cloned()
}

/// Returns the items of an option's repeated field.
pub fn list(message: &DynamicMessage, field: &str) -> Vec<Value> {
    message
        .get_field_by_name(field)
        .and_then(|value| value.as_list().map(<[Value]>::to_vec))
        .unwrap_or_default()
}

/// Returns an option's string field.
pub fn text(message: &DynamicMessage, field: &str) -> String {
    message.get_field_by_name(field).and_then(|value| value.as_str().map(str::to_owned)).unwrap_or_default()
}
