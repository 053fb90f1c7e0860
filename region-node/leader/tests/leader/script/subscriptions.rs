//! The lines of scripts about the subscription of `t.T` to the topic `t`.
//!
//! | line | input or command |
//! | --- | --- |
//! | `subscribe REVISION [index]... [old]` | definitions with this revision and generation; the topic gets two partitions |
//! | `offer TICKET [generation:N] [partition:N] AGENT:OFFSETS[:METHOD][=ID]...` | records; `OFFSETS` is `N` or `N..END` |
//! | `position OFFSET` | the reader of the first partition saves its position |
//! | `operator retry` | an operator retries the first dead letter |
//! | `pending`, `waiting AGENT`, `saved` | show the records in the inbox, the agent's messages, the saved position |
//! | `finish` | ends turns and commits entries until no record is left |
//!
//! A record without an id is called `rOFFSET`.

use super::{Region, agent};
use crate::topics::{PARTITION, define};
use afdg_region_leader::{Input, Offer, OfferedRecord, OperatorCommand};
use afdg_region_machine::{
    op::{LetterVerdict, SavePositions, SettleDeadLetter},
    table::{
        dead_letters,
        positions::{self, Position},
    },
};
use afdg_types::{
    IndexId, SubscriptionId,
    definitions::Definitions,
    indexes::Index,
    subscriptions::{Subscription, SubscriptionMode},
};
use bytes::Bytes;
use std::{collections::BTreeMap, sync::Arc};

const SUBSCRIPTION: SubscriptionId = SubscriptionId(1);
/// Maximum number of rounds of `finish`.
const ROUNDS_MAX: usize = 1_000;

impl Region {
    pub(super) fn run_for_subscriptions(&mut self, words: &[&str]) {
        match words {
            ["subscribe", revision, rest @ ..] => self.subscribe(revision.parse().unwrap(), rest),
            ["offer", ticket, rest @ ..] => {
                let (ticket, offer) = (ticket.parse().unwrap(), self.offer(rest));
                self.handle(Input::Offer { ticket, offer });
            }
            ["position", offset] => {
                let generation = self.cluster.definitions.revision;
                let position = Position { generation, offset: offset.parse().unwrap() };
                let positions = vec![(PARTITION, SUBSCRIPTION, position)];
                self.operator(OperatorCommand::SavePositions(SavePositions { positions }));
            }
            ["operator", "retry"] => {
                let (agent, number, _) = dead_letters::page(&self.rows, None, 1).unwrap().letters.remove(0);
                let (verdict, now_ms) = (LetterVerdict::TryAgain, self.now().wall_ms());
                self.operator(OperatorCommand::SettleDeadLetter(SettleDeadLetter {
                    agent,
                    number,
                    verdict,
                    now_ms,
                }));
            }
            ["pending"] => {
                let pending = self.leader.pending_records().get(&SUBSCRIPTION).copied().unwrap_or(0);
                self.rendered.push(format!("pending {pending}"));
            }
            ["waiting", key] => {
                let activity = self.leader.activity(&agent(key), self.now().elapsed(), 0);
                self.rendered.push(format!("waiting {}, blocked {}", activity.waiting, activity.blocked));
            }
            ["saved"] => {
                let position = positions::get(&self.rows, PARTITION, SUBSCRIPTION).unwrap();
                self.rendered.push(format!("saved {:?}", position.map(|position| position.offset)));
            }
            ["finish"] => self.finish(),
            _ => panic!("not a line of a script: {}", words.join(" ")),
        }
    }

    fn subscribe(&mut self, revision: u64, rest: &[&str]) {
        if self.cluster.topics.by_name.is_empty() {
            define(&mut self.cluster, "here", &[]);
        }
        Arc::make_mut(&mut self.cluster.topics).by_name.get_mut("t").unwrap().partitions = 2;
        let subscription = Subscription {
            agent_type: "t.T".to_owned(),
            topic: PARTITION.topic,
            generation: revision,
            start: BTreeMap::new(),
            mode: SubscriptionMode::Running,
        };
        let index = |id: u64| {
            (
                IndexId(id),
                Index { agent_type: "t.T".to_owned(), entity: format!("e{id}"), fields: Vec::new() },
            )
        };
        let indexes = (1..=rest.iter().filter(|word| **word == "index").count() as u64).map(index).collect();
        let subscriptions = [(SUBSCRIPTION, subscription)].into();
        self.cluster.definitions =
            Arc::new(Definitions { revision, subscriptions, indexes, ..Default::default() });
        self.handle(Input::ClusterChanged(self.cluster.clone()));
    }

    fn offer(&mut self, parts: &[&str]) -> Offer {
        let generation = self.cluster.definitions.revision;
        let mut offer = Offer { subscription: SUBSCRIPTION, generation, partition: 0, records: Vec::new() };
        for part in parts {
            let (part, message_id) = match part.split_once('=') {
                Some((part, id)) => (part, Some(self.id(id))),
                None => (*part, None),
            };
            match part.split(':').collect::<Vec<_>>().as_slice() {
                ["generation", generation] => offer.generation = generation.parse().unwrap(),
                ["partition", index] => offer.partition = index.parse().unwrap(),
                [key, offsets, method @ ..] => {
                    let bounds: Vec<u64> = offsets.split("..").map(|bound| bound.parse().unwrap()).collect();
                    let end = bounds.get(1).copied().unwrap_or(bounds[0] + 1);
                    offer.records.extend((bounds[0]..end).map(|offset| OfferedRecord {
                        offset,
                        time_ms: 0,
                        agent: agent(key),
                        message_id,
                        method: method.first().copied().unwrap_or("Do").to_owned(),
                        request: Bytes::from_static(b"record"),
                    }));
                }
                _ => panic!("not a part of an offer: {part}"),
            }
        }
        offer
    }

    fn finish(&mut self) {
        for _ in 0..ROUNDS_MAX {
            if self.leader.pending_records().is_empty() {
                return;
            }
            for (key, id) in self.turns.keys().cloned().collect::<Vec<_>>() {
                self.end(&key, &id, &[]);
            }
            // `run` also returns the lines that were rendered before it.
            while !self.entries.is_empty() {
                self.rendered = self.run("commit");
            }
            self.rendered = self.run("wait 20");
        }
        panic!("records are left after {ROUNDS_MAX} rounds");
    }
}
