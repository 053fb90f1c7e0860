//! The methods with the option `(afdg.transaction)`.
//!
//! The code that runs a turn decides whether it is a transaction. The catalog may describe another version of its type.

use afdg_agent::host::{Turn, TypeDescription};
use afdg_declarations::Declarations;
use afdg_types::http::route_of;
use std::collections::{BTreeMap, BTreeSet};

/// The marked methods of one host, by type and version. Lacks the types that have none in any version.
#[derive(Default)]
pub struct Marks(BTreeMap<String, BTreeMap<u32, BTreeSet<String>>>);

impl Marks {
    pub fn of(types: &[TypeDescription]) -> Self {
        let mut marks = Self::default();
        for TypeDescription { name, descriptors, version, methods, .. } in types {
            let mut marked = Declarations::transactions(name, descriptors);
            // The trial of a method that may write only decides whether the request is stored.
            let reading = methods.iter().filter(|method| method.read_only && marked.contains(&method.name));
            let routes: Vec<_> = reading.map(|method| route_of(&method.name)).collect();
            marked.extend(routes);
            marks.0.entry(name.clone()).or_default().insert(*version, marked);
        }
        marks.0.retain(|_, versions| versions.values().any(|methods| !methods.is_empty()));
        marks
    }

    pub fn has(&self, turn: &Turn) -> bool {
        let Some(versions) = self.0.get(turn.agent.agent_type()) else { return false };
        let methods = turn.version.and_then(|version| versions.get(&version)).or(versions.values().last());
        methods.is_some_and(|methods| methods.contains(&turn.method))
    }
}
