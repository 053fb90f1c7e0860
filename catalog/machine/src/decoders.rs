//! Properties of the catalog's log entries that must hold for arbitrary bytes. Used by property tests
//! (`tests/grid/decoders.rs`) and fuzzers (`tests/fuzz`). Compiled only with the feature `fuzzing`.

use crate::{CatalogMachine, Command};
use std::collections::BTreeMap;

/// Asserts that a machine fails only for bytes that are no command, and that its rows restore the same state.
pub fn command(data: &[u8]) {
    let is_command = Command::decode(data).is_ok();
    if let Ok(command) = Command::decode(data) {
        let encoded = command.encode();
        let again = encoded.as_ref().ok().and_then(|bytes| Command::decode(bytes).ok());
        assert_eq!(again, Some(command));
    }
    let mut rows = BTreeMap::new();
    let mut machine = CatalogMachine::new();
    assert_eq!(machine.apply(1, data, &mut rows).is_ok(), is_command);
    let mut restored = CatalogMachine::new();
    assert!(restored.restore(&rows).is_ok());
    assert_eq!(machine.state(), restored.state());
}
