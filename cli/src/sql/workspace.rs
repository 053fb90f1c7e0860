//! A private folder and a process group, both of which end with this process, even if it is killed.
//!
//! A shell leads the group, and reads a pipe that only this process has open. When the pipe closes, the shell ends the
//! group's other members and removes the folder. DuckDB itself notices the end of its input only between statements.

use anyhow::Context;
use std::{
    os::unix::process::CommandExt,
    path::Path,
    process::{Child, Command, Stdio},
};
use tempfile::TempDir;

const GUARD_SCRIPT: &str = r#"trap '' HUP INT TERM; read -r line; kill -s TERM -- "-$$"; rm -rf -- "$1""#;

pub struct Workspace {
    folder: TempDir,
    guard: Child,
}

impl Workspace {
    pub fn new() -> anyhow::Result<Self> {
        let folder = afdg_runtime::temporary_folder("afdg-sql-")
            .context("can't create a temporary folder; set TMPDIR to a folder with free space")?;
        let guard = Command::new("/bin/sh")
            .args(["-c", GUARD_SCRIPT, "afdg-sql-guard"])
            .arg(folder.path())
            .process_group(0)
            .stdin(Stdio::piped())
            .stdout(Stdio::null())
            .stderr(Stdio::null())
            .spawn()
            .context("can't start /bin/sh")?;
        Ok(Self { folder, guard })
    }

    pub fn folder(&self) -> &Path {
        self.folder.path()
    }

    pub fn process_group(&self) -> i32 {
        self.guard.id() as i32
    }
}

impl Drop for Workspace {
    fn drop(&mut self) {
        // Closes the pipe first. If the shell has failed, `TempDir` removes the folder.
        let _ = self.guard.wait();
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::os::unix::{fs::PermissionsExt, process::ExitStatusExt};

    #[test]
    fn the_end_of_the_pipe_ends_the_group_and_removes_the_folder() {
        let mut workspace = Workspace::new().unwrap();
        assert_eq!(workspace.folder().metadata().unwrap().permissions().mode() & 0o777, 0o700);
        let mut member =
            Command::new("sleep").arg("60").process_group(workspace.process_group()).spawn().unwrap();
        workspace.guard.wait().unwrap();
        assert_eq!(member.wait().unwrap().signal(), Some(15));
        assert!(!workspace.folder().exists());
    }
}
