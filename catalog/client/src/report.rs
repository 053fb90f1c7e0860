//! Reports to the catalog which routes a server applies, so that operators learn of servers that lag.

use crate::{CatalogClient, Routes, client::Repeat, nodes::stub};
use afdg_proto::pb::internal::ReportRoutesRequest;
use afdg_runtime::{OnEnd, Tasks};
use std::{sync::Arc, time::Duration};
use tokio::{sync::watch, time::sleep};

const REPORT_EVERY: Duration = Duration::from_secs(1);
const REPORT_LIMIT: Duration = Duration::from_secs(2);
/// Timeout of the last report, which delays the server's stop.
const LAST_REPORT_LIMIT: Duration = Duration::from_millis(300);

/// The server that reports.
#[derive(Clone, Debug)]
pub struct RoutesReporter {
    /// A random number that identifies this start of the server.
    pub instance: u64,
    pub name: String,
    /// The port for clients if the server is an extension. `None` for a region node.
    pub extension_port: Option<u16>,
}

impl CatalogClient {
    /// Spawns a task in `tasks` that reports the epoch of `routes` until the drain.
    pub fn report_routes(
        &self,
        tasks: &Tasks,
        reporter: RoutesReporter,
        routes: watch::Receiver<Arc<Routes>>,
    ) {
        let (client, draining) = (self.clone(), tasks.draining());
        tasks.spawn_until_done("report routes", OnEnd::StopServer, async move {
            let reporting = async {
                loop {
                    let request = reporter.request(&routes.borrow());
                    client.send_report(request, REPORT_LIMIT).await;
                    sleep(REPORT_EVERY).await;
                }
            };
            draining.run_until_cancelled(reporting).await;
            // Without this report, the catalog would take a stopped extension for one that is cut off.
            if reporter.extension_port.is_some() {
                let request = ReportRoutesRequest { is_last: true, ..reporter.request(&routes.borrow()) };
                client.send_report(request, LAST_REPORT_LIMIT).await;
            }
        });
    }

    async fn send_report(&self, request: ReportRoutesRequest, within: Duration) {
        let sent = self.ask_leader(within, within, Repeat::Always, |channel| {
            let request = request.clone();
            async move { stub(channel).report_routes(request).await }
        });
        if let Err(error) = sent.await {
            tracing::debug!(%error, "the epoch of the routes was not reported");
        }
    }
}

impl RoutesReporter {
    fn request(&self, routes: &Routes) -> ReportRoutesRequest {
        let enforced = routes.rules.iter().filter(|_| self.extension_port.is_some());
        ReportRoutesRequest {
            instance: self.instance,
            name: self.name.clone(),
            extension_port: self.extension_port.map(u32::from),
            epoch: routes.epoch.0,
            rules: enforced.map(|(number, _)| number).collect(),
            is_last: false,
            program_version: afdg_types::PROGRAM_VERSION.to_owned(),
        }
    }
}
