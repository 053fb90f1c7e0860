//! Selects the files of a project that belong into its release.

use super::project::Project;
use crate::{
    failure::{Usage, tell_prose, usage},
    private_files::is_private,
};
use afdg_releases::SigningKey;
use ignore::{DirEntry, WalkBuilder};
use std::{
    collections::BTreeMap,
    path::{Component, Path, PathBuf},
};

const OF_TOOLS: [&str; 3] = [".DS_Store", "__pycache__", "node_modules"];
/// Code may mention the header of a private key without having one.
const OF_CODE: [&str; 7] = ["cjs", "cts", "js", "mjs", "mts", "py", "ts"];
/// Larger files are not searched for keys.
const KEY_FILE_BYTES_MAX: u64 = 1024 * 1024;

/// The paths of files on this machine, by their names in a layer.
pub(super) type Files = BTreeMap<PathBuf, PathBuf>;

pub(super) fn select(
    project: &Project,
    key: &SigningKey,
    dependencies: Option<&Path>,
) -> anyhow::Result<Files> {
    let root = project.folder.canonicalize()?;
    let (is_in_git, dependencies) =
        (root.ancestors().any(|above| above.join(".git").exists()), dependencies.map(Path::canonicalize));
    let dependencies = dependencies.and_then(Result::ok);
    let mut walk = WalkBuilder::new(&root);
    walk.standard_filters(false).git_ignore(true).parents(is_in_git).require_git(is_in_git);
    walk.git_exclude(is_in_git).git_global(is_in_git).current_dir(&root);
    walk.add_custom_ignore_filename(".afdgignore");
    walk.filter_entry(move |entry| !is_never_source(entry) && Some(entry.path()) != dependencies.as_deref());
    let mut files = files_of(&mut walk, &root)?;
    files.retain(|name, path| {
        let is_secret = is_secret(path, key);
        if is_secret {
            tell_prose(format_args!("{} may have credentials, so the release leaves it out", name.display()));
        }
        !is_secret
    });
    let plain = |name: &Path| PathBuf::from_iter(name.components().filter(|part| *part != Component::CurDir));
    let needed = project.settings.files.iter().map(PathBuf::from).chain([project.proto()]);
    for name in needed.map(|name| plain(&name)).filter(|name| root.join(name).exists()) {
        if !files.keys().any(|selected| selected.starts_with(&name)) {
            return usage(format!(
                "the release needs {}, but Git ignores it; to include a folder such as dist, write !dist into .afdgignore",
                name.display()
            ));
        }
    }
    Ok(files)
}

/// Returns the files of a walk through `root`. A layer has no links, so it gets what they point to.
pub(super) fn files_of(walk: &mut WalkBuilder, root: &Path) -> Result<Files, Usage> {
    let mut files = Files::new();
    for entry in walk.follow_links(true).build() {
        let entry = entry.map_err(|error| Usage(format!("can't read the files: {error}")))?;
        if let Some(error) = entry.error() {
            return Err(Usage(format!("can't read a .gitignore: {error}")));
        }
        if let Ok(name) = entry.path().strip_prefix(root)
            && entry.file_type().is_some_and(|kind| kind.is_file())
        {
            files.insert(name.to_owned(), entry.path().to_owned());
        }
    }
    Ok(files)
}

fn is_never_source(entry: &DirEntry) -> bool {
    let (name, path) = (entry.file_name().to_string_lossy(), entry.path());
    let is_file = entry.file_type().is_some_and(|kind| kind.is_file());
    // The SDK comes from the node.
    let is_sdk = name.starts_with("afdg-") && [".whl", ".tgz"].iter().any(|end| name.ends_with(end));
    // The user is told about other private files.
    (is_private(entry.file_name()) && (!is_file || name.starts_with('.')))
        || OF_TOOLS.contains(&&*name)
        || is_sdk
        || (!is_file && path.join("pyvenv.cfg").exists())
}

/// Returns the content of a file that is small enough to be searched for keys.
pub(super) fn small_content(path: &Path) -> Option<Vec<u8>> {
    let is_small = path.metadata().is_ok_and(|metadata| metadata.len() <= KEY_FILE_BYTES_MAX);
    is_small.then(|| std::fs::read(path).ok()).flatten()
}

/// Returns `true` for a file with a [private name](is_private), unless it has only certificates or public keys, and for a
/// private key under any name.
pub(super) fn is_secret(path: &Path, key: &SigningKey) -> bool {
    let content = small_content(path).unwrap_or_default();
    // Without its zero bytes, a key in UTF-16 is found even if the file has no byte-order mark.
    let text = String::from_utf8_lossy(&content).replace('\0', "");
    let has_extension =
        |extensions: &[&str]| path.extension().is_some_and(|end| extensions.iter().any(|one| end == *one));
    let labels =
        Vec::from_iter(text.split("-----BEGIN ").skip(1).filter_map(|block| block.split("-----").next()));
    let is_public = has_extension(&["key", "pem"])
        && !labels.is_empty()
        && labels.iter().all(|label| label.ends_with("CERTIFICATE") || label.ends_with("PUBLIC KEY"));
    (path.file_name().is_some_and(is_private) && !is_public)
        || (!has_extension(&OF_CODE) && labels.iter().any(|label| label.contains("PRIVATE KEY")))
        || key.is_in(&content)
        || key.is_in(text.as_bytes())
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::{fs, os::unix::fs::symlink};

    fn project(files: &[(&str, &str)]) -> (tempfile::TempDir, Project) {
        let folder = tempfile::tempdir().unwrap();
        for (name, text) in
            [("afdg.toml", "app = 'shop'\nfiles = ['./cart.py']"), ("cart.py", "")].iter().chain(files)
        {
            let path = folder.path().join("project").join(name);
            fs::create_dir_all(path.parent().unwrap()).and_then(|()| fs::write(path, text)).unwrap();
        }
        let project = Project::read(&folder.path().join("project")).unwrap();
        (folder, project)
    }

    #[test]
    fn the_source_has_no_secrets_and_no_files_of_tools() {
        let [key, other] = [(); 2].map(|()| SigningKey::generate().unwrap());
        let (in_yaml, other) = (format!("key: |\n  {}", key.to_pem().replace('\n', "\n  ")), other.to_pem());
        let mut files =
            vec![(".gitignore", "\u{feff}/grid\r\n*.log\r\n"), ("ci.yaml", &in_yaml), ("bank.key", &other)];
        let (public, in_json) =
            ("-----BEGIN CERTIFICATE-----\nAA==\n", serde_json::json!({ "key": other }).to_string());
        let both = format!("{public}{other}");
        files.extend([
            ("ca.pem", public),
            ("both.pem", &both),
            ("robot.json", &in_json),
            ("deploy_key", &other),
        ]);
        files.extend([
            ("src/pem.py", "HEAD = '-----BEGIN PRIVATE KEY-----'"),
            (".git/info/exclude", "notes.txt"),
        ]);
        let left_out = ".env src/.env.local prod.env .npmrc grid/a src/a.log env/pyvenv.cfg env/a.py node_modules/a/b.js \
                        src/__pycache__/a.pyc vendor/afdg-0.1.3-py3-none-any.whl .git/config built/a.py ../common/prices.py \
                        .env-prod .dev.vars src/id_ed25519 .aws/credentials master.key notes.txt";
        files.extend(left_out.split(' ').chain(["src/env.py", "src/grid/.rates"]).map(|name| (name, "")));
        let (_folder, project) = project(&files);
        symlink("../common", project.folder.join("common")).unwrap();
        let selected = select(&project, &key, Some(&project.folder.join("built"))).unwrap();
        assert_eq!(
            Vec::from_iter(selected.keys().map(|name| name.to_str().unwrap())),
            [
                ".gitignore",
                "afdg.toml",
                "ca.pem",
                "cart.py",
                "common/prices.py",
                "src/env.py",
                "src/grid/.rates",
                "src/pem.py"
            ]
        );
    }

    #[test]
    fn an_ignored_file_that_the_nodes_need_is_an_error() {
        let (_folder, project) = project(&[(".gitignore", "proto"), ("proto/cart.proto", "")]);
        let error = select(&project, &SigningKey::generate().unwrap(), None).unwrap_err();
        assert!(error.to_string().contains("the release needs proto, but Git ignores it"), "{error}");
        fs::write(project.folder.join(".afdgignore"), "!proto\n.*").unwrap();
        let selected = select(&project, &SigningKey::generate().unwrap(), None).unwrap();
        assert_eq!(
            Vec::from_iter(selected.keys()),
            ["afdg.toml", "cart.py", "proto/cart.proto"].map(Path::new)
        );
    }
}
