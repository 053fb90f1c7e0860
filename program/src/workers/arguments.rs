//! The command-line options and environment variables of workers.

use afdg_process::{SettingsError, environment};
use afdg_worker::WorkerOptions;
use clap::{Args, value_parser};
use std::{collections::BTreeSet, ffi::OsStr, ops::RangeInclusive, path::PathBuf, time::Duration};

const COUNTS: RangeInclusive<u64> = 1..=256;
/// An idle interpreter needs some 30 MiB in Python, and 60 MiB in Node.
const MEMORY_MIB: RangeInclusive<u64> = 16..=1024 * 1024;
const HANG_MS: RangeInclusive<u64> = 100..=86_400_000;

/// Selects the files with agents in Python or TypeScript.
#[derive(Args, Clone, Debug, Default)]
#[group(skip)]
pub struct WorkerFiles {
    /// File with agents in Python or TypeScript; can be repeated
    #[arg(long, value_name = "FILE")]
    worker: Vec<PathBuf>,
    /// Folder of the .proto files [default: 'proto' beside the first file]
    #[arg(long, value_name = "DIR")]
    proto: Option<PathBuf>,
}

impl WorkerFiles {
    /// Returns `true` if there is a file.
    pub fn has_files(&self) -> bool {
        !self.worker.is_empty()
    }

    /// Returns the default options for the files, or `None` if there are no files.
    pub fn options(&self) -> Result<Option<WorkerOptions>, SettingsError> {
        if !self.has_files() {
            return refuse_without_files("--proto", self.proto.is_some()).map(|()| None);
        }
        // An image's entry point and the Helm chart may name the same file.
        let (mut files, mut seen) = (self.worker.clone(), BTreeSet::new());
        files.retain(|file| seen.insert(file.canonicalize().unwrap_or_else(|_| file.clone())));
        let options = WorkerOptions::new(files);
        Ok(Some(WorkerOptions { proto: self.proto.clone().unwrap_or(options.proto), ..options }))
    }

    /// Returns the arguments that select the same files in another program.
    pub fn arguments(&self) -> impl Iterator<Item = &OsStr> {
        let files = self.worker.iter().map(|file| ("--worker", file));
        let flags = files.chain(self.proto.iter().map(|folder| ("--proto", folder)));
        flags.flat_map(|(flag, path)| [flag.as_ref(), path.as_os_str()])
    }
}

/// The files with agents in Python or TypeScript, and the settings of their workers.
#[derive(Args, Clone, Debug, Default)]
#[group(skip)]
pub struct WorkerArgs {
    #[command(flatten)]
    files: WorkerFiles,
    /// Number of worker processes for each file [default: one less than the cores, from 1 to 16] [env: AFDG_WORKERS]
    #[arg(long, value_name = "N", value_parser = value_parser!(u64).range(COUNTS))]
    workers: Option<u64>,
    /// Memory above which a worker is replaced [default: 1024] [env: AFDG_WORKER_MEMORY_MIB]
    #[arg(long, value_name = "MIB", value_parser = value_parser!(u64).range(MEMORY_MIB))]
    worker_memory_mib: Option<u64>,
    /// Time after which a worker that does not respond is killed [default: 10000] [env: AFDG_WORKER_HANG_MS]
    #[arg(long, value_name = "MS", value_parser = value_parser!(u64).range(HANG_MS))]
    worker_hang_ms: Option<u64>,
}

impl WorkerArgs {
    /// Returns `true` if there is a file.
    pub fn has_files(&self) -> bool {
        self.files.has_files()
    }

    /// Returns the options of the workers, or `None` if there are no files. A flag overrides its variable.
    pub fn options(&self) -> Result<Option<WorkerOptions>, SettingsError> {
        self.resolve(|name| std::env::var_os(name).map(|value| value.to_string_lossy().into_owned()))
    }

    /// Adds files before those of `--worker`.
    pub(crate) fn with_files(mut self, files: Vec<PathBuf>) -> Self {
        self.files.worker.splice(..0, files);
        self
    }

    fn resolve(
        &self,
        variable: impl Fn(&str) -> Option<String>,
    ) -> Result<Option<WorkerOptions>, SettingsError> {
        let Some(default) = self.files.options()? else {
            refuse_without_files("--workers", self.workers.is_some())?;
            refuse_without_files("--worker-memory-mib", self.worker_memory_mib.is_some())?;
            refuse_without_files("--worker-hang-ms", self.worker_hang_ms.is_some())?;
            return Ok(None);
        };
        let setting = |flag: Option<u64>, name, range| match variable(name) {
            Some(text) if flag.is_none() && !text.is_empty() => number(name, &text, range).map(Some),
            _ => Ok(flag),
        };
        let count = setting(self.workers, environment::WORKERS, COUNTS)?;
        let memory_mib = setting(self.worker_memory_mib, environment::WORKER_MEMORY_MIB, MEMORY_MIB)?;
        let hang_ms = setting(self.worker_hang_ms, environment::WORKER_HANG_MS, HANG_MS)?;
        Ok(Some(WorkerOptions {
            count: count.map_or(default.count, |count| count as usize),
            memory_mib: memory_mib.unwrap_or(default.memory_mib),
            hang: hang_ms.map_or(default.hang, Duration::from_millis),
            ..default
        }))
    }
}

fn number(variable: &str, text: &str, range: RangeInclusive<u64>) -> Result<u64, SettingsError> {
    text.trim().parse().ok().filter(|number| range.contains(number)).ok_or_else(|| {
        let (min, max) = range.into_inner();
        SettingsError(format!("{variable} must be a whole number from {min} to {max}; got {text:?}"))
    })
}

/// Returns the time for which a worker may be silent on a node that has no files of its own.
pub(super) fn default_hang() -> Result<Duration, SettingsError> {
    match std::env::var(environment::WORKER_HANG_MS) {
        Ok(text) if !text.is_empty() => {
            number(environment::WORKER_HANG_MS, &text, HANG_MS).map(Duration::from_millis)
        }
        _ => Ok(WorkerOptions::new(Vec::new()).hang),
    }
}

fn refuse_without_files(flag: &str, is_given: bool) -> Result<(), SettingsError> {
    if !is_given {
        return Ok(());
    }
    Err(SettingsError(format!("{flag} needs a file with agents in Python or TypeScript: add --worker FILE")))
}

#[cfg(test)]
mod tests {
    use super::*;
    use clap::Parser;

    #[derive(Parser)]
    struct Line {
        #[command(flatten)]
        workers: WorkerArgs,
    }

    fn resolved(line: &str, variables: &[(&str, &str)]) -> Result<Option<WorkerOptions>, String> {
        let line = Line::try_parse_from(line.split(' ')).map_err(|error| error.to_string())?;
        let variable = |name: &str| variables.iter().find(|set| set.0 == name).map(|set| set.1.to_owned());
        line.workers.resolve(variable).map_err(|error| error.0)
    }

    #[test]
    fn the_defaults_are_those_of_the_help() {
        let options = resolved("node --worker app/a.py --worker b.ts", &[]).unwrap().unwrap();
        assert_eq!((options.memory_mib, options.hang), (1024, Duration::from_secs(10)));
        assert!(options.proto.ends_with("app/proto") && !options.writes_protos);
    }

    #[test]
    fn a_file_that_is_named_twice_runs_once() {
        let line = "node --worker Cargo.toml --worker b.ts --worker src/../Cargo.toml";
        assert_eq!(resolved(line, &[]).unwrap().unwrap().files.len(), 2);
    }

    #[test]
    fn a_flag_overrides_its_variable_and_an_empty_variable_is_not_set() {
        let variables =
            [("AFDG_WORKERS", "x"), ("AFDG_WORKER_MEMORY_MIB", "300"), ("AFDG_WORKER_HANG_MS", "")];
        let options = resolved("node --worker a.py --workers 5 --proto api", &variables).unwrap().unwrap();
        assert_eq!((options.count, options.memory_mib, options.hang.as_secs()), (5, 300, 10));
        assert!(options.proto.ends_with("api"));
    }

    #[test]
    fn a_wrong_variable_is_refused_only_if_there_are_files() {
        let variables = [("AFDG_WORKER_MEMORY_MIB", "1Gi")];
        let error = resolved("node --worker a.py", &variables).err().unwrap();
        assert_eq!(error, "AFDG_WORKER_MEMORY_MIB must be a whole number from 16 to 1048576; got \"1Gi\"");
        assert!(resolved("node", &variables).unwrap().is_none());
    }

    #[test]
    fn settings_without_files_are_refused() {
        for flag in ["--proto", "--workers", "--worker-memory-mib", "--worker-hang-ms"] {
            let error = resolved(&format!("node {flag} 200"), &[]).err().unwrap();
            assert!(error.starts_with(&format!("{flag} needs a file")), "{error}");
        }
    }
}
