//! Joining a group, and the start of a generation.

use super::{Group, Member};
use crate::{
    GroupError, JoinRequest, Joined, MemberRef, Phase, Protocol, consumer,
    limits::*,
    payloads::{self, Payload},
    wire::Ticket,
};
use std::cmp::Reverse;

/// The first version of `JoinGroup` whose senders understand [`GroupError::MemberIdRequired`].
const MEMBER_ID_REQUIRED_VERSION: i16 = 4;
/// The first version whose senders understand [`Joined::skips_assignment`] (KIP-814).
const SKIP_ASSIGNMENT_VERSION: i16 = 9;
/// Longest part of a client's id that begins its member id.
const ID_PREFIX_BYTES_MAX: usize = 64;

impl Group {
    /// Adds a member or accepts that it joins again. `random` makes a new member id unique.
    pub(crate) fn join(
        &mut self,
        payloads: &mut Vec<Payload>,
        request: JoinRequest,
        random: u128,
    ) -> Result<Ticket, GroupError> {
        payloads.retain(|payload| self.members.iter().any(|member| member.identity.id == payload.member_id));
        let mut member = self.new_member(&request)?;
        // From here on, a member and its payload have the same index.
        let index = self.place_of(&request.member)?;
        self.check_fit(payloads, index, &request)?;
        self.touch();
        if request.member.id.is_empty() {
            member.identity.id =
                format!("{}-{random:032x}", printable(&request.client_id, ID_PREFIX_BYTES_MAX));
            // A consumer that never gets this response must not become a member for which the others wait (KIP-394).
            if request.member.instance.is_none() && request.version >= MEMBER_ID_REQUIRED_VERSION {
                return Err(self.issue(member));
            }
        }
        let keeps_generation = payloads.get(index).is_some_and(|old| self.keeps_generation(old, &request));
        member.wait = self.members.get(index).map_or(0, |old| old.wait + 1);
        let mut ticket = Ticket {
            member: member.identity.clone(),
            generation: if keeps_generation { self.head.generation } else { self.next_generation() },
            wait: member.wait,
            former_leader: None,
            skips_assignment: false,
        };
        let mut payload = Payload {
            member_id: member.identity.id.clone(),
            client_id: printable(&request.client_id, NAME_BYTES_MAX),
            client_host: printable(&request.client_host, NAME_BYTES_MAX),
            protocols: request.protocols,
            assignment: Default::default(),
        };
        if let Some(old) = payloads.get_mut(index) {
            if old.member_id == self.head.leader {
                self.head.leader.clone_from(&member.identity.id);
                // A stable group would ignore the assignments of its restarted leader.
                if keeps_generation && self.head.phase == Phase::Stable {
                    ticket.skips_assignment = request.version >= SKIP_ASSIGNMENT_VERSION;
                    ticket.former_leader = (!ticket.skips_assignment).then(|| old.member_id.clone());
                }
            }
            payload.assignment = old.assignment.clone();
            (*old, self.members[index]) = (payload, member);
        } else {
            if self.members.is_empty() || self.now_ms() < self.head.delay_ms {
                self.head.delay_ms = self.now_ms() + INITIAL_DELAY_MS;
            }
            payloads.push(payload);
            self.members.push(member);
        }
        self.head.protocol_type = request.protocol_type;
        if !keeps_generation {
            if self.head.phase != Phase::Joining {
                self.enter(Phase::Joining);
            }
            self.members[index].has_responded = true;
            self.complete_join();
        } else if self.head.phase == Phase::Stable {
            // The member has to sync again, within the rebalance timeout.
            self.head.since_ms = self.now_ms();
        }
        Ok(ticket)
    }

    pub(crate) fn is_joining(&self, ticket: &Ticket) -> bool {
        self.head.phase == Phase::Joining
            && ticket.generation == self.next_generation()
            && self.is_latest(&ticket.member, ticket.wait)
    }

    /// Returns the result of a join that no longer waits, even if the next rebalance has begun.
    pub(crate) fn joined(&self, payloads: &[Payload], ticket: Ticket) -> Result<Joined, GroupError> {
        self.find(&ticket.member)?;
        if ticket.generation != self.head.generation {
            return Err(GroupError::RebalanceInProgress);
        }
        let leader = ticket.former_leader.unwrap_or_else(|| self.head.leader.clone());
        let members = self.members.iter().filter(|_| leader == ticket.member.id).filter_map(|member| {
            let protocols = &payloads::find(payloads, &member.identity.id)?.protocols;
            Some((member.identity.clone(), payloads::metadata(protocols, &self.head.protocol)?.clone()))
        });
        Ok(Joined {
            generation: ticket.generation,
            protocol_type: self.head.protocol_type.clone(),
            protocol: self.head.protocol.clone(),
            members: members.collect(),
            leader,
            skips_assignment: ticket.skips_assignment,
            member_id: ticket.member.id,
        })
    }

    /// Starts the next generation if the group has waited long enough for its members.
    pub(super) fn complete_join(&mut self) {
        let is_ready = self.have_all_responded() && self.now_ms() >= self.head.delay_ms;
        if self.head.phase != Phase::Joining || !(is_ready || self.is_overdue()) {
            return;
        }
        let (phase, leader) = match self.members.iter().find(|member| member.has_responded) {
            Some(oldest) => (Phase::Syncing, oldest.identity.id.clone()),
            None if self.members.is_empty() => (Phase::Empty, String::new()),
            None => return,
        };
        self.head.generation = self.next_generation();
        (self.head.leader, self.head.protocol) = (leader, self.elect_protocol().unwrap_or_default());
        self.head.is_assigned = false;
        self.head.is_moved &= self.head.is_paused;
        self.enter(phase);
    }

    fn next_generation(&self) -> i32 {
        self.head.generation.checked_add(1).unwrap_or(1)
    }

    /// Each member votes for its favourite among the protocols that all support. The oldest member breaks a tie.
    fn elect_protocol(&self) -> Option<String> {
        let mut common = self.members.first()?.protocols.clone();
        common.retain(|name| self.members.iter().all(|member| member.protocols.contains(name)));
        let votes =
            self.members.iter().map(|member| member.protocols.iter().find(|name| common.contains(name)));
        common
            .iter()
            .min_by_key(|name| Reverse(votes.clone().flatten().filter(|vote| vote == name).count()))
            .cloned()
    }

    fn new_member(&self, request: &JoinRequest) -> Result<Member, GroupError> {
        let session_ms = u64::try_from(request.session_timeout_ms).unwrap_or(0);
        if !(SESSION_MS_MIN..=SESSION_MS_MAX).contains(&session_ms) {
            return Err(GroupError::InvalidSessionTimeout);
        }
        if request.protocol_type.is_empty() || request.protocols.len() > PROTOCOLS_MAX {
            return Err(GroupError::InconsistentProtocol);
        }
        let protocols: Vec<_> = request.protocols.iter().map(|protocol| protocol.name.clone()).collect();
        let names = protocols.iter().chain(&request.member.instance).chain([&request.protocol_type]);
        if names.map(String::len).any(|bytes| bytes > NAME_BYTES_MAX) {
            return Err(GroupError::MemberTooLarge);
        }
        let rebalance_ms = u64::try_from(request.rebalance_timeout_ms).ok().filter(|ms| *ms > 0);
        Ok(Member {
            identity: request.member.clone(),
            protocols,
            session_ms,
            rebalance_ms: rebalance_ms.unwrap_or(session_ms).min(REBALANCE_MS_MAX),
            seen_ms: self.now_ms(),
            has_responded: false,
            wait: 0,
        })
    }

    /// Returns the index that a joining consumer has or gets. A static member without an id replaces its predecessor.
    fn place_of(&mut self, member: &MemberRef) -> Result<usize, GroupError> {
        if member.id.is_empty() || (member.instance.is_none() && self.take_issued(&member.id)) {
            return Ok(self.find_instance(member).unwrap_or(self.members.len()));
        }
        self.find(member)
    }

    /// Checks that the group has room for the member at `index`, and a protocol in common with it.
    fn check_fit(&self, payloads: &[Payload], index: usize, request: &JoinRequest) -> Result<(), GroupError> {
        if index >= MEMBERS_MAX {
            return Err(GroupError::Full);
        }
        let others =
            payloads.iter().take(index).chain(payloads.iter().skip(index + 1)).map(|other| &other.protocols);
        let is_common = |wanted: &Protocol| {
            others.clone().all(|other| {
                request.protocol_type == self.head.protocol_type
                    && payloads::metadata(other, &wanted.name).is_some()
            })
        };
        if !request.protocols.iter().any(is_common) {
            return Err(GroupError::InconsistentProtocol);
        }
        let all = others.chain([&request.protocols]);
        payloads::check_sizes(
            all.map(|protocols| protocols.iter().map(|protocol| protocol.metadata.len()).sum()),
            MEMBER_PAYLOAD_BYTES_MAX,
        )
    }

    fn issue(&mut self, member: Member) -> GroupError {
        if self.head.issued.len() >= MEMBERS_MAX {
            self.head.issued.pop_front();
        }
        self.head.issued.push_back((member.identity.id.clone(), self.now_ms() + member.session_ms));
        GroupError::MemberIdRequired(member.identity.id)
    }

    /// Returns `true` if a known member can join without a rebalance.
    fn keeps_generation(&self, old: &Payload, request: &JoinRequest) -> bool {
        let is_restart = request.member.id.is_empty();
        match self.head.phase {
            _ if request.protocol_type != self.head.protocol_type => false,
            Phase::Empty | Phase::Joining => false,
            // The leader assigns to the id that a restarted member had before.
            Phase::Syncing => !is_restart && old.protocols == request.protocols,
            // Metadata also contains the member's last partitions, which it forgets when it restarts.
            Phase::Stable if is_restart => {
                let is_consumer = self.head.protocol_type == consumer::PROTOCOL_TYPE;
                let is_same = |(old, new): (&Protocol, &Protocol)| {
                    let [before, after] =
                        [old, new].map(|protocol| consumer::subscribed_topics(&protocol.metadata));
                    old.name == new.name && (!is_consumer || before == after)
                };
                // Partitions that a cooperative member releases get an owner only in the rebalance that it then starts.
                let owes_rebalance = is_consumer
                    && payloads::metadata(&old.protocols, &self.head.protocol)
                        .is_some_and(|metadata| consumer::must_release(metadata, &old.assignment));
                !owes_rebalance
                    && old.protocols.len() == request.protocols.len()
                    && old.protocols.iter().zip(&request.protocols).all(is_same)
            }
            // The leader joins again when it has seen a change of the topics.
            Phase::Stable => old.member_id != self.head.leader && old.protocols == request.protocols,
        }
    }
}

/// Returns the beginning of a client's text without control characters.
fn printable(text: &str, bytes_max: usize) -> String {
    let fitting = text.char_indices().take_while(|(start, c)| start + c.len_utf8() <= bytes_max);
    fitting.map(|(_, c)| c).filter(|c| !c.is_control()).collect()
}
