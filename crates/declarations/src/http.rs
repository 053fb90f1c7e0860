//! HTTP methods: their option `(afdg.http)`, and the messages `afdg.HttpRequest` and `afdg.HttpResponse`.

use crate::options::Method;
use afdg_types::limits::{
    CALL_TIMEOUT_MS_DEFAULT, HTTP_BODY_BYTES_DEFAULT, HTTP_BODY_BYTES_MAX, HTTP_WAIT_MS_DEFAULT,
};
use bytes::Bytes;
use std::{collections::BTreeMap, time::Duration};

const MESSAGES: [&str; 2] = [".afdg.HttpRequest", ".afdg.HttpResponse"];

/// A request as the HTTP port has received it: the message `afdg.HttpRequest`.
#[derive(Clone, PartialEq, Eq, Hash, prost::Message)]
pub struct HttpRequest {
    /// Such as `POST`.
    #[prost(string, tag = "1")]
    pub method: String,
    /// The whole path, which is still percent-encoded.
    #[prost(string, tag = "2")]
    pub path: String,
    /// The text after the `?`, which is still percent-encoded. It lacks the parameter `access_token`.
    #[prost(string, tag = "3")]
    pub query: String,
    /// `content-type` and the headers that the method lists, by their names in lower case.
    #[prost(btree_map = "string, string", tag = "4")]
    pub headers: BTreeMap<String, String>,
    /// The exact bytes of the body.
    #[prost(bytes = "bytes", tag = "5")]
    pub body: Bytes,
    /// The time of the request's arrival, in milliseconds since the Unix epoch. Compare the time of a signature with it,
    /// because the handler may run again much later.
    #[prost(int64, tag = "6")]
    pub time_ms: i64,
}

/// The response of an HTTP method: the message `afdg.HttpResponse`.
#[derive(Clone, PartialEq, Eq, Hash, prost::Message)]
pub struct HttpResponse {
    /// From 200 to 599. 0 means 200.
    #[prost(uint32, tag = "1")]
    pub status: u32,
    /// The default of `content-type` is plain text.
    #[prost(btree_map = "string, string", tag = "2")]
    pub headers: BTreeMap<String, String>,
    /// The bytes of the body.
    #[prost(bytes = "bytes", tag = "3")]
    pub body: Bytes,
}

/// The validated option `(afdg.http)`, with its defaults.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct HttpRoute {
    /// The headers that the handler gets, in lower case.
    pub headers: Vec<String>,
    pub id: Option<DeliveryId>,
    pub body_bytes_max: usize,
    pub wait: Duration,
}

/// Where a request has the id that its repeats have too.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum DeliveryId {
    /// The header's name in lower case.
    Header(String),
    /// The name of a form's field, or the path of a field in JSON.
    Field(String),
}

impl HttpRequest {
    /// Returns the value of a header. `name` is case-insensitive.
    pub fn header(&self, name: &str) -> Option<&str> {
        self.headers.get(&name.to_ascii_lowercase()).map(String::as_str)
    }
}

impl HttpRoute {
    /// Returns `None` for a method without the option. The error continues a sentence that begins with the method.
    pub(crate) fn of(method: &Method) -> Result<Option<Self>, String> {
        let Some(options) = method.options.as_ref().and_then(|options| options.http.as_ref()) else {
            return Ok(None);
        };
        if [&method.input_type, &method.output_type] != MESSAGES || method.server_streaming {
            return Err("must take an afdg.HttpRequest and return one afdg.HttpResponse".to_owned());
        }
        let id_header = Some(&options.id_header).filter(|name| !name.is_empty());
        let mut headers = vec!["content-type".to_owned()];
        for name in options.headers.iter().chain(id_header) {
            let is_allowed = |byte: u8| byte.is_ascii_alphanumeric() || b"-_.".contains(&byte);
            if name.is_empty() || !name.bytes().all(is_allowed) {
                return Err(format!("lists the header {name:?}; write a name such as \"stripe-signature\""));
            }
            headers.push(name.to_ascii_lowercase());
        }
        headers.sort();
        headers.dedup();
        let id = match (id_header, options.id_field.as_str()) {
            (None, "") => None,
            (None, field) => Some(DeliveryId::Field(field.to_owned())),
            (Some(name), "") => Some(DeliveryId::Header(name.to_ascii_lowercase())),
            (Some(_), _) => return Err("has both id_header and id_field; remove one".to_owned()),
        };
        let body_bytes = options.body_bytes_max.into();
        let body_bytes_max = bounded(
            "body_bytes_max",
            body_bytes,
            HTTP_BODY_BYTES_DEFAULT as u64,
            HTTP_BODY_BYTES_MAX as u64,
        )?;
        let wait_ms =
            bounded("wait_ms", options.wait_ms.into(), HTTP_WAIT_MS_DEFAULT, CALL_TIMEOUT_MS_DEFAULT)?;
        Ok(Some(Self {
            headers,
            id,
            body_bytes_max: body_bytes_max as usize,
            wait: Duration::from_millis(wait_ms),
        }))
    }
}

fn bounded(option: &str, value: u64, default: u64, max: u64) -> Result<u64, String> {
    match value {
        0 => Ok(default),
        _ if value <= max => Ok(value),
        _ => Err(format!("has {option}: {value}; use at most {max}")),
    }
}

impl prost::Name for HttpRequest {
    const NAME: &'static str = "HttpRequest";
    const PACKAGE: &'static str = "afdg";
}

impl prost::Name for HttpResponse {
    const NAME: &'static str = "HttpResponse";
    const PACKAGE: &'static str = "afdg";
}
