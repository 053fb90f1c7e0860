//! Derives the node's [`Code`] from the routes, and runs a task for each release.

use super::{
    LayerReader,
    code::Code,
    hosted_release::{HostedRelease, Role},
    life::Shared,
    peers::Sources,
};
use crate::region::{NodeContext, regions::Regions};
use afdg_catalog_client::Routes;
use afdg_region_leader::OperatorCommand;
use afdg_region_machine::table::recorded_turns;
use afdg_runtime::{OnEnd, seal, unseal};
use afdg_types::apps::{App, Apps, Release};
use data_encoding::BASE64;
use parking_lot::Mutex;
use std::{
    collections::{BTreeMap, BTreeSet},
    path::{Path, PathBuf},
    sync::Arc,
};
use tokio::sync::Notify;

/// The file in the data folder with the last known apps. A node that starts while the catalog is down runs these.
const APPS_FILE: &str = "APPS";

struct Follower {
    here: NodeContext,
    regions: Regions,
    file: PathBuf,
    shared: Arc<Shared>,
    /// The releases whose tasks run, including retired ones. The cache has to keep them.
    alive: Arc<Mutex<Vec<Arc<HostedRelease>>>>,
    has_ended: Arc<Notify>,
}

/// Starts the last known releases, and spawns the task that follows the routes. Must precede the start of replicas.
pub async fn start(here: &NodeContext, regions: &Regions, folder: &Path) {
    let layers = LayerReader::new(Arc::clone(&here.router), here.storage.disk_space.clone());
    let shared = Shared::new(Arc::clone(&here.hosted.loader), layers, here.hosted.handler_log.clone());
    let follower = Follower {
        here: here.clone(),
        regions: regions.clone(),
        file: folder.join(APPS_FILE),
        shared: Arc::new(shared),
        alive: Arc::default(),
        has_ended: Arc::default(),
    };
    if let Some(apps) = follower.read_file().await {
        follower.publish(Arc::new(apps), &Routes::default());
    }
    here.tasks.spawn("follow apps", OnEnd::StopServer, follower.run());
}

impl Follower {
    async fn run(self) {
        let (mut routes, mut of_peers) =
            (self.here.routes.clone(), self.here.hosted.apps_of_peers.subscribe());
        let mut sources = Sources::default();
        loop {
            let now = Arc::clone(&routes.borrow_and_update());
            if now.cluster_id.is_some() && sources.accept_routes(now.apps.revision) {
                self.follow(&now.apps, &now).await;
            }
            let heard = Arc::clone(&of_peers.borrow_and_update());
            if sources.accept_peer(heard.revision, self.here.hosted.code().apps.revision) {
                self.follow(&heard, &now).await;
            }
            tokio::select! {
                biased;
                changed = routes.changed() => if changed.is_err() { return },
                _ = of_peers.changed() => {}
                () = self.has_ended.notified() => self.clean_cache().await,
            }
        }
    }

    async fn follow(&self, apps: &Arc<Apps>, routes: &Routes) {
        let before = self.here.hosted.code();
        if apps.revision > 0 || before.apps.revision > 0 {
            self.publish(Arc::clone(apps), routes);
            self.retry_stuck_turns(&before.apps, apps);
            self.write_file(apps).await;
            self.clean_cache().await;
        }
    }

    fn publish(&self, apps: Arc<Apps>, routes: &Routes) {
        let mut releases = BTreeMap::new();
        let before = self.here.hosted.code();
        for (name, app) in &apps.by_name {
            // The current release first, so that it is fetched first.
            for release in app.current_release().into_iter().chain(app.all_releases()) {
                let known = before.releases().get(&release.id);
                let Some(role) = role_of(release, app, before.apps.by_name.get(name), known) else {
                    continue;
                };
                let hosted = releases.entry(release.id).or_insert_with(|| match known {
                    Some(known) => Arc::clone(known),
                    None => self.spawn(HostedRelease::new(release.clone(), role)),
                });
                hosted.set_role(role);
            }
        }
        let gone = before.releases().iter().filter(|(id, _)| !releases.contains_key(id));
        gone.for_each(|(_, hosted)| hosted.set_role(Role::Retired));
        let declared = self.here.hosted.own_declared.with_deployed(routes, &before.declared);
        self.here.hosted.set_code(Code::new(&self.here.hosted.program, apps, Arc::new(declared), releases));
    }

    fn spawn(&self, hosted: HostedRelease) -> Arc<HostedRelease> {
        let (hosted, shared, stopping) =
            (Arc::new(hosted), Arc::clone(&self.shared), self.here.tasks.draining());
        let (own, alive, has_ended) =
            (Arc::clone(&hosted), Arc::clone(&self.alive), Arc::clone(&self.has_ended));
        alive.lock().push(Arc::clone(&hosted));
        self.here.tasks.spawn_until_done("run a release", OnEnd::Finish, async move {
            shared.live(&own, &stopping).await;
            alive.lock().retain(|other| !Arc::ptr_eq(other, &own));
            has_ended.notify_one();
        });
        hosted
    }

    /// Gives the stuck turns of an app another attempt after an activation or a retirement, as a new leader would after a restart.
    fn retry_stuck_turns(&self, before: &Apps, now: &Apps) {
        let has_changed = |(name, app): &(&String, &App)| {
            before.by_name.get(*name).is_none_or(|old| {
                old.activation != app.activation || old.releases.len() != app.releases.len()
            })
        };
        let changed = now.by_name.iter().filter(has_changed);
        let types: Arc<BTreeSet<String>> =
            Arc::new(changed.flat_map(|(_, app)| app.types.keys().cloned()).collect());
        let led =
            self.regions.all().into_iter().filter(|(_, handle)| handle.status().ready && !types.is_empty());
        for (_, handle) in led {
            let (threads, types) = (Arc::clone(&self.here.world.threads), Arc::clone(&types));
            self.here.tasks.spawn("retry stuck turns", OnEnd::Finish, async move {
                let rows = Arc::clone(handle.replica.rows());
                // If the rows can't be read, the region's owner will stop the node.
                let read = afdg_runtime::blocking(&threads, move || {
                    recorded_turns::all(rows.as_ref()).unwrap_or_default()
                });
                for (agent, turn) in read.await.unwrap_or_default() {
                    if turn.stuck.is_some() && types.contains(agent.agent_type()) {
                        handle
                            .command(OperatorCommand::SettleStuck {
                                agent,
                                message_id: turn.message_id,
                                retry: true,
                            })
                            .await;
                    }
                }
            });
        }
    }

    async fn clean_cache(&self) {
        let ids_of = |hosted: &Arc<HostedRelease>| {
            let Release { id, layers, .. } = &hosted.release;
            Vec::from_iter(layers.iter().map(|layer| layer.id).chain([*id]))
        };
        let used: BTreeSet<u64> = self.alive.lock().iter().flat_map(ids_of).collect();
        let revision = self.here.hosted.code().apps.revision;
        self.shared.loader().delete(&|id| id <= revision && !used.contains(&id)).await;
    }

    /// A missing or damaged file has no apps.
    async fn read_file(&self) -> Option<Apps> {
        let content = self.here.world.disk.read(&self.file).await.ok()?;
        Apps::decode(&BASE64.decode(unseal(&content).ok()?.0.trim_end().as_bytes()).ok()?).ok()
    }

    async fn write_file(&self, apps: &Apps) {
        let Ok(content) = apps.encode() else { return };
        if let Err(error) = self.here.world.disk.write(&self.file, seal(&BASE64.encode(&content))).await {
            tracing::warn!(%error, "the node can't store the list of apps for a start without the catalog");
        }
    }
}

/// Returns `None` for a release whose layers are still being uploaded. `known` is the release as hosted with the app `before`.
fn role_of(
    release: &Release,
    app: &App,
    before: Option<&App>,
    known: Option<&Arc<HostedRelease>>,
) -> Option<Role> {
    let open = app.deployment.as_ref().filter(|open| open.release.id == release.id);
    let was_current = before.is_some_and(|before| before.current == Some(release.number));
    let stays_previous = before.is_some_and(|before| before.activation == app.activation)
        && known.is_some_and(|hosted| hosted.role() == Role::Previous);
    match open {
        _ if app.current == Some(release.number) => Some(Role::Current),
        Some(open) if open.is_staged => Some(Role::Staged(open.id)),
        Some(open) if !app.is_rollback(open) => None,
        _ if was_current || stays_previous => Some(Role::Previous),
        _ => Some(Role::Older),
    }
}
