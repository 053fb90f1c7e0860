//! openraft's network interface: requests of one group to one peer.

use super::{
    commit_delay::DelayedCommits,
    link::{Answer, Links, RequestError},
};
use crate::{
    codec,
    log_store::LogStore,
    problems::{PeerProblems, Problems},
    raft_types::{AppendRequest, AppendResponse, LogId, Types, Vote, VoteRequest, VoteResponse},
    state_machine::SnapshotRows,
};
use afdg_proto::pb::internal::{InstallSnapshotRequest, PeerKind};
use bytes::Bytes;
use futures::{FutureExt, Stream, StreamExt, stream::BoxStream};
use openraft::{
    OptionalSend,
    base::{BoxFuture, BoxStream as RaftStream},
    entry::RaftEntry,
    error::{RPCError, ReplicationClosed, StreamingError, Unreachable},
    impls::EmptyNode,
    network::{Backoff, RPCOption, RaftNetworkFactory, v2::RaftNetworkV2},
    raft::{SnapshotResponse, StreamAppendResult, TransferLeaderRequest, TransferLeaderResponse},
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
    fn note(&self, peer: u64, sent: Sent, taken: Option<LogId>) -> Result<(), Unreachable<Types>> {
        let mut known = self.0.lock();
        let log = known.entry(peer).or_default();
        if log.losses != sent.losses {
            return Err(Unreachable::from_string("it has lost its log since the request was sent"));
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
        }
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
        result: Result<T, RPCError<Types>>,
    ) -> Result<T, RPCError<Types>> {
        /// openraft puts this in front of the reason. It is omitted, because the reason says the same.
        const UNREACHABLE: &str = "Unreachable node: ";
        match result.as_ref().map_err(ToString::to_string) {
            Ok(_) if is_heartbeat => problems.note_heartbeat(),
            Ok(_) => problems.note_append(None),
            Err(why) => problems.note_append(Some(why.strip_prefix(UNREACHABLE).unwrap_or(&why).to_owned())),
        }
        result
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

    fn before(&self, request: &AppendRequest) -> Sent {
        self.acknowledged.before(self.target, request.vote.leader_id.term, request.prev_log_id)
    }

    /// Waits for the response to an append that ends at entry `last`, and records what the peer has acknowledged.
    async fn wait_append(
        &self,
        answer: Result<Answer, RequestError>,
        sent: Sent,
        last: Option<LogId>,
    ) -> Result<AppendResponse, RPCError<Types>> {
        let response = wait_append(answer).await?;
        let note = |taken| self.acknowledged.note(self.target, sent, taken).map_err(RPCError::Unreachable);
        match &response {
            AppendResponse::Success => note(last)?,
            AppendResponse::PartialSuccess(up_to) => note(*up_to)?,
            AppendResponse::Conflict => self.acknowledged.note_conflict(self.target, sent),
            AppendResponse::HigherVote(_) => {}
        }
        Ok(response)
    }
}

async fn wait_append(answer: Result<Answer, RequestError>) -> Result<AppendResponse, RPCError<Types>> {
    let answer = answer.map_err(|error| unreachable(&error))?;
    let body = match tokio::time::timeout(APPEND_TIMEOUT, answer.wait()).await {
        Ok(result) => result.map_err(|error| unreachable(&error))?,
        Err(elapsed) => return Err(unreachable(&elapsed)),
    };
    codec::decode_append_response(&body).map_err(|error| unreachable(&error))
}

/// Returns the last entry that the receiver has after it has accepted the append.
fn last_of(request: &AppendRequest) -> Option<LogId> {
    request.entries.last().map(|entry| entry.log_id).or(request.prev_log_id)
}

/// An append in flight.
struct Append {
    /// The last entry that the peer has after it has accepted the append.
    last: Option<LogId>,
    /// The append was not sent, because its receiver is too slow.
    is_given_up: bool,
    answer: futures::future::BoxFuture<'static, Result<Appended, RPCError<Types>>>,
}

/// The last entry of the append that waits for room in the link's queue, if there is one.
type Waiting = Arc<Mutex<Option<Option<LogId>>>>;

/// A peer's response, the entry before the append's entries, and the append's last entry.
type Appended = (AppendResponse, Option<LogId>, Option<LogId>);

/// Returns the responses in the order of their appends. Later appends are sent while earlier ones are in
/// flight.
///
/// openraft matches a response to appends by the response's last entry: it acknowledges all appends in flight
/// that end at or before this entry. The leader's lease then starts at the time when the last of these
/// appends was sent.
///
/// An append without entries ends at the same entry as the append before it. While both are in flight, the
/// response to the earlier one would also acknowledge the later one, and the lease would start too late. A
/// leader that was paused between the two appends would hold its lease for too long. So the response to the
/// earlier append is dropped, and the response to the later one stands for both.
///
/// openraft regards an append as sent while it still waits for room in the link's queue. `waiting` is this append.
fn pipeline(
    appends: BoxStream<'static, Append>,
    waiting: Waiting,
) -> impl Stream<Item = Result<Appended, RPCError<Types>>> + Send {
    let mut appends = appends.fuse();
    let mut under_way: VecDeque<Append> = VecDeque::new();
    futures::stream::poll_fn(move |context| {
        loop {
            while under_way.len() < APPENDS_IN_FLIGHT_MAX {
                match appends.poll_next_unpin(context) {
                    Poll::Ready(Some(append)) => {
                        if append.is_given_up {
                            // Earlier responses may take long, and don't matter any more.
                            under_way.clear();
                        }
                        under_way.push_back(append);
                    }
                    Poll::Ready(None) | Poll::Pending => break,
                }
            }
            let Some(first) = under_way.front_mut() else {
                return if appends.is_done() { Poll::Ready(None) } else { Poll::Pending };
            };
            let answer = ready!(first.answer.poll_unpin(context));
            let last = first.last;
            under_way.pop_front();
            let is_taken = match &answer {
                Ok((AppendResponse::Success, _, _)) => true,
                Ok((AppendResponse::PartialSuccess(up_to), _, _)) => *up_to == last,
                _ => false,
            };
            let next = under_way.front().map(|next| next.last).or_else(|| *waiting.lock());
            if !(is_taken && next == Some(last)) {
                return Poll::Ready(Some(answer));
            }
        }
    })
}

/// Returns the results up to and including the first one that ends the pipeline: an error, a conflict, or an
/// append that was accepted only in part.
fn until_broken<S>(
    results: S,
) -> impl Stream<Item = Result<StreamAppendResult<Types>, RPCError<Types>>> + Send
where
    S: Stream<Item = Result<(AppendResponse, Option<LogId>, Option<LogId>), RPCError<Types>>> + Send + Unpin,
{
    futures::stream::unfold(Some(results), |results| async move {
        let mut results = results?;
        let result = results.next().await?;
        Some(match result {
            Err(error) => (Err(error), None),
            Ok((response, prev, last)) => {
                let partial = matches!(&response, AppendResponse::PartialSuccess(up_to) if *up_to != last);
                let result = match response {
                    // `into_stream_result` panics if a conflict has no previous entry. A peer's response must
                    // not be able to panic this server.
                    AppendResponse::Conflict if prev.is_none() => {
                        let why = "a peer reports a conflict before the first entry";
                        return Some((Err(RPCError::Unreachable(Unreachable::from_string(why))), None));
                    }
                    response => response.into_stream_result(prev, last),
                };
                let goes_on = result.is_ok() && !partial;
                (Ok(result), goes_on.then_some(results))
            }
        })
    })
}

impl RaftNetworkV2<Types> for PeerNetwork {
    type SnapshotData = SnapshotRows;

    async fn append_entries(
        &mut self,
        rpc: AppendRequest,
        _option: RPCOption,
    ) -> Result<AppendResponse, RPCError<Types>> {
        let (sent, last) = (self.before(&rpc), last_of(&rpc));
        let taken = self.wait_append(self.send_append(&rpc).await, sent, last).await;
        Self::note(&self.problems, rpc.entries.is_empty(), taken)
    }

    fn stream_append<'s, S>(
        &'s mut self,
        input: S,
        _option: RPCOption,
    ) -> BoxFuture<
        's,
        Result<RaftStream<'s, Result<StreamAppendResult<Types>, RPCError<Types>>>, RPCError<Types>>,
    >
    where
        S: Stream<Item = AppendRequest> + OptionalSend + Unpin + 'static,
    {
        let network = self.clone();
        Box::pin(async move {
            // Requests are passed to the link one after the other. Their responses are awaited in order,
            // while later requests are already in flight.
            let waiting = Waiting::default();
            let sending = Arc::clone(&waiting);
            let (log, role) = (network.log.clone(), network.links.role());
            let sent = DelayedCommits::new(input, role, move || log.last_index()).then(move |request| {
                let (network, sending) = (network.clone(), Arc::clone(&sending));
                async move {
                    let (prev, last, before) =
                        (request.prev_log_id, last_of(&request), network.before(&request));
                    *sending.lock() = Some(last);
                    let answer = network.send_append(&request).await;
                    *sending.lock() = None;
                    (network, answer, before, prev, last)
                }
            });
            let sent = sent.map(|(network, answer, before, prev, last)| {
                let is_given_up = matches!(answer, Err(RequestError::TooSlow { .. }));
                let answer = async move {
                    let taken = network.wait_append(answer, before, last).await;
                    Ok((Self::note(&network.problems, prev == last, taken)?, prev, last))
                };
                Append { last, is_given_up, answer: answer.boxed() }
            });
            let results: RaftStream<'s, _> = Box::pin(until_broken(pipeline(sent.boxed(), waiting).boxed()));
            Ok(results)
        })
    }

    async fn vote(&mut self, rpc: VoteRequest, option: RPCOption) -> Result<VoteResponse, RPCError<Types>> {
        let body = self.request(PeerKind::Vote, codec::encode_vote_request(&rpc), option.hard_ttl()).await?;
        codec::decode_vote_response(&body).map_err(|error| unreachable(&error))
    }

    async fn pre_vote(
        &mut self,
        rpc: VoteRequest,
        option: RPCOption,
    ) -> Result<VoteResponse, RPCError<Types>> {
        let body =
            self.request(PeerKind::PreVote, codec::encode_vote_request(&rpc), option.hard_ttl()).await?;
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
                    Err(error) if error.to_string().ends_with(super::COPIES_ROWS) => self.problems.note_fetch(),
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
                self.acknowledged.note(self.target, sent, None).map_err(StreamingError::Unreachable)?;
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
    use crate::peers::COPIES_ROWS;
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
                Ok((waiting.await.map_err(gone)?, prev, last))
            };
            let append = Append { last, is_given_up: false, answer: answer_of.boxed() };
            self.appends.unbounded_send(append).unwrap();
            answer
        }
    }

    #[tokio::test]
    async fn an_answer_is_not_taken_for_that_of_a_later_append_without_entries() {
        let (appends, sent) = mpsc::unbounded();
        let peer = Peer { appends };
        let mut answers = pipeline(sent.boxed(), Waiting::default()).boxed();
        let first = peer.append(entry(1), entry(2));
        let empty = peer.append(entry(2), entry(2));
        let third = peer.append(entry(2), entry(3));
        first.send(AppendResponse::Success).unwrap();
        assert!(poll!(answers.next()).is_pending(), "nothing shows that the second was answered");
        empty.send(AppendResponse::Success).unwrap();
        let Some(Ok((_, prev, last))) = answers.next().await else { panic!("no answer") };
        assert_eq!((prev, last), (entry(2), entry(2)));
        third.send(AppendResponse::Success).unwrap();
        assert_eq!(answers.next().await.unwrap().unwrap().2, entry(3));

        // Without a later append in flight, the response is returned immediately.
        peer.append(entry(3), entry(3)).send(AppendResponse::Success).unwrap();
        assert_eq!(answers.next().await.unwrap().unwrap().2, entry(3));
        drop(peer);
        assert!(answers.next().await.is_none());
    }

    #[tokio::test]
    async fn an_answer_is_not_taken_for_that_of_an_append_that_waits_for_room() {
        let (appends, sent) = mpsc::unbounded();
        let (peer, waiting) = (Peer { appends }, Waiting::default());
        let mut answers = pipeline(sent.boxed(), Arc::clone(&waiting)).boxed();
        let first = peer.append(entry(1), entry(2));
        *waiting.lock() = Some(entry(2));
        first.send(AppendResponse::Success).unwrap();
        assert!(poll!(answers.next()).is_pending());
        let empty = peer.append(entry(2), entry(2));
        *waiting.lock() = None;
        empty.send(AppendResponse::Success).unwrap();
        assert_eq!(answers.next().await.unwrap().unwrap().2, entry(2));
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

    /// [`COPIES_ROWS`] is recognised at the end of the text.
    #[test]
    fn the_problem_of_a_peer_is_its_own_refusal() {
        let refused = RequestError::Refused { address: "a:1".to_owned(), why: COPIES_ROWS.to_owned() };
        let problems = PeerProblems::default();
        assert!(PeerNetwork::note::<()>(&problems, true, Err(unreachable(&refused))).is_err());
        assert_eq!(problems.append(), format!("a:1 did not handle the request: {COPIES_ROWS}"));
        assert!(PeerNetwork::note(&problems, true, Ok(())).is_ok());
        assert_eq!(problems.append(), "");
    }

    #[tokio::test]
    async fn a_refused_append_is_told_whatever_comes_behind_it() {
        let (appends, sent) = mpsc::unbounded();
        let peer = Peer { appends };
        let mut answers = pipeline(sent.boxed(), Waiting::default()).boxed();
        let first = peer.append(entry(1), entry(2));
        let empty = peer.append(entry(2), entry(2));
        first.send(AppendResponse::Conflict).unwrap();
        assert!(matches!(answers.next().await, Some(Ok((AppendResponse::Conflict, _, _)))));
        drop(empty);
        assert!(matches!(answers.next().await, Some(Err(_))));
    }
}
