//! Conversion between JSON and protobuf, with the descriptors that the catalog stores.

use super::sorted_json::Json;
use crate::failure::{Usage, usage};
use afdg_extension::request_json;
use afdg_plain_json::{Dialect, Form, indented};
use afdg_proto::pb::admin::AgentType;
use afdg_types::marks;
use anyhow::{Context, anyhow};
use prost_reflect::{
    DescriptorPool, DynamicMessage, ExtensionDescriptor, FieldDescriptor, Kind, MessageDescriptor,
    MethodDescriptor, ServiceDescriptor, Value,
};

/// Full names of the options in `afdg/options.proto`.
const CURSOR_OPTION: &str = "afdg.cursor";
const KEY_OPTION: &str = "afdg.key";
const READ_ONLY_OPTION: &str = "afdg.read_only";
const REENTRANT_OPTION: &str = "afdg.reentrant";

/// The agent types of a grid.
pub struct Types {
    all: Vec<AgentType>,
    /// The caller's identity, if the access rules hide all types from it.
    hidden_from: Option<String>,
}

impl Types {
    pub fn new(mut types: Vec<AgentType>) -> anyhow::Result<Self> {
        types.sort_by(|a, b| a.name.cmp(&b.name));
        Ok(Self { all: types, hidden_from: None })
    }

    pub fn hidden_from(identity: String) -> Self {
        Self { all: Vec::new(), hidden_from: Some(identity) }
    }

    pub fn all(&self) -> &[AgentType] {
        &self.all
    }

    pub fn named(&self, name: &str) -> anyhow::Result<&AgentType> {
        if let Some(found) = self.all.iter().find(|known| known.name == name) {
            return Ok(found);
        }
        if let Some(who) = &self.hidden_from {
            anyhow::bail!(
                "you are '{who}', and no access rule allows you to call any agent type of this grid; see 'afdg rule list'"
            );
        }
        let known: Vec<_> = self.all.iter().map(|known| known.name.as_str()).collect();
        usage(format!("the grid has no agent type '{}'; it has: {}", name.escape_debug(), listed(&known)))
    }

    /// Returns the messages in the files of all agent types.
    pub fn messages(&self) -> impl Iterator<Item = MessageDescriptor> {
        self.all
            .iter()
            .flat_map(service_of)
            .flat_map(|service| Vec::from_iter(service.parent_pool().all_messages()))
    }

    /// Returns an error if no agent type has a method with this name.
    pub fn have_method(&self, method: &str) -> anyhow::Result<()> {
        if self.all.iter().any(|known| known.methods.iter().any(|known| known.name == method)) {
            return Ok(());
        }
        usage(format!(
            "no agent type of the grid has a method '{}'; 'afdg type list' shows all methods",
            method.escape_debug()
        ))
    }

    pub fn method(&self, agent_type: &str, method: &str) -> anyhow::Result<Method> {
        let service = self.service(agent_type)?;
        if let Some(found) = service.methods().find(|known| known.name() == method) {
            return Ok(Method::new(found));
        }
        let known: Vec<_> = service.methods().map(|known| known.name().to_owned()).collect();
        let known: Vec<_> = known.iter().map(String::as_str).collect();
        usage(format!("{agent_type} has no method '{}'; it has: {}", method.escape_debug(), listed(&known)))
    }
}

/// Returns the value of the type's option `(afdg.reentrant)` by name, or `None` if it is not set.
pub fn reentrancy(agent_type: &AgentType) -> anyhow::Result<Option<String>> {
    let service = service_of(agent_type)?;
    let Some(option) = service.parent_pool().get_extension_by_name(REENTRANT_OPTION) else { return Ok(None) };
    let number = service.options().get_extension(&option).as_enum_number().unwrap_or_default();
    let Kind::Enum(values) = option.kind() else { return Ok(None) };
    let name = values.get_value(number).map_or_else(|| number.to_string(), |value| value.name().to_owned());
    Ok((number != 0).then_some(name))
}

fn service_of(agent_type: &AgentType) -> anyhow::Result<ServiceDescriptor> {
    let name = &agent_type.name;
    // A separate pool for each type, because two types may contain different versions of a file.
    let pool = DescriptorPool::decode(agent_type.descriptors.as_ref())
        .with_context(|| format!("can't decode the grid's descriptors of {name}"))?;
    pool.get_service_by_name(name)
        .ok_or_else(|| anyhow!("the grid's descriptors of {name} don't contain this service"))
}

impl Types {
    fn service(&self, agent_type: &str) -> anyhow::Result<ServiceDescriptor> {
        service_of(self.named(agent_type)?)
    }
}

fn listed(names: &[&str]) -> String {
    if names.is_empty() { "none".to_owned() } else { names.join(", ") }
}

/// One method of an agent type.
#[derive(Debug)]
pub struct Method {
    descriptor: MethodDescriptor,
    request: Form,
    response: Form,
}

impl Method {
    fn new(descriptor: MethodDescriptor) -> Self {
        Self { request: Form::of(descriptor.input()), response: Form::of(descriptor.output()), descriptor }
    }

    pub fn name(&self) -> &str {
        self.descriptor.name()
    }

    pub fn read_only(&self) -> bool {
        let option = self.extension(READ_ONLY_OPTION);
        self.is_streaming() || option.is_some_and(|option| flag(&self.descriptor.options(), &option))
    }

    pub fn is_streaming(&self) -> bool {
        self.descriptor.is_server_streaming()
    }

    /// Returns the value of a response's field with the option `(afdg.cursor)`, if it has one.
    pub fn cursor_of(&self, response: &[u8]) -> Option<String> {
        let output = self.descriptor.output();
        let field = self.string_field(&output, CURSOR_OPTION)?;
        let message = DynamicMessage::decode(output, response).ok()?;
        let cursor = message.get_field(&field).as_str()?.to_owned();
        (!cursor.is_empty()).then_some(cursor)
    }

    /// Encodes a request and fills in the agent's key.
    pub fn encode(&self, key: &str, json: &str) -> anyhow::Result<Vec<u8>> {
        let mut message = self.read(json)?;
        if let Some(field) = self.key_field() {
            let given = message.get_field(&field);
            match given.as_str() {
                Some("") => message.set_field(&field, Value::String(key.to_owned())),
                Some(given) if given == key => {}
                _ => {
                    let name = field.json_name();
                    return usage(format!(
                        "the request's '{name}' is not the agent's key '{key}'; omit '{name}' or correct it"
                    ));
                }
            }
        }
        Ok(request_json::encode_message(&message))
    }

    /// Encodes a request for many agents. The grid fills in each agent's key.
    pub fn encode_for_many(&self, json: &str) -> anyhow::Result<Vec<u8>> {
        let message = self.read(json)?;
        match self.key_field() {
            Some(field) if message.get_field(&field).as_str() != Some("") => {
                let name = field.json_name();
                usage(format!(
                    "the request's '{name}' is the key of one agent; omit '{name}' for many agents"
                ))
            }
            _ => Ok(request_json::encode_message(&message)),
        }
    }

    fn read(&self, json: &str) -> anyhow::Result<DynamicMessage> {
        let input = self.descriptor.input();
        let message = request_json::parse(&self.request, Dialect::Plain, json).map_err(|error| {
            Usage(format!(
                "the request is not a valid {}: {error}; {}",
                input.full_name(),
                fields_of(&input, self.key_field().as_ref())
            ))
        })?;
        Ok(message)
    }

    /// Converts a response to JSON, including fields with default values.
    pub fn decode(&self, response: &[u8]) -> anyhow::Result<String> {
        self.decode_line(response).map(|line| indented(&line))
    }

    /// Like [`Method::decode`], but returns an error if the response has unknown fields, because it may be
    /// that of another method.
    pub fn decode_strictly(&self, response: &[u8]) -> anyhow::Result<String> {
        let output = self.descriptor.output();
        let message = DynamicMessage::decode(output.clone(), response);
        if message.is_ok_and(|message| has_unknown_fields(&message)) {
            return Err(anyhow!(
                "the response is not a valid {}: it has fields that {} does not have",
                output.full_name(),
                output.name()
            ));
        }
        self.decode(response)
    }

    /// Converts a response to JSON on one line.
    pub fn decode_line(&self, response: &[u8]) -> anyhow::Result<String> {
        let invalid =
            || format!("the agent's response is not a valid {}", self.descriptor.output().full_name());
        as_json(&self.response, response).with_context(invalid)
    }

    /// Converts a request to JSON, including fields with default values.
    pub fn decode_request(&self, request: &[u8]) -> anyhow::Result<String> {
        let input = self.descriptor.input();
        as_json(&self.request, request)
            .map(|line| indented(&line))
            .with_context(|| format!("the request is not a valid {}", input.full_name()))
    }

    /// Returns the request's field with the option `(afdg.key)`, if there is one.
    fn key_field(&self) -> Option<FieldDescriptor> {
        self.string_field(&self.descriptor.input(), KEY_OPTION)
    }

    fn string_field(&self, message: &MessageDescriptor, option: &str) -> Option<FieldDescriptor> {
        let option = self.extension(option)?;
        message.fields().find(|field| matches!(field.kind(), Kind::String) && flag(&field.options(), &option))
    }

    fn extension(&self, name: &str) -> Option<ExtensionDescriptor> {
        self.descriptor.parent_pool().get_extension_by_name(name)
    }
}

/// Converts a message to JSON on one line. Returns `None` if the JSON would not show all of it.
pub fn message_to_json(message: &MessageDescriptor, bytes: &[u8]) -> Option<String> {
    let message =
        DynamicMessage::decode(message.clone(), bytes).ok().filter(|message| !has_unknown_fields(message))?;
    serde_json::to_string(&Json::of(&message).ok()?).ok()
}

fn as_json(form: &Form, bytes: &[u8]) -> anyhow::Result<String> {
    let message = DynamicMessage::decode(form.descriptor().clone(), bytes)?;
    Ok(form.write(serde_json::to_string(&Json::of(&message)?)?, bytes, Dialect::Plain))
}

fn has_unknown_fields(message: &DynamicMessage) -> bool {
    let inside = |value: &Value| match value {
        Value::Message(message) => has_unknown_fields(message),
        _ => false,
    };
    message.unknown_fields().any(|field| field.number() != marks::FIELD)
        || message.fields().any(|(_, value)| match value {
            Value::List(values) => values.iter().any(inside),
            Value::Map(values) => values.values().any(inside),
            value => inside(value),
        })
}

fn flag(options: &DynamicMessage, option: &ExtensionDescriptor) -> bool {
    options.get_extension(option).as_bool().unwrap_or(false)
}

/// Lists the fields of a request for an error message, such as `its fields are: cents (int64)`.
fn fields_of(message: &MessageDescriptor, key: Option<&FieldDescriptor>) -> String {
    let fields: Vec<_> = message
        .fields()
        .filter(|field| Some(field) != key && field.number() != marks::FIELD)
        .map(|field| format!("{} ({})", field.json_name(), kind(&field)))
        .collect();
    if fields.is_empty() {
        "it has no fields".to_owned()
    } else {
        format!("its fields are: {}", fields.join(", "))
    }
}

fn kind(field: &FieldDescriptor) -> String {
    let kind = match field.kind() {
        Kind::Message(message) => message.full_name().to_owned(),
        Kind::Enum(known) => known.full_name().to_owned(),
        other => format!("{other:?}").to_lowercase(),
    };
    if field.is_map() {
        "map".to_owned()
    } else if field.is_list() {
        format!("list of {kind}")
    } else {
        kind
    }
}

/// A method for display. `request` and `response` list the fields of the messages, such as `{cents: int64}`.
pub struct MethodSummary {
    pub name: String,
    pub read_only: bool,
    pub request: String,
    pub response: String,
}

/// Returns the methods of a type in the order of its `.proto` file.
pub fn method_summaries(agent_type: &AgentType) -> anyhow::Result<Vec<MethodSummary>> {
    let types = Types { all: vec![agent_type.clone()], hidden_from: None };
    let mut summaries = Vec::new();
    for method in types.service(&agent_type.name)?.methods() {
        let method = Method::new(method);
        let key = method.key_field();
        let braces = |message: MessageDescriptor| {
            let fields: Vec<_> = message
                .fields()
                .filter(|field| field.number() != marks::FIELD)
                .map(|field| {
                    let is_key = if key.as_ref() == Some(&field) { " (the key)" } else { "" };
                    format!("{}: {}{is_key}", field.json_name(), kind(&field))
                })
                .collect();
            format!("{{{}}}", fields.join(", "))
        };
        let stream = if method.is_streaming() { "stream of " } else { "" };
        summaries.push(MethodSummary {
            name: method.name().to_owned(),
            read_only: method.read_only(),
            request: braces(method.descriptor.input()),
            response: format!("{stream}{}", braces(method.descriptor.output())),
        });
    }
    Ok(summaries)
}

#[cfg(test)]
mod tests {
    use super::*;
    use afdg_proto::pb::admin;
    use serde_json::{Value as Json, json};

    const OPTIONS: &str = include_str!("../../template/proto/afdg/options.proto");
    const BANK: &str = r#"
        syntax = "proto3";
        package test.v1;
        import "afdg/options.proto";
        service Account {
          option (afdg.agent) = {};
          rpc Deposit(DepositRequest) returns (Balance);
          rpc Get(GetRequest) returns (Balance) { option (afdg.read_only) = true; }
        }
        message DepositRequest {
          string account = 1 [(afdg.key) = true];
          int64 cents = 2;
          repeated string tags = 3;
          optional string note_text = 4;
        }
        message GetRequest { string name = 1; }
        message Balance { int64 cents = 1; Kind kind = 2; }
        enum Kind { KIND_UNSPECIFIED = 0; KIND_SAVINGS = 1; }
    "#;

    fn types() -> Types {
        types_of(BANK)
    }

    fn types_of(proto: &str) -> Types {
        let folder = tempfile::tempdir().unwrap();
        std::fs::create_dir(folder.path().join("afdg")).unwrap();
        std::fs::write(folder.path().join("afdg/options.proto"), OPTIONS).unwrap();
        std::fs::write(folder.path().join("bank.proto"), proto).unwrap();
        let files = protox::Compiler::new([folder.path()])
            .unwrap()
            .include_imports(true)
            .open_file("bank.proto")
            .unwrap()
            .encode_file_descriptor_set();
        let method = |name: &str, read_only| admin::Method {
            name: name.into(),
            read_only,
            request: String::new(),
            response: String::new(),
            key_field: 0,
        };
        Types::new(vec![AgentType {
            name: "test.v1.Account".into(),
            methods: vec![method("Deposit", false), method("Get", true)],
            descriptors: files.into(),
            ..Default::default()
        }])
        .unwrap()
    }

    #[test]
    fn a_request_gets_the_agents_key_and_a_response_reads_as_json() {
        let deposit = types().method("test.v1.Account", "Deposit").unwrap();
        assert!(!deposit.read_only());
        let bytes = deposit.encode("alice", r#"{"cents": 500, "tags": ["a"], "noteText": "n"}"#).unwrap();
        assert_eq!(bytes, b"\x0a\x05alice\x10\xf4\x03\x1a\x01a\x22\x01n");
        assert_eq!(deposit.encode("alice", r#"{"cents":"500","account":"alice"}"#).unwrap(), &bytes[..10]);
        let text = deposit.decode(b"\x08\xf4\x03\x10\x01").unwrap();
        assert_eq!(
            serde_json::from_str::<Json>(&text).unwrap(),
            json!({"cents": "500", "kind": "KIND_SAVINGS"})
        );
        assert_eq!(
            deposit.decode_line(b"\x08\xf4\x03").unwrap(),
            r#"{"cents":"500","kind":"KIND_UNSPECIFIED"}"#
        );
        assert_eq!(deposit.encode_for_many(r#"{"cents": 500}"#).unwrap(), b"\x10\xf4\x03");
        let named = deposit.encode_for_many(r#"{"account":"alice"}"#).unwrap_err().to_string();
        assert!(named.contains("omit 'account'"), "{named}");
        // A balance of zero is shown, although protobuf leaves it out.
        assert_eq!(serde_json::from_str::<Json>(&deposit.decode(b"").unwrap()).unwrap()["cents"], "0");
    }

    #[test]
    fn a_response_of_another_method_is_not_read_as_this_ones() {
        let proto = BANK.replace("Kind kind = 2; }", "Kind kind = 2; repeated Balance parts = 3; }");
        let deposit = types_of(&proto).method("test.v1.Account", "Deposit").unwrap();
        let known = b"\x08\xf4\x03\x1a\x02\x08\x01";
        assert_eq!(deposit.decode_strictly(known).unwrap(), deposit.decode(known).unwrap());
        for other in [&b"\x48\x01"[..], b"\x1a\x02\x48\x01", b"\x0a\x01a"] {
            let error = deposit.decode_strictly(other).unwrap_err().to_string();
            assert!(error.contains("not a valid test.v1.Balance"), "{error}");
        }
    }

    #[test]
    fn equal_messages_read_the_same() {
        let proto =
            BANK.replace("Kind kind = 2; }", "Kind kind = 2; map<string, float> rates = 3; int64 a = 4; }");
        let deposit = types_of(&proto).method("test.v1.Account", "Deposit").unwrap();
        let entries =
            ["e", "b", "d", "a", "c"].map(|key| format!("\x1a\x08\x0a\x01{key}\x15\x00\x00\x00\x3f"));
        for _ in 0..5 {
            let text = deposit.decode_line(entries.concat().as_bytes()).unwrap();
            let rates = r#"{"a":0.5,"b":0.5,"c":0.5,"d":0.5,"e":0.5}"#;
            assert_eq!(text, format!(r#"{{"cents":"0","kind":"KIND_UNSPECIFIED","rates":{rates},"a":"0"}}"#));
        }
    }

    #[test]
    fn a_request_without_a_key_field_stays_as_it_is() {
        let get = types().method("test.v1.Account", "Get").unwrap();
        assert!(get.read_only());
        assert_eq!(get.encode("alice", "{}").unwrap(), b"");
        assert_eq!(get.encode("alice", r#"{"name":"x"}"#).unwrap(), b"\x0a\x01x");
    }

    #[test]
    fn a_wrong_request_is_told_what_would_be_right() {
        let deposit = types().method("test.v1.Account", "Deposit").unwrap();
        let error = |json: &str| deposit.encode("alice", json).unwrap_err().to_string();
        for json in ["", "{", "[]", "{} {}", r#"{"cent":1}"#, r#"{"cents":"x"}"#, r#"{"cents":1.5}"#] {
            assert!(error(json).contains("cents (int64), tags (list of string)"), "{json}: {}", error(json));
        }
        assert!(error(r#"{"account":"bob"}"#).contains("is not the agent's key 'alice'"));
    }

    #[test]
    fn unknown_names_are_told_the_known_ones() {
        let error = types().method("test.v1.Bank", "Get").unwrap_err().to_string();
        assert!(error.contains("it has: test.v1.Account"), "{error}");
        let error = types().method("test.v1.Account", "Put").unwrap_err().to_string();
        assert!(error.contains("it has: Deposit, Get"), "{error}");
    }

    #[test]
    fn what_may_enter_is_told_by_the_options_name() {
        let shown = |option: &str| {
            let proto = BANK.replace("service Account {", &format!("service Account {{ {option}"));
            reentrancy(types_of(&proto).named("test.v1.Account").unwrap()).unwrap()
        };
        assert_eq!(shown("option (afdg.reentrant) = CALL_CHAIN;").as_deref(), Some("CALL_CHAIN"));
        assert_eq!(shown("option (afdg.reentrant) = REENTRANCY_UNSPECIFIED;"), None);
        assert_eq!(shown(""), None);
    }

    #[test]
    fn a_request_with_a_map_always_has_the_same_bytes() {
        let proto = BANK.replace("repeated string tags", "map<string, bool> tags");
        let deposit = types_of(&proto).method("test.v1.Account", "Deposit").unwrap();
        let entries: Vec<_> = (0..20).map(|number| format!(r#""{number}":true"#)).collect();
        let json = format!(r#"{{"tags":{{{}}}}}"#, entries.join(","));
        assert_eq!(deposit.encode("alice", &json).unwrap(), deposit.encode("alice", &json).unwrap());
        assert_eq!(deposit.encode_for_many(&json).unwrap(), deposit.encode_for_many(&json).unwrap());
    }

    #[test]
    fn a_streaming_method_is_read_only_and_its_responses_may_have_cursors() {
        let streaming = BANK.replace("(DepositRequest) returns (", "(DepositRequest) returns (stream ");
        let types = types_of(&streaming);
        let without = types.method("test.v1.Account", "Deposit").unwrap();
        assert!(without.is_streaming() && without.read_only());
        assert_eq!(without.cursor_of(b"\x1a\x0217"), None);
        let summaries = method_summaries(types.named("test.v1.Account").unwrap()).unwrap();
        assert_eq!(summaries[0].response, "stream of {cents: int64, kind: test.v1.Kind}");

        let proto = streaming.replace("kind = 2; }", "kind = 2; string at = 3 [(afdg.cursor) = true]; }");
        let with = types_of(&proto).method("test.v1.Account", "Deposit").unwrap();
        assert_eq!((with.cursor_of(b"\x1a\x0217").as_deref(), with.cursor_of(b"")), (Some("17"), None));
    }

    #[test]
    fn methods_are_described_with_their_fields() {
        let methods = method_summaries(types().named("test.v1.Account").unwrap()).unwrap();
        let [deposit, get] = &methods[..] else { panic!("{} methods", methods.len()) };
        assert_eq!(
            deposit.request,
            "{account: string (the key), cents: int64, tags: list of string, noteText: string}"
        );
        assert!(!deposit.read_only && get.read_only);
        assert_eq!((get.name.as_str(), get.request.as_str()), ("Get", "{name: string}"));
        assert_eq!(get.response, "{cents: int64, kind: test.v1.Kind}");
    }
}
