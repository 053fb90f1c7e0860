//! The description of a program, as its worker sends it. Maps have these field names, and may omit those with defaults.

use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;

/// The highest version of the protocol that this program speaks. A worker names the lowest one that it needs.
///
/// Version 2 adds [`MethodShape::transaction`], which an older program would ignore.
pub const PROTOCOL: u32 = 2;

/// Returns `true` if this program can serve a worker that names this version.
pub fn speaks(protocol: u32) -> bool {
    (1..=PROTOCOL).contains(&protocol)
}

/// A key in a payload's structure. It lists the tracked fields that were left out, and are there with their defaults.
pub const UNSET_KEY: &str = "$unset";

/// A worker's first message.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub struct Hello {
    pub protocol: u32,
    /// The language and the version of the SDK, such as `python 0.1.0`.
    pub sdk: String,
    pub messages: Vec<MessageShape>,
    /// All types that the program declares, including those that it only calls.
    pub types: Vec<TypeShape>,
    /// The worker has work to do when its socket closes, so the node waits for its exit.
    #[serde(default)]
    pub has_stop_hooks: bool,
}

/// The fields of a request, a response, an event or a structure within them.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub struct MessageShape {
    /// A class's name, or a full protobuf name if it has a dot. Messages that are published or subscribed to need one.
    pub name: Option<String>,
    pub doc: String,
    pub fields: Vec<FieldShape>,
    /// If it unwraps a field that is in no oneof, payloads too have that field's value in place of the message.
    pub json: Option<JsonShape>,
}

/// See `afdg.JsonOptions`. The cases name the fields as the code does.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct JsonShape {
    pub unwrap: bool,
    pub tag: String,
    pub cases: BTreeMap<String, String>,
}

#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct FieldShape {
    /// The key in payloads. Fits a protobuf field with this name, with its snake case, or with this JSON name.
    pub name: String,
    #[serde(rename = "type")]
    pub kind: Kind,
    #[serde(default)]
    pub absent: Absent,
    /// The name of a group of which at most one field is set.
    #[serde(default)]
    pub oneof: Option<String>,
    #[serde(default)]
    pub doc: String,
    #[serde(default)]
    pub rules: FieldRules,
}

/// Properties of a field in Python or TypeScript that a `.proto` can't express.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub struct FieldRules {
    /// A request is refused without the field, if the request's encoding distinguishes a missing field from a zero.
    pub required: bool,
    /// Payloads lack the field if it was left out. If it was given, a list or a map may be empty, and with
    /// [`Absent::Null`] any other value may be nil. See also [`UNSET_KEY`].
    pub tracked: bool,
    /// The default of a tracked field is not empty or nil. So it also applies to a response or an event that lacks the field.
    pub has_own_default: bool,
    /// The kind of a text, such as `decimal`, `uuid` or `date`.
    pub format: String,
    /// Aliases. JSON may use them, and a field that had one of them as its name keeps its number.
    pub other_names: Vec<String>,
}

/// The type of a field: a text such as `"int"`, or a map with one entry such as `{"list": "int"}`.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Kind {
    Bool,
    /// Generated as `int64`. Fits all of protobuf's integers.
    Int,
    /// Generated as `double`. Also fits `float`.
    Float,
    String,
    Bytes,
    /// RFC 3339 text in payloads, and a `google.protobuf.Timestamp`.
    Time,
    /// Any JSON value. Generated as `google.protobuf.Value`. Also fits `Struct` and `ListValue`.
    Json,
    /// One of these texts. Generated as `string`. Also fits a protobuf enum whose values have these names.
    Enum(Vec<String>),
    /// The items are neither lists nor maps.
    List(Box<Kind>),
    /// The keys are `string` or `int`. `string` also fits integer keys, as decimal text. The values are as a list's items.
    Map(Box<Kind>, Box<Kind>),
    /// An index into [`Hello::messages`].
    Message(usize),
}

/// What a payload has for a field that protobuf's message lacks. Lists and maps are empty instead.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Absent {
    /// Protobuf's default, such as 0 or a message of defaults.
    #[default]
    Zero,
    /// No entry, because the code has a default. The field is generated as `optional`.
    Omit,
    /// Nil. The field is generated as `optional`.
    Null,
}

/// One version of an agent type.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub struct TypeShape {
    /// Such as `bank.v1.Wallet`.
    pub name: String,
    pub doc: String,
    /// The worker has the handlers. Otherwise, only `name` and `methods` count.
    pub hosted: bool,
    /// From 1.
    pub version: u32,
    pub eager: bool,
    pub reentrant: bool,
    /// The option `release_while_waiting`.
    pub releases: bool,
    /// 0 means the default, also in the next two fields.
    pub send_attempts_max: u32,
    pub send_retry_ms_min: u32,
    pub send_retry_ms_max: u32,
    pub topics: Vec<TopicShape>,
    pub indexes: Vec<String>,
    pub expire_after_ms: Option<u64>,
    /// The messages that handlers publish.
    pub publishes: Vec<usize>,
    pub events: Option<EventsShape>,
    /// The keys of the declared entities. A final `*` stands for any text.
    pub entities: Vec<String>,
    /// The keys of the single values that a run gets in advance.
    pub values: Vec<String>,
    /// The labels of typed promises. A final `*` stands for any text.
    pub promises: Vec<String>,
    pub methods: Vec<MethodShape>,
    /// The types that lead to decimals and times within items. The parts of the first one are the entities.
    pub stored: Vec<StoredShape>,
}

/// See [`afdg_plain_json::StoredType`].
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub struct StoredShape {
    pub format: String,
    pub parts: Vec<(String, u32)>,
}

/// See `afdg.DeclaredTopic`.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub struct TopicShape {
    pub name: String,
    pub partitions: u32,
    pub compact: bool,
    pub retain: String,
}

/// See [`afdg_agent::EventSourced`].
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub struct EventsShape {
    pub message: usize,
    pub version: u32,
    pub topic: Option<String>,
    pub former_names: Vec<String>,
}

#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub struct MethodShape {
    /// The name of the rpc, such as `GetBalance`.
    pub name: String,
    pub doc: String,
    /// An index into [`Hello::messages`]. The message lacks the fields for the key and the cursor.
    pub request: usize,
    pub response: usize,
    /// Implied by `streams`.
    pub read_only: bool,
    pub streams: bool,
    pub transaction: bool,
    /// The option `internal_method`.
    pub internal: bool,
    /// The request is then the record's own message, or the one named `afdg.Record`.
    pub subscribe: Option<SubscribeShape>,
    /// The request is then the message named `afdg.HttpRequest`, and the response `afdg.HttpResponse`.
    pub http: Option<HttpShape>,
}

/// See `afdg.HttpOptions`.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub struct HttpShape {
    pub headers: Vec<String>,
    pub id_header: String,
    pub id_field: String,
    pub body_bytes_max: u32,
    pub wait_ms: u32,
}

/// See `afdg.SubscribeOptions`.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub struct SubscribeShape {
    pub topic: String,
    /// `protobuf` or `json`.
    pub format: Option<String>,
    /// `beginning` or `end`.
    pub from: Option<String>,
    pub id_header: String,
    /// The request's field that selects the agent, instead of the record's key.
    pub key: Option<String>,
}

impl MessageShape {
    /// Returns `true` if the message only holds a value that protobuf can't have in its place, such as a list in a list.
    pub fn is_wrapper(&self) -> bool {
        self.json.as_ref().is_some_and(|json| json.unwrap)
            && matches!(&self.fields[..], [only] if only.oneof.is_none())
    }
}

impl FieldShape {
    /// Returns `true` if marks tell whether the field was given, when it has no content.
    pub fn needs_marks(&self) -> bool {
        self.rules.tracked
            && (self.absent == Absent::Null || matches!(self.kind, Kind::List(_) | Kind::Map(..)))
    }
}

impl Hello {
    /// Returns all methods, each with the index of its type. The protocol refers to a method by its position here.
    pub fn methods(&self) -> impl Iterator<Item = (usize, &MethodShape)> {
        let types = self.types.iter().enumerate();
        types.flat_map(|(index, shape)| shape.methods.iter().map(move |method| (index, method)))
    }
}
