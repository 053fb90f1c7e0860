//! Rebuilds a lost catalog from the copies that region nodes have stored. See docs/internals/adr/0038-repairs.md.
//!
//! The leader uses the newest copy. A node that was down has an old one, so all nodes that are live or have replicas
//! have to answer, unless the operator has declared them lost.

use crate::{config::RebuildConfig, copy, log::CatalogLog};
use afdg_catalog_machine::{CatalogState, Command, NodeState, Outcome, Rebuild};
use afdg_proto::{
    pb::internal::{ReadCopyRequest, ReadCopyResponse, catalog_copies_client::CatalogCopiesClient},
    peer_auth::{PeerToken, ShowToken},
};
use afdg_runtime::{World, channel_to};
use afdg_types::{
    NodeId, Role,
    limits::{FORMAT_VERSION, FRAME_BYTES_MAX},
};
use futures::{StreamExt, stream};
use std::{collections::BTreeSet, convert::Infallible, sync::Arc, time::Duration};
use tokio::{
    sync::watch,
    time::{sleep, timeout},
};
use tonic::service::interceptor::InterceptedService;

const ATTEMPT_EVERY: Duration = Duration::from_millis(500);
const CONNECT_TIMEOUT: Duration = Duration::from_secs(1);
/// Timeout for reading one copy, and for committing it.
const COPY_TIMEOUT: Duration = Duration::from_secs(10);
/// Number of copies that are read at the same time.
const READS_AT_ONCE: usize = 16;

pub(crate) struct Rebuilder {
    pub(crate) config: RebuildConfig,
    pub(crate) log: Arc<dyn CatalogLog>,
    pub(crate) world: World,
    pub(crate) token: PeerToken,
}

/// The answers of one attempt.
#[derive(Default)]
struct Copies {
    newest: Option<CatalogState>,
    answered: BTreeSet<NodeId>,
    /// The addresses that gave no usable copy, each with the reason.
    problems: Vec<String>,
}

impl Rebuilder {
    /// Returns when the catalog has a cluster, or has stopped.
    pub(crate) async fn run(self, mut state: watch::Receiver<Arc<CatalogState>>) {
        let formed = async move { state.wait_for(|state| state.cluster.is_some()).await.is_ok() };
        tokio::select! {
            biased;
            is_formed = formed => if is_formed {
                tracing::warn!("the catalog has its data, so the setting 'rebuild' can be removed");
            },
            never = self.repeat() => match never {},
        }
    }

    async fn repeat(&self) -> Infallible {
        let mut told = String::new();
        loop {
            sleep(ATTEMPT_EVERY).await;
            let leads = self.log.lead().borrow().is_mine;
            if leads
                && let Err(why) = self.attempt().await
                && why != told
            {
                afdg_types::sometimes!("catalog: a rebuild has to wait");
                tracing::warn!("the catalog can't be rebuilt yet: {why}");
                told = why;
            }
        }
    }

    async fn attempt(&self) -> Result<(), String> {
        let state = self.collect().await?.into_complete(&self.config.lost_nodes)?;
        // Also in the log, because a mistyped administrator can't read the audit log.
        for (number, rule) in state.rules.iter() {
            tracing::info!(number, %rule, is_kept = self.config.keep_rules, "the lost catalog had an access rule");
        }
        let command = Command::Rebuild(Rebuild {
            copy: state.to_copy().map_err(|error| error.to_string())?,
            admin: self.config.admin.clone(),
            keep_rules: self.config.keep_rules,
            at_ms: self.world.clock.now_ms(),
        });
        let bytes = command.encode().map_err(|error| error.to_string())?;
        match timeout(COPY_TIMEOUT, self.log.write(bytes)).await {
            Ok(Ok(Outcome::Done(_))) => Ok(()),
            Ok(Ok(Outcome::Refused(refusal))) => Err(refusal.to_string()),
            Ok(Err(error)) => Err(error.to_string()),
            Err(_) => Err("a majority of the catalog servers does not respond".to_owned()),
        }
    }

    /// Asks the configured nodes, and then all nodes that the newest copy names.
    async fn collect(&self) -> Result<Copies, String> {
        let (mut copies, mut asked) = (Copies::default(), BTreeSet::new());
        let mut addresses = self.config.nodes.clone();
        while !addresses.is_empty() {
            asked.extend(addresses.iter().cloned());
            let reads =
                stream::iter(addresses).map(|address| async move { (self.read(&address).await, address) });
            let mut reads = reads.buffered(READS_AT_ONCE);
            while let Some((answer, address)) = reads.next().await {
                copies.add(&address, answer)?;
            }
            let known = copies.newest.iter().flat_map(|state| state.nodes.values());
            addresses =
                known.map(|node| node.address.clone()).filter(|address| !asked.contains(address)).collect();
        }
        Ok(copies)
    }

    async fn read(&self, address: &str) -> Result<ReadCopyResponse, String> {
        let channel = channel_to(&self.world.net, Role::RegionNode, address, CONNECT_TIMEOUT)
            .map_err(|error| error.to_string())?;
        let channel = InterceptedService::new(channel, ShowToken(self.token.clone()));
        let mut client = CatalogCopiesClient::new(channel).max_decoding_message_size(FRAME_BYTES_MAX);
        match timeout(COPY_TIMEOUT, client.read_copy(ReadCopyRequest::default())).await {
            Ok(Ok(response)) => Ok(response.into_inner()),
            Ok(Err(status)) => Err(format!("{:?}: {}", status.code(), status.message())),
            Err(_) => Err("no answer".to_owned()),
        }
    }
}

impl Copies {
    /// Adds the answer from `address`. Fails if its copy is of another cluster than the earlier ones.
    fn add(&mut self, address: &str, answer: Result<ReadCopyResponse, String>) -> Result<(), String> {
        let decoded = answer.and_then(|answer| {
            Ok((NodeId(answer.node), copy::decode(&answer.copy).map_err(|error| error.0)?))
        });
        let (node, state) = match decoded {
            Ok(decoded) => decoded,
            Err(why) => {
                self.problems.push(format!("{address}: {why}"));
                return Ok(());
            }
        };
        let id = |state: &CatalogState| state.cluster.as_ref().map(|cluster| cluster.id.clone());
        if self.newest.as_ref().is_some_and(|newest| id(newest) != id(&state)) {
            return Err(format!("the node at {address} belongs to another cluster than the other nodes"));
        }
        self.answered.insert(node);
        if self.newest.as_ref().is_none_or(|newest| newest.epoch < state.epoch) {
            self.newest = Some(state);
        }
        Ok(())
    }

    /// Returns the newest copy, unless a node that is not among the `lost` ones may have a newer one.
    fn into_complete(self, lost: &[String]) -> Result<CatalogState, String> {
        let problems = self.problems.join("; ");
        let state =
            self.newest.ok_or_else(|| format!("no node in 'rebuild.nodes' has sent a copy ({problems})"))?;
        if state.format_version() > FORMAT_VERSION {
            return Err(format!(
                "the cluster has format version {}: start a newer program",
                state.format_version()
            ));
        }
        let silent = state.nodes.iter().filter(|(id, node)| {
            let is_needed = node.state == NodeState::Live || state.has_replicas(**id);
            is_needed
                && node.replaced_by.is_none()
                && !self.answered.contains(*id)
                && !lost.contains(&node.name)
        });
        let silent: Vec<&str> = silent.map(|(_, node)| node.name.as_str()).collect();
        if silent.is_empty() {
            return Ok(state);
        }
        Err(format!(
            "waiting for the copies of {}. Start these nodes, add their new addresses to 'rebuild.nodes', or name them \
             in 'rebuild.lost_nodes' ({problems})",
            silent.join(", ")
        ))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use afdg_catalog_machine::{Cluster, Node};
    use afdg_types::{ClusterId, Epoch};

    /// Returns the answer of a node whose copy lists the live nodes 1 to `nodes`.
    fn answer(node: u64, cluster: &str, epoch: u64, nodes: u64) -> Result<ReadCopyResponse, String> {
        let id = ClusterId(cluster.to_owned());
        let cluster = Cluster { id, format_version: 1, regions_wanted: 1, replicas_wanted: 1, formed_ms: 0 };
        let live = |id: u64| Node {
            name: format!("n{id}"),
            incarnation: format!("i{id}"),
            address: format!("n{id}:1"),
            zone: String::new(),
            state: NodeState::Live,
            registered_ms: 0,
            changed_ms: 0,
            types: BTreeSet::new(),
            format_version: 1,
            replaced_by: None,
        };
        let state = CatalogState {
            cluster: Some(cluster),
            epoch: Epoch(epoch),
            nodes: (1..=nodes).map(|id| (NodeId(id), live(id))).collect(),
            node_id_last: nodes,
            ..CatalogState::default()
        };
        Ok(ReadCopyResponse { copy: copy::encode(&state).unwrap(), epoch: 0, node })
    }

    fn choose(answers: Vec<Result<ReadCopyResponse, String>>, lost: &[&str]) -> Result<u64, String> {
        let mut copies = Copies::default();
        answers.into_iter().try_for_each(|answer| copies.add("n:1", answer))?;
        let lost: Vec<_> = lost.iter().map(|name| (*name).to_owned()).collect();
        copies.into_complete(&lost).map(|state| state.epoch.0)
    }

    #[test]
    fn the_newest_copy_is_used_once_all_its_live_nodes_have_answered_or_are_lost() {
        let two = || vec![answer(1, "c", 5, 2), answer(2, "c", 9, 3)];
        assert!(choose(two(), &[]).unwrap_err().starts_with("waiting for the copies of n3."));
        assert_eq!(choose(two(), &["n3"]), Ok(9));
        assert_eq!(choose([two(), vec![answer(3, "c", 7, 3)]].concat(), &[]), Ok(9));
    }

    #[test]
    fn missing_copies_and_those_of_other_clusters_are_reported() {
        let empty = || Ok(ReadCopyResponse { node: 2, ..ReadCopyResponse::default() });
        assert!(choose(vec![empty()], &[]).unwrap_err().contains("missing or damaged"));
        assert!(choose(vec![answer(1, "c", 5, 2), empty()], &[]).unwrap_err().contains("copies of n2"));
        let mixed = vec![answer(1, "c", 5, 1), answer(1, "d", 9, 1)];
        assert!(choose(mixed, &[]).unwrap_err().contains("another cluster"));
    }
}
