//! Counts and logs failed TLS handshakes, and refused requests to internal services.

use crate::LogLimiter;
use afdg_types::Remote;
use prometheus_client::{
    metrics::{counter::Counter, family::Family},
    registry::Registry,
};
use std::{fmt::Display, net::SocketAddr, sync::Arc};

const TLS: [(&str, &str); 1] = [("reason", "TLS_HANDSHAKE")];
const PEER: [(&str, &str); 1] = [("reason", "NOT_A_PEER")];

/// The refusals of one server. Cheap to clone: all clones share the counts.
#[derive(Clone, Default)]
pub struct Refusals {
    counts: Family<[(&'static str, &'static str); 1], Counter>,
    log: Arc<LogLimiter>,
}

impl Refusals {
    /// Records a failed TLS handshake.
    pub fn record_handshake(&self, address: Option<SocketAddr>, error: impl Display) {
        self.counts.get_or_create(&TLS).inc();
        if self.log.may_log() {
            let address = address.map(tracing::field::display);
            tracing::warn!(address, %error, "a connection was refused: the TLS handshake failed");
        }
    }

    /// Returns a function that records a refused request to an internal service, given its sender and the problem.
    pub fn of_peers(&self) -> impl Fn(&Remote, &str) + Send + Sync + use<> {
        let Self { counts, log } = self.clone();
        move |who, problem| {
            counts.get_or_create(&PEER).inc();
            if log.may_log() {
                tracing::warn!(%who, problem, "a request was refused");
            }
        }
    }

    pub(crate) fn put(&self, registry: &mut Registry) {
        // Prometheus misses the first increase of a counter that it has not seen at 0.
        for reason in [TLS, PEER] {
            self.counts.get_or_create(&reason).inc_by(0);
        }
        let help = "Failed TLS handshakes, and refused requests to internal services";
        registry.register("afdg_server_refusals", help, self.counts.clone());
    }
}
