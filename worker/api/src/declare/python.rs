//! Prints declarations as dataclasses and remote agent classes.

use super::outline::{
    Cardinality, Element, Names, Outline, doc, may_be_absent, message_fields, method_names, request_fields,
    response,
};
use crate::{
    codec::find_field,
    text::{comment, doc_lines, is_identifier, quoted},
};
use afdg_agent_build::reading::AgentType;
use afdg_agent_build::reading::is_transaction;
use heck::{ToLowerCamelCase, ToSnakeCase};
use prost_reflect::{
    EnumDescriptor, FieldDescriptor, MessageDescriptor, MethodDescriptor, ServiceDescriptor,
};
use std::{cell::RefCell, collections::BTreeSet};

#[rustfmt::skip]
const KEYWORDS: [&str; 35] = [
    "False", "None", "True", "and", "as", "assert", "async", "await", "break", "class", "continue", "def", "del", "elif",
    "else", "except", "finally", "for", "from", "global", "if", "import", "in", "is", "lambda", "nonlocal", "not", "or",
    "pass", "raise", "return", "try", "while", "with", "yield",
];
/// The names that the declarations use. A field or a method with one of them would hide it within its class.
#[rustfmt::skip]
const USED: [&str; 15] = [
    "NotImplementedError", "afdg", "annotations", "bool", "bytes", "collections", "dataclasses", "datetime", "dict",
    "float", "int", "list", "msgspec", "str", "typing",
];
/// The attributes of `afdg.Agent` and of every class.
const INHERITED: [&str; 3] = ["at", "ctx", "mro"];
const COLUMNS: usize = 110;

struct Printer {
    names: Names,
    /// The modules that the text so far needs.
    imports: RefCell<BTreeSet<&'static str>>,
}

pub(super) fn module(outline: &Outline<'_>) -> String {
    let fields =
        outline.messages.iter().flat_map(message_fields).filter_map(|field| field_name(&field, &USED));
    let methods = outline.types.iter().flat_map(|(service, _)| function_names(service));
    let members: BTreeSet<_> = fields.chain(methods).collect();
    let names =
        outline.names(|name| KEYWORDS.contains(&name) || USED.contains(&name) || members.contains(name));
    let printer = Printer { names, imports: RefCell::default() };
    let enums = outline.enums.iter().map(|values| printer.alias(values));
    let messages = outline.messages.iter().map(|message| printer.class(message));
    let types = outline.types.iter().map(|(service, options)| printer.agent(service, options));
    let blocks: Vec<_> = enums.chain(messages).chain(types).collect();
    let mut imports: String =
        printer.imports.take().iter().map(|module| format!("import {module}\n")).collect();
    if !outline.types.is_empty() {
        imports += if imports.is_empty() { "import afdg\n" } else { "\nimport afdg\n" };
    }
    // No body runs, so a mutable default of a parameter does no harm.
    format!(
        "# ruff: noqa: B006, E501, I001\n\nfrom __future__ import annotations\n\n{imports}\n\n{}",
        blocks.join("\n\n")
    )
}

impl Printer {
    fn alias(&self, values: &EnumDescriptor) -> String {
        let literals: String =
            values.values().map(|value| format!("    {},\n", quoted(value.name()))).collect();
        let (doc, name) = (doc(&values.parent_file(), values.path()), self.names.of(values.full_name()));
        format!("{}{name} = {}[\n{literals}]\n", comment("#:", &doc), self.import("typing", "Literal"))
    }

    fn class(&self, message: &MessageDescriptor) -> String {
        let mut text = format!(
            "@{}(kw_only=True)\nclass {}:\n{}    __afdg_name__ = {}\n",
            self.import("dataclasses", "dataclass"),
            self.names.of(message.full_name()),
            docstring("    ", &doc(&message.parent_file(), message.path()), "\n"),
            quoted(message.full_name()),
        );
        for field in message_fields(message) {
            let Some(name) = field_name(&field, &USED) else { continue };
            let (annotation, default) = match (Cardinality::of(&field), self.annotation(&field)) {
                (Cardinality::List, (item, _)) => (format!("list[{item}]"), empty("list")),
                (Cardinality::Map { .. }, (annotation, _)) => (annotation, empty("dict")),
                (_, single) => single,
            };
            let (annotation, default) = self.or_unset(&field, annotation, default);
            text += &comment("    #:", &doc(&field.parent_file(), field.path()));
            text += &format!("    {name}: {annotation} = {default}\n");
        }
        text
    }

    fn agent(&self, service: &ServiceDescriptor, options: &AgentType) -> String {
        // A fake in a test inherits these options, and must agree with the file.
        let flags =
            [(options.reentrant, ", reentrant=True"), (options.releases, ", release_while_waiting=True")];
        let flags: String = flags.into_iter().filter_map(|(is_set, flag)| is_set.then_some(flag)).collect();
        let mut parts = vec![docstring("    ", &doc(&service.parent_file(), service.path()), "")];
        for (method, name) in service.methods().zip(function_names(service)) {
            let is_read_only = options.methods.get(method.name()).is_some_and(|options| options.read_only);
            parts.push(self.method(&method, &name, is_read_only && !method.is_server_streaming()));
        }
        parts.retain(|part| !part.is_empty());
        format!(
            "@afdg.agent({}, remote=True{flags})\nclass {}(afdg.Agent):\n{}",
            quoted(service.full_name()),
            self.names.of(service.full_name()),
            if parts.is_empty() { "    pass\n".to_owned() } else { parts.join("\n") }
        )
    }

    fn method(&self, method: &MethodDescriptor, name: &str, is_read_only: bool) -> String {
        let mut parameters = vec![(String::new(), "self".to_owned()), (String::new(), "*".to_owned())];
        for field in request_fields(method) {
            let Some(name) = field_name(&field, &["self"]) else { continue };
            let (mut annotation, default) = self.annotation(&field);
            if Cardinality::of(&field) == Cardinality::List {
                annotation = format!("{}[{annotation}]", self.import("collections.abc", "Sequence"));
            }
            let (annotation, default) = self.or_unset(&field, annotation, default);
            let doc = comment("        #:", &doc(&field.parent_file(), field.path()));
            parameters.push((doc, format!("{name}: {annotation} = {default}")));
        }
        if parameters.len() == 2 {
            parameters.pop();
        }
        let mut returned =
            response(method).map_or("None", |message| self.names.of(message.full_name())).to_owned();
        if method.is_server_streaming() {
            returned = format!("afdg.Updates[{returned}]");
        }
        let inline: Vec<_> = parameters.iter().map(|(_, parameter)| parameter.as_str()).collect();
        let mut signature = format!("    async def {name}({}) -> {returned}:", inline.join(", "));
        if signature.len() > COLUMNS || parameters.iter().any(|(doc, _)| !doc.is_empty()) {
            let lines: String =
                parameters.iter().map(|(doc, parameter)| format!("{doc}        {parameter},\n")).collect();
            signature = format!("    async def {name}(\n{lines}    ) -> {returned}:");
        }
        format!(
            "    @afdg.method(name={}{}{})\n{signature}\n{}        raise NotImplementedError\n",
            quoted(method.name()),
            if is_read_only { ", read_only=True" } else { "" },
            if is_transaction(method) { ", transaction=True" } else { "" },
            docstring("        ", &doc(&method.parent_file(), method.path()), ""),
        )
    }

    /// Returns the type and the default of a field. For a list, the type is that of the items.
    fn annotation(&self, field: &FieldDescriptor) -> (String, String) {
        let element = Element::of(field);
        let (name, zero) = match &element {
            Element::Bool => ("bool".to_owned(), "False".to_owned()),
            Element::Int => ("int".to_owned(), "0".to_owned()),
            Element::Float => ("float".to_owned(), "0.0".to_owned()),
            Element::String => ("str".to_owned(), quoted("")),
            Element::Bytes => ("bytes".to_owned(), "b\"\"".to_owned()),
            Element::Time => (self.import("datetime", "datetime"), "None".to_owned()),
            Element::Json => (self.import("typing", "Any"), "None".to_owned()),
            Element::Enum(values) => {
                (self.names.of(values.full_name()).to_owned(), quoted(values.default_value().name()))
            }
            Element::Message(message) => (self.names.of(message.full_name()).to_owned(), "None".to_owned()),
        };
        match Cardinality::of(field) {
            Cardinality::Plain => (name, zero),
            Cardinality::Optional => (format!("{name} | None"), "None".to_owned()),
            Cardinality::List => (name, "()".to_owned()),
            Cardinality::Map { has_integer_keys } => {
                (format!("dict[{}, {name}]", if has_integer_keys { "int" } else { "str" }), "{}".to_owned())
            }
        }
    }

    /// Lets callers leave out a list or a map. Otherwise, a partial change would empty it.
    fn or_unset(&self, field: &FieldDescriptor, annotation: String, default: String) -> (String, String) {
        if !may_be_absent(field) {
            return (annotation, default);
        }
        (format!("{annotation} | {}", self.import("msgspec", "UnsetType")), self.import("msgspec", "UNSET"))
    }

    /// Returns the qualified name of a module's member.
    fn import(&self, module: &'static str, member: &str) -> String {
        self.imports.borrow_mut().insert(module);
        format!("{module}.{member}")
    }
}

fn empty(factory: &str) -> String {
    format!("dataclasses.field(default_factory={factory})")
}

fn function_names(service: &ServiceDescriptor) -> Vec<String> {
    let is_reserved =
        |name: &str| [&KEYWORDS[..], &USED, &INHERITED].iter().any(|names| names.contains(&name));
    method_names(service, str::to_snake_case, is_reserved)
}

/// Returns a name that Python allows and that binds to the field. Without one, the field is left out.
fn field_name(field: &FieldDescriptor, reserved: &[&str]) -> Option<String> {
    let (name, json) = (field.name(), field.json_name());
    // Clients find a field in JSON only by its name or by that name's camel case.
    let special =
        (json != name.to_lower_camel_case()).then_some(json).filter(|json| json.to_snake_case() == name);
    let candidates =
        special.into_iter().chain([name]).map(str::to_owned).chain([format!("{name}_"), json.to_owned()]);
    candidates.into_iter().find(|name| {
        is_identifier(name)
            && !name.starts_with("__")
            && !KEYWORDS.contains(&name.as_str())
            && !reserved.contains(&name.as_str())
            && find_field(field.parent_message(), name).as_ref() == Some(field)
    })
}

/// Returns a docstring and the text `after` it, or nothing if `doc` is empty.
fn docstring(indent: &str, doc: &str, after: &str) -> String {
    let lines = doc_lines(&doc.replace('\\', "\\\\").replace('"', "\\\""));
    match &lines[..] {
        [] => String::new(),
        [line] => format!("{indent}\"\"\"{line}\"\"\"\n{after}"),
        [first, rest @ ..] => {
            let rest: String =
                rest.iter().map(|line| format!("{indent}{line}").trim_end().to_owned() + "\n").collect();
            format!("{indent}\"\"\"{first}\n{rest}{indent}\"\"\"\n{after}")
        }
    }
}
