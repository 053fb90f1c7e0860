//! Elections among replicas whose folders may be old copies.
//!
//! Raft lets a majority elect a leader, because a majority has all committed entries. Old copies break that rule: two of
//! them could elect a leader that overwrites what the third one has applied.

use crate::{AnyReplica, codec};
use afdg_proto::pb::internal::PeerKind;
use bytes::Bytes;
use std::time::Duration;
use tokio::time::{Instant, sleep, timeout};

const ASK_AGAIN: Duration = Duration::from_millis(200);
const ANSWER_MAX: Duration = Duration::from_secs(1);
/// Time after which the wait is logged.
const REPORT_AFTER: Duration = Duration::from_secs(10);

impl AnyReplica {
    /// Waits until this replica follows a leader, or knows that no other voter has a newer log.
    pub(crate) async fn await_newest(&self) {
        let mut report_at = Some(Instant::now() + REPORT_AFTER);
        while !self.has_followed() {
            let mut peers = self.members();
            peers.remove(&self.server_id());
            let answers =
                peers.into_iter().map(async |peer| (!self.is_as_new_as(peer).await).then_some(peer));
            let awaited: Vec<u64> = futures::future::join_all(answers).await.into_iter().flatten().collect();
            if awaited.is_empty() {
                return;
            }
            if report_at.take_if(|at| *at <= Instant::now()).is_some() {
                afdg_types::sometimes!("replica: an old copy waits long for the others");
                tracing::warn!(
                    group = self.group(),
                    ?awaited,
                    "these nodes may have newer copies; start them, or run 'afdg region recover' if they are lost"
                );
            }
            sleep(ASK_AGAIN).await;
        }
    }

    async fn is_as_new_as(&self, peer: u64) -> bool {
        let request = self.host().peers().links.request(peer, self.group(), PeerKind::LogEnd, Bytes::new());
        let Ok(Ok(answer)) = timeout(ANSWER_MAX, request).await else { return false };
        codec::decode_log_id(&answer).is_ok_and(|other| other <= self.log().last_id())
    }
}
