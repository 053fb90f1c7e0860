//! The schema registry with which commands decode records.

use crate::{environment, failure::usage};
use afdg_proto::pb::v1::Record;
use afdg_schemas::{Registry, Unavailable};
use afdg_types::topics::{MESSAGE_HEADER, schema_frame};
use clap::Args;

#[derive(Args, Debug)]
pub struct RegistryArgs {
    /// Schema registry for records in JSON Schema, protobuf or Avro, such as http://127.0.0.1:8081. Set the variable if the URL has a password [env: AFDG_SCHEMA_REGISTRY]
    #[arg(long, value_name = "URL")]
    schema_registry: Option<String>,
}

impl RegistryArgs {
    /// Does not connect. The URL is parsed here, because an error of the argument would show its password.
    pub fn open(&self) -> anyhow::Result<Registry> {
        let url = self.schema_registry.clone().or_else(|| environment::read(environment::SCHEMA_REGISTRY));
        let address = url.map(|url| url.parse()).transpose();
        address.map(Registry::new).or_else(|error| usage(format!("the schema registry {error}")))
    }
}

/// Downloads the schemas of these records.
pub async fn fetch_schemas(registry: &Registry, records: &[Record]) -> Result<(), Unavailable> {
    for record in records.iter().filter(|_| registry.is_set()) {
        registry.fetch_for(framed_key(record), framed_value(record)).await?;
    }
    Ok(())
}

/// Returns the value if it has a registry's framing, and no header names its message.
pub fn framed_value(record: &Record) -> Option<&[u8]> {
    let is_named = || record.headers.iter().any(|header| header.name == MESSAGE_HEADER);
    record.value.as_deref().filter(|value| schema_frame(value).is_some() && !is_named())
}

/// Returns the text of a key that has a registry's framing and can be decoded.
pub fn decoded_key(registry: &Registry, record: &Record) -> Option<String> {
    registry.decode(framed_key(record)?)?.ok()?.to_key().ok()
}

/// Returns the key if it has a registry's framing. Beside a value without one, it is more likely a binary number.
fn framed_key(record: &Record) -> Option<&[u8]> {
    record.key.as_deref().filter(|key| {
        schema_frame(key).is_some() && (record.value.is_none() || framed_value(record).is_some())
    })
}
