//! Votes for the target of a leadership transfer, which ignore the leader's lease.

use super::group::{Server, config_alone};
use crate::{
    HostConfig, Timing,
    raft_types::{AppendRequest, SentVoteRequest, Vote},
};

/// A transfer by the leader of term 4 asks for term 5. Every later leader has at least this term.
#[tokio::test(flavor = "multi_thread")]
async fn a_delayed_transfer_does_not_override_the_lease_of_a_later_leader() {
    let folder = tempfile::tempdir().unwrap();
    let timing = Timing { election_min_ms: 600_000, election_max_ms: 900_000, ..Timing::default() };
    let server = Server::start_with(HostConfig { timing, ..config_alone(folder.path()) }).await.unwrap();
    let raft = server.replica.raft();
    let vote = Vote::new_committed(5, 3);
    let heartbeat = AppendRequest { vote, prev_log_id: None, entries: Vec::new(), leader_commit: None };
    assert!(raft.append_entries(heartbeat).await.unwrap().is_ok());
    let is_granted = async |term, candidate, is_transfer| {
        let request = SentVoteRequest { vote: Vote::new(term, candidate), last: None, is_transfer };
        raft.vote(request.received_by(server.replica.log().vote())).await.unwrap().vote_granted
    };
    for (term, candidate) in [(4, 4), (5, 2), (5, 4)] {
        assert!(!is_granted(term, candidate, true).await, "server {candidate} in term {term}");
    }
    assert!(!is_granted(6, 4, false).await, "the candidate's next election respects the lease");
    assert!(!is_granted(7, 4, true).await, "the leader of term 6 can't end the lease of term 5");
    assert!(is_granted(6, 4, true).await, "the present leader may transfer");
    server.stop().await;
}
