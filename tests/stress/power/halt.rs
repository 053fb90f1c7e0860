//! Halts servers that write to one recording, so that it stays readable when they are killed.
//!
//! SIGKILL can end a write halfway. A server that is killed a moment later would append its records to that fragment.
//! A server that is stopped between a renaming or a truncation and its record would leave files that contradict the
//! recording.

use anyhow::Context;
use rustix::{
    fs::{FlockOperation, flock},
    process::{Pid, Signal, WaitId, WaitIdOptions, kill_process, waitid},
};
use std::{fs::File, path::Path};

/// Sends SIGSTOP to child processes, and waits until all their threads have stopped or exited. Reaps none of them.
///
/// Locks the recording first, which waits for unrecorded renamings and truncations (see `recorder.c`).
pub fn halt(children: &[u32], recording: &Path) -> anyhow::Result<()> {
    let recording = File::open(recording)?;
    rustix::io::retry_on_intr(|| flock(&recording, FlockOperation::LockExclusive))?;
    let to_pid = |id: &u32| Pid::from_raw(i32::try_from(*id).ok()?);
    let pids: Vec<Pid> = children.iter().map(to_pid).collect::<Option<_>>().context("an id is invalid")?;
    for pid in &pids {
        kill_process(*pid, Signal::STOP)?;
    }
    for pid in pids {
        waitid(WaitId::Pid(pid), WaitIdOptions::STOPPED | WaitIdOptions::EXITED | WaitIdOptions::NOWAIT)?;
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::power::disk::{self, Disk};
    use std::{
        fs,
        process::{Child, Command},
        time::{Duration, Instant},
    };

    /// Writes segments of the file `$FILE` from several threads, as sled does.
    const WRITERS: &str = r#"
        enum { SEGMENT = 512 * 1024, THREADS = 4, WRITES = 8 };
        static int segments;
        static void *write_segment(void *number) {
            char *bytes = malloc(SEGMENT);
            for (int i = 1; i <= WRITES; i++)
                pwrite(segments, memset(bytes, i, SEGMENT), SEGMENT, (long)number * SEGMENT);
            return NULL;
        }
        __attribute__((constructor)) static void start_writers(void) {
            pthread_t thread;
            segments = open(getenv("FILE"), O_WRONLY);
            for (long number = 0; number < THREADS; number++)
                pthread_create(&thread, NULL, write_segment, (void *)number);
        }
    "#;

    /// Fills the file `$FILE`, truncates it and replaces it, as servers do with their logs and routes.
    const REPLACER: &str = r#"
        static void *replace(void *path) {
            static char bytes[16 * 1024], new[PATH_MAX];
            snprintf(new, sizeof new, "%s.new", (char *)path);
            for (;;) {
                int file = open(path, O_WRONLY);
                pwrite(file, bytes, sizeof bytes, 0);
                ftruncate(file, 1);
                close(file);
                close(open(new, O_WRONLY | O_CREAT, 0644));
                rename(new, path);
                usleep(100);
            }
        }
        __attribute__((constructor)) static void start_replacer(void) {
            pthread_t thread;
            pthread_create(&thread, NULL, replace, getenv("FILE"));
        }
    "#;

    #[test]
    fn the_recording_is_complete_after_a_kill_amid_concurrent_writes() {
        kill_repeatedly(WRITERS, 4 << 20);
    }

    #[test]
    fn the_recording_is_complete_after_a_kill_amid_renamings_and_truncations() {
        kill_repeatedly(REPLACER, 256 << 10);
    }

    /// Kills three processes with this C code once they have recorded some bytes, and checks the recording.
    fn kill_repeatedly(code: &str, recorded_bytes: u64) {
        let temporary = tempfile::tempdir().unwrap();
        let folder = temporary.path().canonicalize().unwrap();
        let (root, log) = (folder.join("root"), folder.join("recorded"));
        fs::create_dir(&root).unwrap();
        let source = [include_str!("recorder.c"), code].concat();
        let library = afdg_tests::preload::compile(&source, "writers", &folder, Path::new("cc")).unwrap();
        let files = ["a", "b", "c"].map(|name| root.join(name));

        for _ in 0..20 {
            files.iter().for_each(|file| fs::write(file, vec![0; 2 << 20]).unwrap());
            fs::write(&log, b"").unwrap();
            let mut disk = Disk::of(&root, |_| true).unwrap();
            let mut children = files.each_ref().map(|file| {
                let mut sleep = Command::new("sleep");
                sleep.arg("120").env("LD_PRELOAD", &library).env("FILE", file);
                sleep.env("POWER_LOG", &log).env("POWER_ROOT", &root).spawn().unwrap()
            });
            let give_up = Instant::now() + Duration::from_secs(60);
            while fs::metadata(&log).unwrap().len() < recorded_bytes {
                assert!(Instant::now() < give_up, "too little was recorded");
                std::thread::yield_now();
            }

            halt(&children.each_ref().map(Child::id), &log).unwrap();
            for child in &mut children {
                child.kill().unwrap();
                child.wait().unwrap();
            }

            let recorded = fs::read(&log).unwrap();
            assert_eq!(disk::records(&recorded).last().unwrap().end, recorded.len(), "a record is cut short");
            disk.replay(&recorded).unwrap();
            disk.check_complete(&root).unwrap();
        }
    }
}
