//! The certificates, tokens and keys that servers can't reload. Not replicated: servers repeat their reports.

use super::Core;
use afdg_proto::pb::internal::{
    ReportReloadsRequest, ReportReloadsResponse,
    reloads_server::{Reloads, ReloadsServer},
};
use afdg_types::Remote;
use parking_lot::{Mutex, MutexGuard};
use std::{collections::BTreeMap, sync::Arc, time::Duration};
use tokio::time::Instant;
use tonic::{Request, Response, Status};

/// Age at which a report is discarded, because its server has stopped or was restarted.
const REPORT_AGE_MAX: Duration = Duration::from_secs(5);
/// Maximum number of servers with problems. A status shows fewer.
const SERVERS_MAX: usize = 256;
/// Maximum number of problems of one server.
const PROBLEMS_MAX: usize = 8;
/// Maximum length of a server's name, and of the description of a problem.
const TEXT_CHARS_MAX: usize = 1_000;

/// The time and the descriptions of each server's last report. Cheap to clone: all clones share the reports.
#[derive(Clone, Default)]
pub(crate) struct ReloadReports(Arc<Mutex<Reports>>);

type Reports = BTreeMap<String, (Instant, Vec<String>)>;

impl ReloadReports {
    /// Returns the service that receives the reports of region nodes and extensions.
    pub(crate) fn service(&self) -> ReloadsServer<Self> {
        ReloadsServer::new(self.clone())
    }

    /// Replaces the problems of `server`.
    pub(crate) fn record(&self, server: &str, problems: impl IntoIterator<Item = (String, String)>) {
        let (server, mut reports) = (printable(server), self.current());
        let mut problems: Vec<_> =
            problems.into_iter().take(PROBLEMS_MAX).map(|one| describe(&server, one)).collect();
        problems.sort();
        reports.remove(&server);
        if !problems.is_empty() && reports.len() < SERVERS_MAX {
            reports.insert(server, (Instant::now(), problems));
        }
    }

    fn descriptions(&self) -> Vec<String> {
        self.current().values().flat_map(|(_, problems)| problems.clone()).collect()
    }

    /// Discards expired reports, and returns the others.
    fn current(&self) -> MutexGuard<'_, Reports> {
        let mut reports = self.0.lock();
        reports.retain(|_, (at, _)| at.elapsed() < REPORT_AGE_MAX);
        reports
    }
}

#[tonic::async_trait]
impl Reloads for ReloadReports {
    async fn report_reloads(
        &self,
        request: Request<ReportReloadsRequest>,
    ) -> Result<Response<ReportReloadsResponse>, Status> {
        // Extensions can share a name.
        let address = request.extensions().get::<Remote>().and_then(|remote| remote.address);
        let at = address.map(|address| format!(" at {}", address.ip())).unwrap_or_default();
        let ReportReloadsRequest { server, problems } = request.into_inner();
        self.record(&format!("{server}{at}"), problems);
        Ok(Response::new(ReportReloadsResponse {}))
    }
}

impl Core {
    /// Describes the failing reloads of this server and of all others.
    pub(super) fn reload_problems(&self) -> Vec<String> {
        let server = format!("catalog server {}", self.id);
        let own = self.world.reloads.problems().into_iter().map(|problem| describe(&server, problem));
        own.chain(self.soft.reloads.descriptions()).collect()
    }
}

/// `afdg doctor` recognizes the description by its beginning.
fn describe(server: &str, (what, problem): (String, String)) -> String {
    printable(&format!("the reload of {what} fails on {server}: {problem}"))
}

fn printable(text: &str) -> String {
    text.chars().filter(|letter| !letter.is_control()).take(TEXT_CHARS_MAX).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn typo() -> [(String, String); 1] {
        [("tokens".to_owned(), "a typo\n".to_owned())]
    }

    #[tokio::test(start_paused = true)]
    async fn a_problem_lasts_until_it_is_withdrawn_or_no_longer_reported() {
        let reports = ReloadReports::default();
        reports.record("a", typo());
        reports.record("b", typo());
        reports.record("b", []);
        assert_eq!(reports.descriptions(), ["the reload of tokens fails on a: a typo"]);
        tokio::time::advance(REPORT_AGE_MAX).await;
        assert!(reports.descriptions().is_empty());
        (0..2 * SERVERS_MAX).for_each(|server| reports.record(&server.to_string(), typo()));
        assert_eq!(reports.descriptions().len(), SERVERS_MAX);
    }
}
