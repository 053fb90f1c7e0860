//! Downloads schemas, and keeps them.

use crate::{
    Address, Content,
    address::escaped,
    avro::AvroSchema,
    kept::{Answer, Kept},
    protobuf::ProtobufSchema,
};
use afdg_tls::Download;
use afdg_types::topics::schema_frame;
use parking_lot::Mutex;
use serde::Deserialize;
use std::{
    sync::Arc,
    time::{Duration, Instant},
};
use tokio::time::timeout;

/// Maximum number of schemas that one schema refers to, also indirectly.
const REFERENCES_MAX: usize = 128;
/// Time for which records wait for the registry to confirm a kept schema.
const CONFIRM_LIMIT: Duration = Duration::from_secs(2);
/// The API's `error_code`s for a missing subject, version and schema. Any web server can answer with the status 404.
const NOT_FOUND_CODES: [u32; 3] = [40_401, 40_402, 40_403];

/// A schema registry, or the lack of one.
#[derive(Default)]
pub struct Registry {
    server: Option<(Address, Download)>,
    kept: Mutex<Kept<Arc<Schema>>>,
}

#[derive(Debug, PartialEq, Eq, thiserror::Error)]
pub enum DecodeError {
    #[error("its schema {0} is not downloaded yet")]
    NotFetched(u32),
    #[error("it needs the schema {0}, and no schema registry is set")]
    NoRegistry(u32),
    #[error("{0}")]
    Invalid(String),
}

/// The registry has not said whether it has a schema. Another attempt may succeed.
#[derive(Debug, thiserror::Error)]
#[error("can't get the schema {id} from the schema registry {address}: {problem}")]
pub struct Unavailable {
    id: u32,
    address: String,
    problem: String,
}

enum Schema {
    Json,
    Protobuf(ProtobufSchema),
    Avro(AvroSchema),
}

#[derive(Deserialize)]
struct Document {
    schema: String,
    /// Absent for Avro.
    #[serde(rename = "schemaType")]
    kind: Option<String>,
    references: Option<Vec<Reference>>,
}

#[derive(Deserialize)]
struct Reference {
    name: String,
    subject: String,
    version: i64,
}

enum Failure {
    Missing,
    /// Why the schema can't be used. Errors show this text after "its schema 7".
    Lasting(String),
    Transient(String),
}

impl Registry {
    pub fn new(address: Option<Address>) -> Self {
        let server = address.map(|address| (address.clone(), Download::new(&address.base)));
        Self { server, kept: Mutex::default() }
    }

    pub fn is_set(&self) -> bool {
        self.server.is_some()
    }

    /// Decodes a key or a value. Returns `None` if it has no framing. Without a registry, only JSON can be decoded.
    pub fn decode<'a>(&self, bytes: &'a [u8]) -> Option<Result<Content<'a>, DecodeError>> {
        let (id, payload) = schema_frame(bytes)?;
        if !self.is_set() {
            let is_json = serde_json::from_slice::<serde::de::IgnoredAny>(payload).is_ok();
            // Short Avro can look like a number or a string.
            let is_object = is_json && payload.trim_ascii_start().starts_with(b"{");
            return Some(if is_object {
                Ok(Content::Json(payload))
            } else {
                Err(DecodeError::NoRegistry(id))
            });
        }
        let decoded = match self.schema(id).as_ref().map(Result::as_deref) {
            None => return Some(Err(DecodeError::NotFetched(id))),
            Some(Err(problem)) => {
                return Some(Err(DecodeError::Invalid(format!("its schema {id} {problem}"))));
            }
            Some(Ok(Schema::Json)) => Ok(Content::Json(payload)),
            Some(Ok(Schema::Protobuf(schema))) => schema.decode(payload),
            Some(Ok(Schema::Avro(schema))) => schema.decode(payload),
        };
        Some(
            decoded.map_err(|problem| {
                DecodeError::Invalid(format!("it does not fit its schema {id}: {problem}"))
            }),
        )
    }

    /// Downloads the schemas that [`Self::decode`] needs for a record.
    pub async fn fetch_for(&self, key: Option<&[u8]>, value: Option<&[u8]>) -> Result<(), Unavailable> {
        for (id, _) in [key, value].into_iter().flatten().filter_map(schema_frame) {
            self.fetch(id).await?;
        }
        Ok(())
    }

    /// Returns the id of the schema of a key or a value, if [`Self::fetch`] should come before [`Self::decode`].
    pub fn due(&self, bytes: &[u8]) -> Option<u32> {
        schema_frame(bytes).map(|(id, _)| id).filter(|id| self.is_due(*id))
    }

    /// Downloads a schema, unless that was done recently or there is no registry. Succeeds if the registry lacks it, too.
    /// While the registry does not answer, a kept schema stays in use.
    pub async fn fetch(&self, id: u32) -> Result<(), Unavailable> {
        let Some((address, download)) = self.server.as_ref().filter(|_| self.is_due(id)) else {
            return Ok(());
        };
        let server = Server { address, download };
        let (request, is_kept) = (Box::pin(server.schema(id)), matches!(self.schema(id), Some(Ok(_))));
        let result = if is_kept { timeout(CONFIRM_LIMIT, request).await.ok() } else { Some(request.await) };
        let (mut kept, now) = (self.kept.lock(), Instant::now());
        match result {
            Some(Ok(schema)) => kept.note_answer(id, Ok(Arc::new(schema)), now),
            // The id has no other meaning, and a starting registry may not have loaded the schema yet.
            Some(Err(Failure::Missing)) if is_kept => kept.confirm(id, now),
            Some(Err(Failure::Missing)) => {
                kept.note_answer(id, Err("is not in the registry".to_owned()), now)
            }
            Some(Err(Failure::Lasting(problem))) => kept.note_answer(id, Err(problem), now),
            Some(Err(Failure::Transient(problem))) if !is_kept => {
                return Err(Unavailable { id, address: address.to_string(), problem });
            }
            Some(Err(Failure::Transient(_))) | None => kept.note_failure(now),
        }
        Ok(())
    }

    fn is_due(&self, id: u32) -> bool {
        self.is_set() && self.kept.lock().is_due(id, Instant::now())
    }

    fn schema(&self, id: u32) -> Option<Answer<Arc<Schema>>> {
        self.kept.lock().get(id).cloned()
    }
}

struct Server<'a> {
    address: &'a Address,
    download: &'a Download,
}

impl Server<'_> {
    async fn schema(&self, id: u32) -> Result<Schema, Failure> {
        let Document { schema, kind, references } =
            self.get(&format!("schemas/ids/{id}"), Failure::Missing).await?;
        let parsed = match kind.as_deref().unwrap_or("AVRO") {
            "JSON" => Ok(Schema::Json),
            "PROTOBUF" => ProtobufSchema::parse(schema, self.resolve(references).await?.into_iter())
                .map(Schema::Protobuf),
            "AVRO" => {
                let references = self.resolve(references).await?;
                AvroSchema::parse(&schema, references.iter().map(|(_, text)| text.as_str())).map(Schema::Avro)
            }
            other => Err(format!("its type {other:?} is unknown")),
        };
        parsed.map_err(|problem| Failure::Lasting(format!("can't be used: {problem}")))
    }

    /// Returns the names and texts of all referenced schemas, each after those that it refers to.
    async fn resolve(&self, references: Option<Vec<Reference>>) -> Result<Vec<(String, String)>, Failure> {
        let mut open: Vec<_> = references.into_iter().flatten().map(|reference| (reference, None)).collect();
        let (mut resolved, mut requests) = (Vec::<(String, String)>::new(), 0);
        while let Some((reference, text)) = open.pop() {
            let Reference { name, subject, version } = &reference;
            if resolved.iter().any(|(known, _)| known == name) {
                continue;
            }
            if let Some(text) = text {
                resolved.push((reference.name, text));
                continue;
            }
            requests += 1;
            if requests > REFERENCES_MAX {
                return Err(Failure::Lasting(format!("refers to more than {REFERENCES_MAX} others")));
            }
            // A schema stays in use after the soft deletion of a version that it refers to.
            let path = format!("subjects/{}/versions/{version}?deleted=true", escaped(subject));
            let missing = Failure::Lasting(format!("refers to {name:?}, which is not in the registry"));
            let document = self.get(&path, missing).await?;
            open.push((reference, Some(document.schema)));
            open.extend(document.references.into_iter().flatten().map(|reference| (reference, None)));
        }
        Ok(resolved)
    }

    async fn get(&self, path: &str, if_missing: Failure) -> Result<Document, Failure> {
        #[derive(Deserialize)]
        struct Refusal {
            error_code: u32,
        }
        let url = format!("{}/{path}", self.address).parse();
        let url = url.map_err(|error| Failure::Lasting(format!("can't be requested: {error}")))?;
        let body = self.download.get(&url, self.address.headers()).await.map_err(|error| {
            match serde_json::from_slice(&error.body) {
                Ok(Refusal { error_code }) if NOT_FOUND_CODES.contains(&error_code) => if_missing,
                _ => Failure::Transient(error.to_string()),
            }
        })?;
        serde_json::from_slice(&body)
            .map_err(|error| Failure::Transient(format!("the response is no schema: {error}")))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn without_a_registry_only_json_is_decoded() {
        let registry = Registry::default();
        let decoded = |bytes: &[u8]| {
            registry.decode(bytes).map(|content| content.map(|content| content.to_key().unwrap()))
        };
        assert_eq!(decoded(b"\0\0\0\0\x07{\"a\":1}"), Some(Ok("{\"a\":1}".to_owned())));
        assert_eq!(decoded(b"\0\0\0\0\x072"), Some(Err(DecodeError::NoRegistry(7))));
        assert_eq!([&b"{}"[..], b"\0\0\0", &5_u64.to_be_bytes()].map(decoded), [None, None, None]);
    }
}
