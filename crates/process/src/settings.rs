//! Resolution of settings. A value comes from the environment, otherwise from the configuration file,
//! otherwise it is the default. The origin is recorded.

use crate::{SettingsError, error::settings_error};
use afdg_runtime::read_text;
use serde::{Serialize, de::DeserializeOwned};
use std::{collections::BTreeMap, fmt::Display, fs::File, path::Path, path::PathBuf};

/// Largest configuration file.
const FILE_BYTES_MAX: usize = 1024 * 1024;

/// A type of setting values.
pub trait Value: Sized {
    /// Parses the value of an environment variable.
    fn parse(text: &str) -> Result<Self, String>;
    fn show(&self) -> String;
}

macro_rules! plain_value {
    ($($kind:ty),*) => {$(
        impl Value for $kind {
            fn parse(text: &str) -> Result<Self, String> {
                text.parse().map_err(|error| format!("{error}"))
            }

            fn show(&self) -> String {
                self.to_string()
            }
        }
    )*};
}

plain_value!(String, bool, u8, u16, u32, u64, f64);

impl Value for PathBuf {
    fn parse(text: &str) -> Result<Self, String> {
        Ok(text.into())
    }

    fn show(&self) -> String {
        self.display().to_string()
    }
}

impl Value for Vec<String> {
    fn parse(text: &str) -> Result<Self, String> {
        Ok(text.split(',').map(|part| part.trim().to_owned()).collect())
    }

    fn show(&self) -> String {
        self.join(", ")
    }
}

impl Value for BTreeMap<u64, String> {
    fn parse(_: &str) -> Result<Self, String> {
        Err("it can only be set in the configuration file".to_owned())
    }

    fn show(&self) -> String {
        self.iter().map(|(id, value)| format!("{id} = {value}")).collect::<Vec<_>>().join(", ")
    }
}

/// A resolved setting, for display.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub struct Shown {
    pub name: String,
    pub value: String,
    /// `default`, `file NAME` or `environment VARIABLE`.
    pub from: String,
}

/// The sources of settings, and the settings resolved so far.
pub struct Settings<'a> {
    file: String,
    environment: &'a dyn Fn(&str) -> Option<String>,
    shown: Vec<Shown>,
}

impl<'a> Settings<'a> {
    /// Creates a resolver. `file` is the name of the configuration file, for error messages.
    pub fn new(file: &Path, environment: &'a dyn Fn(&str) -> Option<String>) -> Self {
        Self { file: file.display().to_string(), environment, shown: Vec::new() }
    }

    /// Returns all resolved settings with their values and origins.
    pub fn into_shown(self) -> Vec<Shown> {
        self.shown
    }

    /// Resolves a mandatory setting. Fails if no source has a value.
    pub fn value<T: Value>(
        &mut self,
        name: &str,
        in_file: Option<T>,
        variable: Option<&'static str>,
        default: Option<T>,
    ) -> Result<T, SettingsError> {
        match self.optional(name, in_file, variable, default)? {
            Some(value) => Ok(value),
            None => self.missing(name, variable),
        }
    }

    /// Resolves an optional setting.
    pub fn optional<T: Value>(
        &mut self,
        name: &str,
        in_file: Option<T>,
        variable: Option<&'static str>,
        default: Option<T>,
    ) -> Result<Option<T>, SettingsError> {
        let (value, from) = self.find(name, in_file, variable, default)?;
        let value_shown = value.as_ref().map_or("(none)".to_owned(), T::show);
        self.note(name, value_shown, from);
        Ok(value)
    }

    /// Resolves a mandatory setting whose value is never displayed.
    pub fn secret(
        &mut self,
        name: &str,
        in_file: Option<String>,
        variable: &'static str,
    ) -> Result<String, SettingsError> {
        match self.optional_secret(name, in_file, variable)? {
            Some(value) => Ok(value),
            None => self.missing(name, Some(variable)),
        }
    }

    /// Resolves an optional setting whose value is never displayed.
    pub fn optional_secret(
        &mut self,
        name: &str,
        in_file: Option<String>,
        variable: &'static str,
    ) -> Result<Option<String>, SettingsError> {
        debug_assert!(crate::environment::SECRETS.contains(&variable), "{variable} would reach workers");
        let (value, from) = self.find(name, in_file, Some(variable), None)?;
        let shown = if value.is_some() { "(hidden)" } else { "(none)" };
        self.note(name, shown.to_owned(), from);
        Ok(value)
    }

    /// Records a setting that the caller has resolved itself.
    pub fn note(&mut self, name: &str, value: String, from: String) {
        self.shown.push(Shown { name: name.to_owned(), value, from });
    }

    /// Returns the value of an environment variable. An empty variable counts as not set.
    pub fn variable(&self, name: &str) -> Option<String> {
        (self.environment)(name).filter(|text| !text.is_empty())
    }

    /// Returns the error for an invalid value of the setting `name`. `problem` completes the sentence "the
    /// setting 'name' ...".
    pub fn invalid<T>(&self, name: &str, problem: impl Display) -> Result<T, SettingsError> {
        let from = self.shown.iter().rev().find(|shown| shown.name == name).map(|shown| shown.from.as_str());
        settings_error(format!(
            "{}: the setting '{name}' (from {}) {problem}",
            self.file,
            from.unwrap_or("default")
        ))
    }

    /// Fails unless `address` has the form `host:port`.
    pub fn check_address(&self, name: &str, address: &str) -> Result<(), SettingsError> {
        match address.rsplit_once(':') {
            Some((host, port)) if !host.is_empty() && port.parse::<u16>().is_ok() => Ok(()),
            _ => self.invalid(name, format!("must be host:port; got {address:?}")),
        }
    }

    /// Fails if the list is empty or one of the addresses does not have the form `host:port`.
    pub fn check_addresses(&self, name: &str, addresses: &[String]) -> Result<(), SettingsError> {
        if addresses.is_empty() {
            return self.invalid(name, "must name at least one host:port");
        }
        addresses.iter().try_for_each(|address| self.check_address(name, address))
    }

    pub fn check_folder(&self, name: &str, folder: &Path) -> Result<(), SettingsError> {
        if folder.as_os_str().is_empty() { self.invalid(name, "must not be empty") } else { Ok(()) }
    }

    fn missing<T>(&self, name: &str, variable: Option<&str>) -> Result<T, SettingsError> {
        let or = variable.map_or(String::new(), |variable| format!(", or set {variable}"));
        settings_error(format!("{}: the setting '{name}' is missing: set it in this file{or}", self.file))
    }

    fn find<T: Value>(
        &self,
        name: &str,
        in_file: Option<T>,
        variable: Option<&'static str>,
        default: Option<T>,
    ) -> Result<(Option<T>, String), SettingsError> {
        if let Some(variable) = variable
            && let Some(text) = self.variable(variable)
        {
            return match T::parse(&text) {
                Ok(value) => Ok((Some(value), format!("environment {variable}"))),
                Err(error) => {
                    let text = text.escape_debug();
                    settings_error(format!(
                        "{variable}='{text}' is not a valid value for the setting '{name}': {error}"
                    ))
                }
            };
        }
        match in_file {
            Some(value) => Ok((Some(value), format!("file {}", self.file))),
            None => Ok((default, "default".to_owned())),
        }
    }
}

/// Reads a TOML file. An error names the line. With `deny_unknown_fields` on `T`, unknown keys are errors.
pub fn read_file<T: DeserializeOwned>(file: &Path) -> Result<T, SettingsError> {
    let name = file.display();
    match File::open(file).and_then(read_text) {
        Ok(text) if text.len() > FILE_BYTES_MAX => {
            settings_error(format!("the configuration file {name} has more than {FILE_BYTES_MAX} bytes"))
        }
        Ok(text) => parse(&name.to_string(), &text),
        Err(error) => settings_error(format!("the configuration file {name} can't be read: {error}")),
    }
}

fn parse<T: DeserializeOwned>(name: &str, text: &str) -> Result<T, SettingsError> {
    match toml::from_str(text) {
        Ok(parsed) => Ok(parsed),
        Err(error) => {
            let at = error.span().map_or(0, |span| span.start.min(text.len()));
            let line = text.as_bytes()[..at].iter().filter(|byte| **byte == b'\n').count() + 1;
            let shown = text.lines().nth(line - 1).unwrap_or_default().trim();
            settings_error(format!("{name}:{line}: {}\n  {line} | {shown}", error.message().trim()))
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde::Deserialize;

    #[derive(Debug, Deserialize)]
    #[serde(deny_unknown_fields)]
    struct File {
        listen: Option<String>,
        lease_ms: Option<u64>,
    }

    #[test]
    fn the_environment_overrides_the_file_and_the_file_overrides_the_default() {
        let environment = |name: &str| match name {
            "LISTEN" => Some("env:1".to_owned()),
            "EMPTY" => Some(String::new()),
            _ => None,
        };
        let mut settings = Settings::new(Path::new("c.toml"), &environment);
        let file = || Some("file:1".to_owned());
        assert_eq!(settings.value("listen", file(), Some("LISTEN"), None).unwrap(), "env:1");
        assert_eq!(settings.value("other", file(), Some("EMPTY"), None).unwrap(), "file:1");
        assert_eq!(settings.value("lease_ms", None, None, Some(7u64)).unwrap(), 7);
        assert_eq!(settings.optional::<String>("zone", None, None, None).unwrap(), None);
        assert_eq!(
            settings.secret("token", Some("s3cret".into()), crate::environment::PEER_TOKEN).unwrap(),
            "s3cret"
        );
        let shown: Vec<_> =
            settings.into_shown().into_iter().map(|one| [one.name, one.value, one.from].join("|")).collect();
        assert_eq!(
            shown,
            [
                "listen|env:1|environment LISTEN",
                "other|file:1|file c.toml",
                "lease_ms|7|default",
                "zone|(none)|default",
                "token|(hidden)|file c.toml",
            ]
        );
    }

    #[test]
    fn an_error_names_the_setting_its_source_and_the_remedy() {
        let environment = |name: &str| (name == "N").then(|| "x".to_owned());
        let mut settings = Settings::new(Path::new("c.toml"), &environment);
        let error = settings.value::<String>("data", None, Some("DATA"), None).unwrap_err();
        assert_eq!(
            error.to_string(),
            "c.toml: the setting 'data' is missing: set it in this file, or set DATA"
        );
        let error = settings.value::<u64>("n", None, Some("N"), None).unwrap_err();
        assert!(error.to_string().starts_with("N='x' is not a valid value for the setting 'n'"), "{error}");
    }

    #[test]
    fn a_file_is_read_strictly_and_errors_name_the_line() {
        let read: File = parse("c.toml", "listen = \"a:1\"\nlease_ms = 5\n").unwrap();
        assert_eq!((read.listen.as_deref(), read.lease_ms), (Some("a:1"), Some(5)));
        let error = |text: &str| parse::<File>("c.toml", text).unwrap_err().to_string();
        let unknown = error("listen = \"a:1\"\nlisen = \"b:1\"\n");
        assert!(unknown.starts_with("c.toml:2: unknown field `lisen`"), "{unknown}");
        assert!(error("\n\nlease_ms = \"x\"\n").starts_with("c.toml:3: invalid type"));
        assert!(error("listen = ").starts_with("c.toml:1:"));
        assert!(error("lease_ms = -1").contains("invalid value"));
    }
}
