//! Records the writes that the grid has acknowledged so far. The final grid and each later backup must contain them.

use super::{
    Workloads, bank, python::Highest, records::Published, search, transactions::Ended, workflows::Known,
};
use crate::chaos::caller::Caller;
use afdg_tests::client::Client;
use anyhow::{Context, Result, ensure};
use tokio::time::Instant;

pub struct Acknowledged {
    bank: bank::Acknowledged,
    python: Highest,
    records: Published,
    transactions: Ended,
    workflows: Known,
}

impl Acknowledged {
    pub async fn of(all: &Workloads) -> Self {
        let bank = bank::Acknowledged::of(&all.bank).await;
        let (python, records, workflows) =
            (all.python.highest(), all.records.published(), all.workflows.known());
        let transactions = all.transactions.ended_before(all.caller.now());
        Self { bank, python, records, transactions, workflows }
    }

    /// Checks a grid into which a backup was restored.
    pub async fn check_restored(self, endpoint: &str) -> Result<()> {
        let caller = Caller::new(&[endpoint.to_owned()], Instant::now())?;
        self.bank.check(&Client::connect(endpoint).await?).await?;
        self.python.check(&caller).await?;
        self.audit(&caller).await?;
        ensure!(caller.wrong().is_empty(), "{}", caller.wrong().join("; "));
        Ok(())
    }

    /// Checks the workloads that have no histories, in a grid without faults and clients.
    pub(super) async fn audit(self, caller: &Caller) -> Result<()> {
        let noted = self.records.audit(caller).await.context("the subscription")?;
        search::audit(caller, &noted).await.context("the index")?;
        self.transactions.audit(caller).await.context("the transactions")?;
        self.workflows.audit(caller).await.context("the workflows")
    }
}
