//! Installs Python packages with uv. pip would evaluate their markers for this machine instead of the nodes.

use super::dependencies::{Lock, run};
use crate::failure::{Usage, tell_prose, usage};
use afdg_releases::Platform;
use afdg_runtime::read_text;
use std::{
    fs::File,
    path::{Path, PathBuf},
};
use tokio::process::Command;

const UV_LOCK: &str = "uv.lock";
/// The first one that exists counts.
const LOCK_FILES: [&str; 3] = [UV_LOCK, "requirements.lock", "requirements.txt"];
const GET_UV: &str = "install it with 'pip install uv'";
/// The minor versions of glibc for which uv has a platform.
const MANYLINUX: [u32; 12] = [17, 28, 31, 32, 33, 34, 35, 36, 37, 38, 39, 40];

/// Returns the project's requirements with their hashes, or `None` if it needs only the SDK.
pub(super) async fn lock(project: &Path) -> anyhow::Result<Option<Lock>> {
    let Some(file) = LOCK_FILES.into_iter().find(|file| project.join(file).exists()) else {
        if ["pyproject.toml", "Pipfile"].into_iter().any(|file| project.join(file).exists()) {
            tell_prose(format_args!(
                "the release has no dependencies, because the project has none of {}",
                LOCK_FILES.join(", ")
            ));
        }
        return Ok(None);
    };
    let text = match file {
        UV_LOCK => {
            let export = [
                "export",
                "--quiet",
                "--locked",
                "--no-dev",
                "--no-emit-project",
                "--no-emit-package",
                "afdg",
            ];
            run(Command::new("uv").args(export).current_dir(project), GET_UV).await?
        }
        _ => File::open(project.join(file))
            .and_then(read_text)
            .map_err(|error| Usage(format!("{file}: {error}")))?,
    };
    Ok(without_sdk(file, &text)?)
}

/// Returns the folder with the packages.
pub(super) async fn install(
    project: &Path,
    lock: &Lock,
    platform: &Platform,
    scratch: &Path,
) -> anyhow::Result<PathBuf> {
    let (requirements, target) = (scratch.join("requirements.txt"), scratch.join("site-packages"));
    std::fs::write(&requirements, &lock.text)?;
    let Some(name) = name_for_uv(platform) else {
        return usage(format!(
            "uv has no platform for {platform}; build the packages in the nodes' image, and pass --dependencies"
        ));
    };
    let mut command = Command::new("uv");
    // Without --no-deps, a package that needs the SDK would fetch a stranger's package of that name.
    command.args(["pip", "install", "--quiet", "--require-hashes", "--no-deps", "--only-binary", ":all:"]);
    command.args(["--python-platform", &name, "--python-version", &platform.python]);
    command.arg("--python").arg(afdg_worker::interpreters(&std::path::absolute(project)?).0);
    command.arg("--target").arg(&target).arg("--requirements").arg(requirements);
    run(command.current_dir(project), GET_UV).await.map(|_| target)
}

/// Removes the comments and the SDK, and checks that the other requirements have hashes.
fn without_sdk(file: &'static str, text: &str) -> Result<Option<Lock>, Usage> {
    let (joined, mut lines, mut has_packages) = (text.replace("\\\n", " "), Vec::new(), false);
    for line in joined.lines() {
        let words: Vec<&str> = line.split_whitespace().take_while(|word| !word.starts_with('#')).collect();
        let Some(first) = words.first().filter(|first| !is_sdk(first)) else { continue };
        let is_included = ["-r", "-c", "-e", "--requirement", "--constraint", "--editable"]
            .iter()
            .any(|flag| first.starts_with(flag));
        if is_included || (!first.starts_with('-') && !words.iter().any(|word| word.starts_with("--hash"))) {
            // A URL may have a password.
            let shown = if first.contains("://") { "a URL" } else { first };
            return Err(Usage(match file {
                UV_LOCK => format!(
                    "{file} has no hash for {shown}; install the packages yourself, and pass --dependencies"
                ),
                _ => format!(
                    "{file} has no hash for {shown}, so its content could change. Lock the packages first:\n  uv pip compile \
                     requirements.txt --universal --generate-hashes -o requirements.lock"
                ),
            }));
        }
        has_packages |= !first.starts_with('-');
        lines.push(words.join(" ") + "\n");
    }
    Ok(has_packages.then(|| Lock { file, text: lines.concat(), is_complete: true }))
}

/// Takes the first word of a requirement: a name with or without a version, or the path of a wheel.
fn is_sdk(word: &str) -> bool {
    let (word, is_of_name) =
        (word.to_ascii_lowercase(), |letter: char| letter.is_ascii_alphanumeric() || "-_.".contains(letter));
    let file = word.trim_end_matches(';').rsplit('/').next().unwrap_or_default();
    let is_wheel =
        file.strip_prefix("afdg-").is_some_and(|rest| rest.starts_with(|first: char| first.is_ascii_digit()));
    is_wheel
        || word
            .strip_prefix("afdg")
            .is_some_and(|rest| !rest.starts_with(is_of_name) && !rest.starts_with('/'))
}

fn name_for_uv(Platform { system, processor, libc, libc_version, .. }: &Platform) -> Option<String> {
    match (system.as_str(), libc.as_str()) {
        ("macos", _) => Some(format!("{processor}-apple-darwin")),
        ("linux", "musl") => Some(format!("{processor}-unknown-linux-musl")),
        ("linux", "glibc") => {
            let minor: u32 = libc_version.split('.').nth(1)?.parse().ok()?;
            Some(format!("{processor}-manylinux_2_{}", MANYLINUX.into_iter().rfind(|known| *known <= minor)?))
        }
        _ => None,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn filtered(text: &str) -> Result<Option<String>, String> {
        without_sdk("requirements.txt", text).map(|lock| lock.map(|lock| lock.text)).map_err(|error| error.0)
    }

    #[test]
    fn the_sdk_is_left_out_in_each_form() {
        let sdk = "# a comment\n./vendor/afdg-0.1.3-py3-none-manylinux_2_28_x86_64.whl; sys_platform == 'linux'\nAFDG>=0.1\nafdg\n\
                   afdg @ file:///a.whl \\\n  --hash=sha256:00\n\n--index-url https://example.com/simple\n";
        assert_eq!(filtered(sdk), Ok(None));
        assert_eq!(
            filtered(&format!("{sdk}afdg-tools==1 \\\n    --hash=sha256:01 # why\n    # via shop\n"))
                .unwrap()
                .unwrap(),
            "--index-url https://example.com/simple\nafdg-tools==1 --hash=sha256:01\n"
        );
    }

    #[test]
    fn a_package_without_a_hash_is_refused() {
        for (line, shown) in [
            ("numpy==2.1", "numpy==2.1"),
            ("-r base.txt", "-r"),
            ("git+https://me:pw@example.com/a", "a URL"),
        ] {
            assert!(filtered(line).unwrap_err().contains(&format!("has no hash for {shown},")), "{line}");
        }
    }

    #[test]
    fn wheels_are_for_a_c_library_that_is_not_newer() {
        let name = |version: &str| {
            let [system, processor, libc, libc_version] =
                ["linux", "aarch64", "glibc", version].map(str::to_owned);
            name_for_uv(&Platform { system, processor, libc, libc_version, ..Platform::default() })
        };
        assert_eq!(name("2.30").unwrap(), "aarch64-manylinux_2_28");
        assert_eq!(name("2.43").unwrap(), "aarch64-manylinux_2_40");
        assert_eq!(name("2.12"), None);
    }
}
