//! Names for completion. The name of an argument's value, such as `NODE`, decides which are offered.

use super::position::Position;
use crate::{
    admin::{group, index, limit, topology},
    arguments::{EndpointArgs, IdentityArgs},
    call::fetch_types,
    client::Client,
    context::Contexts,
    environment, topic,
};
use afdg_client::internal::Pages;
use afdg_proto::pb::admin::{ListAgentsRequest, ListMessagesRequest};
use afdg_types::{ClusterSetting, TypeLimit, limits::LIST_AGENTS_MAX};
use std::{path::PathBuf, time::Duration};

/// The shell is blocked while the grid is asked.
const TIMEOUT: Duration = Duration::from_millis(1_500);
/// Bounds the load that a key press causes.
const AGENT_PAGES_MAX: usize = 10;

/// Returns the names that were found in time. Errors are not shown, because they would garble the line.
pub async fn at(position: &Position<'_>) -> Vec<String> {
    let mut names = Vec::new();
    let _ = tokio::time::timeout(TIMEOUT, collect(position, &mut names)).await;
    names
}

async fn collect(position: &Position<'_>, names: &mut Vec<String>) -> anyhow::Result<()> {
    let endpoint = EndpointArgs {
        endpoint: position.flag("endpoint"),
        context: position.flag("context"),
        identity: IdentityArgs { tls: position.flag("tls").map(expand_home), token: position.flag("token") },
    };
    let client = || Client::connect(&endpoint);
    let types = || async { fetch_types(&client().await?).await };
    match position.value_name().unwrap_or_default() {
        "CONTEXT" => names.extend(Contexts::load()?.by_name.into_keys()),
        "NAME=VALUE" => names.extend(ClusterSetting::ALL.map(|setting| format!("{}=", setting.name()))),
        "LIMIT=VALUE" => names.extend(TypeLimit::ALL.map(|limit| format!("{}=", limit.name()))),
        "NODE" => names.extend(topology::nodes(&client().await?).await?.into_iter().map(|node| node.name)),
        "REGION" => names
            .extend(topology::regions(&client().await?).await?.iter().map(|region| region.id.to_string())),
        "TYPE" => names.extend(types().await?.all().iter().map(|known| known.name.clone())),
        "APP" => names.extend(crate::app::fetch(&client().await?, "").await?.into_iter().map(|app| app.name)),
        "TOPIC" => names.extend(topic::fetch(&client().await?).await?.into_iter().map(|topic| topic.name)),
        "GROUP" => names.extend(
            group::fetch(&client().await?, String::new()).await?.items.into_iter().map(|group| group.name),
        ),
        "LIMIT" if position.group() == Some("limit") => {
            names.extend(limit::fetch(&client().await?).await?.items.into_iter().map(|limit| limit.name));
        }
        "ENTITY[.field]" => {
            let indexes = index::fetch(&client().await?, position.agent_type().unwrap_or_default()).await?;
            names.extend(indexes.into_iter().map(|index| index.path));
        }
        "ID" if position.group() == Some("message") => {
            let agent = position.flag("agent").unwrap_or_default();
            let request = ListMessagesRequest { agent, ..Default::default() };
            let page = client().await?.messages().list_messages(request).await?.into_inner();
            names.extend(page.messages.into_iter().map(|message| message.message_id));
        }
        "POSITION" => names.extend(["beginning", "end"].map(str::to_owned)),
        "METHOD" => {
            for known in types().await?.all() {
                if position.agent_type().is_none_or(|given| given == known.name) {
                    names.extend(known.methods.iter().map(|method| method.name.clone()));
                }
            }
        }
        "TYPE/METHOD" => {
            for known in types().await?.all() {
                names.extend(known.methods.iter().map(|method| format!("{}/{}", known.name, method.name)));
            }
        }
        "TYPE/KEY" | "TYPE/KEY|ID" | "AGENT" => match position.typed.split_once('/') {
            Some((agent_type, _)) => collect_agents(&client().await?, agent_type, names).await?,
            None => names.extend(types().await?.all().iter().map(|known| format!("{}/", known.name))),
        },
        _ => {}
    }
    Ok(())
}

async fn collect_agents(client: &Client, agent_type: &str, names: &mut Vec<String>) -> anyhow::Result<()> {
    let request =
        ListAgentsRequest { r#type: agent_type.to_owned(), page_size: LIST_AGENTS_MAX, ..Default::default() };
    let mut pages = Pages::new(request);
    let fetch = async |request| client.agents().list_agents(request).await.map(tonic::Response::into_inner);
    for _ in 0..AGENT_PAGES_MAX {
        let Some(page) = pages.next(fetch).await? else { break };
        // `call` and `send` would take such a key for a pattern, and reach other agents too.
        names.extend(page.agents.into_iter().filter(|agent| !agent.ends_with('*')));
    }
    Ok(())
}

fn expand_home(path: String) -> PathBuf {
    match (path.strip_prefix("~/"), environment::read(environment::HOME)) {
        (Some(rest), Some(home)) => PathBuf::from(home).join(rest),
        _ => path.into(),
    }
}
