//! Adds to counters until a [disaster](crate::disaster), and repairs it as the manual says.
//!
//! Whatever the newest remaining replica of a region had applied must exist afterwards. A counter may begin anew only if
//! the operator was told that its slot is lost, and only if none of these replicas had it.

use super::{
    Board, Client, Stage,
    operator::Operator,
    questions::{Question, Reply, Sent},
};
use crate::{
    disaster::Aftermath,
    invariants::answers::{Answer, Op},
    survivors::{COUNTERS, counter},
};
use afdg_proto::pb::admin::SlotRange;
use afdg_types::{Slot, sometimes};
use anyhow::{Result, ensure};
use futures::future::join_all;
use parking_lot::Mutex;
use std::{collections::BTreeSet, time::Duration};
use tokio::time::sleep;

const LOOK_EVERY: Duration = Duration::from_millis(500);
/// Number of times in a row that the status must advise it before the operator accepts a loss. Killed servers return sooner.
const ADVICE_MIN: u32 = 12;

impl Board {
    pub fn begin_repair(&self, aftermath: Aftermath) {
        self.lock().aftermath = Some(aftermath);
        self.agency.retire();
        self.model.retire();
        self.set_stage(Stage::Settle);
    }
}

impl Client {
    pub(super) async fn outlive_disaster(self, mut operator: Operator) {
        join_all((0..COUNTERS).map(|number| self.await_count(number, Op::Add(1)))).await;
        self.board.finish(Stage::Open).await;
        let load =
            async { tokio::join!(self.keep_adding(), self.keep_adding(), operator.clone().keep_reshaping()) };
        // An addition that continued after the disaster could hide a loss.
        let aftermath = tokio::select! {
            biased;
            aftermath = self.await_disaster() => aftermath,
            _ = load => self.await_disaster().await,
        };
        let lost = Mutex::new(Vec::new());
        let check = async {
            let counts = join_all((0..COUNTERS).map(|number| self.await_count(number, Op::Get))).await;
            check_counts(&counts, &aftermath, &lost.lock())?;
            self.check_writable(&counts).await?;
            self.await_free_lists().await;
            while aftermath.has_all_nodes && !operator.clone().check_settled().await {
                sleep(LOOK_EVERY).await;
            }
            Ok::<_, anyhow::Error>(())
        };
        let mut repairer = operator.clone();
        tokio::select! {
            checked = check => if let Err(error) = checked {
                self.board.events.violation("repairs keep what has survived", format_args!("{error:#}"));
            },
            () = self.keep_repairing(&mut repairer, &aftermath, &lost) => {}
        }
        let problems = operator.problems().await;
        self.board.events.note("operator", format_args!("is left with {problems:?}"));
        self.board.set_stage(Stage::Over);
    }

    /// Runs other clients, whose promises end with a disaster. The repair meets the rows that they leave.
    pub(super) async fn until_disaster(self, party: impl Future<Output = ()>) {
        tokio::select! {
            biased;
            _ = self.await_disaster(), if self.board.plan.has_disaster => {}
            () = party => {}
        }
    }

    async fn await_disaster(&self) -> Aftermath {
        loop {
            if let Some(aftermath) = self.board.lock().aftermath.clone() {
                return aftermath;
            }
            sleep(Duration::from_millis(5)).await;
        }
    }

    async fn keep_adding(&self) {
        while self.board.stage() == Stage::Load {
            let agent = counter(self.random(COUNTERS)).as_str().to_owned();
            self.clone().send(&Question { agent, op: Op::Add(1), to: None, key: None }).await;
            sleep(Duration::from_millis(self.random(30))).await;
        }
    }

    /// Repeats a call until it is answered.
    async fn await_count(&self, number: u64, op: Op) -> i64 {
        let key = (op != Op::Get).then(|| format!("{:?}", self.board.stage()));
        let question = Question { agent: counter(number).as_str().to_owned(), op, to: None, key };
        loop {
            if let Sent::Reply(Reply::Answer(Answer::Value(count))) = self.clone().send(&question).await {
                return count;
            }
            sleep(2 * LOOK_EVERY).await;
        }
    }

    async fn check_writable(&self, counts: &[i64]) -> Result<()> {
        let later = join_all((0..COUNTERS).map(|number| self.await_count(number, Op::Add(1)))).await;
        ensure!(later.iter().zip(counts).all(|(later, count)| later > count), "{counts:?} become {later:?}");
        Ok(())
    }

    async fn keep_repairing(
        &self,
        operator: &mut Operator,
        aftermath: &Aftermath,
        lost: &Mutex<Vec<SlotRange>>,
    ) {
        let (mut recovered, mut advised) = (BTreeSet::new(), 0);
        loop {
            sleep(LOOK_EVERY).await;
            let regions =
                operator.regions().await.filter(|_| aftermath.has_lost_majority).unwrap_or_default();
            for region in regions.iter().map(|region| region.id) {
                if !recovered.contains(&region) && operator.recover(Some(region), false).await.is_some() {
                    sometimes!("regions recovered");
                    recovered.insert(region);
                }
            }
            let problems = operator.problems().await.unwrap_or_default();
            self.board.events.note("operator", format_args!("reads {problems:?}"));
            // If no disk is lost, each node has to tell about its copies.
            let advice = if aftermath.has_lost_majority { "--accept-loss" } else { "no node has the data" };
            advised = if problems.iter().any(|problem| problem.contains(advice)) { advised + 1 } else { 0 };
            // First as a dry run, because the answer to the second request may get lost.
            for dry_run in [true, false].into_iter().filter(|_| advised >= ADVICE_MIN) {
                let Some(answer) = operator.recover(None, dry_run).await else { break };
                sometimes!("losses of slots accepted", !dry_run);
                lost.lock().extend(answer.lost_slots);
            }
        }
    }
}

fn check_counts(counts: &[i64], aftermath: &Aftermath, lost: &[SlotRange]) -> Result<()> {
    for (number, &count) in (0..).zip(counts) {
        let slot = u32::from(Slot::of(&counter(number)).0);
        let is_given_up = lost.iter().any(|range| (range.first..=range.last).contains(&slot));
        match aftermath.counts.get(&number) {
            Some(&kept) => ensure!(count >= kept, "counter {number} is {count}, but a disk had {kept}"),
            None => ensure!(count > 0 || is_given_up, "counter {number} is gone without a word"),
        }
    }
    Ok(())
}
