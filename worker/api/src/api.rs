//! A program's hello, bound to the `.proto` files.

use crate::{
    ApiError, Codec, Hello, Protos,
    bind::{self, Bound},
};
use afdg_agent::host::TypeDescription;
use std::collections::BTreeMap;

/// Which differences between the code and the files fail the binding.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Strictness {
    /// All of them. A called type that has no `.proto` fails only its calls.
    Server,
    /// A hosted type may lack methods, as mocks do. A type that is only called fails only its calls.
    Test,
}

/// The types, methods and messages of one program, with their protobuf counterparts.
#[derive(Clone, Debug)]
pub struct Api {
    hello: Hello,
    bound: Bound,
    /// The positions of the hosted methods, by type, version and name.
    method_ids: BTreeMap<String, BTreeMap<u32, BTreeMap<String, usize>>>,
}

/// One version of a type whose handlers the program has.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct HostedType {
    /// The position in [`Hello::types`].
    pub index: usize,
    /// Lists the methods of this version.
    pub description: TypeDescription,
    /// The option `release_while_waiting`.
    pub releases: bool,
}

/// A method that the program hosts or calls.
#[derive(Clone, Debug)]
pub struct BoundMethod {
    /// The position in [`Hello::types`].
    pub type_index: usize,
    pub agent_type: String,
    pub name: String,
    pub streams: bool,
    pub request: Codec,
    pub response: Codec,
}

impl Api {
    /// Validates a hello, and compares it with the files. The error lists all differences.
    pub fn bind(hello: Hello, protos: &Protos, strictness: Strictness) -> Result<Self, ApiError> {
        let bound = bind::bind(&hello, protos, strictness)?;
        let mut method_ids: BTreeMap<_, BTreeMap<_, BTreeMap<_, _>>> = BTreeMap::new();
        for (id, (index, method)) in hello.methods().enumerate() {
            let shape = &hello.types[index];
            if shape.hosted {
                let versions = method_ids.entry(shape.name.clone()).or_default();
                versions.entry(shape.version).or_default().insert(method.name.clone(), id);
            }
        }
        Ok(Self { hello, bound, method_ids })
    }

    pub fn hello(&self) -> &Hello {
        &self.hello
    }

    /// Returns the hosted types, in the order of the hello.
    pub fn hosted(&self) -> &[HostedType] {
        &self.bound.hosted
    }

    /// Returns the method at a position of [`Hello::methods`]. Fails for a called type without a fitting `.proto`.
    pub fn method(&self, id: usize) -> Result<&BoundMethod, String> {
        entry(&self.bound.methods, id, "method")
    }

    /// Returns the position of a hosted method in [`Hello::methods`].
    pub fn method_id(&self, agent_type: &str, version: u32, method: &str) -> Option<usize> {
        self.method_ids.get(agent_type)?.get(&version)?.get(method).copied()
    }

    /// Returns the codec of a message in [`Hello::messages`], for records and events. Succeeds for all messages that a
    /// hosted type publishes, subscribes to or has as events, and for others whose names are in the files.
    pub fn message(&self, index: usize) -> Result<&Codec, String> {
        entry(&self.bound.messages, index, "message")
    }
}

fn entry<'a, T>(entries: &'a [Result<T, String>], index: usize, what: &str) -> Result<&'a T, String> {
    let entry = entries.get(index).ok_or_else(|| {
        format!("the worker refers to {what} {index}, which its hello lacks; declare all types when the program is loaded")
    })?;
    entry.as_ref().map_err(String::clone)
}
