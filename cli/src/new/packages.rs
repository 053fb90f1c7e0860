//! The files of `sdk/package` that a project in Python or TypeScript installs.
//!
//! A project has its own copies and names them by path. AFDG's names are not registered at PyPI or npm, so anyone
//! could publish a package under them.

use super::{language::Language, source::VERSION};
use crate::failure::usage;
use anyhow::Context;
use std::{
    env, fs,
    path::{Path, PathBuf},
};

/// The folder of the copies in a project.
const VENDOR: &str = "vendor";

/// A platform for which `sdk/package` can pack the program.
struct Platform {
    /// The values of `env::consts::OS` and `ARCH`.
    rust: (&'static str, &'static str),
    /// The values of `process.platform` and `process.arch`.
    node: &'static str,
    /// The values of `sys_platform` and `platform_machine`.
    python: (&'static str, &'static str),
    /// The start of a wheel's platform tag. The tag ends with `platform_machine`.
    wheel: &'static str,
}

const PLATFORMS: [Platform; 4] = [
    Platform {
        rust: ("macos", "aarch64"),
        node: "darwin-arm64",
        python: ("darwin", "arm64"),
        wheel: "macosx",
    },
    Platform { rust: ("macos", "x86_64"), node: "darwin-x64", python: ("darwin", "x86_64"), wheel: "macosx" },
    Platform {
        rust: ("linux", "aarch64"),
        node: "linux-arm64",
        python: ("linux", "aarch64"),
        wheel: "manylinux",
    },
    Platform {
        rust: ("linux", "x86_64"),
        node: "linux-x64",
        python: ("linux", "x86_64"),
        wheel: "manylinux",
    },
];

/// The packages of one language in this program's version, for this machine and any other platforms.
pub(super) struct Packages {
    folder: PathBuf,
    files: Vec<String>,
    /// The lines of `requirements.txt`, or the members of `optionalDependencies`.
    dependencies: String,
}

impl Packages {
    /// Looks in the given folder. Otherwise looks where this program was installed from, then in the current folder.
    pub(super) fn find(language: Language, given: Option<PathBuf>) -> anyhow::Result<Self> {
        if let Some(folder) = given {
            return Self::in_folder(language, &folder).or_else(|lack| {
                usage(format!("{lack}: name the folder that `sdk/package --out` has filled"))
            });
        }
        let program = env::current_exe().and_then(fs::canonicalize).ok();
        let folders = [program.as_deref().and_then(installed_from), env::current_dir().ok()];
        match folders.iter().flatten().find_map(|folder| Self::in_folder(language, folder).ok()) {
            Some(packages) => Ok(packages),
            None => usage(format!(
                "a project in {language} needs AFDG's packages in version {VERSION}: name their folder with \
                 --packages DIR. A release has them, and `sdk/package --afdg PATH --out DIR` in AFDG's source \
                 makes them"
            )),
        }
    }

    pub(super) fn folder(&self) -> &Path {
        &self.folder
    }

    pub(super) fn dependencies(&self) -> &str {
        &self.dependencies
    }

    /// Returns the path in the project and the content of each package.
    pub(super) fn read(&self) -> anyhow::Result<Vec<(String, Vec<u8>)>> {
        let read = |file: &String| {
            let path = self.folder.join(file);
            let content = fs::read(&path).with_context(|| format!("can't read {}", path.display()))?;
            Ok((format!("{VENDOR}/{file}"), content))
        };
        self.files.iter().map(read).collect()
    }

    /// The error says what the folder lacks.
    fn in_folder(language: Language, folder: &Path) -> Result<Self, String> {
        let shown = folder.display();
        let entries = fs::read_dir(folder).map_err(|error| format!("can't list {shown}: {error}"))?;
        let mut names: Vec<_> =
            entries.filter_map(|entry| entry.ok()?.file_name().into_string().ok()).collect();
        // If a platform has two wheels, the one for the older system sorts first.
        names.sort();
        let (mut files, mut lines) = (Vec::new(), Vec::new());
        for platform in &PLATFORMS {
            let pattern = platform.file_pattern(language);
            match names.iter().find(|name| matches(&pattern, name)) {
                Some(file) => {
                    lines.push(platform.dependency(language, file));
                    files.push(file.clone());
                }
                None if platform.rust == (env::consts::OS, env::consts::ARCH) => {
                    return Err(format!("{shown} has no {pattern}"));
                }
                None => {}
            }
        }
        let separator = match language {
            Language::Python => "\n",
            Language::TypeScript => {
                let sdk = format!("afdg-{VERSION}.tgz");
                if !names.contains(&sdk) {
                    return Err(format!("{shown} has no {sdk}"));
                }
                files.push(sdk);
                ",\n"
            }
        };
        Ok(Self { folder: folder.to_owned(), files, dependencies: lines.join(separator) })
    }
}

impl Platform {
    fn file_pattern(&self, language: Language) -> String {
        match language {
            Language::Python => format!("afdg-{VERSION}-py3-none-{}_*_{}.whl", self.wheel, self.python.1),
            Language::TypeScript => format!("afdg-{}-{VERSION}.tgz", self.node),
        }
    }

    fn dependency(&self, language: Language, file: &str) -> String {
        let (system, machine) = self.python;
        match language {
            Language::Python => {
                format!(
                    r#"./{VENDOR}/{file} ; sys_platform == "{system}" and platform_machine == "{machine}""#
                )
            }
            Language::TypeScript => format!(r#"    "afdg-{}": "file:{VENDOR}/{file}""#, self.node),
        }
    }
}

/// Compares a file's name with a pattern in which `*` stands for a system's version, such as `2_28`.
fn matches(pattern: &str, name: &str) -> bool {
    let Some((start, end)) = pattern.split_once('*') else { return pattern == name };
    let version = name.strip_prefix(start).and_then(|rest| rest.strip_suffix(end));
    version.is_some_and(|version| version.chars().all(|c| c.is_ascii_digit() || c == '_'))
}

/// Returns the folder of the file from which pip or npm has installed `program`.
fn installed_from(program: &Path) -> Option<PathBuf> {
    let above_bin = program.parent()?.parent()?;
    let file = recorded_by_pip(above_bin).or_else(|| recorded_by_npm(above_bin))?;
    file.parent()?.canonicalize().ok()
}

/// See <https://packaging.python.org/en/latest/specifications/direct-url/>.
fn recorded_by_pip(environment: &Path) -> Option<PathBuf> {
    let record = format!("site-packages/afdg-{VERSION}.dist-info/direct_url.json");
    let mut libraries = fs::read_dir(environment.join("lib")).ok()?.flatten();
    let record = libraries.find_map(|library| read_json(&library.path().join(&record)))?;
    let path = percent_encoding::percent_decode_str(record["url"].as_str()?.strip_prefix("file://")?);
    Some(path.decode_utf8().ok()?.into_owned().into())
}

/// Reads npm's hidden lock file, whose paths are relative to the project.
fn recorded_by_npm(package: &Path) -> Option<PathBuf> {
    let modules = package.parent()?;
    let record = read_json(&modules.join(".package-lock.json"))?;
    let file = record["packages"]["node_modules/afdg"]["resolved"].as_str()?.strip_prefix("file:")?;
    Some(modules.parent()?.join(file))
}

fn read_json(file: &Path) -> Option<serde_json::Value> {
    serde_json::from_slice(&fs::read(file).ok()?).ok()
}
