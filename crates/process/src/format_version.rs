//! The format version of a server, which tests of real processes lower.

use crate::{Settings, SettingsError, environment::TEST_FORMAT_VERSION};
use afdg_types::limits::{FORMAT_VERSION, FORMAT_VERSION_MIN};

/// Returns the newest format version that the server may read. The settings file can't change it.
pub fn format_version(settings: &mut Settings<'_>) -> Result<u32, SettingsError> {
    let Some(text) = settings.variable(TEST_FORMAT_VERSION) else { return Ok(FORMAT_VERSION) };
    let Some(format_version) =
        text.parse().ok().filter(|given| (FORMAT_VERSION_MIN..=FORMAT_VERSION).contains(given))
    else {
        return Err(SettingsError(format!(
            "{TEST_FORMAT_VERSION} must be from {FORMAT_VERSION_MIN} to {FORMAT_VERSION}; got {text:?}"
        )));
    };
    settings.note("format_version", text, format!("environment {TEST_FORMAT_VERSION}"));
    Ok(format_version)
}
