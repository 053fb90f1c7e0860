//! The description of a program, as its worker sends it. Maps have these field names, and may omit those with defaults.

use serde::{Deserialize, Serialize};

/// The version of the protocol that this program speaks.
pub const PROTOCOL: u32 = 1;

/// A worker's first message.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub struct Hello {
    pub protocol: u32,
    /// The language and the version of the SDK, such as `python 0.1.0`.
    pub sdk: String,
    pub messages: Vec<MessageShape>,
    /// All types that the program declares, including those that it only calls.
    pub types: Vec<TypeShape>,
}

/// The fields of a request, a response, an event or a structure within them.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub struct MessageShape {
    /// A class's name, or a full protobuf name if it has a dot. Messages that are published or subscribed to need one.
    pub name: Option<String>,
    pub doc: String,
    pub fields: Vec<FieldShape>,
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
    /// The request is then the record's own message, or the one named `afdg.Record`.
    pub subscribe: Option<SubscribeShape>,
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

impl Hello {
    /// Returns all methods, each with the index of its type. The protocol refers to a method by its position here.
    pub fn methods(&self) -> impl Iterator<Item = (usize, &MethodShape)> {
        let types = self.types.iter().enumerate();
        types.flat_map(|(index, shape)| shape.methods.iter().map(move |method| (index, method)))
    }
}
