//! Installs the packages of a project in TypeScript with npm. None of their scripts runs.

use super::dependencies::{Lock, run};
use crate::failure::{Usage, usage};
use afdg_releases::Platform;
use afdg_runtime::read_text;
use serde_json::Value;
use std::{
    fs::File,
    path::{Path, PathBuf},
};
use tokio::process::Command;

const MANIFEST: &str = "package.json";
const LOCK_FILES: [&str; 2] = ["npm-shrinkwrap.json", "package-lock.json"];

/// Returns `None` if the project needs only the SDK.
pub(super) fn lock(project: &Path) -> anyhow::Result<Option<Lock>> {
    if !project.join(MANIFEST).exists() {
        return Ok(None);
    }
    let manifest = read(project, MANIFEST)?;
    let mut names = ["dependencies", "optionalDependencies"]
        .into_iter()
        .filter_map(|key| manifest[key].as_object())
        .flatten();
    if names.all(|(name, _)| is_of_sdk(name)) {
        return Ok(None);
    }
    let Some(file) = LOCK_FILES.into_iter().find(|file| project.join(file).exists()) else {
        return usage(
            "the project has no package-lock.json; run 'npm install', and commit it. With another package manager, install \
             the packages without links, and pass --dependencies",
        );
    };
    let lock = read(project, file)?;
    // A linked folder can change while the lock file stays the same.
    let is_complete =
        lock["packages"].as_object().is_some_and(|all| all.values().all(|package| package["link"] != true));
    Ok(Some(Lock { file, text: format!("{manifest}\n{lock}"), is_complete }))
}

/// Returns the folder with the packages. The project's own `node_modules` stays as it is.
pub(super) async fn install(project: &Path, platform: &Platform, scratch: &Path) -> anyhow::Result<PathBuf> {
    for entry in std::fs::read_dir(project.canonicalize()?)? {
        let (name, path) = entry.map(|entry| (entry.file_name(), entry.path()))?;
        if name == MANIFEST || LOCK_FILES.iter().any(|file| name == *file) {
            std::fs::write(scratch.join(name), File::open(path).and_then(read_text)?)?;
        } else if name != "node_modules" {
            // For `.npmrc`, and for packages that are files of the project.
            std::os::unix::fs::symlink(path, scratch.join(name))?;
        }
    }
    let system = if platform.system == "macos" { "darwin" } else { &platform.system };
    let processor = match platform.processor.as_str() {
        "x86_64" => "x64",
        "aarch64" => "arm64",
        other => other,
    };
    let mut command = Command::new("npm");
    command.args(["ci", "--omit=dev", "--ignore-scripts", "--no-audit", "--no-fund", "--prefer-offline"]);
    command.args([format!("--os={system}"), format!("--cpu={processor}")]);
    command.args((!platform.libc.is_empty()).then(|| format!("--libc={}", platform.libc)));
    run(command.current_dir(scratch), "it comes with Node").await.map(|_| scratch.join("node_modules"))
}

/// Returns `true` for the names of the SDK and of the packages with its program.
pub(super) fn is_of_sdk(name: &str) -> bool {
    name == "afdg" || ["afdg-linux-", "afdg-darwin-"].iter().any(|start| name.starts_with(start))
}

fn read(project: &Path, file: &str) -> Result<Value, Usage> {
    let text = File::open(project.join(file)).and_then(read_text).map_err(|error| error.to_string());
    let value = text.and_then(|text| serde_json::from_str(&text).map_err(|error| error.to_string()));
    value.map_err(|why| Usage(format!("{file}: {why}")))
}
