//! `afdg context`: precedence, credentials, and the file.

use crate::operators::afdg::{PROGRAM, finish, isolated};
use anyhow::{Result, ensure};
use serde_json::Value;
use std::{fs, os::unix::fs::PermissionsExt, path::Path};

/// Runs a line of arguments and variables.
async fn run(home: &Path, line: &str) -> Result<(i32, String)> {
    let mut command = isolated(PROGRAM);
    command.current_dir(home).env("HOME", home);
    for word in line.split_whitespace() {
        match word.split_once('=') {
            Some((name, value)) => command.env(name, value),
            None => command.arg(word),
        };
    }
    finish(command).await
}

async fn well(home: &Path, line: &str) -> Result<String> {
    let (code, text) = run(home, line).await?;
    ensure!(code == 0, "{line}: {text}");
    Ok(text)
}

#[tokio::test(flavor = "multi_thread")]
async fn credentials_stay_with_their_address() -> Result<()> {
    let folder = tempfile::tempdir()?;
    let home = folder.path();
    fs::write(home.join("token"), "s3cret\n")?;
    well(home, "tls init certs").await?;
    well(home, "context set prod --endpoint prod:1 --token-file token --tls certs/clients/admin").await?;
    well(home, "context set test --endpoint test:1").await?;
    let selects = async |given: &str, endpoint: &str, has_credentials: bool| {
        let text = well(home, &format!("context show -o json {given}")).await?;
        let shown: Value = serde_json::from_str(&text)?;
        let has_tls = shown["tls"].as_str().is_some_and(|folder| folder.starts_with('/'));
        ensure!(shown["endpoint"] == endpoint && !text.contains("s3cret"), "{given}: {text}");
        ensure!(shown["has_token"] == has_credentials && has_tls == has_credentials, "{given}: {text}");
        Ok(())
    };
    selects("", "http://127.0.0.1:7400", false).await?;
    well(home, "context use prod").await?;
    selects("", "prod:1", true).await?;
    selects("--endpoint other:1 AFDG_CONTEXT=prod", "other:1", false).await?;
    selects("AFDG_ENDPOINT=other:1", "other:1", false).await?;
    selects("AFDG_ENDPOINT=other:1 AFDG_TOKEN=t AFDG_TLS=/c", "other:1", true).await?;
    selects("AFDG_ENDPOINT=other:1 AFDG_TOKEN=t AFDG_TLS=/c --context test", "test:1", false).await?;
    selects("AFDG_CONTEXT=test", "test:1", false).await?;
    for unclear in [
        "AFDG_TOKEN=t",
        "AFDG_CONTEXT=prod AFDG_ENDPOINT=a:1",
        "--context prod --endpoint a:1",
        "--context no",
        "AFDG_ENDPOINT=",
        "AFDG_CONTEXT=",
    ] {
        assert_eq!(run(home, &format!("status {unclear}")).await?.0, 2, "{unclear}");
    }
    well(home, "context set prod --endpoint moved:1").await?;
    selects("", "moved:1", false).await?;
    well(home, "context remove prod").await?;
    selects("", "http://127.0.0.1:7400", false).await
}

#[tokio::test(flavor = "multi_thread")]
async fn commands_reach_the_grid_of_the_current_context() -> Result<()> {
    let (grid, home) = afdg_tests::grid(|options| options.size.regions = Some(1)).await?;
    well(home.path(), &format!("context set here --endpoint {}", grid.endpoint())).await?;
    well(home.path(), "context use here").await?;
    ensure!(well(home.path(), "type list").await?.contains("alarm.v1.Alarm"));
    grid.stop().await;
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn the_file_is_private_and_no_change_is_lost() -> Result<()> {
    let folder = tempfile::tempdir()?;
    let home = folder.path();
    let (link, file) = (home.join(".config/afdg/contexts.toml"), home.join("linked.toml"));
    well(home, "context use --none").await?;
    fs::rename(&link, &file)?;
    std::os::unix::fs::symlink(&file, &link)?;
    let lines: Vec<_> = (0..16).map(|number| format!("context set c{number} --endpoint a:1")).collect();
    futures::future::try_join_all(lines.iter().map(|line| well(home, line))).await?;
    assert_eq!(well(home, "context list").await?.matches("a:1").count(), lines.len());
    ensure!(link.is_symlink() && fs::metadata(&file)?.permissions().mode() & 0o777 == 0o600);

    let broken = "\ntoken = 's3cret'";
    fs::write(&file, broken)?;
    let (code, text) = run(home, &lines[0]).await?;
    ensure!(code == 2 && text.contains("contexts.toml:2: ") && !text.contains("s3cret"), "{text}");
    assert_eq!(fs::read_to_string(&file)?, broken);
    // Scripts that give an address don't depend on the file.
    well(home, "context show --endpoint a:1").await.map(drop)
}
