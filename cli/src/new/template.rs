//! The files of a new project in Rust, and the values of their `{{placeholders}}`.

use super::{
    name::Name,
    shell_word,
    source::{Source, VERSION},
};
use crate::private_files;

/// The workspace's lock file. Cargo keeps its versions, and removes the crates that the project doesn't use.
pub(super) const LOCK_FILE: &str = include_str!("../../template/Cargo.lock.in");

/// The same cluster runs the images of all languages.
pub(super) const COMPOSE_FILE: &str = include_str!("../../template/compose.yaml.in");

/// Some templates have other names, so that cargo and git don't treat them as their own files.
const FILES: [(&str, &str); 18] = [
    (".dockerignore", include_str!("../../template/dockerignore")),
    (".gitignore", include_str!("../../template/gitignore")),
    ("Cargo.lock", LOCK_FILE),
    ("Cargo.toml", include_str!("../../template/Cargo.toml.in")),
    ("Dockerfile", include_str!("../../template/Dockerfile.in")),
    ("README.md", include_str!("../../template/README.md")),
    ("build.rs", include_str!("../../template/build.rs")),
    ("client.py", include_str!("../../template/client.py")),
    ("compose.yaml", COMPOSE_FILE),
    ("proto/afdg/options.proto", include_str!("../../template/proto/afdg/options.proto")),
    ("proto/cart.proto", include_str!("../../template/proto/cart.proto")),
    ("requirements.txt", include_str!("../../template/requirements.txt")),
    ("server/Cargo.toml", include_str!("../../template/server/Cargo.toml.in")),
    ("server/src/main.rs", include_str!("../../template/server/src/main.rs")),
    ("src/cart.rs", include_str!("../../template/src/cart.rs")),
    ("src/lib.rs", include_str!("../../template/src/lib.rs")),
    ("src/tests.rs", include_str!("../../template/src/tests.rs")),
    ("values.yaml", include_str!("../../template/values.yaml")),
];

/// Without this stage, a build that lacks the context would pull a stranger's image of the same name.
const SOURCE_STAGE: &str =
    "\n# `--build-context afdg=DIR` replaces this empty stage with AFDG's source.\nFROM scratch AS afdg\n\n";
const VENDOR_ADVICE: &str = "# If a container can't fetch AFDG, for example without your credentials, first run:\n\
                             #   mkdir -p .cargo && cargo vendor > .cargo/config.toml";

/// Returns the path and the content of each file.
pub(super) fn render(name: &Name, source: &Source) -> Vec<(&'static str, String)> {
    let mut values = vec![
        ("{{name}}", name.to_string()),
        ("{{package}}", name.package()),
        ("{{version}}", VERSION.to_owned()),
        ("{{rust_version}}", env!("CARGO_PKG_RUST_VERSION").to_owned()),
        ("{{agent}}", source.dependency("agent")),
        ("{{agent_build}}", source.dependency("agent/build")),
        ("{{program}}", source.dependency("program")),
        ("{{private_for_git}}", private_files::for_git()),
        ("{{private_for_docker}}", private_files::for_docker()),
        ("{{node_build}}", node_build(source)),
    ];
    values.extend(deployment(source));
    FILES.iter().map(|(path, text)| (*path, fill(text, &values))).collect()
}

/// Replaces each placeholder with its value.
pub(super) fn fill(text: &str, values: &[(&str, String)]) -> String {
    values.iter().fold(text.to_owned(), |text, (key, value)| text.replace(key, value))
}

/// Returns the value of `build` for the region nodes of the Compose file.
fn node_build(source: &Source) -> String {
    match source {
        Source::Path(root) => format!(r#"{{ context: ., additional_contexts: {{ afdg: "{root}" }} }}"#),
        Source::Git { .. } | Source::Registry => ".".to_owned(),
    }
}

/// Returns the parts of the Dockerfile and the README that give a build access to AFDG's source.
fn deployment(source: &Source) -> [(&'static str, String); 4] {
    match source {
        Source::Path(root) => [
            ("{{checkout}}", format!("AFDG={}", shell_word(root))),
            ("{{docker_stage}}", SOURCE_STAGE.to_owned()),
            (
                "{{docker_copy}}",
                format!("# The same path as in Cargo.toml.\nCOPY --from=afdg [\"/\", \"{root}/\"]\n"),
            ),
            ("{{docker_build}}", r#"docker build --build-context afdg="$AFDG""#.to_owned()),
        ],
        Source::Git { url, rev } => {
            let clone = format!("AFDG=target/afdg\ngit clone {} \"$AFDG\"", shell_word(url));
            let switch = rev.as_deref().map(|rev| format!("\ngit -C \"$AFDG\" checkout {}", shell_word(rev)));
            [
                ("{{checkout}}", clone + &switch.unwrap_or_default()),
                ("{{docker_stage}}", String::new()),
                ("{{docker_copy}}", String::new()),
                ("{{docker_build}}", format!("{VENDOR_ADVICE}\ndocker build")),
            ]
        }
        Source::Registry => [
            ("{{checkout}}", format!("AFDG=../afdg    # a copy of AFDG's repository at version {VERSION}")),
            ("{{docker_stage}}", String::new()),
            ("{{docker_copy}}", String::new()),
            ("{{docker_build}}", "docker build".to_owned()),
        ],
    }
}
