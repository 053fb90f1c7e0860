//! Finds out why a move waits, and remembers for how long it has waited and which attempts have failed.
//!
//! This is soft state. A new leader of the catalog waits again, and tries each node once more.

use crate::{node_names::name_peers, soft::View};
use afdg_catalog_machine::{CatalogState, Move, NodeState, Setback};
use afdg_proto::pb::internal::FollowerReport;
use afdg_types::{NodeId, RegionId};
use std::{collections::BTreeMap, fmt, time::Duration};
use tokio::time::Instant;

/// A follower that has not responded for this long hinders a move.
const SILENT_MS_MAX: u64 = 10_000;
/// A move is no longer hindered once no obstacle was seen for this time. Heartbeats can succeed between failed appends.
const CALM: Duration = Duration::from_secs(5);
/// The time between two sightings of an obstacle counts for at most this part of the limit. Even a healthy move is hindered
/// for a moment at its start and at a change of leaders, and the copy in between must not use up a short limit.
const GAP_LIMIT_PART: u32 = 4;
/// The time for which a node is avoided doubles with each failure, at most this often.
const DOUBLINGS_MAX: u32 = 5;
/// Time for which repairs avoid the receiver of a cancelled repair. Other moves avoid the receiver of any cancelled move
/// for at least twice as long.
const CANCELLED_PAUSE: Duration = Duration::from_secs(60);
/// Time after which a failure is forgotten.
const REMEMBERED: Duration = Duration::from_secs(60 * 60);

/// The reason for which a move makes no progress.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Hindrance {
    NoLeader,
    NotLive(NodeId, NodeState),
    /// The node has to become a voter, but does not follow the leader.
    NotFollowing(NodeId, String),
}

impl fmt::Display for Hindrance {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::NoLeader => f.write_str("the region has no leader"),
            Self::NotLive(node, state) => write!(f, "node {node} is {state}"),
            Self::NotFollowing(node, why) => write!(f, "node {node} does not follow the leader: {why}"),
        }
    }
}

impl Hindrance {
    pub(crate) fn of_move(
        (region, planned): (RegionId, &Move),
        state: &CatalogState,
        view: &View,
        now: Instant,
        lease: Duration,
    ) -> Option<Self> {
        let Some((leader, report)) = view.recent_leader_of(region, now, lease) else {
            return Some(Self::NoLeader);
        };
        if let Some(node) = state.nodes.get(&planned.to).filter(|node| node.state != NodeState::Live) {
            return Some(Self::NotLive(planned.to, node.state));
        }
        // The voters are unknown while they change.
        let kept = state.regions.get(&region)?.replicas.iter().copied();
        let kept = kept.filter(|node| Some(*node) != planned.from && !report.voters.is_empty());
        let mut awaited =
            kept.chain([planned.to]).filter(|node| *node != leader && !report.voters.contains(node));
        awaited.find_map(|node| {
            let follower = report.followers.iter().find(|follower| follower.node == node.0);
            let why = follower.map_or(Some("it has not been added yet"), why_not_following)?;
            Some(Self::NotFollowing(node, name_peers(state, why)))
        })
    }
}

fn why_not_following(follower: &FollowerReport) -> Option<&str> {
    let is_silent = follower.silent_ms.is_none_or(|silent_ms| silent_ms >= SILENT_MS_MAX);
    let mut reasons = [follower.copy_problem.as_str(), follower.problem.as_str()].into_iter();
    reasons
        .find(|why| !why.is_empty())
        .or((is_silent && !follower.is_copying).then_some("it does not respond"))
}

#[derive(Clone, Debug, Default)]
pub(crate) struct Hindrances {
    /// By the region and the start of each hindered move: for how long it has been hindered, and when that was last seen.
    moves: BTreeMap<(RegionId, u64), (Duration, Instant)>,
    failures: BTreeMap<(NodeId, RegionId), Failure>,
    /// By the source of each shift that has run out of space: when that was, and the least space that it needs.
    shifts: BTreeMap<RegionId, (Instant, u64)>,
}

/// The last move of a region to a node that was given up.
#[derive(Clone, Copy, Debug)]
struct Failure {
    at: Instant,
    /// Time for which no move tries the node again.
    pause: Duration,
    /// Exempts repairs from the pause.
    allows_repairs: bool,
    count: u32,
}

impl Hindrances {
    /// Records which moves are hindered now, and forgets what is over. A move is given up after the time `limit`.
    pub(crate) fn observe<'a>(
        &mut self,
        hindered: impl Iterator<Item = (RegionId, &'a Move)>,
        limit: Duration,
        now: Instant,
    ) {
        self.moves.retain(|_, (_, last)| now.saturating_duration_since(*last) < CALM);
        for (region, planned) in hindered {
            let (time, last) =
                self.moves.entry((region, planned.started_ms)).or_insert((Duration::ZERO, now));
            *time += now.saturating_duration_since(*last).min(limit / GAP_LIMIT_PART);
            *last = now;
        }
        self.failures.retain(|_, failure| now.saturating_duration_since(failure.at) < REMEMBERED);
        self.shifts.retain(|_, (at, _)| now.saturating_duration_since(*at) < REMEMBERED);
    }

    pub(crate) fn hindered_for(&self, region: RegionId, planned: &Move) -> Duration {
        self.moves.get(&(region, planned.started_ms)).map_or(Duration::ZERO, |(time, _)| *time)
    }

    /// Keeps moves of the region away from the node: repairs for `pause`, and others for longer.
    pub(crate) fn note_failed_move(&mut self, region: RegionId, to: NodeId, pause: Duration, now: Instant) {
        let count = self.count_failures(region, to).saturating_add(1);
        self.failures.insert((to, region), Failure { at: now, pause, allows_repairs: false, count });
    }

    /// Like [`Self::note_failed_move`], but repairs stay away only if it was a repair that the operator has cancelled.
    pub(crate) fn note_cancelled_move(
        &mut self,
        region: RegionId,
        to: NodeId,
        is_repair: bool,
        now: Instant,
    ) {
        let count = self.count_failures(region, to).saturating_add(1);
        let failure = Failure { at: now, pause: CANCELLED_PAUSE, allows_repairs: !is_repair, count };
        self.failures.insert((to, region), failure);
    }

    fn count_failures(&self, region: RegionId, to: NodeId) -> u32 {
        self.failures.get(&(to, region)).map_or(0, |failure| failure.count)
    }

    pub(crate) fn setbacks(&self, now: Instant) -> BTreeMap<(NodeId, RegionId), Setback> {
        let setback = |failure: &Failure| match now.saturating_duration_since(failure.at) {
            age if age < failure.pause && !failure.allows_repairs => Some(Setback::Fresh),
            age => (age < failure.pause * (1 << failure.count.min(DOUBLINGS_MAX))).then_some(Setback::Recent),
        };
        self.failures.iter().filter_map(|(key, failure)| Some((*key, setback(failure)?))).collect()
    }

    /// Records that a shift has used up a disk with `received_bytes`. Its slots may be far larger than the others.
    pub(crate) fn note_large_shift(&mut self, from: RegionId, received_bytes: u64, now: Instant) {
        // Twice the space that rows of this size take.
        const FACTOR: u64 = 4;
        let known = self.shifts.get(&from).map_or(0, |(_, bytes)| *bytes);
        self.shifts.insert(from, (now, known.max(received_bytes.saturating_mul(FACTOR))));
    }

    pub(crate) fn shift_bytes_min(&self) -> BTreeMap<RegionId, u64> {
        self.shifts.iter().map(|(from, (_, bytes))| (*from, *bytes)).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use afdg_catalog_machine::MoveCause;

    const REGION: RegionId = RegionId(1);
    const SECOND: Duration = Duration::from_secs(1);
    const MINUTE: Duration = Duration::from_secs(60);

    #[test]
    fn an_obstacle_that_comes_and_goes_keeps_hindering() {
        let planned = Move { to: NodeId(4), from: None, cause: MoveCause::Missing, started_ms: 7 };
        let (mut hindrances, start) = (Hindrances::default(), Instant::now());
        for second in 0..=60 {
            hindrances.observe(
                (second % 3 == 0).then_some((REGION, &planned)).into_iter(),
                MINUTE,
                start + second * SECOND,
            );
        }
        assert_eq!(hindrances.hindered_for(REGION, &planned), 60 * SECOND);
        assert_eq!(hindrances.hindered_for(REGION, &Move { started_ms: 8, ..planned }), Duration::ZERO);
        hindrances.observe([(REGION, &planned)].into_iter(), MINUTE, start + 60 * SECOND + CALM);
        assert_eq!(hindrances.hindered_for(REGION, &planned), Duration::ZERO);
    }

    #[test]
    fn a_short_limit_is_reached_by_a_lasting_obstacle_but_not_by_a_healthy_copy() {
        const LIMIT: Duration = Duration::from_secs(3);
        let planned = Move { to: NodeId(4), from: None, cause: MoveCause::Missing, started_ms: 7 };
        let reaches_limit = |sightings_ms: &[u64]| {
            let (mut hindrances, start) = (Hindrances::default(), Instant::now());
            for ms in sightings_ms {
                let now = start + Duration::from_millis(*ms);
                hindrances.observe([(REGION, &planned)].into_iter(), LIMIT, now);
            }
            hindrances.hindered_for(REGION, &planned) >= LIMIT
        };
        // The receiver is added, gets its copy, and then the leader hands over.
        assert!(!reaches_limit(&[0, 500, 4_200, 4_700]));
        assert!(reaches_limit(&[0, 500, 1_000, 1_500, 2_000, 2_500, 3_000]));
        assert!(reaches_limit(&[0, 2_000, 4_000, 6_000, 8_000]));
    }

    #[test]
    fn a_node_is_avoided_for_longer_after_each_failure_except_by_repairs() {
        let (mut hindrances, start) = (Hindrances::default(), Instant::now());
        let mut after_failure = || {
            hindrances.note_failed_move(REGION, NodeId(4), 10 * SECOND, start);
            [9, 10, 20, 40].map(|second| hindrances.setbacks(start + second * SECOND).into_values().next())
        };
        let (fresh, recent) = (Some(Setback::Fresh), Some(Setback::Recent));
        assert_eq!(after_failure(), [fresh, recent, None, None]);
        assert_eq!(after_failure(), [fresh, recent, recent, None]);
    }

    #[test]
    fn only_a_cancelled_repair_keeps_repairs_away() {
        let after_cancel = |is_repair| {
            let (mut hindrances, start) = (Hindrances::default(), Instant::now());
            hindrances.note_cancelled_move(REGION, NodeId(4), is_repair, start);
            [0, 60, 120].map(|second| hindrances.setbacks(start + second * SECOND).into_values().next())
        };
        let (fresh, recent) = (Some(Setback::Fresh), Some(Setback::Recent));
        assert_eq!(after_cancel(true), [fresh, recent, None]);
        assert_eq!(after_cancel(false), [recent, recent, None]);
    }
}
