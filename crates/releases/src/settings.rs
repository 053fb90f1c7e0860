//! The settings of an app, as its `afdg.toml` and the manifests of its releases have them.

use afdg_types::apps::check_app_name;
use serde::{Deserialize, Serialize};
use std::{
    collections::{BTreeMap, BTreeSet},
    ops::RangeInclusive,
    path::{Component, Path},
};

const WORKERS: RangeInclusive<u64> = 1..=256;
/// An idle interpreter needs some 30 MiB in Python, and 60 MiB in Node.
const MEMORY_MIB: RangeInclusive<u64> = 16..=1024 * 1024;

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Settings {
    pub app: String,
    /// The files with agents, relative to the project's folder. Each one gets its own workers.
    pub files: Vec<String>,
    /// The folder of the `.proto` files. `None` means `proto` beside the first file.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub proto: Option<String>,
    /// The names of the variables whose values the nodes have.
    #[serde(default)]
    pub secrets: BTreeSet<String>,
    #[serde(default)]
    pub env: BTreeMap<String, String>,
    /// Number of workers for each file, on each node.
    #[serde(default = "workers_default")]
    pub workers: u64,
    /// A worker that has more memory is replaced.
    #[serde(default = "memory_mib_default")]
    pub memory_mib: u64,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Language {
    Python,
    /// Or JavaScript.
    TypeScript,
}

fn workers_default() -> u64 {
    1
}

fn memory_mib_default() -> u64 {
    512
}

impl Settings {
    pub fn check(&self) -> Result<(), String> {
        check_app_name(&self.app).map_err(|error| error.message)?;
        self.language()?;
        let mut seen = BTreeSet::new();
        for (setting, path) in
            self.files.iter().map(|file| ("files", file)).chain(self.proto.iter().map(|one| ("proto", one)))
        {
            let names = Path::new(path).components().filter(|name| *name != Component::CurDir);
            if path.contains('\\') || !names.clone().all(|name| matches!(name, Component::Normal(_))) {
                return Err(format!(
                    "'{setting}' needs paths within the project's folder, with '/'; got {path:?}"
                ));
            }
            if !seen.insert(Vec::from_iter(names)) {
                return Err(format!("'{setting}' names {path:?} twice"));
            }
        }
        self.secrets.iter().try_for_each(|name| check_variable("secrets", name))?;
        for (name, value) in &self.env {
            check_variable("env", name)?;
            if self.secrets.contains(name) {
                return Err(format!("{name} is both in 'env' and in 'secrets'"));
            } else if value.contains('\0') {
                return Err(format!("the value of {name} in 'env' has a zero byte"));
            }
        }
        for (setting, value, range) in
            [("workers", self.workers, WORKERS), ("memory_mib", self.memory_mib, MEMORY_MIB)]
        {
            if !range.contains(&value) {
                return Err(format!(
                    "'{setting}' must be from {} to {}; got {value}",
                    range.start(),
                    range.end()
                ));
            }
        }
        Ok(())
    }

    /// Returns the language of all files.
    pub fn language(&self) -> Result<Language, String> {
        let mut languages =
            self.files.iter().map(|file| match Path::new(file).extension().and_then(|end| end.to_str()) {
                Some("py") => Ok(Language::Python),
                Some("ts" | "mts" | "cts" | "js" | "mjs" | "cjs") => Ok(Language::TypeScript),
                _ => Err(format!("the name of a file with agents ends in .py, .ts or .js; got {file:?}")),
            });
        let first = languages.next().ok_or("'files' names no file with agents")??;
        for language in languages {
            if language? != first {
                return Err("'files' mixes Python and TypeScript; make an app for each language".to_owned());
            }
        }
        Ok(first)
    }

    /// Returns the memory of one worker for each file.
    pub fn least_memory_mib(&self) -> u64 {
        self.files.len() as u64 * self.memory_mib
    }

    /// Returns the memory of all workers on one node.
    pub fn full_memory_mib(&self) -> u64 {
        self.least_memory_mib() * self.workers
    }
}

/// The name of a secret is also part of a file's name.
fn check_variable(setting: &str, name: &str) -> Result<(), String> {
    let is_word = name.bytes().all(|byte| byte.is_ascii_alphanumeric() || byte == b'_');
    if !is_word || name.bytes().next().is_none_or(|first| first.is_ascii_digit()) {
        Err(format!(
            "a name in '{setting}' has letters, digits and '_', and begins with no digit; got {name:?}"
        ))
    } else if name.starts_with("AFDG_") {
        Err(format!("names that begin with AFDG_ are reserved; '{setting}' has {name}"))
    } else {
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    fn with(change: serde_json::Value) -> Settings {
        let mut settings = json!({"app": "shop", "files": ["cart.py"]});
        settings.as_object_mut().unwrap().extend(change.as_object().unwrap().clone());
        serde_json::from_value(settings).unwrap()
    }

    #[test]
    fn the_defaults_are_one_worker_of_512_mib_for_each_file() {
        let settings = with(json!({"files": ["./cart.py", "src/order.py"]}));
        assert_eq!((settings.check(), settings.full_memory_mib()), (Ok(()), 1024));
    }

    #[test]
    fn an_error_names_its_setting() {
        for (change, expected) in [
            (json!({"app": "My Shop"}), "the name of an app"),
            (json!({"files": []}), "names no file"),
            (json!({"files": ["cart.rs"]}), "ends in .py"),
            (json!({"files": ["a.py", "b.ts"]}), "mixes"),
            (json!({"files": ["a.py", "./a.py"]}), "twice"),
            (json!({"files": ["../a.py"]}), "'files' needs paths within"),
            (json!({"files": ["src\\a.py"]}), "with '/'"),
            (json!({"proto": "/etc"}), "'proto' needs paths within"),
            (json!({"secrets": ["../other.KEY"]}), "a name in 'secrets'"),
            (json!({"secrets": [""]}), "a name in 'secrets'"),
            (json!({"env": {"AFDG_SOCKET_FD": "1"}}), "reserved"),
            (json!({"env": {"A": "1"}, "secrets": ["A"]}), "both"),
            (json!({"workers": 0}), "'workers' must be from 1"),
            (json!({"memory_mib": u64::MAX}), "'memory_mib' must be from 16"),
        ] {
            let error = with(change).check().unwrap_err();
            assert!(error.contains(expected), "{error}");
        }
    }
}
