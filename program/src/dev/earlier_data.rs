//! Compares the program with the data of an earlier run, since the author may have edited anything in between.

use super::tell;
use afdg_agent::host::AgentHost;
use afdg_process::environment::ACCEPT_INCOMPATIBLE_TYPES;
use afdg_proto::pb::admin::{
    InspectTypeRequest, ListTypesRequest, RemoveTypeRequest, agents_client::AgentsClient,
    cluster_client::ClusterClient,
};
use afdg_region_node::type_check::{self, SCHEMAS_FILE, Schemas};
use std::{path::Path, time::Duration};
use tonic::{
    Status,
    transport::{Channel, Endpoint},
};

const REQUEST_TIMEOUT: Duration = Duration::from_secs(10);

/// Fails if the program would misread the messages that an earlier run has left in the grid's folder `data`.
pub(super) fn check_folder(data: Option<&Path>, agents: &dyn AgentHost) -> Result<(), String> {
    let content = data.and_then(|data| std::fs::read(data.join("node-1").join(SCHEMAS_FILE)).ok());
    check_schemas(&Schemas::read(&content.unwrap_or_default()), agents)
}

/// Fails if the program would misread the messages of an earlier one. For all other changes, the author gets a warning.
pub(super) fn check_schemas(earlier: &Schemas, agents: &dyn AgentHost) -> Result<(), String> {
    if std::env::var(ACCEPT_INCOMPATIBLE_TYPES).is_ok_and(|value| value == "true") {
        return Ok(());
    }
    earlier
        .check(&Schemas::of(agents))
        .map_err(|error| format!("{error}, or start again without the grid's data"))
}

/// Reconciles the grid with `agents`, and prints what the author should know.
pub(super) async fn report(endpoint: String, agents: &dyn AgentHost) {
    match reconcile(endpoint, agents).await {
        Ok(messages) => messages.iter().for_each(|message| tell(message)),
        Err(status) => tracing::warn!(error = status.message(), "stored data can't be checked"),
    }
}

/// Unregisters the types that the program no longer has, and checks a sample of the other types' data. Returns
/// messages for the author.
async fn reconcile(endpoint: String, agents: &dyn AgentHost) -> Result<Vec<String>, Status> {
    let endpoint = Endpoint::from_shared(endpoint).map_err(|error| Status::from_error(error.into()))?;
    let channel = endpoint.timeout(REQUEST_TIMEOUT).connect_lazy();
    let mut cluster = ClusterClient::new(channel.clone());
    let (hosted, mut notes, mut warnings) = (agents.types(), Vec::new(), Vec::new());
    for name in registered_types(&mut cluster).await? {
        if hosted.iter().any(|hosted| hosted.name == name) {
            let request = InspectTypeRequest { r#type: name.clone(), ..Default::default() };
            let found = AgentsClient::new(channel.clone()).inspect_type(request).await?.into_inner();
            let report =
                type_check::check_async(agents, &found.r#type.unwrap_or_default(), &found.items).await;
            warnings.extend(report.errors.iter().map(|error| format!("warning: {name}: {error}")));
        } else {
            notes.push(format!("note: the program no longer has {name}; its data is kept"));
            let (actor, reason) = ("development grid".to_owned(), "the program lacks the type".to_owned());
            cluster.remove_type(RemoveTypeRequest { r#type: name, actor, reason }).await?;
        }
    }
    if !warnings.is_empty() {
        warnings
            .push("Adapt the code to the stored data, or start again without this data folder.".to_owned());
    }
    Ok([notes, warnings].concat())
}

async fn registered_types(cluster: &mut ClusterClient<Channel>) -> Result<Vec<String>, Status> {
    let (mut names, mut page_token) = (Vec::new(), String::new());
    loop {
        let page = cluster.list_types(ListTypesRequest { page_token }).await?.into_inner();
        names.extend(page.types.into_iter().map(|registered| registered.name));
        if page.next_page_token.is_empty() {
            return Ok(names);
        }
        page_token = page.next_page_token;
    }
}
