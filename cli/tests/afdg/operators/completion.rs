//! The completion script, run by bash.

use crate::operators::afdg::{Afdg, PROGRAM, finish, isolated};
use afdg_tests::eventually;
use anyhow::{Result, ensure};

/// Returns the candidates for a line, as the words that bash would pass to the command.
async fn complete(line: &str) -> Result<Vec<String>> {
    let script = r#"eval "$("$0" completion bash)"; COMP_LINE=$1 COMP_POINT=${#1}; _afdg "$0" "${1##*[ =:]}"
                    for word in "${COMPREPLY[@]}"; do eval "printf '%s\n' $word"; done"#;
    let mut bash = isolated("bash");
    bash.args(["-c", script, PROGRAM, &format!("afdg {line}")]);
    Ok(finish(bash).await?.1.lines().map(str::to_owned).collect())
}

#[tokio::test(flavor = "multi_thread")]
async fn names_come_from_the_grid_on_the_command_line() -> Result<()> {
    let (grid, _folder) = afdg_tests::grid(|_| {}).await?;
    let hostile = "bank.v1.Account/a $(echo b);*'";
    for agent in [hostile, "bank.v1.Account/a*", "bank.v1.Account/eu:山田"] {
        Afdg::new(grid.endpoint()).well(&["call", agent, "Deposit", r#"{"cents":1}"#, "--exact"]).await?;
    }
    Afdg::new(grid.endpoint()).well(&["topic", "create", "orders"]).await?;
    Afdg::new(grid.endpoint()).well(&["index", "create", "bank.v1.Account", "balance", "--no-wait"]).await?;
    let cases: &[(&str, &[&str])] = &[
        ("node dr", &["drain"]),
        ("node drain --rea", &["--reason"]),
        ("status -o j", &["json"]),
        ("cluster set ids_k", &["ids_kept_s="]),
        ("type limit T turn_ms", &["turn_ms_max="]),
        ("node drain GRID node-1 --wait ", &["node-1", "node-2", "node-3"]),
        ("region describe GRID ", &["1", "2", "3"]),
        ("agent list GRID --type=ba", &["bank.v1.Account"]),
        ("topic read GRID o", &["orders"]),
        ("topic read orders --from b", &["beginning"]),
        ("subscription seek GRID ba", &["bank.v1.Account"]),
        ("subscription seek GRID bank.v1.Account o", &["orders"]),
        ("index drop GRID bank.v1.Account b", &["balance"]),
        ("call GRID ba", &["bank.v1.Account/"]),
        ("call GRID bank.v1.Account/a", &[hostile]),
        ("call GRID bank.v1.Account/eu:", &["山田"]),
        ("call 'bank.v1.Account/a b' GRID GetB", &["GetBalance"]),
        ("call counter.v1.Counter/a GRID GetB", &[]),
    ];
    for (line, expected) in cases {
        // On a busy machine, completion may give up.
        eventually(async || {
            let found = complete(&line.replace("GRID", &format!("--endpoint {}", grid.endpoint()))).await?;
            ensure!(found == *expected, "{line}: {found:?}");
            Ok(())
        })
        .await?;
    }
    grid.stop().await;
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn an_alias_is_completed() -> Result<()> {
    let script = r#"PATH=${0%/*}:$PATH; shopt -s expand_aliases; alias a=afdg; eval "$(afdg completion bash)"
                    COMP_LINE='a doc' COMP_POINT=5; _afdg a doc; echo "${COMPREPLY[@]}""#;
    let mut bash = isolated("bash");
    bash.args(["-c", script, PROGRAM]);
    assert_eq!(finish(bash).await?.1, "doctor\n");
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn a_silent_grid_causes_no_output() -> Result<()> {
    let silent = std::net::TcpListener::bind("127.0.0.1:0")?;
    assert_eq!(complete(&format!("node describe --endpoint {} ", silent.local_addr()?)).await?, [""; 0]);
    Ok(())
}
