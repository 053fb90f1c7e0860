//! Builds the layer with a project's packages, for the platform of the nodes.

use super::{
    npm,
    project::Project,
    python,
    source::{Files, files_of, is_secret, small_content},
};
use crate::{
    failure::{Usage, tell, tell_prose, usage},
    output::{bytes, counted},
    private_files::is_private,
};
use afdg_releases::{Dependencies, Language, Platform, SigningKey, digest_of, pack};
use anyhow::bail;
use data_encoding::HEXLOWER;
use ignore::WalkBuilder;
use std::{
    io::ErrorKind,
    path::{Path, PathBuf},
    process::Stdio,
};
use tokio::process::Command;

/// The content of a lock file.
pub(super) struct Lock {
    pub file: &'static str,
    pub text: String,
    /// The text fixes the content of all packages, so an equal text needs no new installation.
    pub is_complete: bool,
}

pub(super) struct Plan {
    origin: Origin,
    platform: Platform,
}

enum Origin {
    Nothing,
    Folder(PathBuf),
    Lock(Lock),
}

impl Plan {
    /// `built` is the folder of `--dependencies`.
    pub async fn of(
        project: &Project,
        built: Option<PathBuf>,
        mut platform: Platform,
    ) -> anyhow::Result<Self> {
        let (name, version, other) = match project.language {
            Language::Python => ("Python", &platform.python, &mut platform.node),
            Language::TypeScript => ("Node", &platform.node, &mut platform.python),
        };
        if version.is_empty() {
            return usage(format!(
                "the region nodes have no {name} with the package afdg; they need the image for apps"
            ));
        }
        other.clear();
        let origin = match (built, project.language) {
            (Some(folder), _) if !folder.is_dir() => {
                return usage(format!("--dependencies: {} is no folder", folder.display()));
            }
            (Some(folder), _) => Origin::Folder(folder),
            (None, Language::Python) => {
                python::lock(&project.folder).await?.map_or(Origin::Nothing, Origin::Lock)
            }
            (None, Language::TypeScript) => npm::lock(&project.folder)?.map_or(Origin::Nothing, Origin::Lock),
        };
        Ok(Self { origin, platform })
    }

    /// Returns the digest of all that decides the layer's content, if that is known.
    pub fn inputs(&self) -> Option<String> {
        let Origin::Lock(Lock { text, is_complete: true, .. }) = &self.origin else { return None };
        Some(HEXLOWER.encode(&digest_of(format!("{}\n{text}", self.platform).as_bytes())))
    }

    /// Returns `None` if there are no packages.
    pub async fn build(
        &self,
        project: &Project,
        key: &SigningKey,
    ) -> anyhow::Result<Option<(Dependencies, Vec<u8>)>> {
        let (scratch, mut platform) =
            (afdg_runtime::temporary_folder("afdg-deploy-")?, self.platform.clone());
        let folder = match &self.origin {
            Origin::Nothing => return Ok(None),
            Origin::Folder(folder) => folder.clone(),
            Origin::Lock(lock) => {
                tell_prose(format_args!("installing {} for {platform}", lock.file));
                match project.language {
                    Language::Python => {
                        python::install(&project.folder, lock, &platform, scratch.path()).await?
                    }
                    Language::TypeScript => npm::install(&project.folder, &platform, scratch.path()).await?,
                }
            }
        };
        let files = if folder.exists() { packages_in(&folder, project.language, key)? } else { Files::new() };
        if files.is_empty() {
            return Ok(None);
        }
        // Only addons are built for one version of Node.
        if !files.keys().any(|name| name.extension().is_some_and(|end| end == "node")) {
            platform.node.clear();
        }
        let (archive, content) = pack(&files).map_err(Usage)?;
        tell(format_args!("dependencies: {}, {}", counted(files.len() as u64, "file"), bytes(archive.bytes)));
        Ok(Some((Dependencies { archive, platform, inputs: self.inputs().unwrap_or_default() }, content)))
    }
}

/// Leaves out the SDK and its program, which come from the node, and the files that differ between installations.
fn packages_in(folder: &Path, language: Language, key: &SigningKey) -> Result<Files, Usage> {
    let mut walk = WalkBuilder::new(folder);
    walk.standard_filters(false).filter_entry(move |entry| {
        let (name, is_on_top) = (&*entry.file_name().to_string_lossy(), entry.depth() == 1);
        !(name.starts_with('.') && is_private(entry.file_name()))
            && !match language {
                Language::Python => {
                    name == "__pycache__"
                        || (is_on_top
                            && (matches!(name, "afdg" | "bin" | ".lock") || name.starts_with("afdg-")))
                }
                Language::TypeScript => {
                    name == ".bin" || (is_on_top && (name == ".package-lock.json" || npm::is_of_sdk(name)))
                }
            }
    });
    let mut files = files_of(&mut walk, folder)?;
    let installed = folder.canonicalize().unwrap_or_else(|_| folder.to_owned());
    // A linked package is a project folder. The keys in a published one are no secrets, and it may need them.
    files.retain(|_, path| match path.canonicalize().is_ok_and(|real| real.starts_with(&installed)) {
        true => !small_content(path).is_some_and(|content| key.is_in(&content)),
        false => !is_secret(path, key),
    });
    Ok(files)
}

/// Runs a package manager, and returns its output. An error has what it has printed.
pub(super) async fn run(command: &mut Command, advice_if_missing: &str) -> anyhow::Result<String> {
    let program = command.as_std().get_program().to_string_lossy().into_owned();
    let ended = match command.stdin(Stdio::null()).kill_on_drop(true).output().await {
        Err(error) if error.kind() == ErrorKind::NotFound => {
            return usage(format!("the dependencies need {program}; {advice_if_missing}"));
        }
        ended => ended?,
    };
    if !ended.status.success() {
        tell(String::from_utf8_lossy(&ended.stderr).trim_end());
        bail!(
            "{program} can't install the dependencies. If a package must be compiled, install all in the nodes' image, and \
             pass that folder with --dependencies"
        );
    }
    Ok(String::from_utf8_lossy(&ended.stdout).into_owned())
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::{fs, os::unix::fs::symlink};

    #[test]
    fn a_linked_package_brings_no_secrets() {
        let (folder, key) = (tempfile::tempdir().unwrap(), SigningKey::generate().unwrap());
        let (linked, modules) = (folder.path().join("common"), folder.path().join("node_modules"));
        fs::create_dir_all(linked.join(".git")).and_then(|()| fs::create_dir(&modules)).unwrap();
        for name in ["index.js", ".env", ".env.local", ".npmrc", ".git/config", "id_ed25519"] {
            fs::write(linked.join(name), "").unwrap();
        }
        fs::write(linked.join("deploy.key"), key.to_pem()).unwrap();
        fs::write(modules.join("test.key"), "").unwrap();
        symlink(&linked, modules.join("common")).unwrap();
        let files = packages_in(&modules, Language::TypeScript, &key).unwrap();
        assert_eq!(Vec::from_iter(files.keys()), ["common/index.js", "test.key"].map(Path::new));
    }
}
