//! Files with mistakes: revocations in them take effect, and operators see the mistakes.

use crate::processes::{
    AFDG, metrics,
    tls::{TlsGrid, connect, start_with_tls},
};
use afdg_extension::token_line;
use afdg_proto::pb::v1::{CallRequest, grid_client::GridClient};
use afdg_test_waiting::until;
use afdg_tests::processes::READY_LIMIT;
use anyhow::{Result, ensure};
use std::fs;
use tonic::{Request, transport::Channel};

/// Runs a command as the administrator. Returns whether it has succeeded, and its output.
async fn run(grid: &mut TlsGrid, line: &[&str]) -> Result<(bool, String)> {
    let endpoint = grid.processes.endpoint()?.replace("http://", "");
    let admin = grid.certificates.join("clients/admin").display().to_string();
    let arguments = [line, &["--endpoint", &endpoint, "--tls", &admin, "-o", "json"]].concat();
    let (status, printed) = grid.processes.run_to_end(&arguments, READY_LIMIT).await?;
    Ok((status.success(), printed))
}

async fn is_accepted(channel: &Channel, token: Option<&str>) -> Result<bool> {
    let (agent, method) = ("counter.v1.Counter/a".to_owned(), "Get".to_owned());
    let mut request = Request::new(CallRequest { agent, method, ..CallRequest::default() });
    if let Some(token) = token {
        request.metadata_mut().insert("authorization", format!("Bearer {token}").parse()?);
    }
    Ok(GridClient::new(channel.clone()).call(request).await.is_ok())
}

#[tokio::test(flavor = "multi_thread")]
async fn revocations_take_effect_beside_mistakes_and_the_mistakes_are_shown() -> Result<()> {
    let [removed, kept] = ["removed", "kept"].map(|name| token_line(name, name));
    let mut grid =
        start_with_tls(AFDG, |folder| fs::write(folder.join("tokens"), format!("{removed}\n{kept}\n")))
            .await?;
    let (folder, extension) = (grid.certificates.clone(), grid.processes.endpoint()?.replace("http://", ""));
    let authority = folder.display().to_string();
    grid.processes.run_to_end(&["tls", "client", &authority, "ann"], READY_LIMIT).await?;
    let anonymous = connect(&extension, &folder, "localhost").await?;
    let ann = connect(&extension, &folder.join("clients/ann"), "localhost").await?;
    for who in ["token:*", "cert:ann"] {
        let (is_added, printed) = run(&mut grid, &["rule", "add", who, "call", "*", "--reason=test"]).await?;
        ensure!(is_added, "{printed}");
    }
    until("the rules apply", async || is_accepted(&ann, None).await).await?;
    ensure!(is_accepted(&anonymous, Some("removed")).await?);

    let keys = ["catalog", "region-node", "extension"].map(|role| folder.join(role).join("tls.key"));
    for key in &keys {
        fs::rename(key, key.with_extension("saved"))?;
    }
    fs::write(folder.join("tokens"), format!("{kept}\nmistyped 12ab\n"))?;
    let (status, printed) =
        grid.processes.run_to_end(&["tls", "revoke", &authority, "ann"], READY_LIMIT).await?;
    ensure!(status.success(), "{printed}");
    until("the token is refused", async || Ok(!is_accepted(&anonymous, Some("removed")).await?)).await?;
    until("the certificate is refused", async || Ok(!is_accepted(&ann, None).await?)).await?;
    ensure!(is_accepted(&anonymous, Some("kept")).await?);

    let expected = [
        "the reload of tokens fails on extension 'extension-1'",
        "tokens: line 2 is not",
        "the reload of TLS certificates fails on extension 'extension-1'",
        "the reload of TLS certificates fails on region-node 'node-3'",
        "the reload of TLS certificates fails on catalog server 1",
    ];
    for command in ["status", "doctor"] {
        let shows_all = async || {
            let (is_healthy, printed) = run(&mut grid, &[command]).await?;
            Ok(!is_healthy && expected.iter().all(|text| printed.contains(text)))
        };
        until(&format!("{command} names all files"), shows_all).await?;
    }
    for (server, of) in
        [("extension-1", "tokens"), ("node-3", "tls_certificates"), ("catalog-1", "tls_certificates")]
    {
        let page = metrics::page(&grid.probes[server]).await?;
        ensure!(page.contains(&format!("afdg_reload_is_failing{{of=\"{of}\"}} 1\n")), "{server}: {page}");
    }

    for key in &keys {
        fs::rename(key.with_extension("saved"), key)?;
    }
    fs::write(folder.join("tokens"), kept)?;
    until("the grid is healthy again", async || Ok(run(&mut grid, &["status"]).await?.0)).await?;
    let page = metrics::page(&grid.probes["extension-1"]).await?;
    ensure!(page.contains("afdg_reload_is_failing{of=\"tokens\"} 0\n"), "{page}");
    grid.processes.finish()
}
