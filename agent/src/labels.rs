//! The labels of promises that an agent type declares, with the types of their values.

use crate::error::shorten;
use afdg_types::{access::fits, limits::REJECTION_BYTES_MAX};
use serde::de::DeserializeOwned;
use std::{any::type_name, panic::catch_unwind, sync::Arc};

/// The labels of one agent type. Cheap to clone.
#[derive(Clone, Default)]
pub(crate) struct Labels(Option<Arc<Vec<Label>>>);

#[derive(Clone)]
struct Label {
    pattern: String,
    type_name: &'static str,
    decode: fn(&[u8]) -> Result<(), String>,
}

impl Labels {
    pub fn add<T: DeserializeOwned>(&mut self, pattern: &str) {
        let label = Label { pattern: pattern.to_owned(), type_name: type_name::<T>(), decode: decode::<T> };
        Arc::make_mut(self.0.get_or_insert_default()).push(label);
    }

    pub fn contains(&self, label: &str) -> bool {
        self.find(label).is_some()
    }

    /// Fails if the label is declared, and its type can't decode the JSON value.
    pub fn check(&self, label: &str, value: &[u8]) -> Result<(), String> {
        let Some(&Label { type_name, decode, .. }) = self.find(label) else { return Ok(()) };
        // A client chooses the value, and the decoder is the author's code.
        let decoded = catch_unwind(|| decode(value));
        decoded.unwrap_or_else(|_| Err("its decoder has panicked".to_owned())).map_err(|error| {
            let mut text = format!("expected a value of the type {type_name}: {error}");
            // The decoder may quote the whole value.
            shorten(&mut text, REJECTION_BYTES_MAX);
            text
        })
    }

    fn find(&self, label: &str) -> Option<&Label> {
        self.0.as_ref()?.iter().find(|declared| fits(&declared.pattern, label))
    }
}

fn decode<T: DeserializeOwned>(value: &[u8]) -> Result<(), String> {
    serde_json::from_slice::<T>(value).map(drop).map_err(|error| error.to_string())
}
