//! Copies audit records to the server's log, which can keep them for longer than the catalog does.

use crate::node_names::name_in_record;
use afdg_catalog_machine::{AuditRecord, CatalogState};
use std::sync::Arc;
use tokio::sync::watch;

/// The target of the lines, for log filters.
pub(crate) const AUDIT: &str = "afdg::audit";

/// Logs each record that `state` gets after this call. The future ends when the sender of `state` is dropped.
pub(crate) fn log_new_records(mut state: watch::Receiver<Arc<CatalogState>>) -> impl Future<Output = ()> {
    let mut logged = state.borrow_and_update().audit.back().map_or(0, |record| record.index);
    async move {
        while state.changed().await.is_ok() {
            let now = Arc::clone(&state.borrow_and_update());
            for record in now.audit.after(logged) {
                let AuditRecord { index, at_ms, actor, reason, action } =
                    name_in_record(&now, record.clone());
                tracing::info!(target: AUDIT, index, at_ms, actor, action, reason, "audit record");
                logged = index;
            }
        }
    }
}
