//! Kafka's classic group protocol as a pure state machine. Time and random numbers are inputs.
//!
//! ```text
//!        join            all have joined           leader syncs
//! Empty ──────► Joining ─────────────────► Syncing ────────────► Stable
//!                  ▲                          │                     │
//!                  └──────────────────────────┴─────────────────────┘
//!                      a member joins, leaves or times out; a pause begins or ends
//! ```
//!
//! The leader is one of the members, and computes the assignments. Cooperative assignors need nothing more: their members
//! join again after they have released partitions.

mod join;

use crate::{
    Description, GroupError, MemberDescription, MemberRef, Pause, Phase, SyncRequest, Synced,
    clock::Clock,
    consumer,
    limits::*,
    payloads::{self, Payload},
    wire::Progress,
};
use bytes::Bytes;
use serde::{Deserialize, Serialize};
use std::collections::{BTreeSet, VecDeque};

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct Group {
    head: Head,
    /// The oldest first.
    members: Vec<Member>,
}

/// The state of a group apart from its members. Times are those of `clock`.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Head {
    clock: Clock,
    /// Time of the last use. `None` if the group does not exist.
    used_ms: Option<u64>,
    phase: Phase,
    /// Start of the rebalance timeout.
    since_ms: u64,
    /// End of the initial delay.
    delay_ms: u64,
    generation: i32,
    protocol_type: String,
    protocol: String,
    leader: String,
    /// The payloads contain the assignments of this generation.
    is_assigned: bool,
    /// Member ids that have not joined yet, with the times at which they expire. The oldest first.
    issued: VecDeque<(String, u64)>,
    is_paused: bool,
    /// An operator has moved offsets during a pause. Until consumers start again, a commit can only be an old position.
    is_moved: bool,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Member {
    identity: MemberRef,
    protocols: Vec<String>,
    session_ms: u64,
    rebalance_ms: u64,
    seen_ms: u64,
    /// In [`Phase::Joining`], the member has joined. In later phases, it has asked for its assignment.
    has_responded: bool,
    /// Number of the latest join or sync. Earlier ones stop waiting, so that a member has one polling request.
    wait: u64,
}

impl Group {
    pub(crate) fn from_parts(head: Head, members: Vec<Member>) -> Self {
        Self { head, members }
    }

    pub(crate) fn into_parts(self) -> (Head, Vec<Member>) {
        (self.head, self.members)
    }

    /// Advances the time, and applies the timeouts that are due. Precedes every change.
    pub(crate) fn advance(&mut self, wall_ms: u64, has_offsets: bool) {
        self.head.clock.advance(wall_ms, self.step_ms(has_offsets));
        let (now_ms, phase) = (self.now_ms(), self.head.phase);
        self.head.issued.retain(|(_, expires_ms)| *expires_ms > now_ms);
        if !self.members.is_empty() {
            self.touch();
        }
        let is_overdue = self.is_overdue();
        self.remove_members(|member| match phase {
            Phase::Stable if member.has_responded => member.has_expired(now_ms),
            // A member sends no heartbeats while it waits for the others.
            _ if member.has_responded => false,
            // A static member may be restarting, and keeps its place for its whole session.
            Phase::Joining | Phase::Stable if member.identity.instance.is_some() => {
                member.has_expired(now_ms)
            }
            _ => is_overdue || member.has_expired(now_ms),
        });
    }

    /// Returns the wall-clock time of the next [`Group::advance`] at the latest, if that time has changed.
    pub(crate) fn move_alarm(&mut self, has_offsets: bool) -> Option<u64> {
        self.head.clock.move_alarm(self.step_ms(has_offsets))
    }

    /// Returns the answer to a request that still waits for other members.
    pub(crate) fn waiting(mut self, wall_ms: u64) -> Progress<()> {
        let (phase, members) = (self.head.phase, self.members.len() as u32);
        self.advance(wall_ms, true);
        if self.head.phase == phase { Progress::Waiting { members } } else { Progress::TickDue }
    }

    /// Accepts a sync, and returns the number of its wait.
    pub(crate) fn sync(&mut self, payloads: &mut [Payload], request: SyncRequest) -> Result<u64, GroupError> {
        let index = self.renew(&request.member, request.generation)?;
        if request.protocol_type.is_some_and(|name| name != self.head.protocol_type)
            || request.protocol.is_some_and(|name| name != self.head.protocol)
        {
            return Err(GroupError::InconsistentProtocol);
        }
        if self.head.phase == Phase::Joining {
            // Members poll at different times. A fast cooperative one must not cost the others their assignments.
            return self
                .head
                .is_assigned
                .then_some(self.members[index].wait)
                .ok_or(GroupError::RebalanceInProgress);
        }
        if self.head.phase == Phase::Syncing && request.member.id == self.head.leader {
            payloads::check_sizes(request.assignments.values().map(Bytes::len), ASSIGNMENT_BYTES_MAX)?;
            for payload in payloads {
                // A fetch does not name its group, so only an empty assignment can stop a consumer.
                payload.assignment = match self.head.is_paused && self.is_pausable() {
                    true => Bytes::from_static(consumer::NO_PARTITIONS),
                    false => request.assignments.get(&payload.member_id).cloned().unwrap_or_default(),
                };
            }
            self.head.is_assigned = true;
            self.enter(Phase::Stable);
        }
        self.members[index].has_responded = true;
        self.members[index].wait += 1;
        Ok(self.members[index].wait)
    }

    pub(crate) fn is_syncing(&self, member: &MemberRef, generation: i32, wait: u64) -> bool {
        self.head.phase == Phase::Syncing
            && self.head.generation == generation
            && self.is_latest(member, wait)
    }

    /// Returns the result of a sync that no longer waits, even if the next rebalance has begun.
    pub(crate) fn synced(
        &self,
        payloads: &[Payload],
        member: &MemberRef,
        generation: i32,
    ) -> Result<Synced, GroupError> {
        self.find(member)?;
        if generation != self.head.generation || !self.head.is_assigned {
            return Err(GroupError::RebalanceInProgress);
        }
        Ok(Synced {
            protocol_type: self.head.protocol_type.clone(),
            protocol: self.head.protocol.clone(),
            assignment: payloads::find(payloads, &member.id)
                .ok_or(GroupError::UnknownMember)?
                .assignment
                .clone(),
        })
    }

    pub(crate) fn heartbeat(&mut self, member: &MemberRef, generation: i32) -> Result<(), GroupError> {
        self.renew(member, generation)?;
        self.check_not(Phase::Joining)
    }

    /// Removes members. An instance id is enough to identify a static member.
    pub(crate) fn leave(&mut self, members: &[MemberRef]) -> Result<Vec<Result<(), GroupError>>, GroupError> {
        if members.len() > MEMBERS_MAX {
            return Err(GroupError::Full);
        }
        let mut leaving = Vec::new();
        let results = members.iter().map(|member| {
            if !self.take_issued(&member.id) {
                let by_instance = self.find_instance(member).filter(|_| member.id.is_empty());
                let index = by_instance.map_or_else(|| self.find(member), Ok)?;
                leaving.push(self.members[index].identity.clone());
            }
            Ok(())
        });
        let results = results.collect();
        self.remove_members(|member| leaving.contains(&member.identity));
        Ok(results)
    }

    /// Checks that a consumer may commit, and counts the commit as a heartbeat.
    pub(crate) fn admit_commit(&mut self, member: &MemberRef, generation: i32) -> Result<(), GroupError> {
        if generation >= 0 {
            self.renew(member, generation)?;
            // Members commit before they join again. After that, their partitions are unknown until the leader syncs.
            self.check_not(Phase::Syncing)?;
        } else if !self.members.is_empty() {
            return Err(GroupError::MembersOnly);
        }
        self.touch();
        if self.head.is_moved { Err(GroupError::OffsetsMoved) } else { Ok(()) }
    }

    /// Checks that the offsets can be moved, and refuses the commits that are still on their way.
    pub(crate) fn admit_seek(&mut self) -> Result<(), GroupError> {
        self.check_seek()?;
        self.head.is_moved = self.head.is_paused;
        self.touch();
        Ok(())
    }

    /// Checks that offsets can be deleted. Returns those of `topics` whose offsets stay, because a member subscribes.
    pub(crate) fn admit_offset_deletion<'a>(
        &mut self,
        payloads: &[Payload],
        topics: impl Iterator<Item = &'a str>,
    ) -> Result<BTreeSet<&'a str>, GroupError> {
        self.check_exists()?;
        if !self.members.is_empty() && self.head.protocol_type != consumer::PROTOCOL_TYPE {
            return Err(GroupError::NotEmpty);
        }
        self.touch();
        let current = self.members.iter().filter_map(|member| payloads::find(payloads, &member.identity.id));
        let mut subscribed = BTreeSet::new();
        for protocol in current.flat_map(|payload| &payload.protocols) {
            match consumer::subscribed_topics(&protocol.metadata) {
                Some(names) => subscribed.extend(names),
                // As in Kafka, a subscription that can't be read may contain any topic.
                None => return Ok(topics.collect()),
            }
        }
        Ok(topics.filter(|topic| subscribed.contains(topic)).collect())
    }

    pub(crate) fn set_paused(&mut self, is_paused: bool) -> Result<(), GroupError> {
        self.check_exists()?;
        if is_paused && !self.is_pausable() {
            return Err(GroupError::NotPausable);
        }
        if self.head.is_paused != is_paused {
            self.head.is_paused = is_paused;
            self.touch();
            self.rebalance();
        }
        Ok(())
    }

    pub(crate) fn delete(&mut self) -> Result<(), GroupError> {
        self.check_exists()?;
        if !self.members.is_empty() {
            return Err(GroupError::NotEmpty);
        }
        *self = Self::default();
        Ok(())
    }

    pub(crate) fn describe(&self, payloads: &[Payload]) -> Result<Description, GroupError> {
        self.check_exists()?;
        let members = self.members.iter().filter_map(|member| {
            let payload = payloads::find(payloads, &member.identity.id)?;
            Some(MemberDescription {
                member: member.identity.clone(),
                client_id: payload.client_id.clone(),
                client_host: payload.client_host.clone(),
                metadata: payloads::metadata(&payload.protocols, &self.head.protocol)
                    .cloned()
                    .unwrap_or_default(),
                assignment: if self.head.is_assigned { payload.assignment.clone() } else { Bytes::new() },
            })
        });
        Ok(Description {
            phase: self.head.phase,
            pause: self.pause(),
            seek: self.check_seek(),
            generation: self.head.generation,
            protocol_type: self.head.protocol_type.clone(),
            protocol: self.head.protocol.clone(),
            members: members.collect(),
        })
    }

    /// Marks the group as used, which creates it if necessary.
    pub(crate) fn touch(&mut self) {
        self.head.used_ms = Some(self.now_ms());
    }

    pub(crate) fn needs_touch(&self) -> bool {
        self.unused_ms().is_some_and(|unused_ms| unused_ms >= DAY_MS)
    }

    pub(crate) fn exists(&self) -> bool {
        self.head.used_ms.is_some()
    }

    pub(crate) fn check_exists(&self) -> Result<(), GroupError> {
        if self.exists() { Ok(()) } else { Err(GroupError::NotFound) }
    }

    pub(crate) fn is_paused(&self) -> bool {
        self.head.is_paused
    }

    /// Returns `true` if the group does not exist or has expired. A paused group stays, since it can't be used.
    pub(crate) fn is_over(&self, has_offsets: bool) -> bool {
        let unused_ms_max = if has_offsets { UNUSED_MS_MAX } else { UNUSED_WITHOUT_OFFSETS_MS_MAX };
        !self.head.is_paused && self.unused_ms().is_none_or(|unused_ms| unused_ms >= unused_ms_max)
    }

    fn now_ms(&self) -> u64 {
        self.head.clock.elapsed_ms()
    }

    fn unused_ms(&self) -> Option<u64> {
        self.head.used_ms.map(|used_ms| self.now_ms().saturating_sub(used_ms))
    }

    /// Returns the step of the [`Clock`].
    ///
    /// Consumers send a heartbeat at least every third of their session. A step is a little longer, so heartbeats precede
    /// the alarm, and a quarter of the session remains after any outage.
    fn step_ms(&self, has_offsets: bool) -> u64 {
        match self.members.iter().map(|member| member.session_ms).min() {
            Some(session_ms) => session_ms * 2 / 5,
            None if has_offsets || self.head.is_paused => DAY_MS,
            None => UNUSED_WITHOUT_OFFSETS_MS_MAX / 2,
        }
    }

    /// Returns `true` if the phase has lasted for the longest rebalance timeout of all members.
    fn is_overdue(&self) -> bool {
        self.members.iter().all(|member| self.now_ms() >= self.head.since_ms + member.rebalance_ms)
    }

    fn is_pausable(&self) -> bool {
        self.members.is_empty()
            || (self.head.protocol_type == consumer::PROTOCOL_TYPE
                && self.head.protocol != consumer::STREAMS_PROTOCOL)
    }

    fn pause(&self) -> Pause {
        match self.head.phase {
            _ if !self.head.is_paused => Pause::None,
            Phase::Empty | Phase::Stable if self.have_all_responded() && self.is_pausable() => Pause::Paused,
            _ => Pause::Pausing,
        }
    }

    /// Checks that no member has a position in memory.
    fn check_seek(&self) -> Result<(), GroupError> {
        match self.pause() {
            _ if !self.is_pausable() => Err(GroupError::NotEmpty),
            Pause::None if !self.members.is_empty() => Err(GroupError::NotPaused),
            Pause::Pausing => Err(GroupError::StillPausing),
            Pause::None | Pause::Paused => Ok(()),
        }
    }

    fn is_latest(&self, member: &MemberRef, wait: u64) -> bool {
        self.find(member).is_ok_and(|index| self.members[index].wait <= wait)
    }

    fn have_all_responded(&self) -> bool {
        self.members.iter().all(|member| member.has_responded)
    }

    fn check_not(&self, phase: Phase) -> Result<(), GroupError> {
        if self.head.phase == phase { Err(GroupError::RebalanceInProgress) } else { Ok(()) }
    }

    /// Returns the index of a member.
    fn find(&self, wanted: &MemberRef) -> Result<usize, GroupError> {
        let by_id = self.members.iter().position(|member| member.identity.id == wanted.id);
        match self.find_instance(wanted) {
            Some(index) if Some(index) != by_id => Err(GroupError::FencedInstance),
            None if wanted.instance.is_some() => Err(GroupError::UnknownMember),
            _ => by_id.ok_or(GroupError::UnknownMember),
        }
    }

    fn find_instance(&self, wanted: &MemberRef) -> Option<usize> {
        let instance = wanted.instance.as_ref()?;
        self.members.iter().position(|member| member.identity.instance.as_ref() == Some(instance))
    }

    /// Renews the session of a member of the current generation, and returns its index.
    fn renew(&mut self, member: &MemberRef, generation: i32) -> Result<usize, GroupError> {
        let index = self.find(member)?;
        if generation != self.head.generation {
            return Err(GroupError::IllegalGeneration);
        }
        self.members[index].seen_ms = self.now_ms();
        Ok(index)
    }

    fn take_issued(&mut self, id: &str) -> bool {
        let index = self.head.issued.iter().position(|(issued, _)| issued == id);
        index.and_then(|index| self.head.issued.remove(index)).is_some()
    }

    fn remove_members(&mut self, is_removed: impl Fn(&Member) -> bool) {
        let count = self.members.len();
        self.members.retain(|member| !is_removed(member));
        if self.members.len() < count { self.rebalance() } else { self.complete_join() }
    }

    /// Makes all members join again, unless they do so already.
    fn rebalance(&mut self) {
        if self.head.phase != Phase::Joining {
            self.enter(Phase::Joining);
        }
        self.complete_join();
    }

    fn enter(&mut self, phase: Phase) {
        let now_ms = self.now_ms();
        for member in self.members.iter_mut().filter(|member| member.has_responded) {
            // The member's wait ends, and its heartbeats begin again.
            if self.head.phase != Phase::Stable {
                member.seen_ms = now_ms;
            }
            member.has_responded = phase == Phase::Stable;
        }
        (self.head.phase, self.head.since_ms) = (phase, now_ms);
    }
}

impl Member {
    fn has_expired(&self, now_ms: u64) -> bool {
        now_ms >= self.seen_ms + self.session_ms
    }
}
