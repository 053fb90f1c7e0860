//! Waits until a grid has the topics, subscriptions and indexes that its agent types declare.

use crate::readiness::{Wanted, limited};
use afdg_declarations::Declarations;
use afdg_proto::pb::admin::{
    AppliedRoutes, GetStatusRequest, GetStatusResponse, ListIndexesRequest, ListSubscriptionsRequest,
    ListTopicsRequest, ListTypesRequest, cluster_client::ClusterClient, indexes_client::IndexesClient,
    subscriptions_client::SubscriptionsClient, topics_client::TopicsClient,
};
use std::time::Duration;
use tokio::time::{Instant, sleep, timeout_at};
use tonic::{Code, Status, transport::Channel};

/// Declarations that take longer need an operator, for example because of a limit.
const FULFILLED_WITHIN: Duration = Duration::from_secs(15);
const PAUSE: Duration = Duration::from_millis(50);
/// Servers report their routes once a second. An older report is of a server that has stopped.
const REPORT_AGE_MS_MAX: u64 = 3_000;

/// Why a grid is not ready yet.
enum Waiting {
    For(String),
    Failed(Status),
}

impl From<Status> for Waiting {
    fn from(status: Status) -> Self {
        Self::Failed(status)
    }
}

/// Returns once the declarations are fulfilled and all servers know that. Otherwise logs a warning, because the grid has to
/// run for the commands that remove the cause.
pub(crate) async fn wait_for_declarations(channel: &Channel, wanted: Wanted) {
    let (give_up, mut epoch) = (Instant::now() + FULFILLED_WITHIN, None);
    let mut why = "the grid has not answered".to_owned();
    while let Ok(checked) = timeout_at(give_up, check(channel, wanted, &mut epoch)).await {
        why = match checked {
            Ok(()) => return,
            // Access rules from an earlier run must not keep the grid from starting.
            Err(Waiting::Failed(status))
                if matches!(status.code(), Code::PermissionDenied | Code::Unauthenticated) =>
            {
                return;
            }
            Err(Waiting::Failed(status)) => status.message().to_owned(),
            Err(Waiting::For(what)) => format!("{what} is missing"),
        };
        sleep(PAUSE).await;
    }
    tracing::warn!(why, "the grid runs without some topics, subscriptions or indexes that its types declare");
}

/// `epoch` is set to one whose routes contain all that is declared.
async fn check(channel: &Channel, wanted: Wanted, epoch: &mut Option<u64>) -> Result<(), Waiting> {
    if epoch.is_none() {
        let declared = declared(channel).await?;
        if declared.is_empty() {
            return Ok(());
        }
        check_existence(channel, &declared).await?;
    }
    let status = status(channel).await?;
    match have_routes(&status.applied_routes, *epoch.get_or_insert(status.routing_epoch), wanted) {
        true => Ok(()),
        false => Err(Waiting::For("the new routing table of a server".to_owned())),
    }
}

async fn status(channel: &Channel) -> Result<GetStatusResponse, Status> {
    Ok(ClusterClient::new(channel.clone()).get_status(limited(GetStatusRequest {})).await?.into_inner())
}

/// Returns the types that declare anything, by name.
async fn declared(channel: &Channel) -> Result<Vec<(String, Declarations)>, Status> {
    let (mut cluster, mut declared, mut page_token) =
        (ClusterClient::new(channel.clone()), Vec::new(), String::new());
    loop {
        let page = cluster.list_types(limited(ListTypesRequest { page_token })).await?.into_inner();
        for listed in page.types {
            // A region node with invalid declarations does not start.
            let found = Declarations::of(&listed.name, &listed.descriptors).unwrap_or_default();
            if !(found.topics.is_empty() && found.subscribers.is_empty() && found.indexes.is_empty()) {
                declared.push((listed.name, found));
            }
        }
        if page.next_page_token.is_empty() {
            return Ok(declared);
        }
        page_token = page.next_page_token;
    }
}

async fn check_existence(channel: &Channel, declared: &[(String, Declarations)]) -> Result<(), Waiting> {
    let mut client = TopicsClient::new(channel.clone());
    let topics = client.list_topics(limited(ListTopicsRequest {})).await?.into_inner().topics;
    let mut client = SubscriptionsClient::new(channel.clone());
    let request = limited(ListSubscriptionsRequest::default());
    let subscriptions = client.list_subscriptions(request).await?.into_inner().subscriptions;
    let mut client = IndexesClient::new(channel.clone());
    let indexes = client.list_indexes(limited(ListIndexesRequest::default())).await?.into_inner().indexes;

    let exists = |name: &str| topics.iter().any(|topic| topic.name == name);
    let mut without_topic = Vec::new();
    for (agent_type, declarations) in declared {
        if let Some(topic) = declarations.topics.iter().find(|topic| !exists(&topic.name)) {
            return Err(Waiting::For(format!("the topic {}", topic.name)));
        }
        for topic in declarations.subscribers.iter().map(|subscriber| subscriber.topic()) {
            if !exists(topic) {
                without_topic.push((agent_type, topic));
                continue;
            }
            let found =
                subscriptions.iter().find(|found| found.r#type == *agent_type && found.topic == topic);
            if found.is_none_or(|found| found.state == "waiting") {
                return Err(Waiting::For(format!("the subscription of {agent_type} to {topic}")));
            }
        }
        let created = indexes.iter().filter(|index| index.r#type == *agent_type && index.is_declared);
        if created.count() < declarations.indexes.len() {
            return Err(Waiting::For(format!("an index of {agent_type}")));
        }
    }
    for (agent_type, topic) in without_topic {
        tracing::warn!("{agent_type} subscribes to the topic '{topic}', which does not exist yet");
    }
    Ok(())
}

/// Returns `true` if all running servers have reported at least this epoch.
fn have_routes(reports: &[AppliedRoutes], epoch: u64, wanted: Wanted) -> bool {
    // A restarted server also has the last report of its earlier run.
    let is_replaced = |report: &AppliedRoutes| {
        let mut own =
            reports.iter().filter(|other| (&other.role, &other.name) == (&report.role, &report.name));
        own.any(|other| other.reported_ms_ago < report.reported_ms_ago)
    };
    let mut recent =
        reports.iter().filter(|report| report.reported_ms_ago <= REPORT_AGE_MS_MAX && !is_replaced(report));
    recent.clone().filter(|report| report.role == "region-node").count() >= wanted.nodes
        && recent.all(|report| report.epoch >= epoch)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_node_has_to_report_the_epoch_and_stopped_servers_do_not_count() {
        let report = |role: &str, epoch, reported_ms_ago| AppliedRoutes {
            role: role.to_owned(),
            epoch,
            reported_ms_ago,
            ..Default::default()
        };
        let reports = [report("region-node", 8, 0), report("extension", 7, 0), report("extension", 1, 9_000)];
        assert!(have_routes(&reports, 7, Wanted { nodes: 1 }));
        assert!(!have_routes(&reports, 8, Wanted { nodes: 1 }));
        assert!(!have_routes(&reports, 7, Wanted { nodes: 2 }));
        let restarted = [report("region-node", 1, 900), report("region-node", 8, 0)];
        assert!(have_routes(&restarted, 8, Wanted { nodes: 1 }));
        assert!(!have_routes(&restarted, 8, Wanted { nodes: 2 }));
    }
}
