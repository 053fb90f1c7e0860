//! Access rules for searches, bulk reads, and the administration of subscriptions and indexes.

use super::{
    api::{Api, entry, signature},
    size,
    tally::{TALLY, program},
};
use afdg_extension::token_line;
use afdg_proto::pb::{
    admin::{
        ChangeRulesRequest, CreateIndexRequest, DeleteSubscriptionRequest, DropIndexRequest,
        ListIndexesRequest, ListSubscriptionsRequest, PauseSubscriptionsRequest, ReadAgentsRequest,
        RebuildSubscriptionsRequest, Rule, SeekSubscriptionRequest, change_rules_request::Change,
        cluster_client::ClusterClient, data_client::DataClient, indexes_client::IndexesClient,
        rule::Permission, subscriptions_client::SubscriptionsClient,
    },
    v1::{FindRequest, ScatterRequest, ScatterWhereRequest, grid_client::GridClient},
};
use afdg_tests::{eventually, until};
use anyhow::{Result, ensure};
use std::collections::BTreeSet;
use tonic::{
    Code, Request, Status,
    metadata::AsciiMetadataValue,
    service::{Interceptor, interceptor::InterceptedService},
    transport::Channel,
};

const CONDITION: &str = "last.declared = 1";
/// Each identity, whose token is its name, with the requests that it may make.
const ALLOWED: [(&str, &str); 6] = [
    (
        "admin",
        "find find-prefix scatter scatter-prefix read list-subscriptions list-indexes pause seek rebuild delete create drop",
    ),
    ("observer", "find find-prefix read list-subscriptions list-indexes"),
    ("owner", "find find-prefix scatter scatter-prefix read"),
    ("tenant", "find-prefix scatter-prefix"),
    ("lister", ""),
    ("stranger", ""),
];

/// Adds a token to each request.
#[derive(Clone)]
struct Token(AsciiMetadataValue);

impl Interceptor for Token {
    fn call(&mut self, mut request: Request<()>) -> Result<Request<()>, Status> {
        request.metadata_mut().insert("authorization", self.0.clone());
        Ok(request)
    }
}

type Identified = InterceptedService<Channel, Token>;

fn identified(api: &Api, name: &str) -> Result<Identified> {
    Ok(InterceptedService::new(api.channel.clone(), Token(format!("Bearer {name}").parse()?)))
}

#[tokio::test(flavor = "multi_thread")]
async fn conditions_need_the_right_to_read_and_changes_the_right_to_administer() -> Result<()> {
    let folder = tempfile::tempdir()?;
    let tokens = folder.path().join("tokens");
    std::fs::write(&tokens, ALLOWED.map(|(name, _)| token_line(name, name)).join("\n"))?;
    let (grid, _data) = afdg_tests::grid(|options| {
        (options.agents, options.size) = (program(), size(1, 2));
        options.tokens.tokens = Some(tokens);
    })
    .await?;
    let api = Api::new(&grid.endpoint())?;
    api.publish("entries", 0, vec![entry("ann", 1), entry("abe", 2), entry("bob", 1)]).await?;
    api.until_delivered("entries").await?;
    add_rules(identified(&api, "admin")?).await?;

    for (name, expected) in ALLOWED {
        let caller = identified(&api, name)?;
        // The extension may not have the last rule yet.
        eventually(async || {
            let allowed = Box::pin(allowed_requests(&caller)).await;
            ensure!(allowed == expected, "{name} may: {allowed}");
            Ok(())
        })
        .await?;
    }
    let (owner, tenant) = (identified(&api, "owner")?, identified(&api, "tenant")?);
    assert_eq!(find(&owner, "").await?, ["ann", "bob"]);
    assert_eq!(find(&tenant, "a").await?, ["ann"]);
    assert_eq!(scatter(&owner, "").await?, ["ann", "bob"].map(|key| format!("{TALLY}/{key}")));
    assert_eq!(scatter(&tenant, "a").await?, [format!("{TALLY}/ann")]);
    assert_eq!(read_agents(&owner).await?, ["abe", "ann", "bob"]);

    // Rules apply to the publisher, not to the turns of its records.
    let admin =
        afdg_client::Client::builder([grid.endpoint()]).token("admin").allow_plaintext_token().build()?;
    Box::pin(admin.producer("entries").publish_to(0, [entry("abe", 1)])).await?;
    until("the record has taken effect", async || Ok(find(&tenant, "a").await? == ["abe", "ann"])).await?;
    grid.stop().await;
    Ok(())
}

async fn add_rules(admin: Identified) -> Result<()> {
    let rule = |name: &str, allows: Permission| Rule {
        who: format!("token:{name}"),
        allows: allows.into(),
        ..Default::default()
    };
    let call =
        |name: &str, keys: &str| Rule { agents: format!("{TALLY}/{keys}"), ..rule(name, Permission::Call) };
    let rules = [
        rule("admin", Permission::Administer),
        Rule { methods: vec!["$list".to_owned(), "Read".to_owned()], ..call("lister", "*") },
        rule("observer", Permission::Observe),
        call("owner", "*"),
        call("tenant", "a*"),
    ];
    let mut cluster = ClusterClient::new(admin);
    for added in rules {
        let (change, (actor, reason)) = (Some(Change::Add(added)), signature());
        cluster.change_rules(ChangeRulesRequest { change, actor, reason, ..Default::default() }).await?;
    }
    Ok(())
}

/// Returns the names of the requests that are not denied. The requests for changes are empty, so they change nothing.
async fn allowed_requests(caller: &Identified) -> String {
    let mut subscriptions = SubscriptionsClient::new(caller.clone());
    let mut indexes = IndexesClient::new(caller.clone());
    let mut allowed = Vec::new();
    let mut note = |name: &'static str, error: Option<Status>| {
        if error.is_none_or(|status| status.code() != Code::PermissionDenied) {
            allowed.push(name);
        }
    };
    note("find", find(caller, "").await.err());
    note("find-prefix", find(caller, "a").await.err());
    note("scatter", scatter(caller, "").await.err());
    note("scatter-prefix", scatter(caller, "a").await.err());
    note("read", read_agents(caller).await.err());
    note(
        "list-subscriptions",
        subscriptions.list_subscriptions(ListSubscriptionsRequest::default()).await.err(),
    );
    note("list-indexes", indexes.list_indexes(ListIndexesRequest::default()).await.err());
    note("pause", subscriptions.pause_subscriptions(PauseSubscriptionsRequest::default()).await.err());
    note("seek", subscriptions.seek_subscription(SeekSubscriptionRequest::default()).await.err());
    note("rebuild", subscriptions.rebuild_subscriptions(RebuildSubscriptionsRequest::default()).await.err());
    note("delete", subscriptions.delete_subscription(DeleteSubscriptionRequest::default()).await.err());
    note("create", indexes.create_index(CreateIndexRequest::default()).await.err());
    note("drop", indexes.drop_index(DropIndexRequest::default()).await.err());
    allowed.join(" ")
}

/// Returns the sorted keys of the agents that meet [`CONDITION`].
async fn find(caller: &Identified, prefix: &str) -> Result<Vec<String>, Status> {
    let (conditions, mut keys) = (vec![CONDITION.to_owned()], Vec::new());
    let mut request =
        FindRequest { r#type: TALLY.into(), conditions, key_prefix: prefix.into(), ..Default::default() };
    loop {
        let page = GridClient::new(caller.clone()).find(request.clone()).await?.into_inner();
        keys.extend(page.keys);
        if page.next_page_token.is_empty() {
            keys.sort();
            return Ok(keys);
        }
        request.page_token = page.next_page_token;
    }
}

/// Calls the agents that meet [`CONDITION`], and returns their sorted names.
async fn scatter(caller: &Identified, prefix: &str) -> Result<Vec<String>, Status> {
    let [r#type, key_prefix, method] = [TALLY, prefix, "Read"].map(str::to_owned);
    let scatter = Some(ScatterRequest { r#type, key_prefix, method, ..Default::default() });
    let request = ScatterWhereRequest { scatter, conditions: vec![CONDITION.to_owned()] };
    let mut pages = GridClient::new(caller.clone()).scatter_where(request).await?.into_inner();
    let mut agents = Vec::new();
    while let Some(page) = pages.message().await? {
        agents.extend(page.results.into_iter().map(|result| result.agent));
    }
    agents.sort();
    Ok(agents)
}

/// Returns the sorted keys of the agents that have data.
async fn read_agents(caller: &Identified) -> Result<Vec<String>, Status> {
    let (mut request, mut keys) =
        (ReadAgentsRequest { r#type: TALLY.into(), ..Default::default() }, BTreeSet::new());
    loop {
        let page = DataClient::new(caller.clone()).read_agents(request.clone()).await?.into_inner();
        keys.extend(page.parts.into_iter().map(|part| part.key));
        if page.next_page_token.is_empty() {
            return Ok(keys.into_iter().collect());
        }
        request.page_token = page.next_page_token;
    }
}
