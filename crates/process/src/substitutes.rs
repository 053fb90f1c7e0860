//! The parts of a server that tests of real processes replace.

use crate::{Settings, SettingsError, environment::TEST_FORMAT_VERSION};
use afdg_replication::Substitutes;
use afdg_types::limits::FORMAT_VERSION;

/// Reads the substitutes from the environment. The settings file can't contain any.
pub fn substitutes(settings: &mut Settings<'_>) -> Result<Substitutes, SettingsError> {
    let Some(text) = settings.variable(TEST_FORMAT_VERSION) else { return Ok(Substitutes::default()) };
    let previous = FORMAT_VERSION - 1;
    let Some(format_version) = text.parse().ok().filter(|given| [previous, FORMAT_VERSION].contains(given))
    else {
        return Err(SettingsError(format!(
            "{TEST_FORMAT_VERSION} must be {previous} or {FORMAT_VERSION}; got {text:?}"
        )));
    };
    settings.note("format_version", text, format!("environment {TEST_FORMAT_VERSION}"));
    Ok(Substitutes { format_version, ..Substitutes::default() })
}
