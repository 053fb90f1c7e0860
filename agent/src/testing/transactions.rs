//! The transactions of a [`TestGrid`]: the effects of called turns wait until the first turn has responded.

use super::{AgentRows, State, TestGrid, apply, schedules::Schedules};
use crate::{
    call::Target,
    error::CallError,
    host::{RowWrite, TurnOutput, TurnSchedule, TurnSend},
};
use afdg_types::{
    AgentRef, GridError, MessageId, Origin,
    steps::StepResult,
    transactions::{check_chain, check_size},
};
use bytes::Bytes;
use futures::future::{Either, select};
use parking_lot::Mutex;
use std::{collections::BTreeMap, pin::pin, sync::Arc};
use tokio::sync::Notify;

/// One attempt of a transaction.
#[derive(Default)]
pub(super) struct Transaction {
    postponed: Mutex<Postponed>,
    /// Notified when the attempt has an [`End`].
    ended: Notify,
}

#[derive(Default)]
struct Postponed {
    parts: Vec<EndedTurn>,
    /// The rows of the changed agents, and the grid's schedules, as they will be after `parts`.
    rows: BTreeMap<AgentRef, Arc<AgentRows>>,
    schedules: Option<Schedules>,
    calls: usize,
    bytes: usize,
    end: Option<End>,
}

/// A turn whose handler has returned.
pub(super) struct EndedTurn {
    pub agent: AgentRef,
    pub message_id: MessageId,
    pub origin: Origin,
    pub now_ms: u64,
    pub output: TurnOutput,
    /// The named promises that the turn resets, with their results.
    pub resets: Vec<(String, StepResult)>,
}

/// Why an attempt ends before its first turn does.
enum End {
    /// No handler may catch this error.
    Fatal(CallError),
    /// A waiting handler holds this agent.
    Conflict(AgentRef),
}

impl TestGrid {
    /// Runs a message of a marked method. As in a grid, an attempt holds nothing while it waits for another turn.
    pub(super) async fn run_transaction(
        &self,
        message_id: MessageId,
        target: Target,
        origin: Origin,
        chain: Vec<AgentRef>,
    ) -> Result<Bytes, CallError> {
        loop {
            let transaction = Arc::new(Transaction::default());
            let root = self.run_handler(
                message_id,
                target.clone(),
                origin.clone(),
                chain.clone(),
                0,
                Some(&transaction),
            );
            let ended = match select(pin!(root), pin!(transaction.await_end())).await {
                Either::Left((root, _)) => Ok(root),
                Either::Right((end, _)) => Err(end),
            };
            match ended {
                Ok(root) => return transaction.commit(root?, &mut self.state()),
                Err(End::Fatal(error)) => return Err(error),
                Err(End::Conflict(agent)) => self.wait_until_free(&agent).await,
            }
        }
    }

    /// Runs a call in a transaction. Does not return if that ends the attempt.
    pub(super) async fn run_part(
        &self,
        transaction: &Arc<Transaction>,
        message_id: MessageId,
        target: Target,
        origin: Origin,
        chain: Vec<AgentRef>,
    ) -> Result<Bytes, CallError> {
        check_chain(&chain, &target.agent).map_err(CallError::Grid)?;
        if self.state().seen.contains_key(&target.agent) {
            return transaction.end(End::Conflict(target.agent)).await;
        }
        let (calls, changes) = {
            let mut postponed = transaction.postponed.lock();
            postponed.calls += 1;
            (postponed.calls, postponed.parts.len())
        };
        if let Err(error) = check_size(calls, 0) {
            return transaction.end(End::Fatal(CallError::Grid(error))).await;
        }
        let ended = self.run_handler(message_id, target, origin, chain, 0, Some(transaction)).await;
        let result = ended.and_then(|ended| transaction.postponed.lock().add(ended, &self.state()));
        // Calls run one at a time, so the new parts are those of this turn's calls.
        let has_changed_others = transaction.postponed.lock().parts.len() > changes;
        match result {
            Err(error) if has_changed_others => transaction.end(End::Fatal(error)).await,
            result => result,
        }
    }
}

impl Transaction {
    /// Returns the agent's rows if the transaction has changed them.
    pub fn rows_of(&self, agent: &AgentRef) -> Option<Arc<AgentRows>> {
        self.postponed.lock().rows.get(agent).cloned()
    }

    async fn end<T>(&self, end: End) -> T {
        self.postponed.lock().end.get_or_insert(end);
        self.ended.notify_one();
        std::future::pending().await
    }

    async fn await_end(&self) -> End {
        loop {
            self.ended.notified().await;
            if let Some(end) = self.postponed.lock().end.take() {
                return end;
            }
        }
    }

    fn commit(&self, root: EndedTurn, state: &mut State) -> Result<Bytes, CallError> {
        let mut postponed = self.postponed.lock();
        let response = postponed.add(root, state)?;
        std::mem::take(&mut postponed.parts).into_iter().try_for_each(|part| state.commit(part).map(drop))?;
        Ok(response)
    }
}

impl Postponed {
    /// Makes all checks of a commit, and keeps the turn's effects for it.
    fn add(&mut self, turn: EndedTurn, state: &State) -> Result<Bytes, CallError> {
        let EndedTurn { agent, output, .. } = &turn;
        let (response, bytes) = (output.reply.clone().map_err(CallError::Agent)?, effect_bytes(output));
        if bytes == 0 {
            return Ok(response);
        }
        check_size(0, self.bytes + bytes).map_err(CallError::Grid)?;
        state.topics.records_of_turn(agent, output.records.clone()).map_err(CallError::Grid)?;
        let schedules = self.schedules.get_or_insert_with(|| state.schedules.clone());
        let changed = schedules.change(agent, output.schedules.clone(), &turn.origin, turn.now_ms);
        changed.map_err(|failure| CallError::Grid(GridError::from(&failure)))?;
        let rows = self
            .rows
            .entry(agent.clone())
            .or_insert_with(|| state.agents.get(agent).cloned().unwrap_or_default());
        apply(Arc::make_mut(rows), output.writes.clone());
        self.bytes += bytes;
        self.parts.push(turn);
        Ok(response)
    }
}

fn effect_bytes(output: &TurnOutput) -> usize {
    let rows = output.writes.iter().map(RowWrite::bytes);
    let records = output.records.iter().map(|record| record.topic.len() + record.value.len());
    rows.chain(output.sends.iter().map(TurnSend::bytes))
        .chain(output.schedules.iter().map(TurnSchedule::bytes))
        .chain(records)
        .sum()
}
