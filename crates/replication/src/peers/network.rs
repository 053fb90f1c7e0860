//! openraft's network interface: requests of one group to one peer.

use super::{
    Refusal,
    commit_delay::DelayedCommits,
    link::{Answer, Links, RequestError},
};
use crate::{
    codec,
    log_store::LogStore,
    problems::{PeerProblems, Problems},
    raft_types::{AppendRequest, AppendResponse, LogId, Types, Vote, VoteRequest, VoteResponse, last_of},
    state_machine::SnapshotRows,
};
use afdg_proto::pb::internal::{InstallSnapshotRequest, PeerKind, PeerObstacle};
use bytes::Bytes;
use futures::{FutureExt, Stream, StreamExt, stream::BoxStream};
use openraft::{
    OptionalSend,
    base::{BoxFuture, BoxStream as RaftStream},
    entry::RaftEntry,
    error::{RPCError, ReplicationClosed, StreamingError, Unreachable},
    impls::EmptyNode,
    network::{Backoff, RPCOption, RaftNetworkFactory, v2::RaftNetworkV2},
    raft::{AppendError, AppendResult, SnapshotResponse, TransferLeaderRequest, TransferLeaderResponse},
};
use parking_lot::Mutex;
use std::{
    collections::{BTreeMap, VecDeque},
    future::Future,
    sync::Arc,
    task::{Poll, ready},
    time::Duration,
};

/// Maximum number of append requests of one group in flight to one peer.
const APPENDS_IN_FLIGHT_MAX: usize = 32;
/// Timeout for the response to an append. Afterwards the peer counts as unreachable.
const APPEND_TIMEOUT: Duration = Duration::from_secs(2);

/// Creates the networks of one group, one for each peer.
#[derive(Clone)]
pub struct PeerNetworks {
    pub group: u64,
    pub links: Links,
    pub log: LogStore,
    pub(crate) problems: Problems,
    pub acknowledged: Acknowledged,
}

/// The term and index of the last entry that each peer has acknowledged to this server as its leader.
///
/// Only entries acknowledged in the current term count. A peer may lose entries that it acknowledged to an
/// earlier leader, because a later leader may truncate them.
#[derive(Clone, Default)]
pub struct Acknowledged(Arc<Mutex<BTreeMap<u64, PeerLog>>>);

#[derive(Clone, Copy, Default)]
struct PeerLog {
    last: Option<(u64, u64)>,
    /// Number of times that the peer has lost its log.
    losses: u64,
}

/// The leader's view of a peer's log at the time of a request.
#[derive(Clone, Copy)]
struct Sent {
    term: u64,
    /// The peer had acknowledged the entry that precedes the request's entries.
    had: bool,
    losses: u64,
}

impl Acknowledged {
    fn in_term(&self, peer: u64, term: u64) -> Option<u64> {
        self.0.lock().get(&peer)?.in_term(term)
    }

    /// Returns the state before a request of `term` whose entries follow `prev`.
    fn before(&self, peer: u64, term: u64, prev: Option<LogId>) -> Sent {
        let log = self.0.lock().get(&peer).copied().unwrap_or_default();
        let had = log.in_term(term).zip(prev).is_some_and(|(known, prev)| prev.index() <= known);
        Sent { term, had, losses: log.losses }
    }

    /// Records that the peer has accepted a request, and has the entries up to `taken`.
    ///
    /// Returns an error if the peer has lost its log since the request was sent. The response may be older than the loss,
    /// and openraft would count the lost entries towards a majority.
    fn note(&self, peer: u64, sent: Sent, taken: Option<LogId>) -> Result<(), &'static str> {
        let mut known = self.0.lock();
        let log = known.entry(peer).or_default();
        if log.losses != sent.losses {
            return Err("it has lost its log since the request was sent");
        }
        log.last = log.last.max(taken.map(|taken| (sent.term, taken.index())));
        Ok(())
    }

    /// A peer that has lost only a part of its log refuses all appends (see `check_log`). So a peer that lacks an
    /// acknowledged entry has started with an empty log, and has acknowledged nothing.
    fn note_conflict(&self, peer: u64, sent: Sent) {
        let mut known = self.0.lock();
        let log = known.entry(peer).or_default();
        if sent.had && log.losses == sent.losses {
            *log = PeerLog { last: None, losses: log.losses + 1 };
        }
    }
}

impl PeerLog {
    fn in_term(self, term: u64) -> Option<u64> {
        self.last.filter(|(noted, _)| *noted == term).map(|(_, index)| index)
    }
}

impl RaftNetworkFactory<Types> for PeerNetworks {
    type Network = PeerNetwork;

    async fn new_client(&mut self, target: u64, _node: &EmptyNode) -> PeerNetwork {
        let problems = self.problems.of(self.group, target);
        // openraft creates clients when a leadership begins, and not between the attempts of one copy.
        problems.forget_copies();
        PeerNetwork {
            group: self.group,
            target,
            links: self.links.clone(),
            log: self.log.clone(),
            problems,
            acknowledged: self.acknowledged.clone(),
            is_for_heartbeats: false,
        }
    }

    async fn new_heartbeat_client(&mut self, target: u64, node: &EmptyNode) -> PeerNetwork {
        PeerNetwork { is_for_heartbeats: true, ..self.new_client(target, node).await }
    }
}

/// One group's requests to one peer.
#[derive(Clone)]
pub struct PeerNetwork {
    group: u64,
    target: u64,
    links: Links,
    log: LogStore,
    problems: Arc<PeerProblems>,
    acknowledged: Acknowledged,
    is_for_heartbeats: bool,
}

fn unreachable(error: &impl std::error::Error) -> RPCError<Types> {
    RPCError::Unreachable(Unreachable::from_string(error))
}

impl PeerNetwork {
    async fn request(&self, kind: PeerKind, body: Bytes, limit: Duration) -> Result<Bytes, RPCError<Types>> {
        let request = self.links.request(self.target, self.group, kind, body);
        match tokio::time::timeout(limit, request).await {
            Ok(result) => result.map_err(|error| unreachable(&error)),
            Err(elapsed) => Err(unreachable(&elapsed)),
        }
    }

    /// Records why the last append failed, or that it succeeded, for the status of the peer.
    fn note<T>(
        problems: &PeerProblems,
        is_heartbeat: bool,
        result: Result<T, Refusal>,
    ) -> Result<T, RPCError<Types>> {
        match &result {
            Ok(_) if is_heartbeat => problems.note_heartbeat(),
            Ok(_) => problems.note_append(None),
            Err(failure) => problems.note_append(Some(failure.clone())),
        }
        result.map_err(|failure| Unreachable::from_string(failure.why).into())
    }

    async fn send_append(&self, request: &AppendRequest) -> Result<Answer, RequestError> {
        let first = request.entries.first().map(RaftEntry::index);
        if first.is_some_and(|first| self.log.is_overdue(request.vote.leader_id.term, first)) {
            // After this error, openraft purges the log, and then sends a snapshot.
            return Err(RequestError::TooSlow { server: self.target });
        }
        let body = codec::encode_append_request(request);
        let acknowledged = self.acknowledged.in_term(self.target, request.vote.leader_id.term);
        self.links.send(self.target, self.group, PeerKind::Append, body, acknowledged).await
    }

    /// Passes an append to the link. Its answer records what the peer has acknowledged.
    async fn into_append(self, request: AppendRequest) -> Append {
        let (prev, last) = (request.prev_log_id, last_of(&request));
        let sent = self.acknowledged.before(self.target, request.vote.leader_id.term, prev);
        let answer = self.send_append(&request).await;
        let is_given_up = matches!(answer, Err(RequestError::TooSlow { .. }));
        let answer = async move {
            let result = wait_append(answer).await.and_then(|response| {
                // A peer's response must not be able to panic this server.
                let result =
                    response.into_result(prev, last).ok_or("its response does not fit the request")?;
                match &result {
                    Ok(up_to) => self.acknowledged.note(self.target, sent, *up_to)?,
                    Err(AppendError::Conflict { .. }) => self.acknowledged.note_conflict(self.target, sent),
                    Err(AppendError::HigherVote(_)) => {}
                }
                Ok(result)
            });
            Self::note(&self.problems, prev == last, result)
        };
        Append { last, is_given_up, answer: answer.boxed() }
    }
}

async fn wait_append(answer: Result<Answer, RequestError>) -> Result<AppendResponse, Refusal> {
    let failed = |error: RequestError| Refusal::new(error.obstacle(), error.to_string());
    let answered = tokio::time::timeout(APPEND_TIMEOUT, answer.map_err(failed)?.wait()).await;
    let body = answered.map_err(|elapsed| elapsed.to_string())?.map_err(failed)?;
    Ok(codec::decode_append_response(&body).map_err(|error| error.to_string())?)
}

/// An append in flight.
struct Append {
    /// The last entry that the peer has after it has accepted the append.
    last: Option<LogId>,
    /// The append was not sent, because its receiver is too slow.
    is_given_up: bool,
    answer: futures::future::BoxFuture<'static, Appended>,
}

type Appended = Result<AppendResult<Types>, RPCError<Types>>;

/// Returns the results in the order of their appends. Later appends are sent while earlier ones are in flight.
///
/// Ends after an error, a refusal, or an append that was accepted only in part.
fn pipeline(appends: BoxStream<'static, Append>) -> impl Stream<Item = Appended> + Send {
    let mut appends = appends.fuse();
    let mut under_way: VecDeque<Append> = VecDeque::new();
    let mut is_broken = false;
    futures::stream::poll_fn(move |context| {
        if is_broken {
            return Poll::Ready(None);
        }
        while under_way.len() < APPENDS_IN_FLIGHT_MAX
            && let Poll::Ready(Some(append)) = appends.poll_next_unpin(context)
        {
            if append.is_given_up {
                // Earlier responses may take long, and don't matter any more.
                under_way.clear();
            }
            under_way.push_back(append);
        }
        let Some(first) = under_way.front_mut() else {
            return if appends.is_done() { Poll::Ready(None) } else { Poll::Pending };
        };
        let answer = ready!(first.answer.poll_unpin(context));
        is_broken = !matches!(answer, Ok(Ok(up_to)) if up_to == first.last);
        under_way.pop_front();
        Poll::Ready(Some(answer))
    })
}

impl RaftNetworkV2<Types> for PeerNetwork {
    type SnapshotData = SnapshotRows;

    async fn append_entries(&mut self, rpc: AppendRequest, _option: RPCOption) -> Appended {
        self.clone().into_append(rpc).await.answer.await
    }

    fn stream_append<'s, S>(
        &'s mut self,
        input: S,
        option: RPCOption,
    ) -> BoxFuture<'s, Result<RaftStream<'s, Appended>, RPCError<Types>>>
    where
        S: Stream<Item = AppendRequest> + OptionalSend + Unpin + 'static,
    {
        let network = self.clone();
        let results: RaftStream<'s, Appended> = if self.is_for_heartbeats {
            // openraft sends no further heartbeat until this stream ends. A follower whose disk delays its response would
            // then stand for election.
            let appends = input.then(move |request| network.clone().into_append(request));
            Box::pin(pipeline(appends.boxed()).take_until(tokio::time::sleep(option.hard_ttl())))
        } else {
            let (log, role) = (network.log.clone(), network.links.role());
            let requests = DelayedCommits::new(input, role, move || log.last_index());
            Box::pin(pipeline(requests.then(move |request| network.clone().into_append(request)).boxed()))
        };
        Box::pin(std::future::ready(Ok(results)))
    }

    async fn vote(&mut self, rpc: VoteRequest, option: RPCOption) -> Result<VoteResponse, RPCError<Types>> {
        let body =
            self.request(PeerKind::Vote, codec::encode_vote_request(&rpc.into()), option.hard_ttl()).await?;
        codec::decode_vote_response(&body).map_err(|error| unreachable(&error))
    }

    async fn pre_vote(
        &mut self,
        rpc: VoteRequest,
        option: RPCOption,
    ) -> Result<VoteResponse, RPCError<Types>> {
        let body = self
            .request(PeerKind::PreVote, codec::encode_vote_request(&rpc.into()), option.hard_ttl())
            .await?;
        codec::decode_vote_response(&body).map_err(|error| unreachable(&error))
    }

    async fn transfer_leader(
        &mut self,
        req: TransferLeaderRequest<Types>,
        option: RPCOption,
    ) -> Result<TransferLeaderResponse<Types>, RPCError<Types>> {
        self.request(PeerKind::TransferLeader, codec::encode_transfer(&req), option.hard_ttl()).await?;
        Ok(Ok(()))
    }

    async fn full_snapshot(
        &mut self,
        vote: Vote,
        snapshot: openraft::type_config::alias::SnapshotOf<Types, SnapshotRows>,
        cancel: impl Future<Output = ReplicationClosed> + OptionalSend + 'static,
        _option: RPCOption,
    ) -> Result<SnapshotResponse<Types>, StreamingError<Types>> {
        let unreachable =
            |error: &dyn std::fmt::Display| StreamingError::Unreachable(Unreachable::from_string(error));
        if !matches!(&snapshot.snapshot, SnapshotRows::Own(rows) if rows.mark().is_some()) {
            return Err(unreachable(&"there are no rows to copy"));
        }
        let request = InstallSnapshotRequest {
            group: self.group,
            to: self.target,
            leader: self.links.own_id(),
            vote: codec::encode_vote(&vote),
            meta: codec::encode_snapshot_meta(&snapshot.meta),
        };
        let sent = self.acknowledged.before(self.target, vote.leader_id.term, None);
        tokio::select! {
                    closed = cancel => Err(StreamingError::Closed(closed)),
                    result = self.links.install_snapshot(request) => {
                        match &result {
                            Ok(body) if body.is_empty() => self.problems.note_copied_part(),
                            Ok(_) => self.problems.note_complete_copy(),
                            // The follower fetches the rows by itself, and refuses with another reason if that fails.
                            Err(error) if error.obstacle() == PeerObstacle::CopiesRows => self.problems.note_fetch(),
                            Err(error) => {
                                self.problems.note_failed_copy(self.group, self.target, error.to_string());
                            }
                        }
                        let body = result.map_err(|error| unreachable(&error))?;
                        if body.is_empty() {
                            // openraft calls this function again, with its current position. The log still contains the entries
                            // that follow it.
                            return Err(unreachable(&"the follower lacks only the latest changes"));
                        }
                        let answered = codec::decode_vote(&body).map_err(|error| unreachable(&error))?;
                        // Does not count as an acknowledgement of the snapshot's last entry: a peer that already has this entry
                        // ignores the snapshot and responds immediately, although the entry may not be on its disk yet.
                        self.acknowledged.note(self.target, sent, None).map_err(Unreachable::from_string)?;
        Ok(SnapshotResponse::new(answered))
                    }
                }
    }

    fn backoff(&self) -> Option<Backoff> {
        None
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use futures::{channel::mpsc, poll};
    use tokio::sync::oneshot;

    fn entry(index: u64) -> Option<LogId> {
        Some(LogId::new_term_index(1, index))
    }

    struct Peer {
        appends: mpsc::UnboundedSender<Append>,
    }

    impl Peer {
        /// Sends an append of the entries after `prev` up to `last`.
        fn append(&self, prev: Option<LogId>, last: Option<LogId>) -> oneshot::Sender<AppendResponse> {
            let (answer, waiting) = oneshot::channel();
            let answer_of = async move {
                let gone = |_| RPCError::Unreachable(Unreachable::from_string("the peer is gone"));
                Ok(waiting
                    .await
                    .map(|response: AppendResponse| response.into_result(prev, last))
                    .map_err(gone)?
                    .unwrap())
            };
            let append = Append { last, is_given_up: false, answer: answer_of.boxed() };
            self.appends.unbounded_send(append).unwrap();
            answer
        }
    }

    #[tokio::test]
    async fn results_keep_the_order_of_their_appends() {
        let (appends, sent) = mpsc::unbounded();
        let peer = Peer { appends };
        let mut answers = pipeline(sent.boxed()).boxed();
        let first = peer.append(entry(1), entry(2));
        peer.append(entry(2), entry(3)).send(AppendResponse::Success).unwrap();
        assert!(poll!(answers.next()).is_pending());
        first.send(AppendResponse::Success).unwrap();
        assert_eq!(answers.next().await.unwrap().unwrap(), Ok(entry(2)));
        assert_eq!(answers.next().await.unwrap().unwrap(), Ok(entry(3)));
        drop(peer);
        assert!(answers.next().await.is_none());
    }

    #[test]
    fn a_response_must_fit_its_request() {
        assert_eq!(AppendResponse::Conflict.into_result(None, entry(2)), None);
        let partial = |up_to| AppendResponse::PartialSuccess(entry(up_to)).into_result(entry(2), entry(4));
        assert_eq!([1, 3, 5].map(partial), [None, Some(Ok(entry(3))), None]);
    }

    #[test]
    fn a_response_from_before_the_loss_of_a_log_does_not_count() {
        let known = Acknowledged::default();
        known.note(2, known.before(2, 1, None), entry(5)).unwrap();
        let delayed = known.before(2, 1, entry(5));
        known.note_conflict(2, known.before(2, 1, entry(9)));
        assert_eq!(known.in_term(2, 1), Some(5), "the peer has never had this entry");

        let heartbeats = [known.before(2, 1, entry(5)); 2];
        known.note_conflict(2, heartbeats[0]);
        let later = known.before(2, 1, None);
        known.note_conflict(2, heartbeats[1]);
        assert!(known.note(2, delayed, entry(8)).is_err());
        assert_eq!(known.in_term(2, 1), None);
        known.note(2, later, entry(1)).unwrap();
        assert_eq!(known.in_term(2, 1), Some(1));
    }

    #[tokio::test]
    async fn the_problem_of_a_peer_is_its_own_refusal() {
        let obstacle = PeerObstacle::CopiesRows;
        let refused = RequestError::Refused { address: "a:1".to_owned(), why: "no".to_owned(), obstacle };
        let problems = PeerProblems::default();
        assert!(PeerNetwork::note(&problems, true, wait_append(Err(refused)).await).is_err());
        assert_eq!(problems.append(), Refusal::new(obstacle, "a:1 did not handle the request: no"));
        assert!(PeerNetwork::note(&problems, true, Ok(())).is_ok());
        assert_eq!(problems.append(), Refusal::default());
    }

    #[tokio::test]
    async fn no_result_follows_that_of_an_append_that_was_not_fully_accepted() {
        for response in [AppendResponse::Conflict, AppendResponse::PartialSuccess(entry(2))] {
            let (appends, sent) = mpsc::unbounded();
            let peer = Peer { appends };
            peer.append(entry(1), entry(3)).send(response).unwrap();
            peer.append(entry(3), entry(4)).send(AppendResponse::Success).unwrap();
            let answers: Vec<_> = pipeline(sent.boxed()).map(Result::ok).collect().await;
            assert_eq!(answers, [response.into_result(entry(1), entry(3))]);
        }
    }
}
