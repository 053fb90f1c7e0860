//! Gives the routing of records the schemas that the node has downloaded.

use afdg_declarations::Schemas;
use afdg_schemas::{Content, DecodeError, Registry};
use bytes::Bytes;
use std::cell::Cell;

/// Notes a schema that has to be downloaded first, or again. The route of that record may then be wrong, and must not be used.
pub(super) struct KnownSchemas<'a> {
    registry: &'a Registry,
    missing: Cell<Option<u32>>,
}

impl<'a> KnownSchemas<'a> {
    pub fn of(registry: &'a Registry) -> Self {
        Self { registry, missing: Cell::new(None) }
    }

    /// Returns `result`, or the id of a schema that was missing for it.
    pub fn check<T>(self, result: T) -> Result<T, u32> {
        self.missing.get().map_or(Ok(result), Err)
    }

    fn decode<'b>(&self, framed: &'b [u8]) -> Result<Content<'b>, String> {
        self.missing.set(self.missing.get().or_else(|| self.registry.due(framed)));
        self.registry.decode(framed).ok_or("it has none")?.map_err(|error| match error {
            DecodeError::NotFetched(id) => {
                self.missing.set(Some(id));
                error.to_string()
            }
            DecodeError::NoRegistry(_) => format!("{error}; set schema_registry on the region nodes"),
            DecodeError::Invalid(text) => text,
        })
    }
}

impl Schemas for KnownSchemas<'_> {
    fn decode_value(&self, framed: &[u8]) -> Result<(Option<String>, Bytes), String> {
        let content = self.decode(framed)?;
        Ok((content.name(), content.to_json()?.into_owned().into()))
    }

    fn decode_key(&self, framed: &[u8]) -> Result<String, String> {
        self.decode(framed)?.to_key()
    }
}
