//! Prints the parts of a `.proto` file.

use super::{
    model::{
        Container, EVENTS_NOTE, Field, MARKS, Message, PUBLISHES_NOTE, Part, Role, SHARED_NOTE, Service,
        Signature,
    },
    names::{free_name, package_of, reference, short_name},
};
use crate::{
    GENERATED_MARK,
    hello::{HttpShape, JsonShape, MethodShape, SubscribeShape, TopicShape, TypeShape},
    text::{comment, quoted},
};
use afdg_types::format_duration_ms;
use heck::ToUpperCamelCase;
use std::collections::BTreeSet;

pub(super) fn preamble(package: &str, part: Part, imports: &BTreeSet<&str>, options: &[String]) -> String {
    let second_line = match part {
        Part::Main => {
            "// Change the code instead of this file. To remove an agent type, also delete its service here."
        }
        Part::Shared => SHARED_NOTE,
    };
    let mut text = format!(
        "{GENERATED_MARK}. This file must be committed, because it records the numbers of the fields.\n{second_line}\n\n\
         syntax = \"proto3\";\n\npackage {package};\n"
    );
    let imports: Vec<_> = imports.iter().map(|file| format!("import {};", quoted(file))).collect();
    for lines in [&imports, options].into_iter().filter(|lines| !lines.is_empty()) {
        text += &format!("\n{}\n", lines.join("\n"));
    }
    text
}

/// Prints a service with the options of `shape`.
pub(super) fn service(shape: &TypeShape, methods: &[&MethodShape], service: &Service) -> String {
    let package = package_of(&shape.name);
    let mut text = format!("{}service {} {{\n", comment("//", &shape.doc), short_name(&shape.name));
    text.extend(service.events.iter().map(|name| format!("  {EVENTS_NOTE}{name}\n")));
    text.extend(service.publishes.iter().map(|name| format!("  {PUBLISHES_NOTE}{name}\n")));
    let settings = match &agent_options(shape)[..] {
        [] => "{}".to_owned(),
        lines => format!("{{\n    {}\n  }}", lines.join("\n    ")),
    };
    text += &format!("  option {} = {settings};\n", option("agent", package));
    if shape.reentrant {
        text += &format!("  option {} = CALL_CHAIN;\n", option("reentrant", package));
    }
    for method in methods {
        let Some(Signature { request, response }) = service.methods.get(&method.name) else { continue };
        let [request, response] = [request, response]
            .map(|name| reference(name, package, |name| service.methods.contains_key(name)));
        let mut options = String::new();
        if method.read_only && !method.streams {
            options += &format!("    option {} = true;\n", option("read_only", package));
        }
        if method.transaction {
            options += &format!("    option {} = true;\n", option("transaction", package));
        }
        if method.internal {
            options += &format!("    option {} = true;\n", option("internal_method", package));
        }
        if let Some(subscribe) = &method.subscribe {
            let value = subscribe_options(subscribe);
            options += &format!("    option {} = {value};\n", option("subscribe", package));
        }
        if let Some(http) = &method.http {
            options += &format!("    option {} = {};\n", option("http", package), http_options(http));
        }
        let stream = if method.streams { "stream " } else { "" };
        let end = if options.is_empty() { ";".to_owned() } else { format!(" {{\n{options}  }}") };
        let doc = comment("  //", &method.doc);
        text += &format!("\n{doc}  rpc {}({request}) returns ({stream}{response}){end}\n", method.name);
    }
    text + "}\n"
}

fn option(name: &str, package: &str) -> String {
    format!("({})", reference(&format!("afdg.{name}"), package, |_| false))
}

fn agent_options(shape: &TypeShape) -> Vec<String> {
    let retries = [
        ("send_attempts_max", shape.send_attempts_max),
        ("send_retry_ms_min", shape.send_retry_ms_min),
        ("send_retry_ms_max", shape.send_retry_ms_max),
    ];
    let retries = retries.into_iter().filter(|(_, value)| *value != 0);
    let mut lines: Vec<_> = retries.map(|(name, value)| format!("{name}: {value}")).collect();
    lines.extend(shape.releases.then(|| "release_while_waiting: true".to_owned()));
    lines.extend(shape.topics.iter().map(|topic| format!("topics: {}", topic_options(topic))));
    lines.extend(shape.indexes.iter().map(|index| format!("indexes: {}", quoted(index))));
    lines
        .extend(shape.expire_after_ms.map(|ms| format!("expire_after: {}", quoted(&format_duration_ms(ms)))));
    lines
}

fn topic_options(topic: &TopicShape) -> String {
    let mut parts = vec![format!("name: {}", quoted(&topic.name))];
    parts.extend((topic.partitions != 0).then(|| format!("partitions: {}", topic.partitions)));
    parts.extend(topic.compact.then(|| "compact: true".to_owned()));
    parts.extend((!topic.retain.is_empty()).then(|| format!("retain: {}", quoted(&topic.retain))));
    format!("{{ {} }}", parts.join(" "))
}

fn subscribe_options(subscribe: &SubscribeShape) -> String {
    let mut parts = vec![format!("topic: {}", quoted(&subscribe.topic))];
    parts.extend(subscribe.format.iter().map(|format| format!("format: {}", format.to_ascii_uppercase())));
    parts.extend(subscribe.from.iter().map(|from| format!("from: {}", from.to_ascii_uppercase())));
    parts.extend(
        (!subscribe.id_header.is_empty()).then(|| format!("id_header: {}", quoted(&subscribe.id_header))),
    );
    format!("{{ {} }}", parts.join(" "))
}

fn http_options(http: &HttpShape) -> String {
    let headers = http.headers.iter().map(|name| ("headers", name));
    let texts = headers.chain([("id_header", &http.id_header), ("id_field", &http.id_field)]);
    let texts = texts.filter(|(name, text)| *name == "headers" || !text.is_empty());
    let numbers = [("body_bytes_max", http.body_bytes_max), ("wait_ms", http.wait_ms)];
    let numbers = numbers.into_iter().filter(|(_, number)| *number != 0);
    let parts = texts.map(|(name, text)| format!(" {name}: {}", quoted(text)));
    let parts: String = parts.chain(numbers.map(|(name, number)| format!(" {name}: {number}"))).collect();
    if parts.is_empty() { "{}".to_owned() } else { format!("{{{parts} }}") }
}

fn json_options(json: &JsonShape) -> String {
    if json.tag.is_empty() {
        return format!("{{ unwrap: {} }}", json.unwrap);
    }
    let case = |(key, value): (&String, &String)| {
        format!("    cases: {{ key: {} value: {} }}\n", quoted(key), quoted(value))
    };
    format!("{{\n    tag: {}\n{}  }}", quoted(&json.tag), json.cases.iter().map(case).collect::<String>())
}

pub(super) fn message(name: &str, message: &Message) -> String {
    let package = package_of(name);
    let mut body = String::new();
    body.extend(
        message
            .json
            .iter()
            .map(|json| format!("  option {} = {};\n", option("json", package), json_options(json))),
    );
    let numbers = message.reserved_numbers.iter().map(|range| match (range.start(), range.end()) {
        (start, end) if start == end => start.to_string(),
        (start, end) => format!("{start} to {end}"),
    });
    let names = message.reserved_names.iter().map(|name| quoted(name));
    for reserved in [Vec::from_iter(numbers), Vec::from_iter(names)].iter().filter(|list| !list.is_empty()) {
        body += &format!("  reserved {};\n", reserved.join(", "));
    }
    let mut printed_groups = Vec::<(&String, String)>::new();
    for current in &message.fields {
        let Some(group) = &current.oneof else {
            body += &field("  ", current, message, package);
            continue;
        };
        if printed_groups.iter().any(|(printed, _)| *printed == group) {
            continue;
        }
        let name = free_name(group, &format!("{group}_choice"), |name| {
            message.fields.iter().any(|field| field.name == name)
                || printed_groups.iter().any(|(_, used)| used == name)
        });
        let members = message.fields.iter().filter(|field| field.oneof == current.oneof);
        let members: String = members.map(|member| field("    ", member, message, package)).collect();
        body += &format!("  oneof {name} {{\n{members}  }}\n");
        printed_groups.push((group, name));
    }
    body += if message.has_marks { MARKS } else { "" };
    let start = if body.is_empty() { "{" } else { "{\n" };
    format!("{}message {} {start}{body}}}\n", comment("//", &message.doc), short_name(name))
}

fn field(indent: &str, field: &Field, parent: &Message, package: &str) -> String {
    // A map field defines a nested message for its entries.
    let is_entry = |name: &str| {
        let mut maps = parent.fields.iter().filter(|field| matches!(field.kind.container, Container::Map(_)));
        maps.any(|map| name.strip_suffix("Entry") == Some(&map.name.to_upper_camel_case()))
    };
    let kind = field.kind.spell(|name| reference(name, package, is_entry));
    let label = if field.is_optional && field.oneof.is_none() { "optional " } else { "" };
    let mut options =
        Vec::from_iter(field.json_name.as_deref().map(|name| format!("json_name = {}", quoted(name))));
    match field.role {
        Role::Data => {}
        Role::DataAndKey | Role::Key => options.push(format!("{} = true", option("key", package))),
        Role::Cursor => options.push(format!("{} = true", option("cursor", package))),
    }
    let options = if options.is_empty() { String::new() } else { format!(" [{}]", options.join(", ")) };
    let doc = comment(&format!("{indent}//"), &field.doc);
    format!("{doc}{indent}{label}{kind} {} = {}{options};\n", field.name, field.number)
}
