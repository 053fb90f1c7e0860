//! The files and errors of `afdg new`. The tests in `tests/e2e/authors` run projects.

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
        (&["shop", "--python"], "--packages DIR"),
        (&["shop", "--python", "--packages", "."], "-py3-none-"),
        (&["shop", "--typescript", "--packages", "missing"], "can't list missing"),
        (&["shop", "--python", "--typescript"], "cannot be used with"),
        (&["shop", "--python", "--path", "."], "cannot be used with"),
        (&["shop", "--packages", "."], "--python"),
        (&["afdg", "--typescript"], "already uses"),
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
    for file in ["Dockerfile", "README.md", "compose.yaml", "server/Cargo.toml", "src/lib.rs", "values.yaml"]
    {
        assert!(!fs::read_to_string(project.join(file)).unwrap().contains("{{"), "{file}");
    }
}

#[test]
fn projects_in_python_and_typescript_name_copies_of_the_packages_by_path() {
    let (root, version) = (tempfile::tempdir().unwrap(), env!("CARGO_PKG_VERSION"));
    let tags = ["macosx_11_0_arm64", "macosx_11_0_x86_64", "manylinux_2_28_aarch64", "manylinux_2_28_x86_64"];
    let wheels = tags.map(|tag| format!("afdg-{version}-py3-none-{tag}.whl"));
    let suffixes = ["", "-darwin-arm64", "-darwin-x64", "-linux-arm64", "-linux-x64"];
    let archives = suffixes.map(|suffix| format!("afdg{suffix}-{version}.tgz"));
    let others = [format!("afdg-{version}-py3-none-manylinux_2_34_x86_64.whl"), "afdg-0.0.1.tgz".to_owned()];
    for file in wheels.iter().chain(&archives).chain(&others) {
        fs::write(root.path().join(file), file).unwrap();
    }
    // Both names are those of crates, which only matters in Rust.
    for (flag, name, manifest, packages) in [
        ("--python", "bytes", "requirements.txt", &wheels[..]),
        ("--typescript", "serde-json", "package.json", &archives),
    ] {
        assert_eq!(new(root.path(), &[flag, name]), (0, String::new()));
        let project = root.path().join(name);
        let manifest = fs::read_to_string(project.join(manifest)).unwrap();
        assert_eq!(fs::read_dir(project.join("vendor")).unwrap().count(), packages.len());
        for file in packages {
            assert_eq!(&fs::read_to_string(project.join("vendor").join(file)).unwrap(), file);
            assert!(manifest.contains(&format!("vendor/{file}")), "{manifest}");
        }
        assert!(
            manifest.lines().all(|line| !line.contains("afdg-") || line.contains("vendor/")),
            "{manifest}"
        );
        let proto = format!("{0}/v1/{0}.proto", name.replace('-', "_"));
        protox::compile([proto], [project.join("proto")]).unwrap();
    }
    let manifest = fs::read(root.path().join("serde-json/package.json")).unwrap();
    serde_json::from_slice::<serde_json::Value>(&manifest).unwrap();
}
