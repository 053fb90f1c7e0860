//! The platform of this process, and the interpreters that can run releases on it.

use afdg_proto::pb::admin;
use afdg_releases::{Language, Manifest, Platform};
use std::{
    ffi::OsStr,
    path::{Path, PathBuf},
    process::Stdio,
    time::Duration,
};
use tokio::process::Command;

const PROBE_TIMEOUT: Duration = Duration::from_secs(20);
/// Prints the version if the interpreter has the SDK.
const PYTHON_PROBE: &str = "import importlib.util, sys; importlib.util.find_spec('afdg').name; print('%d.%d' % sys.version_info[:2])";
/// Prints the major version, and the SDK's manifest. The SDK may be beside a program that npm has installed.
const NODE_PROBE: &str = "process.versions.node.split('.')[0] + ' ' + \
                          require.resolve('afdg/package.json', {paths: ['.', process.argv[1]]})";

/// This machine's platform and interpreters, which decide the releases that it can run.
pub struct Machine {
    platform: Platform,
    python: PathBuf,
    node: PathBuf,
    /// The folder of the SDK for TypeScript.
    pub(super) node_sdk: PathBuf,
}

impl Machine {
    /// Asks the interpreters. Fails only if one of them does not answer in time.
    pub async fn probe() -> Result<Self, String> {
        let (python, node) = afdg_worker::interpreters(&std::env::current_dir().unwrap_or_default());
        let program = std::env::current_exe().unwrap_or_default();
        let (of_python, of_node, of_libc) = tokio::try_join!(
            python_version(&python),
            output_of(&node, ["-p".as_ref(), NODE_PROBE.as_ref(), program.as_os_str()]),
            output_of("getconf".as_ref(), ["GNU_LIBC_VERSION".as_ref()]),
        )?;
        let (node_version, manifest) = of_node.split_once(' ').unwrap_or_default();
        let is_musl = Path::new(&format!("/lib/ld-musl-{}.so.1", std::env::consts::ARCH)).exists();
        let (libc, libc_version) = of_libc.split_once(' ').unwrap_or((if is_musl { "musl" } else { "" }, ""));
        let [system, processor, libc, libc_version, node_version] =
            [std::env::consts::OS, std::env::consts::ARCH, libc, libc_version, node_version]
                .map(str::to_owned);
        let platform =
            Platform { system, processor, libc, libc_version, python: of_python, node: node_version };
        Ok(Self {
            platform,
            python,
            node,
            node_sdk: Path::new(manifest).parent().unwrap_or(Path::new("")).to_owned(),
        })
    }

    pub(super) fn platform(&self) -> admin::Platform {
        let Platform { system, processor, libc, libc_version, python, node } = self.platform.clone();
        admin::Platform { system, processor, libc, libc_version, python, node }
    }

    /// Returns the interpreter for a release, or the reason why this machine can't run it.
    pub async fn interpreter_for(&self, manifest: &Manifest) -> Result<PathBuf, String> {
        let needed = manifest.dependencies.as_ref().map(|dependencies| &dependencies.platform);
        let mut own = self.platform.clone();
        let (mut interpreter, version, name, variable) = match manifest.settings.language()? {
            Language::Python => (self.python.clone(), &self.platform.python, "Python", "AFDG_PYTHON"),
            Language::TypeScript => (self.node.clone(), &self.platform.node, "Node", "AFDG_NODE"),
        };
        if version.is_empty() {
            return Err(format!(
                "the node has no {name} with the package afdg; use the image for apps, or name an interpreter in {variable}"
            ));
        }
        // An image may keep an older Python for the releases that were built for it.
        let is_version =
            |text: &&String| !text.is_empty() && text.bytes().all(|byte| b"0123456789.".contains(&byte));
        if let Some(other) =
            needed.map(|needed| &needed.python).filter(is_version).filter(|other| **other != own.python)
        {
            let older = PathBuf::from(format!("python{other}"));
            if python_version(&older).await? == *other {
                (interpreter, own.python) = (older, other.clone());
            }
        }
        needed.map_or(Ok(()), |needed| needed.check_runs_on(&own)).map(|()| interpreter)
    }
}

async fn python_version(python: &Path) -> Result<String, String> {
    output_of(python, ["-P", "-c", PYTHON_PROBE].map(OsStr::new)).await
}

/// Returns an empty text if the program is missing or fails.
async fn output_of<const N: usize>(program: &Path, arguments: [&OsStr; N]) -> Result<String, String> {
    let mut command = Command::new(program);
    let output = command.args(arguments).stdin(Stdio::null()).kill_on_drop(true).output();
    let output = tokio::time::timeout(PROBE_TIMEOUT, output).await;
    let output = output.map_err(|_| format!("{} does not tell its version", program.display()))?;
    let printed = output.ok().filter(|output| output.status.success()).map(|output| output.stdout);
    Ok(String::from_utf8_lossy(&printed.unwrap_or_default()).trim().to_owned())
}
