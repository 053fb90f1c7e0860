//! Random transactions over lists, among ordinary turns and reads. They must have a serial order.

use super::{Client, LAST_CALLS, Workloads};
use crate::chaos::caller::{CALL_LIMIT, Called, Caller, Outcome, PAUSE};
use afdg_tests::{
    lists::{
        Planner, Request,
        v1::{Plan, Seen, Values},
    },
    serializability::{self, Lists, Transaction},
};
use afdg_types::CallError;
use anyhow::{Result, bail};
use futures::{StreamExt, TryStreamExt};
use parking_lot::Mutex;
use rand::RngExt;
use std::{collections::BTreeMap, sync::Arc};
use tokio::time::{Instant, sleep};

pub const COMMITTED: &str = "committed transactions";
/// Each turn reads its whole list, so the clients go on to new lists after this many requests.
const REQUESTS_PER_GENERATION: usize = 200;
const LISTS: u64 = 8;

#[derive(Default)]
pub struct Transactions {
    planners: Mutex<BTreeMap<u32, Planner>>,
    history: Arc<Mutex<Vec<Transaction>>>,
}

/// The history, of which a grid has to contain what had ended before `time`.
pub struct Ended {
    history: Arc<Mutex<Vec<Transaction>>>,
    time: u64,
}

impl Transactions {
    pub fn ended_before(&self, time: u64) -> Ended {
        Ended { history: Arc::clone(&self.history), time }
    }

    fn draw(&self, client: &mut Client) -> Plan {
        let generation = (self.history.lock().len() / REQUESTS_PER_GENERATION) as u64;
        let mut planners = self.planners.lock();
        let planner = planners
            .entry(client.number)
            .or_insert_with(|| Planner::new(client.number, client.random.random()));
        planner.draw(Planner::lists(generation, LISTS))
    }
}

pub async fn call(all: &Workloads, client: &mut Client) {
    loop {
        match transact(all, client).await {
            Ok(transaction) => all.transactions.history.lock().push(transaction),
            Err(error) => all.caller.tell_wrong(format!("{error:#}")),
        }
        if !all.transactions.planners.lock().get(&client.number).is_some_and(Planner::looks_back) {
            return;
        }
    }
}

/// Sends a plan until its outcome is known, or the client abandons it.
async fn transact(all: &Workloads, client: &mut Client) -> Result<Transaction> {
    let (plan, key) = (all.transactions.draw(client), client.chance(80).then(|| client.key()));
    let (request, mut is_unknown) = (Request::new(&plan, all.caller.now()), false);
    loop {
        let attempt = all
            .caller
            .refusable::<_, Seen>(client.extension(), &plan.path(), plan.clone(), key.as_deref())
            .await;
        let Called { ended, outcome, .. } = attempt;
        match outcome {
            Outcome::Answered(Err(error)) if plan.is_rejected_by(&error.reason, &error.message) => {
                return Ok(request.rejected(ended));
            }
            Outcome::Answered(answer) => {
                if plan.method == "Transact" && answer.is_ok() {
                    all.succeed(COMMITTED);
                }
                return request.answered(answer.map_err(|refusal| CallError::Agent(refusal).into()), ended);
            }
            Outcome::NoEffect => {}
            Outcome::Unknown => is_unknown = true,
        }
        if key.is_none() || client.chance(20) {
            return Ok(if is_unknown { request.unanswered() } else { request.rejected(ended) });
        }
        sleep(PAUSE).await;
    }
}

impl Ended {
    /// Checks a grid without faults and clients. Sends may still be on their way, so it reads until the lists fit.
    pub async fn audit(self, caller: &Caller) -> Result<()> {
        let history: Vec<_> =
            self.history.lock().iter().map(|transaction| transaction.as_of(self.time)).collect();
        let give_up = Instant::now() + CALL_LIMIT;
        loop {
            let lists = read_lists(caller, (history.len() / REQUESTS_PER_GENERATION) as u64).await?;
            match serializability::check(&history, &lists) {
                Ok(()) => return Ok(()),
                Err(error) if Instant::now() > give_up => bail!(error),
                Err(_) => sleep(10 * PAUSE).await,
            }
        }
    }
}

async fn read_lists(caller: &Caller, last_generation: u64) -> Result<Lists> {
    let read = |list: String| async move {
        let plan = Plan::of(&list, "Read");
        let Values { values } = caller.surely(0, &plan.path(), plan.clone()).await?;
        anyhow::Ok((list, values))
    };
    let lists: Vec<_> =
        (0..=last_generation).flat_map(|generation| Planner::lists(generation, LISTS)).collect();
    futures::stream::iter(lists).map(read).buffer_unordered(LAST_CALLS).try_collect().await
}
