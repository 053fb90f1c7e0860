//! Access rules, with certificates and tokens: callers may only do what a rule allows, and refusals reveal no names.

use crate::processes::{
    AFDG, metrics,
    tls::{CATALOG_NAME, connect, connect_options, listen, start_with_tls, with_token},
};
use afdg_example_counter::v1::{CounterCalls, GetRequest};
use afdg_proto::{
    pb::{
        admin::{
            ChangeRulesRequest, GetActivityRequest, InspectAgentRequest, ListAgentsRequest, ListAuditRequest,
            ListHistoryRequest, ListNodesRequest, ListRulesRequest, ListTypesRequest, Rule,
            SearchAgentsRequest, SetSettingsRequest, agents_client::AgentsClient,
            change_rules_request::Change, cluster_client::ClusterClient, rule::Permission,
        },
        v1::{
            AttachRequest, CallRequest, ScatterRequest, SendRequest, attach_request, grid_client::GridClient,
        },
    },
    status::to_call_error,
};
use afdg_test_waiting::eventually;
use afdg_tests::processes::Processes;
use afdg_types::{AgentRef, CallError, MessageId, Reason};
use anyhow::{Result, ensure};
use std::{
    path::{Path, PathBuf},
    time::Duration,
};
use tokio::time::{Instant, sleep};
use tonic::{Request, Status, transport::Channel};

const LIMIT: Duration = Duration::from_secs(30);
const OWN: &str = "counter.v1.Counter/acme-1";
const OTHER: &str = "counter.v1.Counter/evil-1";

/// A client with a certificate, a token or neither.
#[derive(Clone)]
struct Client {
    channel: Channel,
    token: Option<String>,
}

impl Client {
    fn request<T>(&self, message: T) -> Request<T> {
        let mut request = Request::new(message);
        request.set_timeout(LIMIT);
        if let Some(token) = &self.token {
            let value = format!("Bearer {token}").parse().expect("visible ASCII");
            request.metadata_mut().insert("authorization", value);
        }
        request
    }

    fn grid(&self) -> GridClient<Channel> {
        GridClient::new(self.channel.clone())
    }

    fn cluster(&self) -> ClusterClient<Channel> {
        ClusterClient::new(self.channel.clone())
    }

    fn agents(&self) -> AgentsClient<Channel> {
        AgentsClient::new(self.channel.clone())
    }

    async fn call(&self, agent: &str, method: &str) -> Result<(), Status> {
        let (agent, method) = (agent.to_owned(), method.to_owned());
        // For `Add`: `delta` is 1. Other methods ignore the field.
        let call = CallRequest { agent, method, request: vec![16, 1].into(), ..CallRequest::default() };
        self.grid().call(self.request(call)).await.map(drop)
    }
}

fn refused<T>(what: &str, result: Result<T, Status>, reason: Reason) -> Result<()> {
    let Err(status) = result else { anyhow::bail!("{what} was allowed") };
    let CallError::Grid(error) = to_call_error(&status) else { anyhow::bail!("{what}: {status}") };
    ensure!(error.reason == reason, "{what}: {error:?}");
    for name in ["acme-", "cert:admin", "bank.", "Add"] {
        ensure!(!error.message.contains(name), "{what} reveals '{name}': {}", error.message);
    }
    Ok(())
}

/// Runs `afdg ARGUMENTS` as the administrator, and returns its output.
async fn run(grid: &mut Processes, admin: &Path, arguments: &[&str]) -> Result<(bool, String)> {
    let (endpoint, admin) = (grid.endpoint()?.replace("http://", ""), admin.display().to_string());
    let mut all = arguments.to_vec();
    all.extend(["--endpoint", &endpoint, "--tls", &admin]);
    let (status, printed) = grid.run_to_end(&all, LIMIT).await?;
    Ok((status.success(), printed))
}

#[tokio::test(flavor = "multi_thread")]
async fn callers_may_only_do_what_a_rule_allows() -> Result<()> {
    let started = start_with_tls(AFDG, |folder| {
        // Both lines are from `afdg token`: the tokens are `first` and `second`.
        let lines =
            [afdg_extension::token_line("report", "first"), afdg_extension::token_line("report", "second")];
        std::fs::write(folder.join("tokens"), lines.join("\n"))
    })
    .await?;
    let (mut grid, certificates) = (started.processes, started.certificates);
    let extension = grid.endpoint()?.replace("http://", "");
    let admin = certificates.join("clients/admin");
    for name in ["acme", "stranger"] {
        let folder = certificates.display().to_string();
        grid.run_to_end(&["tls", "client", &folder, name], LIMIT).await?;
    }

    let of = |name: &str| certificates.join("clients").join(name);
    let acme = Client { channel: connect(&extension, &of("acme"), "localhost").await?, token: None };
    let stranger = Client { channel: connect(&extension, &of("stranger"), "localhost").await?, token: None };
    let anonymous = Client { channel: connect(&extension, &certificates, "localhost").await?, token: None };
    // A new grid admits only the certificate of `afdg tls init`.
    refused("a new grid's client", acme.call(OWN, "Add").await, Reason::AccessDenied)?;
    let administrator = Client { channel: connect(&extension, &admin, "localhost").await?, token: None };
    administrator.call(OWN, "Add").await?;
    administrator.call(OTHER, "Add").await?;

    let why = ["--reason", "test"];
    let rules: [&[&str]; 3] = [
        &["cert:acme", "call", "counter.v1.Counter/acme-*"],
        &["token:report", "call", "counter.v1.Counter/*", "--method", "Get", "--per-second", "1000"],
        &["token:report", "observe"],
    ];
    for rule in rules {
        let line = [&["rule", "add"], rule, &why].concat();
        let (done, told) = run(&mut grid, &admin, &line).await?;
        ensure!(done, "{line:?}: {told}");
    }
    // Every extension learns of the rules within seconds.
    while acme.call(OWN, "Get").await.is_err() {
        sleep(Duration::from_millis(20)).await;
    }

    topics_and_groups_need_rules(&mut grid, &admin, &of("acme")).await?;

    // Commands that generate load identify themselves too.
    let load: [&[&str]; 2] = [
        &["demo", "--customers", "10", "--purchases", "30"],
        &[
            "bench",
            "--workload",
            "read",
            "--transport",
            "unary",
            "--in-flight",
            "4",
            "--agents",
            "10",
            "--seconds",
            "1",
        ],
    ];
    for line in load {
        let (done, told) = run(&mut grid, &admin, line).await?;
        ensure!(done, "{line:?}: {told}");
    }

    refuse_everything("a stranger", &stranger, Reason::AccessDenied).await?;
    refuse_everything("nobody", &anonymous, Reason::NotAuthenticated).await?;
    // An extension that does not know the newest rules may pass on a change of a former administrator.
    let catalog =
        connect(&listen(&grid, "catalog-1")?, &certificates.join("extension"), CATALOG_NAME).await?;
    let rule = Rule { who: "cert:bob".to_owned(), allows: Permission::Administer.into(), ..Rule::default() };
    let [actor, reason, identity] = ["bob", "test", "cert:bob"].map(str::to_owned);
    let request = ChangeRulesRequest { change: Some(Change::Add(rule)), actor, reason, identity };
    let changed = ClusterClient::new(with_token(catalog)).change_rules(request).await;
    refused("a former administrator's rule", changed, Reason::AccessDenied)?;

    keep_to_its_keys(&acme).await?;
    check_tokens(&anonymous).await?;
    the_rust_client_identifies_itself(&extension, &certificates).await?;

    let rotation = tokio::spawn(rotate_token(anonymous.clone(), certificates.join("tokens")));

    // All certificates of a client are revoked, also replaced ones.
    let folder = certificates.display().to_string();
    let mut pipe = acme.grid().pipe(futures::stream::pending()).await?.into_inner();
    let lost = connect_options(&extension, &of("acme"), "localhost")?;
    grid.run_to_end(&["tls", "client", &folder, "acme"], LIMIT).await?;
    let (status, told) = grid.run_to_end(&["tls", "revoke", &folder, "acme"], LIMIT).await?;
    ensure!(status.success(), "{told}");
    let give_up = Instant::now() + LIMIT;
    while let Ok(channel) = lost.connect().await
        && (Client { channel, token: None }).call(OWN, "Get").await.is_ok()
    {
        ensure!(Instant::now() < give_up, "a revoked certificate is still accepted");
        sleep(Duration::from_millis(200)).await;
    }

    while acme.call(OWN, "Get").await.is_ok() {
        ensure!(Instant::now() < give_up, "a connection outlives its revoked certificate");
        sleep(Duration::from_millis(200)).await;
    }
    // The last connection above may have been closed after its handshake. This one fails within it.
    if let Ok(channel) = lost.connect().await {
        ensure!(
            Client { channel, token: None }.call(OWN, "Get").await.is_err(),
            "a revoked certificate works again"
        );
    }
    refused("an open stream", pipe.message().await, Reason::Draining)?;
    rotation.await??;

    // Changes are recorded under the verified identity, whatever actor the caller gives.
    let (done, told) =
        run(&mut grid, &admin, &["rule", "remove", "4", why[0], why[1], "--actor", "someone"]).await?;
    ensure!(done, "{told}");
    let (_, told) = run(&mut grid, &admin, &["audit", "list", "-o", "json"]).await?;
    ensure!(told.contains("cert:admin") && !told.contains("someone"), "{told}");
    let (done, told) = run(&mut grid, &admin, &["rule", "remove", "1", why[0], why[1]]).await?;
    ensure!(!done && told.contains("lock you out"), "{told}");
    ensure!(grid.log("extension-1").contains("a request was refused"), "refusals are not logged");
    // There are metrics of errors only after an error.
    run(&mut grid, &admin, &["call", "bank.v1.Account/poor", "Withdraw", r#"{"cents":5}"#]).await?;
    let probe = &started.probes["extension-1"];
    for (reason, at_least) in [("ACCESS_DENIED", 19), ("NOT_AUTHENTICATED", 17), ("TLS_HANDSHAKE", 1)] {
        metrics::check_refusals(probe, reason, at_least).await?;
    }
    // A scrape can lack the metrics that are measured in the background or with a timeout, such as a group's lag.
    eventually(async || metrics::check(started.probes.values()).await).await?;
    grid.finish()
}

async fn refuse_everything(who: &str, client: &Client, denied: Reason) -> Result<()> {
    let what = |what: &str| format!("{who}: {what}");
    refused(&what("call"), client.call(OWN, "Get").await, denied)?;
    refused(&what("unknown type"), client.call("x.Y/z", "Get").await, denied)?;
    refused(&what("unknown method"), client.call(OWN, "Nothing").await, denied)?;
    let send = SendRequest { agent: OWN.to_owned(), method: "Add".to_owned(), ..SendRequest::default() };
    refused(&what("send"), client.grid().send(client.request(send)).await, denied)?;
    let message = Some(attach_request::Message::IdempotencyKey("1".to_owned()));
    let attach = AttachRequest { agent: OWN.to_owned(), message, ..AttachRequest::default() };
    refused(&what("attach"), client.grid().attach(client.request(attach)).await, denied)?;
    let message = Some(attach_request::Message::MessageId("0190a5e0-0000-7000-8000-000000000000".to_owned()));
    let attach = AttachRequest { message, ..AttachRequest::default() };
    refused(&what("attach by id"), client.grid().attach(client.request(attach)).await, denied)?;
    let scatter = ScatterRequest {
        r#type: "counter.v1.Counter".to_owned(),
        method: "Get".to_owned(),
        ..Default::default()
    };
    refused(&what("scatter"), client.grid().scatter(client.request(scatter)).await, denied)?;

    let inspect = InspectAgentRequest { agent: OWN.to_owned(), ..Default::default() };
    refused(&what("inspect"), client.agents().inspect_agent(client.request(inspect)).await, denied)?;
    refused(&what("nodes"), client.cluster().list_nodes(client.request(ListNodesRequest {})).await, denied)?;
    let audit = ListAuditRequest { limit: 5, ..Default::default() };
    refused(&what("audit log"), client.cluster().list_audit(client.request(audit)).await, denied)?;
    let set =
        SetSettingsRequest { actor: "cert:admin".to_owned(), reason: "x".to_owned(), ..Default::default() };
    refused(&what("settings"), client.cluster().set_settings(client.request(set)).await, denied)?;

    let types = client.cluster().list_types(client.request(ListTypesRequest::default())).await?.into_inner();
    let list = ListAgentsRequest { page_size: 1, ..ListAgentsRequest::default() };
    refused(&what("agents"), client.agents().list_agents(client.request(list)).await, denied)?;
    let rules = client.cluster().list_rules(client.request(ListRulesRequest {})).await?.into_inner();
    ensure!(types.types.is_empty() && rules.rules.is_empty(), "{who} sees names");
    Ok(())
}

/// A tenant reaches its own keys only.
async fn keep_to_its_keys(acme: &Client) -> Result<()> {
    acme.call(OWN, "Get").await?;
    for agent in [OTHER, "counter.v1.Counter/acme", "counter.v1.Counter/ACME-1", "bank.v1.Account/acme-1"] {
        let Err(status) = acme.call(agent, "Get").await else { anyhow::bail!("{agent} was called") };
        ensure!(status.code() == tonic::Code::PermissionDenied, "{agent}: {status}");
    }
    let scatter = |key_prefix: &str| ScatterRequest {
        r#type: "counter.v1.Counter".to_owned(),
        key_prefix: key_prefix.to_owned(),
        method: "Get".to_owned(),
        ..ScatterRequest::default()
    };
    acme.grid().scatter(acme.request(scatter("acme-"))).await?;
    ensure!(
        acme.grid().scatter(acme.request(scatter("acme"))).await.is_err(),
        "the prefix is shorter than the tenant's"
    );
    let agents =
        acme.agents().list_agents(acme.request(ListAgentsRequest::default())).await?.into_inner().agents;
    ensure!(agents.iter().all(|agent| agent.contains("/acme-")), "{agents:?}");
    let list = ListAgentsRequest { page_size: 1, ..ListAgentsRequest::default() };
    let page = acme.agents().list_agents(acme.request(list)).await?.into_inner();
    let name: String = "counter".bytes().map(|byte| format!("{byte:02x}")).collect();
    ensure!(!page.next_page_token.is_empty() && !page.next_page_token.contains(&name), "{page:?}");
    let history = |agent: &str| acme.request(ListHistoryRequest { agent: agent.to_owned() });
    let messages = acme.agents().list_history(history(OWN)).await?.into_inner().messages;
    ensure!(
        messages.iter().all(|message| message.message_id.is_empty() && message.response.is_none()),
        "{messages:?}"
    );
    for error in [
        acme.agents().list_history(history(OTHER)).await.err(),
        acme.agents().get_activity(acme.request(GetActivityRequest::default())).await.err(),
        acme.agents().search_agents(acme.request(SearchAgentsRequest::default())).await.err(),
    ] {
        ensure!(
            error.as_ref().is_some_and(|status| status.code() == tonic::Code::PermissionDenied),
            "{error:?}"
        );
    }
    // The id of another agent's message, by way of an agent in the same slot.
    let other = AgentRef::new("counter.v1.Counter", "evil-1")?;
    let id = MessageId::from_idempotency_key(&other, "order-17").to_string();
    let message = Some(attach_request::Message::MessageId(id));
    let agent = "counter.v1.Counter/acme-{evil-1}".to_owned();
    let attach = AttachRequest { agent, message, ..AttachRequest::default() };
    let attached = acme.grid().attach(acme.request(attach)).await;
    ensure!(attached.is_err_and(|status| status.code() == tonic::Code::PermissionDenied), "it was attached");
    let types =
        acme.cluster().list_types(acme.request(ListTypesRequest::default())).await?.into_inner().types;
    let names: Vec<_> = types.iter().map(|found| found.name.as_str()).collect();
    ensure!(names == ["counter.v1.Counter"], "{names:?}");
    Ok(())
}

async fn check_tokens(anonymous: &Client) -> Result<()> {
    let with = |token: &str| Client { token: Some(token.to_owned()), ..anonymous.clone() };
    for token in ["first", "second"] {
        with(token).call(OTHER, "Get").await?;
        with(token).cluster().list_nodes(with(token).request(ListNodesRequest {})).await?;
        let Err(status) = with(token).call(OTHER, "Add").await else { anyhow::bail!("a report may write") };
        ensure!(status.code() == tonic::Code::PermissionDenied, "{status}");
    }
    for token in ["third", "", "a.b.c", &"x".repeat(4_000)] {
        refused("a wrong token", with(token).call(OWN, "Get").await, Reason::NotAuthenticated)?;
    }
    Ok(())
}

async fn the_rust_client_identifies_itself(extension: &str, certificates: &Path) -> Result<()> {
    let with = |folder: &str| afdg_client::Client::builder([extension]).tls(certificates.join(folder));
    let get = |key| CounterCalls::get(key, GetRequest::default());
    let (by_certificate, by_token) = (with("clients/acme").build()?, with(".").token("first").build()?);
    ensure!(by_certificate.call(get("acme-1")).await?.value > 0);
    ensure!(by_token.call(get("evil-1")).await?.value == 1);
    for (client, reason) in [
        (by_certificate, "ACCESS_DENIED"),
        (with(".").build()?, "NOT_AUTHENTICATED"),
        (with(".").token("third").build()?, "NOT_AUTHENTICATED"),
    ] {
        let result = client.call(get("evil-1")).await;
        ensure!(result.as_ref().is_err_and(|error| error.reason() == reason), "{result:?}");
    }
    Ok(())
}

/// Removes the token `first` and adds `next`, while a client calls with `second`.
async fn rotate_token(anonymous: Client, file: PathBuf) -> Result<()> {
    let with = |token: &str| Client { token: Some(token.to_owned()), ..anonymous.clone() };
    let new = file.with_extension("new");
    std::fs::write(
        &new,
        ["second", "next"].map(|token| afdg_extension::token_line("report", token)).join("\n"),
    )?;
    std::fs::rename(new, file)?;
    let give_up = Instant::now() + LIMIT;
    while with("first").call(OTHER, "Get").await.is_ok() {
        ensure!(Instant::now() < give_up, "a removed token is still accepted");
        with("second").call(OTHER, "Get").await?;
        // Stays below the quota.
        sleep(Duration::from_millis(5)).await;
    }
    Ok(with("next").call(OTHER, "Get").await?)
}

async fn topics_and_groups_need_rules(grid: &mut Processes, admin: &Path, acme: &Path) -> Result<()> {
    const DENIED: &str = "ACCESS_DENIED";
    for (who, line, expected) in [
        (admin, "rule add cert:acme publish in* --reason test", "in*"),
        (admin, "rule add cert:acme read inout --reason test", "inout"),
        (admin, "rule add cert:acme join own --reason test", "own"),
        // Returns once the extension has the topic, and so the rules before it.
        (admin, "topic create hidden", "hidden"),
        (acme, "topic list", "no topics"),
        (acme, "topic describe hidden", DENIED),
        (acme, "topic describe missing", DENIED),
        (acme, "topic create in", DENIED),
        (admin, "rule add cert:acme read out --reason test", "out"),
        (admin, "topic create in", "in"),
        (admin, "topic create out", "out"),
        (admin, "topic create inout", "inout"),
        (acme, "topic read in", DENIED),
        (acme, "topic publish out x", DENIED),
        (acme, "topic publish inout paid", "published"),
        (acme, "topic read inout --group other", DENIED),
        (acme, "topic read inout --group own", "paid"),
        (acme, "group describe own", "inout"),
        (acme, "group describe other", DENIED),
        (acme, "group pause own --reason test", DENIED),
        (acme, "group seek own inout --to end --reason test", DENIED),
        (admin, "group seek other out --to end --reason test", "PARTITION"),
        (acme, "group list out", "none found"),
        (admin, "group seek own hidden --to end --reason test", "PARTITION"),
        (acme, "group list hidden", "none found"),
        (acme, "topic delete inout --reason test", DENIED),
        (acme, "topic read counter.v1.Counter/evil-1 --entity value", DENIED),
    ] {
        let (done, told) = run(grid, who, &Vec::from_iter(line.split(' '))).await?;
        ensure!(done == (expected != DENIED) && told.contains(expected), "{line}: {told}");
    }
    Ok(())
}
