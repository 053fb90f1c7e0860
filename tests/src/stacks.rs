//! The stacks of a process that does not respond.

use std::{fmt::Write, process::Stdio, time::Duration};
use tokio::process::Command;

/// Time limit for a debugger. It can't attach to a thread that is blocked in the kernel.
const DEBUGGER_LIMIT: Duration = Duration::from_secs(60);
/// The first one that prints a stack is used. The process id is appended.
const DEBUGGERS: [(&str, &[&str]); 2] = [
    ("gdb", &["-nx", "-batch", "-iex", "set debuginfod enabled off", "-ex", "thread apply all bt", "-p"]),
    ("eu-stack", &["-p"]),
];
/// Only root may read `stack`.
const THREAD_FILES: [&str; 4] = ["comm", "wchan", "stack", "status"];

/// Describes all threads of a process: as the kernel sees them, and then as a debugger does. Says what is not available.
///
/// The process is paused while the debugger runs.
pub async fn of(pid: u32) -> String {
    // First, because a debugger changes the threads' states.
    let mut text = in_kernel(pid);
    for (program, arguments) in DEBUGGERS {
        let mut command = Command::new(program);
        command.args(arguments).arg(pid.to_string()).env_remove("DEBUGINFOD_URLS");
        let output = command.stdin(Stdio::null()).kill_on_drop(true).output();
        let printed = match tokio::time::timeout(DEBUGGER_LIMIT, output).await {
            Ok(Ok(output)) => String::from_utf8_lossy(&[output.stdout, output.stderr].concat()).into_owned(),
            Ok(Err(error)) => format!("can't be run: {error}"),
            Err(_) => format!("has not ended within {DEBUGGER_LIMIT:?}"),
        };
        let _ = writeln!(text, "==> {program}\n{printed}");
        if printed.contains("\n#0 ") {
            break;
        }
    }
    text
}

fn in_kernel(pid: u32) -> String {
    let mut text = String::new();
    let threads = match std::fs::read_dir(format!("/proc/{pid}/task")) {
        Ok(threads) => threads,
        Err(error) => return format!("the threads of process {pid} can't be listed: {error}\n"),
    };
    for thread in threads.flatten() {
        for file in THREAD_FILES.map(|name| thread.path().join(name)) {
            let content = std::fs::read_to_string(&file).unwrap_or_else(|error| error.to_string());
            let _ = writeln!(text, "==> {}\n{}", file.display(), content.trim_end());
        }
    }
    text
}

#[cfg(all(test, target_os = "linux"))]
mod tests {
    use super::*;
    use rustix::process::{Pid, Signal, kill_process};

    #[tokio::test]
    async fn a_frozen_process_is_described_and_a_missing_debugger_is_named() {
        let child = Command::new("sleep").arg("600").kill_on_drop(true).spawn().unwrap();
        let pid = child.id().unwrap();
        kill_process(Pid::from_raw(pid as i32).unwrap(), Signal::STOP).unwrap();
        let is_stopped = async || {
            anyhow::ensure!(in_kernel(pid).contains("State:\tT"), "the process still runs");
            Ok(())
        };
        crate::eventually(is_stopped).await.unwrap();
        let text = of(pid).await;
        for part in [&format!("/task/{pid}/wchan\n"), "State:\tT", "==> gdb\n"] {
            assert!(text.contains(part), "'{part}' is not in: {text}");
        }
        assert!(text.contains("\n#0 ") || text.contains("==> eu-stack\n"), "{text}");
    }
}
