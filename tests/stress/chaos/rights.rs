//! Finds programs, and tests by trying whether this process may use them.

use anyhow::{Context, bail};
use std::{
    path::{Path, PathBuf},
    process::{Command, Stdio},
};

/// Searched in addition to `PATH`, which may lack some of them for ordinary users.
const MORE_FOLDERS: [&str; 4] = ["/usr/sbin", "/sbin", "/usr/bin", "/bin"];

/// Separate namespaces for network, mounts and processes. They disappear with their last process. When their
/// first process exits, the kernel kills all others.
const OWN_NAMESPACES: [&str; 6] = ["--net", "--mount", "--pid", "--fork", "--kill-child", "--mount-proc"];
/// Lets an ordinary user create the same namespaces, if the kernel allows it.
const OWN_USERS: [&str; 2] = ["--user", "--map-root-user"];

pub fn find(program: &str) -> Option<PathBuf> {
    let path = std::env::var_os("PATH").unwrap_or_default();
    let folders = std::env::split_paths(&path).chain(MORE_FOLDERS.map(PathBuf::from));
    folders.map(|folder| folder.join(program)).find(|file| file.is_file())
}

/// Returns `unshare` and the arguments that work on this machine. The error says why none do.
pub fn own_namespaces() -> anyhow::Result<(PathBuf, Vec<&'static str>)> {
    let unshare = find("unshare").context("there is no program 'unshare'")?;
    let mut why = String::new();
    for users in [&[][..], &OWN_USERS[..]] {
        let arguments = [users, &OWN_NAMESPACES[..]].concat();
        match run(Command::new(&unshare).args(&arguments).arg("true")) {
            Ok(()) => return Ok((unshare, arguments)),
            Err(error) => why = format!("{error:#}"),
        }
    }
    bail!("no namespaces: {why}")
}

/// Runs a command until it exits. If it fails, the error contains its standard error output.
pub fn run(command: &mut Command) -> anyhow::Result<()> {
    let name = Path::new(command.get_program()).display().to_string();
    let output = command.stdin(Stdio::null()).output().context(name.clone())?;
    if !output.status.success() {
        let arguments: Vec<_> = command.get_args().map(|argument| argument.to_string_lossy()).collect();
        let said = String::from_utf8_lossy(&output.stderr);
        bail!("{name} {}: {}, {}", arguments.join(" "), output.status, said.trim());
    }
    Ok(())
}
