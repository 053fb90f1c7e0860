//! Elections among replicas whose folders may be old copies.
//!
//! Raft lets a majority elect a leader, because a majority has all committed entries. Old copies break that rule: two of
//! them could elect a leader that overwrites what the third one has applied.
//!
//! They also lack votes, so they could elect a second leader for a term in which the third one has followed another. Neither
//! vote is greater: the third copy would refuse this leader, and the leader would not step down.

use crate::{
    AnyReplica, codec,
    raft_types::{Vote, VoteRequest},
};
use afdg_proto::pb::internal::PeerKind;
use bytes::Bytes;
use std::time::Duration;
use tokio::time::{Instant, sleep, timeout};

const ASK_AGAIN: Duration = Duration::from_millis(200);
const ANSWER_MAX: Duration = Duration::from_secs(1);
/// Time after which the wait is logged.
const REPORT_AFTER: Duration = Duration::from_secs(10);

impl AnyReplica {
    /// Waits until this replica follows a leader, or knows that no other voter has a newer log or a later term.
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
        let Ok(other) = codec::decode_vote_response(&answer) else { return false };
        other.last_log_id <= self.log().last_id() && self.reach_term(other.vote.leader_id.term, peer).await
    }

    /// Raises this replica's term to `term`, that of `peer`, so that it stands for election only in later ones. Returns
    /// `false` if its term is still earlier, for example during a leader's lease.
    async fn reach_term(&self, term: u64, peer: u64) -> bool {
        if self.log().vote().leader_id.term >= term {
            return true;
        }
        // openraft takes a term only with a vote. This one elects nobody, because the peer does not get the response.
        let request = VoteRequest::new(Vote::new(term, peer), self.log().last_id());
        self.raft().vote(request).await.is_ok_and(|response| response.vote.leader_id.term >= term)
    }
}
