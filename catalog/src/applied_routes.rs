//! The routing tables that region nodes and extensions apply, according to their reports to the catalog's leader.
//!
//! Like all soft state, the reports belong to one term of leadership. Extensions are no members of the cluster, so
//! an extension that has crashed can't be told from one that is cut off. A silent one is a problem only if it may
//! still enforce outdated access rules.

use afdg_catalog_machine::{CatalogState, limits::NAME_BYTES_MAX};
use afdg_proto::pb::{admin, internal::ReportRoutesRequest};
use parking_lot::{Mutex, MutexGuard};
use std::{
    collections::BTreeMap,
    net::{IpAddr, SocketAddr},
    time::Duration,
};
use tokio::time::Instant;

/// A server lags if it has lacked a routing table for this long. Servers report once a second.
const LAGS_AFTER: Duration = Duration::from_secs(5);
/// A silent extension is forgotten after this time.
const FORGET_AFTER: Duration = Duration::from_secs(5 * 60);
/// Maximum number of servers whose reports are kept. Reports of further ones are ignored.
const SERVERS_MAX: usize = 4_096;

#[derive(Default)]
pub(crate) struct AppliedRoutes(Mutex<Reports>);

#[derive(Default)]
struct Reports {
    term: u64,
    by_instance: BTreeMap<u64, Report>,
}

struct Report {
    server: Server,
    at: Instant,
    epoch: u64,
    rules: Vec<u64>,
    program_version: String,
    /// The first epoch that the server was found to lack, and the time of that.
    lacks: Option<(u64, Instant)>,
}

#[derive(PartialEq, Eq, PartialOrd, Ord)]
enum Server {
    Extension { name: String, address: String },
    Node { name: String },
}

impl AppliedRoutes {
    /// Records a report that has arrived from the address `from`. `state` must be the latest one.
    pub(crate) fn record(
        &self,
        term: u64,
        request: ReportRoutesRequest,
        from: Option<IpAddr>,
        state: &CatalogState,
    ) {
        let ReportRoutesRequest { instance, name, extension_port, epoch, rules, is_last, program_version } =
            request;
        let program_version = program_version.chars().take(NAME_BYTES_MAX).collect();
        let name: String = name.escape_debug().take(NAME_BYTES_MAX).collect();
        let server = match extension_port.map(|port| u16::try_from(port).unwrap_or(0)) {
            Some(port) => {
                let address = from.map(|ip| SocketAddr::new(ip.to_canonical(), port).to_string());
                Server::Extension { name, address: address.unwrap_or_else(|| format!("port {port}")) }
            }
            None => Server::Node { name },
        };
        let mut reports = self.of_term(term);
        let before = reports.by_instance.remove(&instance);
        // A silent server with the same name and address has restarted as this one.
        reports.by_instance.retain(|_, other| other.server != server || !other.is_silent());
        if is_last || reports.by_instance.len() >= SERVERS_MAX {
            return;
        }
        let at = Instant::now();
        let still_lacks = before.and_then(|before| before.lacks).filter(|(lacked, _)| epoch < *lacked);
        let lacks = still_lacks.or((epoch < state.epoch.0).then_some((state.epoch.0, at)));
        reports.by_instance.insert(instance, Report { server, at, epoch, rules, program_version, lacks });
    }

    /// Returns the last report of each server, and descriptions of the problems.
    pub(crate) fn list(&self, term: u64, state: &CatalogState) -> (Vec<admin::AppliedRoutes>, Vec<String>) {
        let reports = self.of_term(term);
        let mut sorted: Vec<&Report> = reports.by_instance.values().collect();
        sorted.sort_by(|a, b| a.server.cmp(&b.server));
        let listed = sorted.iter().map(|report| report.to_wire(state)).collect();
        (listed, sorted.iter().filter_map(|report| report.problem(state)).collect())
    }

    /// Locks the reports. Discards those of earlier terms, and those that have expired.
    fn of_term(&self, term: u64) -> MutexGuard<'_, Reports> {
        let mut reports = self.0.lock();
        if reports.term < term {
            *reports = Reports { term, by_instance: BTreeMap::new() };
        }
        reports.by_instance.retain(|_, report| match report.server {
            Server::Extension { .. } => report.at.elapsed() < FORGET_AFTER,
            // The status reports a silent node anyway, because it loses its lease.
            Server::Node { .. } => !report.is_silent(),
        });
        reports
    }
}

impl Report {
    fn is_silent(&self) -> bool {
        self.at.elapsed() >= LAGS_AFTER
    }

    /// Returns for how long the server has reported an outdated epoch, if that is longer than usual.
    fn lag(&self) -> Option<Duration> {
        self.lacks.map(|(_, since)| self.at.saturating_duration_since(since)).filter(|lag| *lag >= LAGS_AFTER)
    }

    fn problem(&self, state: &CatalogState) -> Option<String> {
        let (epoch, current) = (self.epoch, state.epoch.0);
        let problem = if self.is_silent() {
            let has_rules = state.rules.iter().map(|(number, _)| number).eq(self.rules.iter().copied());
            (!has_rules).then(|| {
                format!(
                    "had outdated access rules at its last report, {} s ago. If it still runs, it can't reach the \
                     catalog: stop it. It is forgotten after {} minutes",
                    self.at.elapsed().as_secs(),
                    FORGET_AFTER.as_secs() / 60
                )
            })
        } else if epoch > current {
            Some(format!(
                "has epoch {epoch}, but the catalog has gone back to {current}: restart this server"
            ))
        } else {
            self.lag()
                .map(|lag| format!("has lagged for {} s: epoch {epoch} instead of {current}", lag.as_secs()))
        };
        problem.map(|problem| match &self.server {
            Server::Extension { name, address } => {
                format!("the routing table of {name} ({address}) {problem}")
            }
            Server::Node { name } => format!("the routing table of {name} {problem}"),
        })
    }

    fn to_wire(&self, state: &CatalogState) -> admin::AppliedRoutes {
        let (role, name, address) = match &self.server {
            Server::Extension { name, address } => ("extension", name, address.as_str()),
            Server::Node { name } => ("region-node", name, ""),
        };
        let is_behind = self.epoch < state.epoch.0 && (self.is_silent() || self.lag().is_some());
        admin::AppliedRoutes {
            role: role.to_owned(),
            name: name.clone(),
            address: address.to_owned(),
            epoch: self.epoch,
            reported_ms_ago: u64::try_from(self.at.elapsed().as_millis()).unwrap_or(u64::MAX),
            lags: is_behind || self.epoch > state.epoch.0,
            program_version: self.program_version.clone(),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use afdg_types::{
        Epoch,
        access::{AccessRule, Permission},
    };
    use tokio::time::advance;

    const SECOND: Duration = Duration::from_secs(1);

    fn state(epoch: u64) -> CatalogState {
        CatalogState { epoch: Epoch(epoch), ..CatalogState::default() }
    }

    fn extension(instance: u64, epoch: u64) -> ReportRoutesRequest {
        let name = "extension".to_owned();
        ReportRoutesRequest { instance, name, extension_port: Some(7400), epoch, ..Default::default() }
    }

    #[tokio::test(start_paused = true)]
    async fn only_a_server_that_stays_behind_is_named() {
        let applied = AppliedRoutes::default();
        for epoch in 10..=15 {
            advance(SECOND).await;
            assert_eq!(applied.list(1, &state(epoch)).1, [""; 0]);
            applied.record(1, extension(1, epoch - 1), None, &state(epoch));
            let stuck = ReportRoutesRequest { instance: 2, name: "n".into(), epoch: 9, ..Default::default() };
            applied.record(1, stuck, None, &state(epoch));
        }
        let (listed, problems) = applied.list(1, &state(15));
        assert_eq!(problems, ["the routing table of n has lagged for 5 s: epoch 9 instead of 15"]);
        assert_eq!(
            listed.iter().map(|one| (one.epoch, one.lags)).collect::<Vec<_>>(),
            [(14, false), (9, true)]
        );
        assert!(applied.list(1, &state(12)).1[0].contains("has gone back to 12"));
        assert_eq!(applied.list(2, &state(15)), (vec![], vec![]), "another leader may have newer reports");
    }

    #[tokio::test(start_paused = true)]
    async fn a_silent_extension_is_a_problem_while_it_may_enforce_outdated_rules() {
        let (applied, mut changed) = (AppliedRoutes::default(), state(4));
        changed.rules.add(AccessRule { who: "cert:ann".to_owned(), allows: Permission::Administer }).unwrap();
        let report = |request, host: u8| applied.record(1, request, Some([10, 0, 0, host].into()), &state(3));
        (1..=3).for_each(|host| report(extension(host.into(), 3), host));
        report(ReportRoutesRequest { is_last: true, ..extension(2, 3) }, 2);
        advance(LAGS_AFTER).await;
        report(extension(33, 4), 3);

        let (listed, problems) = applied.list(1, &state(4));
        let listed: Vec<_> = listed.iter().map(|one| (one.address.as_str(), one.lags)).collect();
        assert_eq!((listed, problems), (vec![("10.0.0.1:7400", true), ("10.0.0.3:7400", false)], vec![]));
        let problems = applied.list(1, &changed).1;
        assert!(
            problems.len() == 1 && problems[0].contains("(10.0.0.1:7400) had outdated access"),
            "{problems:?}"
        );
        advance(FORGET_AFTER).await;
        assert_eq!(applied.list(1, &changed), (vec![], vec![]));
    }
}
