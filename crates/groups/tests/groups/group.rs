//! One group, with the requests that an extension would send.

use afdg_agent::{Call, testing::TestGrid};
use afdg_groups::{limits::*, wire::*, *};
use afdg_types::{AgentRef, TopicId, limits::MESSAGE_BYTES_MAX, topics::GROUP_TYPE};
use bytes::Bytes;
use serde::{Serialize, de::DeserializeOwned};
use std::time::Duration;

pub const SESSION_MS: u64 = 9_000;
pub const REBALANCE_MS: u64 = 30_000;
pub const DAY_MS: u64 = 86_400_000;

pub type Answer<T = ()> = Result<T, GroupError>;

pub struct Group {
    pub grid: TestGrid,
    pub agent: AgentRef,
}

/// Returns the first request of a consumer.
pub fn consumer(protocols: &[&str]) -> JoinRequest {
    let protocol =
        |name: &&str| Protocol { name: name.to_string(), metadata: Bytes::from_static(b"\0\0\0\0\0\0") };
    JoinRequest {
        client_id: "c".into(),
        session_timeout_ms: SESSION_MS as i32,
        rebalance_timeout_ms: REBALANCE_MS as i32,
        protocol_type: "consumer".into(),
        protocols: protocols.iter().map(protocol).collect(),
        version: 5,
        ..Default::default()
    }
}

pub fn plain() -> JoinRequest {
    consumer(&["range"])
}

pub fn instance(name: &str) -> JoinRequest {
    JoinRequest { member: MemberRef { id: String::new(), instance: Some(name.into()) }, ..plain() }
}

pub fn at(offset: u64) -> Offsets {
    [((TopicId(1), 2), Committed::at(offset))].into()
}

impl Group {
    pub fn new() -> Self {
        Self { grid: TestGrid::new([group_type()]), agent: agent_of("g").unwrap() }
    }

    /// Returns a group that is stable in generation 1, and its members.
    pub async fn stable<const N: usize>(mut members: [JoinRequest; N]) -> (Self, [JoinRequest; N]) {
        let group = Self::new();
        group.rebalance(&mut members).await;
        (group, members)
    }

    /// Lets members join and sync, and returns their assignments. The first member is the leader.
    pub async fn rebalance(&self, members: &mut [JoinRequest]) -> Vec<Bytes> {
        let (mut tickets, mut assignments) = (Vec::new(), Vec::new());
        for member in &mut *members {
            tickets.push(self.join(member).await.unwrap());
        }
        self.pass(INITIAL_DELAY_MS).await;
        for (member, ticket) in members.iter_mut().zip(&tickets) {
            let joined = self.joined(ticket).await.unwrap().unwrap();
            member.member.id.clone_from(&joined.member_id);
            self.sync(member, &joined).await.unwrap();
            assignments.push(self.synced(member, joined.generation).await.unwrap().unwrap());
        }
        assignments
    }

    pub async fn join(&self, member: &mut JoinRequest) -> Answer<Ticket> {
        match self.change(Change::Join(member.clone())).await {
            Err(GroupError::MemberIdRequired(id)) => member.member.id = id,
            result => return result,
        }
        self.change(Change::Join(member.clone())).await
    }

    pub async fn joined(&self, ticket: &Ticket) -> Answer<Option<Joined>> {
        self.poll(Query::Joined(ticket.clone())).await
    }

    /// The leader assigns to each member the generation and the member's position, such as `1/0`.
    pub async fn sync(&self, member: &JoinRequest, joined: &Joined) -> Answer<u64> {
        let (generation, members) = (joined.generation, joined.members.iter().enumerate());
        let assignments =
            members.map(|(index, (member, _))| (member.id.clone(), format!("{generation}/{index}").into()));
        let (member, assignments) = (member.member.clone(), assignments.collect());
        self.change(Change::Sync(SyncRequest { member, generation, assignments, ..Default::default() })).await
    }

    pub async fn synced(&self, member: &JoinRequest, generation: i32) -> Answer<Option<Bytes>> {
        let synced = self
            .poll::<Synced>(Query::Synced { member: member.member.clone(), generation, wait: u64::MAX })
            .await?;
        Ok(synced.map(|synced| synced.assignment))
    }

    pub async fn heartbeat(&self, member: &JoinRequest, generation: i32) -> Answer {
        self.change(Change::Heartbeat { member: member.member.clone(), generation }).await
    }

    pub async fn leave(&self, member: &JoinRequest) -> Answer {
        self.change::<Vec<Answer>>(Change::Leave(vec![member.member.clone()])).await?.remove(0)
    }

    pub async fn commit(&self, member: &JoinRequest, generation: i32, offset: u64) -> Answer {
        self.change(Change::Commit(CommitRequest {
            member: member.member.clone(),
            generation,
            offsets: at(offset),
            ..Default::default()
        }))
        .await
    }

    pub async fn store(&self, offsets: Offsets) -> Answer {
        self.change(Change::Commit(CommitRequest::without_membership(offsets))).await
    }

    pub async fn positions(&self) -> Positions {
        self.call(QUERY_METHOD, &Query::Positions(None)).await.unwrap()
    }

    /// Returns the pages of the offsets in these topics, or in all.
    pub async fn pages(&self, topics: Option<Vec<TopicId>>) -> Vec<Offsets> {
        let (mut query, mut pages) = (Query::Page(topics), Vec::new());
        loop {
            let page: Positions = self.call(QUERY_METHOD, &query).await.unwrap();
            assert!(encode(&page).unwrap().len() < MESSAGE_BYTES_MAX);
            pages.push(page.offsets);
            if page.remaining.is_empty() {
                return pages;
            }
            query = Query::Page(Some(page.remaining));
        }
    }

    pub async fn describe(&self) -> Answer<Description> {
        self.call(QUERY_METHOD, &Query::Describe).await
    }

    pub async fn pass(&self, ms: u64) {
        self.grid.advance(Duration::from_millis(ms)).await;
        assert!(self.grid.take_failed_sends().is_empty());
    }

    /// Asserts that the group has left nothing behind.
    pub async fn assert_gone(&self) {
        assert!(
            afdg_agent::inspect::entities(self.grid.view(&self.agent), "", None, 9).await.unwrap().is_empty()
        );
        assert_eq!(self.grid.schedules(&self.agent), []);
    }

    pub async fn act(&self, change: Change) -> Answer {
        self.change(change).await
    }

    pub async fn change<T: DeserializeOwned>(&self, change: Change) -> Answer<T> {
        self.call(CHANGE_METHOD, &change).await
    }

    async fn poll<T: DeserializeOwned>(&self, query: Query) -> Answer<Option<T>> {
        for _ in 0..2 {
            match self.call(QUERY_METHOD, &query).await? {
                Progress::Done(result) => return Ok(Some(result)),
                Progress::Waiting { .. } => return Ok(None),
                Progress::TickDue => self.act(Change::Tick).await?,
            }
        }
        panic!("a tick has had no effect");
    }

    async fn call<T: DeserializeOwned>(&self, method: &str, request: &impl Serialize) -> Answer<T> {
        let call = Call::<Bytes>::new(
            GROUP_TYPE,
            self.agent.key(),
            method,
            &rmp_serde::to_vec_named(request).unwrap(),
        );
        rmp_serde::from_slice(&self.grid.call(call).await.unwrap()).unwrap()
    }
}
