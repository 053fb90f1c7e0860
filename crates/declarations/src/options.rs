//! The parts of `google/protobuf/descriptor.proto` and `afdg/options.proto` that contain declarations.
//!
//! Decoding these skips all messages of a descriptor set, so it is far cheaper than building a descriptor pool.

use prost::Message;

/// Values of `afdg.SubscribeOptions.Format`.
pub(crate) const FORMAT_UNSPECIFIED: i32 = 0;
pub(crate) const PROTOBUF: i32 = 1;
pub(crate) const JSON: i32 = 2;
/// Values of `afdg.SubscribeOptions.Start`.
pub(crate) const BEGINNING: i32 = 0;
pub(crate) const END: i32 = 1;

/// Returns the service with this full name. Bytes that are not a descriptor set have none.
pub(crate) fn find_service(name: &str, descriptors: &[u8]) -> Option<Service> {
    let (package, name) = name.rsplit_once('.').unwrap_or(("", name));
    let files = FileSet::decode(descriptors).ok()?.files.into_iter().filter(|file| file.package == package);
    files.flat_map(|file| file.services).find(|service| service.name == name)
}

#[derive(Message)]
struct FileSet {
    #[prost(message, repeated, tag = "1")]
    files: Vec<File>,
}

#[derive(Message)]
struct File {
    #[prost(string, tag = "2")]
    package: String,
    #[prost(message, repeated, tag = "6")]
    services: Vec<Service>,
}

#[derive(Message)]
pub(crate) struct Service {
    #[prost(string, tag = "1")]
    pub name: String,
    #[prost(message, repeated, tag = "2")]
    pub methods: Vec<Method>,
    #[prost(message, optional, tag = "3")]
    pub options: Option<ServiceOptions>,
}

#[derive(Message)]
pub(crate) struct ServiceOptions {
    #[prost(message, optional, tag = "50901")]
    pub agent: Option<AgentOptions>,
}

#[derive(Message)]
pub(crate) struct AgentOptions {
    #[prost(message, repeated, tag = "5")]
    pub topics: Vec<TopicOptions>,
    #[prost(string, repeated, tag = "6")]
    pub indexes: Vec<String>,
    #[prost(string, tag = "7")]
    pub expire_after: String,
}

#[derive(Message)]
pub(crate) struct TopicOptions {
    #[prost(string, tag = "1")]
    pub name: String,
    #[prost(uint32, tag = "2")]
    pub partitions: u32,
    #[prost(bool, tag = "3")]
    pub compact: bool,
    #[prost(string, tag = "4")]
    pub retain: String,
}

#[derive(Message)]
pub(crate) struct Method {
    #[prost(string, tag = "1")]
    pub name: String,
    /// The request's full name, after a dot.
    #[prost(string, tag = "2")]
    pub input_type: String,
    #[prost(string, tag = "3")]
    pub output_type: String,
    #[prost(message, optional, tag = "4")]
    pub options: Option<MethodOptions>,
    #[prost(bool, tag = "6")]
    pub server_streaming: bool,
}

#[derive(Message)]
pub(crate) struct MethodOptions {
    #[prost(bool, tag = "50902")]
    pub read_only: bool,
    #[prost(message, optional, tag = "50905")]
    pub subscribe: Option<SubscribeOptions>,
    #[prost(message, optional, tag = "50908")]
    pub http: Option<HttpOptions>,
    #[prost(bool, tag = "50909")]
    pub transaction: bool,
    #[prost(bool, tag = "50910")]
    pub internal_method: bool,
}

#[derive(Message)]
pub(crate) struct HttpOptions {
    #[prost(string, repeated, tag = "1")]
    pub headers: Vec<String>,
    #[prost(string, tag = "2")]
    pub id_header: String,
    #[prost(string, tag = "3")]
    pub id_field: String,
    #[prost(uint32, tag = "4")]
    pub body_bytes_max: u32,
    #[prost(uint32, tag = "5")]
    pub wait_ms: u32,
}

#[derive(Message)]
pub(crate) struct SubscribeOptions {
    #[prost(string, tag = "1")]
    pub topic: String,
    #[prost(int32, tag = "2")]
    pub format: i32,
    #[prost(int32, optional, tag = "3")]
    pub start: Option<i32>,
    #[prost(string, tag = "4")]
    pub id_header: String,
}
