//! The questions about an app to the live nodes, and to the leaders of regions.

use super::{AppRequest, invalid};
use crate::admin::region_questions::region_deadline;
use afdg_proto::{
    pb::{
        admin::{Platform, ReleaseOnNode, release_on_node::State},
        internal::{
            AdmitReleaseRequest, AdmitReleaseResponse, CheckReleaseRequest, CheckReleaseResponse,
            CountWaitingRequest, GetReleasesRequest,
        },
    },
    shifts::slots_to_wire,
};
use afdg_region_client::RegionClient;
use afdg_router::{ask_slots, grid_error};
use afdg_types::{CallError, GridError, NodeId, Reason, RegionId, SlotSet, apps::App};
use futures::{StreamExt, future::join_all};
use std::{
    collections::{BTreeMap, BTreeSet},
    time::Duration,
};
use tokio::time::Instant;

/// A node, and its answer unless it is not live.
struct Asked<T> {
    id: NodeId,
    name: String,
    answer: Option<Result<T, GridError>>,
}

/// The states of an app's releases on all nodes, by the releases' ids.
pub(super) struct States(Vec<Asked<BTreeMap<u64, ReleaseOnNode>>>);

impl States {
    /// A live node that has not answered counts as loading.
    pub fn of(&self, release: u64) -> Vec<ReleaseOnNode> {
        self.0.iter().map(|node| Self::on(node, release)).collect()
    }

    /// Returns the nodes on which the release runs.
    pub fn running(&self, release: u64) -> Vec<NodeId> {
        self.0
            .iter()
            .filter(|node| Self::on(node, release).state() == State::Running)
            .map(|node| node.id)
            .collect()
    }

    fn on(node: &Asked<BTreeMap<u64, ReleaseOnNode>>, release: u64) -> ReleaseOnNode {
        let with =
            |state: State, problem| ReleaseOnNode { node: node.name.clone(), state: state.into(), problem };
        match node.answer.as_ref().map(|answer| answer.as_ref().map(|releases| releases.get(&release))) {
            None => with(State::Unspecified, String::new()),
            Some(Ok(Some(known))) => with(known.state(), known.problem.clone()),
            Some(Ok(None)) => with(State::Loading, String::new()),
            Some(Err(error)) => with(State::Loading, format!("the node does not answer: {}", error.message)),
        }
    }
}

impl AppRequest<'_> {
    pub(super) async fn platform(&self) -> Result<Platform, GridError> {
        let answers = self.admit(AdmitReleaseRequest::default(), false).await?;
        let mut platforms =
            answers.into_iter().map(|(name, answer)| (name, answer.platform.unwrap_or_default()));
        let (first, mut common) = platforms.next().unwrap_or_default();
        for (name, mut other) in platforms {
            // Packages that are built for the oldest C library also run on the newer ones.
            let numbers =
                |version: &str| Vec::from_iter(version.split('.').map(|part| part.parse::<u32>().ok()));
            if numbers(&other.libc_version) < numbers(&common.libc_version) {
                common.libc_version.clone_from(&other.libc_version);
            }
            other.libc_version.clone_from(&common.libc_version);
            if other != common {
                let shown = |one: &Platform| {
                    let Platform { system, processor, libc, python, node, .. } = one;
                    format!("{system} on {processor} with {libc}, Python '{python}' and Node '{node}'")
                };
                let (own, other) = (shown(&common), shown(&other));
                return Err(invalid(format!(
                    "the nodes have different platforms: {first} has {own}, and {name} has {other}"
                )));
            }
        }
        Ok(common)
    }

    /// Returns at least one node that accepts the request, with its answer. A silent node has its say when it loads the release.
    pub(super) async fn admit(
        &self,
        request: AdmitReleaseRequest,
        ignores_refusals: bool,
    ) -> Result<Vec<(String, AdmitReleaseResponse)>, GridError> {
        let request = &request;
        let asked = self.ask_live(async |node, time| node.admit_release(request.clone(), time).await).await;
        let (mut accepted, mut refusals) = (Vec::new(), BTreeMap::<String, Vec<String>>::new());
        for Asked { name, answer, .. } in asked {
            match answer {
                Some(Ok(answer)) => accepted.push((name, answer)),
                Some(Err(error)) if error.reason == Reason::InvalidRequest => {
                    refusals.entry(error.message).or_default().push(name)
                }
                Some(Err(_)) | None => {}
            }
        }
        match refusals.pop_first() {
            Some((why, names)) if !ignores_refusals || accepted.is_empty() => {
                Err(invalid(format!("{}: {why}", names.join(", "))))
            }
            None if accepted.is_empty() => Err(GridError::new(Reason::NotReady, "no region node answers")),
            _ => Ok(accepted),
        }
    }

    /// Each node first waits briefly for the apps of `revision`, and then for the release with the id `awaited`.
    pub(super) async fn states(&self, revision: u64, awaited: u64) -> States {
        let request = &GetReleasesRequest { app: self.app.clone(), revision, awaited };
        States(
            self.ask_live(async |node, time| Ok(node.get_releases(request.clone(), time).await?.releases))
                .await,
        )
    }

    /// Lets any of the nodes run a check.
    pub(super) async fn check(
        &self,
        nodes: &[NodeId],
        request: CheckReleaseRequest,
    ) -> Result<CheckReleaseResponse, GridError> {
        let Some(node) = nodes.get(self.router.random_u64() as usize % nodes.len().max(1)) else {
            return Err(invalid(format!(
                "the current release runs on no node; see 'afdg app releases {}'",
                self.app
            )));
        };
        self.router.node(*node)?.check_release(request, self.time_left()).await.map_err(grid_error)
    }

    /// Returns the number of waiting messages of each kept release that has some.
    pub(super) async fn waiting(
        &self,
        app: &App,
        revision: u64,
        until: Instant,
    ) -> Result<BTreeMap<u32, u64>, GridError> {
        let types = app.releases.values().flat_map(|release| &release.types).cloned().collect();
        let mut counts = self.count(types, revision, until).await?;
        counts.retain(|number, _| app.releases.contains_key(number));
        Ok(counts)
    }

    /// Counts the waiting messages of the types by version. Success also proves that all leaders follow the apps of `revision`.
    pub(super) async fn count(
        &self,
        types: BTreeSet<String>,
        revision: u64,
        until: Instant,
    ) -> Result<BTreeMap<u32, u64>, GridError> {
        let types = &Vec::from_iter(types);
        let ask = move |node: RegionClient, time, region: RegionId, slots: SlotSet| async move {
            let request = CountWaitingRequest {
                region: region.0,
                types: types.clone(),
                revision,
                slots: slots_to_wire(&slots),
            };
            node.count_waiting(request, time).await
        };
        let mut counts = BTreeMap::new();
        let mut parts = ask_slots(self.router, &SlotSet::all(), move || region_deadline(until), &ask);
        while let Some(part) = parts.next().await {
            let (_, counted) = part.answer.map_err(grid_error)?;
            counted
                .messages
                .into_iter()
                .for_each(|(version, count)| *counts.entry(version).or_default() += count);
        }
        Ok(counts)
    }

    /// Returns all nodes, sorted by name.
    async fn ask_live<T, F>(&self, ask: impl Fn(RegionClient, Duration) -> F) -> Vec<Asked<T>>
    where
        F: Future<Output = Result<T, CallError>>,
    {
        let (routes, ask) = (self.router.routes(), &ask);
        let time = region_deadline(self.until).saturating_duration_since(Instant::now());
        let asking = routes.nodes.iter().map(|(id, node)| (*id, node.name.clone(), node.live)).map(
            |(id, name, is_live)| async move {
                let answer = match self.router.node(id) {
                    _ if !is_live => None,
                    Ok(client) => Some(ask(client, time).await.map_err(grid_error)),
                    Err(error) => Some(Err(error)),
                };
                Asked { id, name, answer }
            },
        );
        let mut all = join_all(Vec::from_iter(asking)).await;
        all.sort_by(|one, other| one.name.cmp(&other.name));
        all
    }
}
