//! DuckDB's program as a child process, with a private folder for the files that are exchanged with it.
//!
//! Its standard input gets only statements of this module's callers. The user's query, and names, types and values from the
//! grid, reach it through files. So they can't end a statement or become a dot-command.

use super::workspace::Workspace;
use crate::failure::usage;
use anyhow::{Context, bail};
use serde::Deserialize;
use std::{
    fmt,
    fs::File,
    io::{self, BufRead, Read},
    path::{Path, PathBuf},
    process::Stdio,
};
use tokio::{
    io::{AsyncBufReadExt, AsyncWriteExt, BufReader},
    net::unix::pipe,
    process::{Child, ChildStdin, Command},
};

const PROGRAM: &str = "duckdb";
/// The oldest major and minor version that the statements were tested with.
const VERSION_MIN: (u32, u32) = (1, 5);
const INSTALLATION: &str = "install it with 'micromamba install -c conda-forge duckdb-cli' or 'brew install duckdb', \
    or from https://duckdb.org/install, and put it on PATH";
/// Tells DuckDB the path of the private folder.
const FOLDER_VARIABLE: &str = "SQL_FOLDER";
/// DuckDB runs out of memory if its threads have less than this each.
const THREAD_BYTES_MIN: u64 = 128 * 1024 * 1024;
/// The schemas of the grid's tables. DuckDB reserves the name `system`.
pub const SCHEMAS: [&str; 3] = ["agents", "topics", "afdg_system"];

/// The cells of a row, as text.
pub type Row = Vec<Option<String>>;

/// DuckDB has refused a statement, and is ready for the next one.
#[derive(Debug)]
pub struct StatementError(pub String);

impl fmt::Display for StatementError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.0)
    }
}

impl std::error::Error for StatementError {}

pub struct DuckDb {
    child: Child,
    input: ChildStdin,
    /// Standard output and standard error.
    output: BufReader<pipe::Receiver>,
    /// Is printed after each statement. Random, because errors quote values.
    end_mark: String,
    workspace: Workspace,
}

impl DuckDb {
    /// Starts DuckDB on `database`, or else on a file in the private folder.
    pub async fn start(database: Option<&Path>, memory_bytes: u64) -> anyhow::Result<Self> {
        let database = database.map(checked_database).transpose()?;
        check_version().await?;
        let workspace = Workspace::new()?;
        let (reader, writer) = io::pipe()?;
        let mut child = Command::new(PROGRAM)
            .args(["-no-init", "-batch", "-list"])
            .arg(database.unwrap_or_else(|| workspace.folder().join("afdg.duckdb")))
            .env(FOLDER_VARIABLE, workspace.folder())
            .env("TZ", "UTC")
            .process_group(workspace.process_group())
            .stdin(Stdio::piped())
            .stdout(writer.try_clone()?)
            .stderr(writer)
            .kill_on_drop(true)
            .spawn()
            .context("can't start DuckDB")?;
        let input = child.stdin.take().context("DuckDB has no standard input")?;
        let output = BufReader::new(pipe::Receiver::from_owned_fd(reader.into())?);
        let end_mark = format!("end-{:x}", rand::random::<u128>());
        let mut duckdb = Self { child, input, output, end_mark, workspace };
        duckdb.configure(memory_bytes).await?;
        Ok(duckdb)
    }

    pub fn folder(&self) -> &Path {
        self.workspace.folder()
    }

    /// Runs one statement. DuckDB's refusal is a [`StatementError`].
    pub async fn execute(&mut self, statement: &str) -> anyhow::Result<()> {
        let script = format!("{statement};\n.print {}\n", self.end_mark);
        // If DuckDB has ended, its output says why.
        let _ = self.input.write_all(script.as_bytes()).await;
        let mut printed = Vec::new();
        loop {
            if self.output.read_until(b'\n', &mut printed).await? == 0 {
                let status = self.child.wait().await?;
                bail!("DuckDB has ended ({status}) {}", String::from_utf8_lossy(&printed).trim());
            }
            if let Some(before) = printed.trim_ascii_end().strip_suffix(self.end_mark.as_bytes()) {
                let error = error_in(&String::from_utf8_lossy(before));
                return error.map_or(Ok(()), |error| Err(error.into()));
            }
        }
    }

    /// Sets a variable, which statements read with `getvariable`.
    pub async fn set(&mut self, name: &'static str, value: &[u8]) -> anyhow::Result<()> {
        std::fs::write(self.folder().join("parameter"), value).context("can't write a temporary file")?;
        let file = file_expression("parameter");
        self.execute(&format!("SET VARIABLE {name} = (SELECT content FROM read_text({file}))")).await
    }

    /// Runs `SELECT cells rest`. Each cell must be a `VARCHAR`.
    pub async fn select(&mut self, cells: &str, rest: &str) -> anyhow::Result<Rows> {
        let file = file_expression("result");
        self.execute(&format!("COPY (SELECT [{cells}] AS cells {rest}) TO ({file}) (FORMAT json)")).await?;
        let path = self.folder().join("result");
        let result = File::open(&path).context("DuckDB has written no result")?;
        std::fs::remove_file(path)?;
        Ok(Rows(io::BufReader::new(result).lines()))
    }

    /// Waits until DuckDB has written and closed its database.
    pub async fn close(mut self) -> anyhow::Result<()> {
        self.execute("CHECKPOINT").await?;
        drop(self.input);
        self.child.wait().await?;
        Ok(())
    }

    async fn configure(&mut self, memory_bytes: u64) -> anyhow::Result<()> {
        let cores = std::thread::available_parallelism().map_or(1, usize::from) as u64;
        let settings = [
            "autoinstall_known_extensions = false".to_owned(),
            "autoload_known_extensions = false".to_owned(),
            // The files keep their names, and change faster than their times show.
            "enable_external_file_cache = false".to_owned(),
            "enable_progress_bar = false".to_owned(),
            format!("temp_directory = {}", file_expression("spill")),
            format!("memory_limit = '{memory_bytes}B'"),
            format!("threads = {}", (memory_bytes / THREAD_BYTES_MIN).clamp(1, cores)),
        ];
        for setting in settings {
            self.execute(&format!("SET {setting}")).await?;
        }
        for schema in SCHEMAS {
            self.execute(&format!("CREATE SCHEMA IF NOT EXISTS {schema}")).await?;
        }
        Ok(())
    }
}

/// The result of [`DuckDb::select`], which is read from a file.
pub struct Rows(io::Lines<io::BufReader<File>>);

impl Iterator for Rows {
    type Item = io::Result<Row>;

    fn next(&mut self) -> Option<Self::Item> {
        #[derive(Deserialize)]
        struct Line {
            cells: Row,
        }
        Some(self.0.next()?.and_then(|line| Ok(serde_json::from_str::<Line>(&line)?.cells)))
    }
}

/// Returns the SQL expression for the path of a file in the private folder.
pub fn file_expression(name: &'static str) -> String {
    format!("getenv('{FOLDER_VARIABLE}') || '/{name}'")
}

/// Quotes an identifier, in which only a double quote has a meaning. The name must not contain control characters.
pub fn quoted(name: &str) -> String {
    format!("\"{}\"", name.replace('"', "\"\""))
}

/// Returns the error in the output of a statement. Ignores warnings, and the excerpt of the statement.
fn error_in(printed: &str) -> Option<StatementError> {
    let before = &printed[..printed.find("Error: ")?];
    let after_line_end = before.rfind('\n').map_or(0, |at| at + 1);
    let error = printed[after_line_end..].trim_start_matches("\u{1b}[00m");
    // Warnings begin and end with a colour code.
    let error = error.split_once("\u{1b}[90mWARNING").map_or(error, |(error, _)| error);
    Some(StatementError(error.split("\n\nLINE ").next().unwrap_or(error).trim().replace('\t', "  ")))
}

async fn check_version() -> anyhow::Result<()> {
    let printed = match Command::new(PROGRAM).arg("-version").stdin(Stdio::null()).output().await {
        Ok(output) => String::from_utf8_lossy(&output.stdout).trim().to_owned(),
        Err(error) => bail!(
            "'afdg sql' needs DuckDB's program '{PROGRAM}', which can't be run: {error}; {INSTALLATION}"
        ),
    };
    if version_in(&printed).is_none_or(|version| version < VERSION_MIN) {
        let (major, minor) = VERSION_MIN;
        bail!(
            "'afdg sql' needs DuckDB {major}.{minor} or later, but '{PROGRAM}' is '{printed}'; {INSTALLATION}"
        );
    }
    Ok(())
}

fn version_in(printed: &str) -> Option<(u32, u32)> {
    let mut numbers = printed.strip_prefix('v')?.split('.');
    Some((numbers.next()?.parse().ok()?, numbers.next()?.parse().ok()?))
}

/// Returns the absolute path, which DuckDB can't take for an option or a URL.
///
/// Refuses other kinds of files, for which DuckDB would download an extension or keep the tables in memory.
fn checked_database(file: &Path) -> anyhow::Result<PathBuf> {
    let name = file.file_name().unwrap_or_default().to_string_lossy().to_ascii_lowercase();
    if !name.ends_with(".duckdb") && !name.ends_with(".db") {
        return usage("the name of --database must end with .duckdb or .db");
    }
    if let Some(schema) = name.split('.').find(|part| !part.is_empty()).filter(|stem| SCHEMAS.contains(stem))
    {
        return usage(format!("DuckDB would confuse the database with its schema {schema}; rename the file"));
    }
    let mut header = [0; 12];
    if let Ok(mut existing) = File::open(file)
        && (existing.read_exact(&mut header).is_err() || !header.ends_with(b"DUCK"))
    {
        return usage(format!("{} exists, and is not a database of DuckDB", file.display()));
    }
    Ok(std::path::absolute(file)?)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_name_cannot_end_its_quotes() {
        assert_eq!(quoted(r#"a"; drop table x; --\"#), r#""a""; drop table x; --\""#);
    }

    #[test]
    fn an_error_is_found_beside_a_warning_and_loses_the_excerpt() {
        let warning = "\u{1b}[90mWARNING:\nDeprecated lambda arrow\n\n\u{1b}[00m";
        assert!(error_in(warning).is_none() && error_in("").is_none());
        assert_eq!(error_in("Binder Error: no\n\tsum(DOUBLE)").unwrap().0, "Binder Error: no\n  sum(DOUBLE)");
        assert_eq!(error_in(&format!("IO Error: z\n{warning}")).unwrap().0, "IO Error: z");
        let printed = format!("{warning}Binder Error: no \"x\"\nCandidates: \"y\"\n\nLINE 1: COPY\n   ^\n");
        assert_eq!(error_in(&printed).unwrap().0, "Binder Error: no \"x\"\nCandidates: \"y\"");
    }

    #[test]
    fn versions_are_compared_as_numbers() {
        assert_eq!(version_in("v1.10.1 (Variegata) 7dbb2e6"), Some((1, 10)));
        assert_eq!([version_in(""), version_in("v1"), version_in("duckdb")], [None; 3]);
    }

    #[test]
    fn only_a_file_of_duckdb_is_a_database() {
        let folder = tempfile::tempdir().unwrap();
        std::fs::write(folder.path().join("other.db"), "SQLite format 3\0").unwrap();
        std::fs::write(folder.path().join("own.db"), "01234567DUCK").unwrap();
        let is_taken = |name: &str| checked_database(&folder.path().join(name)).is_ok();
        assert!(is_taken("own.db") && is_taken("new.duckdb"));
        assert!(!is_taken("other.db") && !is_taken("a.csv") && !is_taken("Agents.duckdb"));
        assert!(checked_database(Path::new("-md:a.db")).unwrap().is_absolute());
    }
}
