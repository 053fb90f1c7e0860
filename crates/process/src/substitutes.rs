//! The parts of a server that tests of real processes replace.

use crate::{Settings, SettingsError, environment::TEST_FORMAT_VERSION};
use afdg_replication::Substitutes;
use afdg_types::limits::{FORMAT_VERSION, FORMAT_VERSION_MIN};

/// Reads the substitutes from the environment. The settings file can't contain any.
pub fn substitutes(settings: &mut Settings<'_>) -> Result<Substitutes, SettingsError> {
    let Some(text) = settings.variable(TEST_FORMAT_VERSION) else { return Ok(Substitutes::default()) };
    let Some(format_version) =
        text.parse().ok().filter(|given| (FORMAT_VERSION_MIN..=FORMAT_VERSION).contains(given))
    else {
        return Err(SettingsError(format!(
            "{TEST_FORMAT_VERSION} must be from {FORMAT_VERSION_MIN} to {FORMAT_VERSION}; got {text:?}"
        )));
    };
    settings.note("format_version", text, format!("environment {TEST_FORMAT_VERSION}"));
    Ok(Substitutes { format_version, ..Substitutes::default() })
}
