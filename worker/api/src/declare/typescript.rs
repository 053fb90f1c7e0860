//! Prints declarations as zod schemas and agent types.

use super::outline::{
    Cardinality, Element, Names, Outline, contains, doc, may_be_absent, message_fields, method_names,
    request_fields, response,
};
use crate::{
    codec::find_field,
    text::{doc_lines, is_identifier, quoted},
};
use afdg_agent_build::reading::AgentType;
use afdg_agent_build::reading::is_transaction;
use heck::ToLowerCamelCase;
use prost_reflect::{EnumDescriptor, FieldDescriptor, MessageDescriptor, ServiceDescriptor};

/// Names in upper case that a module can't declare, or that its declarations use.
const RESERVED: [&str; 4] = ["Object", "Promise", "Uint8Array", "Symbol"];

struct Printer {
    names: Names,
}

/// An expression for a schema, and its type.
struct Schema {
    value: String,
    kind: String,
}

pub(super) fn module(outline: &Outline<'_>) -> String {
    // All keywords begin in lower case, as do `agent` and `z`.
    let names = outline.names(|name| RESERVED.contains(&name) || name.starts_with(char::is_lowercase));
    let printer = Printer { names };
    let enums = outline.enums.iter().map(|values| printer.enumeration(values));
    let messages = outline.messages.iter().map(|message| printer.message(message));
    let types = outline.types.iter().map(|(service, options)| printer.agent(service, options));
    let blocks: Vec<_> = enums.chain(messages).chain(types).collect();
    let agent = if outline.types.is_empty() { "" } else { "import { agent } from \"afdg\";\n" };
    let has_fields = |(service, _): &(ServiceDescriptor, _)| {
        service.methods().any(|method| !request_fields(&method).is_empty())
    };
    let uses_zod = !outline.messages.is_empty() || outline.types.iter().any(has_fields);
    let zod = if uses_zod { "import { z } from \"zod\";\n" } else { "" };
    format!("// biome-ignore-all format: generated code\n\n{agent}{zod}\n{}", blocks.join("\n"))
}

impl Printer {
    fn enumeration(&self, values: &EnumDescriptor) -> String {
        let literals: String =
            values.values().map(|value| format!("  {},\n", quoted(value.name()))).collect();
        let doc = doc(&values.parent_file(), values.path());
        self.export(values.full_name(), &doc, &format!("z.enum([\n{literals}])"))
    }

    fn message(&self, message: &MessageDescriptor) -> String {
        let object = self.object("", &message_fields(message), Some(message));
        let value = format!("{object}.meta({{ title: {} }})", quoted(message.full_name()));
        self.export(message.full_name(), &doc(&message.parent_file(), message.path()), &value)
    }

    fn export(&self, full_name: &str, doc: &str, value: &str) -> String {
        let (doc, name) = (jsdoc("", doc), self.names.of(full_name));
        format!("{doc}export const {name} = {value};\nexport type {name} = z.infer<typeof {name}>;\n")
    }

    fn agent(&self, service: &ServiceDescriptor, options: &AgentType) -> String {
        // An object with the method `then` would count as a promise.
        let keys = method_names(service, str::to_lower_camel_case, |name| name == "then");
        let mut methods = String::new();
        for (method, key) in service.methods().zip(keys) {
            let mut parts = vec![format!("name: {}", quoted(method.name()))];
            let fields = request_fields(&method);
            parts.extend(
                (!fields.is_empty()).then(|| format!("request: {}", self.object("    ", &fields, None))),
            );
            parts.extend(
                response(&method).map(|message| format!("response: {}", self.names.of(message.full_name()))),
            );
            if method.is_server_streaming() {
                parts.push("stream: true".to_owned());
            } else if options.methods.get(method.name()).is_some_and(|options| options.read_only) {
                parts.push("readOnly: true".to_owned());
            }
            parts.extend(is_transaction(&method).then(|| "transaction: true".to_owned()));
            methods += &jsdoc("  ", &doc(&method.parent_file(), method.path()));
            methods += &format!("  {key}: {{\n    {},\n  }},\n", parts.join(",\n    "));
        }
        format!(
            "{}export const {} = agent({}, {{\n{methods}}});\n",
            jsdoc("", &doc(&service.parent_file(), service.path())),
            self.names.of(service.full_name()),
            quoted(service.full_name())
        )
    }

    /// `parent` is the message that the object declares. A request has none, so nothing within it refers back.
    fn object(&self, indent: &str, fields: &[FieldDescriptor], parent: Option<&MessageDescriptor>) -> String {
        let mut lines = String::new();
        for field in fields {
            let Some(key) = key(field) else { continue };
            let Schema { value, kind } = self.field(field);
            lines += &jsdoc(&format!("{indent}  "), &doc(&field.parent_file(), field.path()));
            lines += &match (Element::of(field), parent) {
                // Within a cycle, zod needs a getter, and TypeScript needs its type.
                (Element::Message(message), Some(parent)) if contains(&message, parent) => {
                    format!("{indent}  get {key}(): {kind} {{\n{indent}    return {value};\n{indent}  }},\n")
                }
                _ => format!("{indent}  {key}: {value},\n"),
            };
        }
        if lines.is_empty() { "z.object({})".to_owned() } else { format!("z.object({{\n{lines}{indent}}})") }
    }

    /// The type is only right for fields of messages. Other fields form no cycles.
    fn field(&self, field: &FieldDescriptor) -> Schema {
        let (item, zero) = match Element::of(field) {
            Element::Bool => ("z.boolean()", "false".to_owned()),
            Element::Int => ("z.int()", "0".to_owned()),
            Element::Float => ("z.number()", "0".to_owned()),
            Element::String => ("z.string()", quoted("")),
            Element::Bytes => ("z.instanceof(Uint8Array)", "() => new Uint8Array()".to_owned()),
            Element::Time => ("z.date()", String::new()),
            Element::Json => ("z.json()", String::new()),
            Element::Enum(values) => {
                (self.names.of(values.full_name()), quoted(values.default_value().name()))
            }
            Element::Message(message) => (self.names.of(message.full_name()), String::new()),
        };
        let collection = |value: String, kind: String, empty: &str| {
            if may_be_absent(field) {
                (format!("{value}.optional()"), format!("z.ZodOptional<{kind}>"))
            } else {
                (format!("{value}.default({empty})"), format!("z.ZodDefault<{kind}>"))
            }
        };
        let (mut value, kind) = match Cardinality::of(field) {
            Cardinality::Plain => (format!("{item}.default({zero})"), String::new()),
            Cardinality::Optional => (format!("{item}.optional()"), format!("z.ZodOptional<typeof {item}>")),
            Cardinality::List => {
                collection(format!("z.array({item})"), format!("z.ZodArray<typeof {item}>"), "[]")
            }
            Cardinality::Map { .. } => collection(
                format!("z.record(z.string(), {item})"),
                format!("z.ZodRecord<z.ZodString, typeof {item}>"),
                "{}",
            ),
        };
        if let Some(oneof) = field.containing_oneof().filter(|oneof| !oneof.is_synthetic()) {
            value += &format!(".meta({{ oneof: {} }})", quoted(oneof.name()));
        }
        Schema { value, kind }
    }
}

/// Returns the property that binds to the field: its JSON name, which clients use, if that is possible.
fn key(field: &FieldDescriptor) -> Option<String> {
    let binds = |name: &&str| {
        *name != "__proto__" && find_field(field.parent_message(), name).as_ref() == Some(field)
    };
    let name = [field.json_name(), field.name()].into_iter().find(binds)?;
    Some(if is_identifier(name) { name.to_owned() } else { quoted(name) })
}

fn jsdoc(indent: &str, doc: &str) -> String {
    match &doc_lines(&doc.replace("*/", "*\\/"))[..] {
        [] => String::new(),
        [line] => format!("{indent}/** {line} */\n"),
        lines => {
            let lines: String =
                lines.iter().map(|line| format!("{indent} * {line}").trim_end().to_owned() + "\n").collect();
            format!("{indent}/**\n{lines}{indent} */\n")
        }
    }
}
