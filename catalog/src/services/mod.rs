//! The catalog's gRPC services. Each handler decodes the request, makes a call and encodes the result.

mod announcements;
mod apps;
mod cluster;
mod copies;
mod declarations;
mod definitions;
mod holds;
mod members;
mod nodes;
pub(crate) mod problems;
mod record;
mod recovery;
mod regions;
pub(crate) mod reloads;
mod topics;
mod transfer;
mod upgrade;

pub(crate) use announcements::has_room_for;
pub(crate) use cluster::ClusterService;
pub(crate) use copies::CopiesService;
pub(crate) use nodes::NodesService;

use crate::{
    applied_routes::AppliedRoutes,
    bulk_commands::BulkCommands,
    claims::Claims,
    confirmation::Confirmation,
    hints::HintTable,
    log::CatalogLog,
    refusal::{not_leader, of_refusal, of_write_error},
    soft::Soft,
};
use afdg_catalog_machine::{CatalogState, Command, FIRST_FORMAT_VERSION, Outcome, Refusal, Reply};
use afdg_proto::peer_auth::PeerToken;
use afdg_replication::{Addresses, DiskSpace, Lead};
use afdg_runtime::{Clock, ClusterClock, World};
use afdg_types::{GridError, Reason};
use std::{collections::BTreeSet, sync::Arc, time::Duration};
use tokio::{sync::watch, time::timeout};

/// Timeout of one command, from proposal to outcome.
const WRITE_LIMIT: Duration = Duration::from_secs(4);
/// Timeout for confirming leadership with a quorum.
const CONFIRM_LIMIT: Duration = Duration::from_secs(1);
/// Largest command that is proposed: the largest one that the state machine accepts, with room for names. The
/// state machine would refuse a larger one too, but only after its replication.
const COMMAND_BYTES_MAX: usize = afdg_catalog_machine::limits::TYPES_BYTES_MAX + 1024 * 1024;

/// State that the services share.
pub(crate) struct Core {
    pub(crate) log: Arc<dyn CatalogLog>,
    pub(crate) state: watch::Receiver<Arc<CatalogState>>,
    pub(crate) soft: Arc<Soft>,
    pub(crate) hints: Arc<HintTable>,
    pub(crate) confirmation: Confirmation,
    pub(crate) applied_routes: AppliedRoutes,
    pub(crate) bulk_commands: BulkCommands,
    pub(crate) claims: Claims,
    pub(crate) id: u64,
    /// Identifies this start of the server.
    pub(crate) instance: u64,
    /// Address of this server, as configured.
    pub(crate) address: String,
    /// Ids of the configured catalog servers.
    pub(crate) first_servers: BTreeSet<u64>,
    pub(crate) addresses: Addresses,
    /// `world.clock` is the same clock as `clock`.
    pub(crate) world: World,
    pub(crate) clock: Arc<ClusterClock>,
    pub(crate) disk_space: DiskSpace,
    pub(crate) peer_token: PeerToken,
    pub(crate) lease: Duration,
    /// The newest format version that this server can read.
    pub(crate) format_version: u32,
}

impl Core {
    fn lead(&self) -> Lead {
        *self.log.lead().borrow()
    }

    fn state(&self) -> Arc<CatalogState> {
        Arc::clone(&self.state.borrow())
    }

    /// Returns the ids of all catalog servers.
    fn servers(&self) -> BTreeSet<u64> {
        all_servers(&self.first_servers, &self.state())
    }

    /// Returns cluster time, once this server knows it.
    fn cluster_ms(&self) -> Option<u64> {
        self.clock.ahead_ms().map(|_| self.clock.now_ms())
    }

    /// Confirms with a quorum that this server leads and that its state is up to date. Returns its term.
    /// Without this check, a partitioned server that still considers itself the leader would take heartbeats
    /// that the real leader misses.
    async fn confirm_lead(&self) -> Result<u64, GridError> {
        let confirmed = timeout(CONFIRM_LIMIT, self.log.linearize()).await;
        let lead = self.lead();
        match confirmed {
            Ok(Ok(())) if lead.is_mine => Ok(lead.term),
            Ok(Ok(())) => Err(not_leader(lead, &self.addresses)),
            Ok(Err(error)) => Err(of_write_error(&error, lead, &self.addresses)),
            Err(_) => Err(GridError::new(
                Reason::NoLeader,
                "this catalog server leads, but can't reach a majority of the others",
            )),
        }
    }

    fn refused(&self, refusal: &Refusal) -> GridError {
        of_refusal(refusal, &self.state())
    }

    async fn propose(&self, command: &Command) -> Result<Reply, GridError> {
        let state = self.state();
        let version = state.format_version();
        if command.format_version() > version.max(FIRST_FORMAT_VERSION) {
            return Err(match state.is_below_floor() {
                true => {
                    GridError::new(Reason::NotReady, "the cluster waits for its servers; see 'afdg status'")
                }
                false => self.refused(&Refusal::FormatNotReady { version }),
            });
        }
        let bytes = command.encode().map_err(|error| GridError::new(Reason::Internal, error.to_string()))?;
        if bytes.len() > COMMAND_BYTES_MAX {
            let message =
                format!("the request has {} bytes; at most {COMMAND_BYTES_MAX} are taken", bytes.len());
            return Err(GridError::new(Reason::InvalidRequest, message));
        }
        match timeout(WRITE_LIMIT, self.log.write(bytes)).await {
            Ok(Ok(Outcome::Done(reply))) => Ok(reply),
            Ok(Ok(Outcome::Refused(refusal))) => Err(self.refused(&refusal)),
            Ok(Err(error)) => Err(of_write_error(&error, self.lead(), &self.addresses)),
            Err(_) => Err(GridError::new(
                Reason::OutcomeUnknown,
                "the catalog could not commit in time; asking again tells whether it did",
            )),
        }
    }
}

/// Returns the ids of all catalog servers: those that are `configured` or in the replicated state, without the removed
/// ones.
pub(crate) fn all_servers(configured: &BTreeSet<u64>, state: &CatalogState) -> BTreeSet<u64> {
    let known = configured.iter().chain(state.servers.keys()).copied();
    known.filter(|server| !state.removed_servers.contains_key(server)).collect()
}

#[cfg(test)]
mod tests;
