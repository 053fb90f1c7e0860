//! The agents of `agents.py`, as a project that region nodes can run.

use anyhow::{Context, ensure};
use std::{
    fs::Permissions,
    os::unix::fs::PermissionsExt,
    path::{Path, PathBuf},
    process::Command,
};
use tempfile::TempDir;

pub const COUNTER: &str = "stress.v1.Counter";
pub const ADD: &str = "/stress.v1.Counter/Add";
pub const GET: &str = "/stress.v1.Counter/Get";
/// Like [`ADD`], through a call from another agent.
pub const PROXY_ADD: &str = "/stress.v1.Proxy/Add";
pub const NEIGHBOUR_ADD: &str = "/stress.v1.Neighbour/Add";

const SOURCE: &str = include_str!("agents.py");
const FILE: &str = "agents.py";

/// The project's folder. Deleted on drop.
pub struct Python {
    folder: TempDir,
}

impl Python {
    /// Creates the project with its `.proto` file. Fails unless `interpreter` has the package `afdg`.
    pub fn prepare(interpreter: &Path, afdg: &Path) -> anyhow::Result<Self> {
        let script = "import sys, afdg._worker; print(sys.executable, end='')";
        let executable = output(Command::new(interpreter).args(["-B", "-c", script]))?;
        let python = Self { folder: tempfile::Builder::new().prefix("afdg-python-").tempdir()? };
        let folder = python.folder.path();
        std::fs::write(python.file(), SOURCE)?;
        // Servers start without an environment, and then use the project's interpreter. Bytecode must stay out of the checkout.
        let (launcher, bytecode) = (folder.join(".venv/bin/python"), folder.join(".venv/bytecode"));
        let (executable, bytecode) = (quoted(&executable), quoted(&bytecode.to_string_lossy()));
        std::fs::create_dir_all(folder.join(".venv/bin"))?;
        std::fs::write(
            &launcher,
            format!("#!/bin/sh\nexec {executable} -X pycache_prefix={bytecode} \"$@\"\n"),
        )?;
        std::fs::set_permissions(&launcher, Permissions::from_mode(0o755))?;
        output(Command::new(afdg).arg("proto").arg(python.file()).env_clear())?;
        Ok(python)
    }

    /// Returns the argument for `--worker`.
    pub fn file(&self) -> PathBuf {
        self.folder.path().join(FILE)
    }
}

/// Returns what a command prints. Its error has the last line of the command's own.
fn output(command: &mut Command) -> anyhow::Result<String> {
    let program = Path::new(command.get_program()).display().to_string();
    let output = command.output().with_context(|| format!("{program} can't be run"))?;
    let errors = String::from_utf8_lossy(&output.stderr);
    ensure!(output.status.success(), "{program}: {}", errors.lines().last().unwrap_or_default());
    Ok(String::from_utf8(output.stdout)?)
}

fn quoted(word: &str) -> String {
    format!("'{}'", word.replace('\'', r"'\''"))
}
