//! The commands that `afdg --help` names answer their questions, in a pipe and on a terminal.

use crate::operators::afdg::{Afdg, PROGRAM, finish, isolated};
use afdg_tests::eventually;
use anyhow::{Context, Result, ensure};

const AGENT: &str = "bank.v1.Account/alice";

/// A part of each question, and a part of its answer.
const ANSWERS: &[(&str, &str)] = &[
    ("healthy", "no problems"),
    ("What do I fix", "all respond"),
    ("Which grid", "AFDG_ENDPOINT"),
    ("disk, memory", "MEMORY"),
    ("busiest", AGENT),
    ("failed recently", "BALANCE_SHORT"),
    ("most data", AGENT),
    ("certain value", AGENT),
    ("last messages", "Withdraw"),
    ("servers and workers", "extension"),
    ("restart a node", "yes"),
    ("How many", "bank.v1.Account"),
    ("leads a region", "LAG"),
    ("split a region", "the new region is 4"),
    ("catalog server", "leader"),
    ("remove a node", "node-1"),
    ("types and versions", "bank.v1.Account"),
    ("methods and limits", "turn_ms_max"),
    ("agents exist", AGENT),
    ("Where is", "node-"),
    ("What data", "0: 500"),
    ("handlers logged", "no lines found"),
    ("messages wait", "none found"),
    ("waits for whom", "no agent has waited"),
    ("failed for good", "none found"),
    ("can't finish", "none found"),
    ("scheduled", "none found"),
    ("wait for a limit", "none found"),
    ("topics exist", "orders"),
    ("large is a topic", "PARTITION"),
    ("published lately", "paid"),
    ("keep up", "billing"),
    ("agents behind", "none found"),
    ("are indexed", "balance"),
    ("Which events", "no events found"),
    ("Who am I", "anonymous"),
    ("Who changed", "retries"),
    ("settings", "172,800"),
    ("upgrade", "format version"),
    ("last backup", "Z-"),
];

/// Runs a line in a shell. With `is_terminal`, `script` provides a terminal of 80 columns.
async fn run(afdg: &Afdg, line: &str, is_terminal: bool) -> Result<String> {
    let line = line.replacen("afdg", "\"$PROGRAM\"", 1);
    let sized = format!("stty cols 80 rows 50; {line}");
    let mut command = isolated(if is_terminal { "script" } else { "sh" });
    match is_terminal {
        true if cfg!(target_os = "linux") => command.args(["-qec", &sized, "/dev/null"]),
        true => command.args(["-q", "/dev/null", "sh", "-c", &sized]),
        false => command.args(["-c", &line]),
    };
    command.env("PROGRAM", PROGRAM).env("AFDG_ENDPOINT", &afdg.endpoint);
    let (code, text) = finish(command).await.context("this test needs the programs sh and script")?;
    ensure!(code == 0, "{line}: {text}");
    Ok(text)
}

#[tokio::test(flavor = "multi_thread")]
async fn the_help_leads_to_the_answers_of_twenty_questions() -> Result<()> {
    let (grid, folder) = afdg_tests::grid(|options| options.size.nodes = Some(4)).await?;
    let afdg = Afdg::new(grid.endpoint());
    let backups = folder.path().join("backups").display().to_string();
    afdg.well(&["call", AGENT, "Deposit", r#"{"cents":500}"#]).await?;
    afdg.well(&["cluster", "set", "ids_kept_s=172800", "--reason", "retries \u{1b}[2J"]).await?;
    eventually(async || afdg.well(&["backup", "create", &backups]).await).await?;
    afdg.well(&["index", "create", "bank.v1.Account", "balance"]).await?;
    afdg.well(&["topic", "create", "orders"]).await?;
    afdg.well(&["topic", "publish", "orders", "paid \u{1b}[2J"]).await?;
    afdg.well(&["topic", "read", "orders", "--group", "billing"]).await?;

    let help = run(&afdg, "afdg --help", false).await?;
    let questions: Vec<_> = help.lines().filter_map(|line| line.rsplit_once('?')).collect();
    ensure!(questions.len() >= 20 && questions.len() == ANSWERS.len(), "{help}");
    for (topic, answer) in ANSWERS {
        let (_, line) = questions.iter().find(|(question, _)| question.contains(topic)).context(*topic)?;
        let values = [
            ("AGENT", AGENT),
            ("TYPE", "bank.v1.Account"),
            ("NODE", "node-1"),
            ("ID", "1"),
            ("LOCATION", &backups),
            ("TOPIC", "orders"),
        ];
        let line = values.iter().fold((*line).to_owned(), |line, (name, value)| line.replace(name, value));
        let line = if line.ends_with("afdg top") { format!("{line} --once") } else { line };
        eventually(async || {
            // Rates fade, and a new leader has no history.
            afdg.fails_with(&["call", AGENT, "Withdraw", r#"{"cents":900}"#], 1, &["BALANCE_SHORT"]).await?;
            let piped = run(&afdg, &line, false).await?;
            // Without standard error, where progress bars move the cursor.
            let shown = run(&afdg, &format!("NO_COLOR=1 {line} 2>/dev/null"), true).await?;
            for text in [&piped, &shown] {
                ensure!(text.contains(answer) && !text.contains('\u{1b}'), "{line}:\n{text}");
            }
            ensure!(shown.lines().all(|line| line.chars().count() <= 80), "{line} is too wide:\n{shown}");
            Ok(())
        })
        .await?;
    }
    let coloured = eventually(async || run(&afdg, "afdg status", true).await).await?;
    ensure!(coloured.contains("\u{1b}[32mno problems"), "{coloured}");
    grid.stop().await;
    Ok(())
}
