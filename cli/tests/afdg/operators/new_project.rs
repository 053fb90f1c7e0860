//! The files and errors of `afdg new`. `tests/e2e/check_project.py` builds and runs a project.

use std::{fs, path::Path, process::Command};

/// Returns the exit code and the standard error.
fn new(folder: &Path, arguments: &[&str]) -> (i32, String) {
    let mut afdg = Command::new(env!("CARGO_BIN_EXE_afdg"));
    let output = afdg.arg("new").args(arguments).current_dir(folder).output().unwrap();
    (output.status.code().unwrap(), String::from_utf8(output.stderr).unwrap())
}

fn manifest(project: &Path) -> toml::Table {
    fs::read_to_string(project.join("Cargo.toml")).unwrap().parse().unwrap()
}

#[test]
fn awkward_names_give_valid_packages() {
    let root = tempfile::tempdir().unwrap();
    for (name, package) in [("my-shop_2b", "my_shop_2b.v1"), ("type", "type.v1"), ("import", "import.v1")] {
        assert_eq!(new(root.path(), &[&format!("a b/{name}/")]), (0, String::new()));
        let project = root.path().join("a b").join(name);
        assert_eq!(manifest(&project)["package"]["name"].as_str(), Some(name));
        // The name may be a keyword, so the program imports the library under a fixed name.
        let server = manifest(&project.join("server"));
        assert_eq!(server["bin"][0]["name"].as_str(), Some(name));
        assert_eq!(server["dependencies"]["agents"]["package"].as_str(), Some(name));
        let protos = protox::compile(["cart.proto"], [project.join("proto")]).unwrap();
        assert_eq!(protos.file.last().unwrap().package(), package);
    }
}

#[test]
fn invalid_arguments_create_nothing() {
    let root = tempfile::tempdir().unwrap();
    let cases: &[(&[&str], &str)] = &[
        (&["2shop"], "a letter first"),
        (&["Shop"], "a-z"),
        (&["shop-"], "a-z"),
        (&["café"], "a-z"),
        (&[&"a".repeat(65)], "up to 64"),
        (&["serde-json"], "--name serde-json-agents"),
        (&["afdg"], "already uses"),
        (&["build"], "already uses"),
        (&["shop", "--path", "."], "AFDG's source is not in ."),
        (&["shop", "--git", "git@example.com:afdg"], "ssh://"),
        (&["shop", "--git", "https://example.com/\""], "without '\"'"),
        (&["shop", "--rev", "v1"], "--git"),
    ];
    for (arguments, expected) in cases {
        let (code, error) = new(root.path(), arguments);
        assert!(code == 2 && error.contains(expected), "{arguments:?}: {error}");
        assert_eq!(fs::read_dir(root.path()).unwrap().count(), 0);
    }
}

#[test]
fn an_empty_repository_is_filled_and_never_overwritten() {
    let root = tempfile::tempdir().unwrap();
    let (project, url) = (root.path().join("shop"), "https://example.com/afdg");
    fs::create_dir_all(project.join(".git")).unwrap();
    assert_eq!(new(&project, &[".", "--git", url, "--rev", "v1"]), (0, String::new()));
    for folder in [".", "Cargo.toml"] {
        assert_eq!(new(&project, &[folder, "--name", "other"]).0, 2);
    }
    let manifest = manifest(&project);
    assert_eq!(manifest["package"]["name"].as_str(), Some("shop"));
    let program = &manifest["workspace"]["dependencies"]["afdg-program"];
    assert_eq!((program["git"].as_str(), program["rev"].as_str()), (Some(url), Some("v1")));
    for file in ["Dockerfile", "README.md", "server/Cargo.toml", "src/lib.rs", "values.yaml"] {
        assert!(!fs::read_to_string(project.join(file)).unwrap().contains("{{"), "{file}");
    }
}
