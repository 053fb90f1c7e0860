//! Consumers that act in a random order, crash, and lose responses.

use crate::group::*;
use afdg_groups::{wire::*, *};
use rand::{RngExt, SeedableRng, rngs::StdRng};
use std::collections::BTreeSet;

const CONSUMERS: usize = 4;

enum Step {
    Join,
    AwaitJoin(Ticket),
    Sync(Joined),
    AwaitSync(i32),
    Consume(i32, bytes::Bytes),
}

struct Consumer {
    request: JoinRequest,
    step: Step,
}

impl Consumer {
    fn new(index: usize) -> Self {
        Self { request: if index < 2 { instance(&index.to_string()) } else { plain() }, step: Step::Join }
    }

    /// Makes one request. `newest` is the latest generation that any consumer has seen.
    async fn run(&mut self, group: &Group, newest: &mut i32) {
        match self.next(group, newest).await {
            Ok(None) => {}
            Ok(Some(step)) => self.step = step,
            Err(GroupError::RebalanceInProgress | GroupError::IllegalGeneration) => self.step = Step::Join,
            Err(GroupError::UnknownMember) => {
                (self.request.member.id, self.step) = (String::new(), Step::Join)
            }
            Err(error) => panic!("{error}"),
        }
    }

    async fn next(&mut self, group: &Group, newest: &mut i32) -> Answer<Option<Step>> {
        Ok(match &self.step {
            Step::Join => Some(Step::AwaitJoin(group.join(&mut self.request).await?)),
            Step::AwaitJoin(ticket) => group.joined(ticket).await?.map(|joined| {
                assert!(joined.generation >= *newest);
                (*newest, self.request.member.id) = (joined.generation, joined.member_id.clone());
                Step::Sync(joined)
            }),
            Step::Sync(joined) => {
                group.sync(&self.request, joined).await.map(|_| Some(Step::AwaitSync(joined.generation)))?
            }
            Step::AwaitSync(generation) => {
                group.synced(&self.request, *generation).await?.map(|assignment| {
                    assert!(assignment.starts_with(format!("{generation}/").as_bytes()), "{assignment:?}");
                    Step::Consume(*generation, assignment)
                })
            }
            Step::Consume(generation, _) => {
                group.commit(&self.request, *generation, 1).await?;
                assert_eq!(generation, newest, "a former owner has committed");
                group.heartbeat(&self.request, *generation).await.map(|()| None)?
            }
        })
    }
}

/// Returns the number of consumers that have an assignment, and asserts that no two have the same.
fn owners(consumers: &[Consumer]) -> usize {
    let mut assignments = BTreeSet::new();
    for consumer in consumers {
        if let Step::Consume(_, assignment) = &consumer.step {
            assert!(assignments.insert(assignment));
        }
    }
    assignments.len()
}

#[tokio::test]
async fn assignments_are_exclusive_and_the_group_settles_once_faults_end() {
    for seed in 0..12 {
        let (group, mut random, mut newest) = (Group::new(), StdRng::seed_from_u64(seed), 0);
        let mut consumers: Vec<_> = (0..CONSUMERS).map(Consumer::new).collect();
        for _ in 0..600 {
            let index = random.random_range(0..CONSUMERS);
            match random.random_range(0..80) {
                0 => consumers[index] = Consumer::new(index),
                1 => drop(group.leave(&consumers[index].request).await),
                2 => group.pass(random.random_range(0..SESSION_MS)).await,
                3 => group.grid.set_now_ms(group.grid.now_ms() + random.random_range(0..REBALANCE_MS)),
                4..6 => consumers[index].step = Step::Join,
                6..20 => group.pass(500).await,
                _ => consumers[index].run(&group, &mut newest).await,
            }
            owners(&consumers);
        }
        for _ in 0..40 {
            group.pass(1_000).await;
            for consumer in &mut consumers {
                consumer.run(&group, &mut newest).await;
            }
        }
        let Description { phase, members, .. } = group.describe().await.unwrap();
        assert_eq!(
            (phase, members.len(), owners(&consumers)),
            (Phase::Stable, CONSUMERS, CONSUMERS),
            "seed {seed}"
        );
    }
}
