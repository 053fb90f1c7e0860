//! Builds the `afdg.HttpRequest` for a handler, and finds the id that the request's repeats share.

use crate::{
    grpc::headers::percent_decoded,
    memory::holding,
    web::{
        Exchange,
        body::{Content, too_large},
        failure::Failure,
        metadata::ACCESS_TOKEN,
    },
};
use afdg_declarations::{DeliveryId, HttpRequest, HttpRoute};
use afdg_types::limits::MESSAGE_BYTES_MAX;
use bytes::Bytes;
use http::{HeaderMap, Method, Uri, header};
use prost::Message;
use serde::{
    Deserializer,
    de::{DeserializeSeed, Error, IgnoredAny, MapAccess, Visitor},
};
use std::{collections::BTreeMap, fmt};

const BYTE_ORDER_MARK: &[u8] = b"\xef\xbb\xbf";
/// The headers that keep their meaning for the grid. Others, such as `idempotency-key`, belong to the sender's protocol.
const FOR_THE_GRID: [&str; 2] = ["authorization", "traceparent"];

/// A request without its body.
pub(in crate::web) struct Received {
    request: HttpRequest,
    /// The grid's token in the query, decoded.
    pub(in crate::web) token: Option<String>,
}

/// Takes what the handler gets from a request, and leaves only the headers for the grid. `route` is `None` if the path
/// names no HTTP method.
pub(in crate::web) fn take_headers(
    route: Option<&HttpRoute>,
    verb: &Method,
    uri: &Uri,
    headers: &mut HeaderMap,
) -> Received {
    let (mut all, mut chosen) = (std::mem::take(headers), BTreeMap::new());
    for name in route.iter().flat_map(|route| &route.headers) {
        let values =
            Vec::from_iter(all.get_all(name).iter().map(|value| String::from_utf8_lossy(value.as_bytes())));
        if !values.is_empty() {
            chosen
                .insert(name.clone(), values.join(if name == header::COOKIE.as_str() { "; " } else { ", " }));
        }
    }
    // A method that lists `authorization` checks it by itself.
    for name in
        FOR_THE_GRID.into_iter().filter(|name| *name != header::AUTHORIZATION || !chosen.contains_key(*name))
    {
        all.remove(name).map(|value| headers.insert(name, value));
    }
    let query = uri.query().unwrap_or_default();
    let is_token = |parameter: &&str| parameter.split_once('=').is_some_and(|(name, _)| name == ACCESS_TOKEN);
    let request = HttpRequest {
        method: verb.to_string(),
        path: uri.path().to_owned(),
        query: Vec::from_iter(query.split('&').filter(|parameter| !is_token(parameter))).join("&"),
        headers: chosen,
        ..HttpRequest::default()
    };
    Received { request, token: form_field(query.as_bytes(), ACCESS_TOKEN) }
}

impl Received {
    pub(super) fn is_get(&self) -> bool {
        matches!(self.request.method.as_str(), "GET" | "HEAD")
    }

    /// Returns the encoded request, and its id if it has one.
    pub(super) async fn with_body(
        self,
        exchange: &Exchange<'_>,
        route: &HttpRoute,
        content: Content,
    ) -> Result<(Bytes, Option<String>), Failure> {
        let (Content { bytes, reservation }, source) = (content, route.id.clone());
        let time_ms = i64::try_from(exchange.caller.router.now_ms()).unwrap_or(i64::MAX);
        let request = HttpRequest { body: bytes.into(), time_ms, ..self.request };
        if request.encoded_len() > MESSAGE_BYTES_MAX {
            return Err(too_large(MESSAGE_BYTES_MAX));
        }
        let body_bytes = request.body.len();
        let encode = move || {
            let id = source.and_then(|source| id_of(&request, &source)).filter(|id| !id.is_empty());
            (holding(request.encode_to_vec().into(), reservation), id)
        };
        Ok(exchange.web.converter.run(body_bytes, encode).await?)
    }
}

/// The content type is ignored, because senders often label JSON as a form, and no signature covers it.
fn id_of(request: &HttpRequest, source: &DeliveryId) -> Option<String> {
    let body = request.body.strip_prefix(BYTE_ORDER_MARK).unwrap_or(&request.body).trim_ascii();
    match source {
        DeliveryId::Header(name) => request.header(name).map(str::to_owned),
        DeliveryId::Field(path) if body.starts_with(b"{") => json_field(body, path),
        DeliveryId::Field(name) => form_field(body, name),
    }
}

/// Returns a text or an integer. Other numbers may have been rounded, so that different ids would become one.
fn json_field(json: &[u8], path: &str) -> Option<String> {
    Field(Some(path)).deserialize(&mut serde_json::Deserializer::from_slice(json)).ok()?
}

/// Reads the id at a path, and builds no other value, because the body is not verified yet. `None` is the id itself.
struct Field<'a>(Option<&'a str>);

impl<'de> DeserializeSeed<'de> for Field<'_> {
    type Value = Option<String>;

    fn deserialize<D: Deserializer<'de>>(self, input: D) -> Result<Self::Value, D::Error> {
        if self.0.is_some() { input.deserialize_map(self) } else { input.deserialize_any(self) }
    }
}

impl<'de> Visitor<'de> for Field<'_> {
    type Value = Option<String>;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("an object, a text or an integer")
    }

    fn visit_str<E>(self, id: &str) -> Result<Self::Value, E> {
        Ok(Some(id.to_owned()))
    }

    fn visit_i64<E>(self, id: i64) -> Result<Self::Value, E> {
        Ok(Some(id.to_string()))
    }

    fn visit_u64<E>(self, id: u64) -> Result<Self::Value, E> {
        Ok(Some(id.to_string()))
    }

    fn visit_map<A: MapAccess<'de>>(self, mut members: A) -> Result<Self::Value, A::Error> {
        let path = self.0.ok_or_else(|| A::Error::custom("the id is an object"))?;
        let (wanted, rest) = path.split_once('.').map_or((path, None), |(first, rest)| (first, Some(rest)));
        let mut found = None;
        while let Some(name) = members.next_key::<String>()? {
            match name == wanted {
                true => found = members.next_value_seed(Field(rest))?,
                false => _ = members.next_value::<IgnoredAny>()?,
            }
        }
        Ok(found)
    }
}

fn form_field(form: &[u8], name: &str) -> Option<String> {
    let decoded = |text: &[u8]| {
        let spaced = Vec::from_iter(text.iter().map(|byte| if *byte == b'+' { b' ' } else { *byte }));
        String::from_utf8(percent_decoded(&spaced)?).ok()
    };
    form.split(|byte| *byte == b'&').find_map(|field| {
        let at = field.iter().position(|byte| *byte == b'=')?;
        (decoded(&field[..at])? == name).then(|| decoded(&field[at + 1..]))?
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_id_is_found_in_json_and_in_forms() {
        for (path, body, id) in [
            ("id", "\u{feff}\r\n{\"data\": {\"id\": 1}, \"id\": \"evt_\\u00e9\"}\n", Some("evt_é")),
            (
                "data.id",
                r#"{"cut": "\ud83d", "data": {"id": 820982911946154508}}"#,
                Some("820982911946154508"),
            ),
            ("id", r#"{"id": 820982911946154508123}"#, None),
            ("id", r#"{"id": null}"#, None),
            ("id", r#"{"id": {"a": 1}}"#, None),
            ("data.id", r#"{"data": [1]}"#, None),
            ("id", r#"{"id": "cut"#, None),
            ("trigger_id", "text=100%&x&trigger%5Fid=13.7+a%2B\n", Some("13.7 a+")),
            ("id", "", None),
        ] {
            let request = HttpRequest { body: body.into(), ..HttpRequest::default() };
            assert_eq!(id_of(&request, &DeliveryId::Field(path.to_owned())).as_deref(), id, "{body}");
        }
    }
}
