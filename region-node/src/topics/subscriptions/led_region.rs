//! Starts and ends readers as leaderships, slots and routes change.

use super::{
    ActiveReaders, ReaderId,
    active::{Readers, Registration},
    positions::{self, Saver},
    reader::Reader,
    wanted_readers,
};
use crate::{
    region::{NodeContext, RegionHandle, regions::Regions},
    store::{owned::Owned, unreadable},
};
use afdg_catalog_client::Routes;
use afdg_runtime::OnEnd;
use afdg_types::GridError;
use futures::{
    FutureExt, StreamExt,
    future::{AbortHandle, abortable},
    stream::FuturesUnordered,
};
use std::{collections::BTreeMap, sync::Arc, time::Duration};
use tokio::time::timeout;

/// Interval at which new leaderships are looked for, while the cluster has subscriptions.
const LOOK_EVERY: Duration = Duration::from_millis(200);

/// Runs the readers of the regions that this node leads. Returns when the source of the routes is closed.
pub async fn attend(regions: Regions, here: NodeContext, active: Arc<ActiveReaders>) {
    let mut routes = here.routes.clone();
    while routes.wait_for(|routes| !routes.definitions.subscriptions.is_empty()).await.is_ok() {
        for (region, handle) in regions.all() {
            let status = handle.status();
            if status.ready
                && let Some(registration) = active.register(region, handle.replica.rows())
            {
                let led = LedRegion { here: here.clone(), handle, registration, saver: Saver::default() };
                here.tasks.spawn(
                    "read partitions",
                    OnEnd::PanicStopsServer,
                    led.run(status.lead.term).boxed(),
                );
            }
        }
        if let Ok(Err(_)) = timeout(LOOK_EVERY, routes.changed()).await {
            return;
        }
    }
}

/// A region during one term in which this node leads it. All its readers run in one task, so they end together.
pub(super) struct LedRegion {
    pub here: NodeContext,
    pub handle: RegionHandle,
    pub registration: Registration,
    pub saver: Saver,
}

impl LedRegion {
    /// Returns when the term ends, or when a restore begins, which replaces records and positions.
    async fn run(self, term: u64) {
        let (mut lead, mut is_restoring) = (self.handle.replica.lead(), self.handle.is_restoring.watch());
        if *is_restoring.borrow_and_update() {
            return;
        }
        tokio::select! {
            biased;
            _ = lead.wait_for(|lead| !lead.is_mine || lead.term != term) => {}
            _ = is_restoring.changed() => {}
            () = self.saver.run(&self.handle, &self.registration) => {}
            () = self.run_readers() => {}
        }
    }

    /// Returns if the region's slots or rows can't be read. [`attend`] then begins again.
    async fn run_readers(&self) {
        let (mut routes, mut ownership) = (self.here.routes.clone(), self.handle.ownership());
        let (mut running, mut aborts) = (FuturesUnordered::new(), BTreeMap::<ReaderId, AbortHandle>::new());
        loop {
            ownership.mark_unchanged();
            let now = Arc::clone(&routes.borrow_and_update());
            let readers = match self.wanted(&now) {
                Ok(readers) => readers,
                Err(error) => return tracing::debug!(%error, "the readers of a region can't run"),
            };
            aborts.retain(|id, abort| {
                let is_wanted = readers.contains_key(id);
                if !is_wanted {
                    abort.abort();
                }
                is_wanted
            });
            for (id, state) in &readers {
                aborts.entry(*id).or_insert_with(|| {
                    let (reader, abort) = abortable(Reader::new(self, *id, Arc::clone(state)).run().boxed());
                    running.push(reader);
                    abort
                });
            }
            self.registration.set_readers(readers);
            let drive = async {
                while running.next().await.is_some() {}
                std::future::pending().await
            };
            let changed = tokio::select! {
                biased;
                changed = routes.changed() => changed,
                changed = ownership.changed() => changed,
                never = drive => never,
            };
            if changed.is_err() {
                return;
            }
        }
    }

    /// Returns the readers that should run. Those that are running keep their state.
    fn wanted(&self, routes: &Routes) -> Result<Readers, GridError> {
        let (owned, known) = (Owned::read(&self.here, &self.handle.replica)?, self.registration.readers());
        let (rows, mut readers) = (self.handle.replica.rows().as_ref(), Readers::new());
        for (id, subscription, topic) in wanted_readers(routes, owned.slots()) {
            let state = match known.get(&id) {
                Some(state) => Arc::clone(state),
                None => {
                    let offset = positions::first_offset(rows, id, subscription).map_err(unreadable)?;
                    let fixed = positions::fixed_offset(rows, id, subscription).map_err(unreadable)?;
                    let state =
                        self.registration.active().new_state(&subscription.agent_type, &topic.name, offset);
                    state.update(|status| status.follows_first_offset = fixed.is_none());
                    state
                }
            };
            readers.insert(id, state);
        }
        Ok(readers)
    }
}
