//! Transfers between accounts.
//!
//! Each account is checked like a counter. A transfer adds to both accounts at some time during the call. At
//! the end, the accounts of a bank must hold exactly the deposited money.
//!
//! Money moves from accounts with lower numbers to accounts with higher ones. Otherwise accounts could wait
//! for each other in a cycle, and the grid would refuse a call to break it.

use super::{Client, LAST_READER, LastCalls, Workloads};
use crate::chaos::{
    caller::{Called, Outcome},
    history::{Book, Limits},
};
use afdg_example_bank::v1::{Balance, DepositRequest, GetBalanceRequest, TransferRequest, TransferResponse};
use afdg_tests::linearizability::{Counter, CounterOp};
use anyhow::ensure;
use parking_lot::Mutex;
use rand::RngExt;
use std::{collections::BTreeMap, sync::Arc, time::Duration};

const LIMITS: Limits = Limits { name: "bank", agents: 1, operations_max: 400, unknown_max: 8 };
const ACCOUNTS: u32 = 6;
/// More than all transfers of a bank can move, so that none is refused.
const DEPOSIT_CENTS: i64 = 1_000_000;
/// Percentage of transfers whose first attempt is abandoned, and after which time.
const IMPATIENT_PERCENT: u32 = 30;
const PATIENCE_MICROS: std::ops::Range<u64> = 500..50_000;
const DEPOSIT: &str = "/bank.v1.Account/Deposit";
const TRANSFER: &str = "/bank.v1.Account/Transfer";
const GET: &str = "/bank.v1.Account/GetBalance";

pub struct Bank {
    /// The histories of the accounts.
    pub book: Book<Counter>,
    /// Used only to choose a bank.
    banks: Book<Counter>,
    /// Banks whose accounts have received their first deposit.
    open: tokio::sync::Mutex<Vec<String>>,
    transfers: Mutex<Vec<Transfer>>,
}

#[derive(Clone)]
struct Transfer {
    key: String,
    request: TransferRequest,
    /// `None` if the outcome is unknown.
    answer: Option<TransferResponse>,
}

impl Bank {
    pub fn new() -> Self {
        Self {
            book: Book::new(Limits { name: "account", ..LIMITS }),
            banks: Book::new(LIMITS),
            open: tokio::sync::Mutex::default(),
            transfers: Mutex::default(),
        }
    }
}

/// The banks and transfers that were acknowledged up to one moment. A later backup must contain them.
pub struct Acknowledged {
    banks: Vec<String>,
    transfers: Vec<Transfer>,
}

impl Acknowledged {
    pub async fn of(bank: &Bank) -> Self {
        const TRANSFERS_MAX: usize = 200;
        let banks = bank.open.lock().await.clone();
        let transfers = bank.transfers.lock();
        let answered = transfers.iter().rev().filter(|transfer| transfer.answer.is_some());
        Self { banks, transfers: answered.take(TRANSFERS_MAX).cloned().collect() }
    }

    /// Checks the answers to repeated transfers, and the money of each bank.
    pub async fn check(&self, grid: &afdg_tests::client::Client) -> anyhow::Result<()> {
        for Transfer { key, request, answer } in &self.transfers {
            let again = Some(grid.call_once(TRANSFER, request.clone(), key).await?);
            ensure!(again == *answer, "{key} was answered {answer:?} and, repeated, {again:?}");
        }
        for bank in &self.banks {
            let mut total = 0;
            for number in 0..ACCOUNTS {
                // A deposit waits for the account's interrupted transfer, whose money goes to a later account.
                let deposit = DepositRequest { account: account(bank, number), cents: 1 };
                total += grid.call::<_, Balance>(DEPOSIT, deposit).await?.cents - 1;
            }
            ensure!(
                total == DEPOSIT_CENTS * i64::from(ACCOUNTS),
                "the accounts of {bank} hold {total} cents"
            );
        }
        Ok(())
    }
}

fn account(bank: &str, number: u32) -> String {
    format!("{bank}.{number}")
}

pub async fn call(all: &Workloads, client: &mut Client) {
    let bank = all.bank.banks.agent(&mut client.random);
    if !open(all, client, &bank).await {
        return;
    }
    let (extension, key) = (client.extension(), client.key());
    let from = client.random.random_range(0..ACCOUNTS - 1);
    let to = client.random.random_range(from + 1..ACCOUNTS);
    let (from, to) = (account(&bank, from), account(&bank, to));
    if client.chance(30) {
        let called = all.caller.once(extension, GET, GetBalanceRequest { account: to.clone() }).await;
        all.bank.book.note(&to, client.number, CounterOp::Get, &called, cents);
        return;
    }
    let moved = client.random.random_range(1..10);
    let request = TransferRequest { from: from.clone(), to: to.clone(), cents: moved };
    let called: Called<TransferResponse> = if client.chance(IMPATIENT_PERCENT) {
        let patience =
            (Duration::from_micros(client.random.random_range(PATIENCE_MICROS)), client.chance(50));
        all.caller.impatiently(extension, TRANSFER, request.clone(), &key, patience).await
    } else {
        all.caller.with_key(extension, TRANSFER, request.clone(), &key).await
    };
    all.bank.book.note(&from, client.number, CounterOp::Add(-moved), &called, |answer| answer.from_cents);
    all.bank.book.note(&to, client.number, CounterOp::Add(moved), &called, |answer| answer.to_cents);
    let answer = match called.outcome {
        Outcome::Answered(answer) => Some(answer),
        Outcome::Unknown => None,
        Outcome::NoEffect => return,
    };
    all.bank.transfers.lock().push(Transfer { key, request, answer });
}

/// Deposits into all accounts of a bank once, while other clients wait. Returns `false` after a failure.
async fn open(all: &Workloads, client: &mut Client, bank: &String) -> bool {
    let mut open = all.bank.open.lock().await;
    if open.contains(bank) {
        return true;
    }
    for number in 0..ACCOUNTS {
        let (account, key) = (account(bank, number), format!("open-{bank}-{number}"));
        let request = DepositRequest { account: account.clone(), cents: DEPOSIT_CENTS };
        let called: Called<Balance> = all.caller.with_key(client.extension(), DEPOSIT, request, &key).await;
        if !matches!(called.outcome, Outcome::Answered(_)) {
            all.caller.tell_wrong(format!("{key} was not answered: {:?}", called.outcome));
            return false;
        }
        all.bank.book.note(&account, client.number, CounterOp::Add(DEPOSIT_CENTS), &called, cents);
    }
    open.push(bank.clone());
    true
}

/// Repeats unanswered transfers, which must now succeed, and recent ones, which must have the same answer.
pub fn repeat(all: &Arc<Workloads>, calls: &mut LastCalls) {
    /// Number of recent transfers that are repeated even if they were answered.
    const ANSWERED_MAX: usize = 2_000;
    let transfers = all.bank.transfers.lock().clone();
    let recent = transfers.len().saturating_sub(ANSWERED_MAX);
    for (number, transfer) in transfers.into_iter().enumerate() {
        if transfer.answer.is_none() || number >= recent {
            let all = all.clone();
            calls.spawn(async move { again(&all, transfer, number).await });
        }
    }
}

async fn again(all: &Workloads, transfer: Transfer, extension: usize) {
    let Transfer { key, request, answer } = transfer;
    let called: Called<TransferResponse> = all.caller.with_key(extension, TRANSFER, request, &key).await;
    match (called.outcome, answer) {
        (Outcome::Answered(again), Some(first)) if again != first => {
            all.caller.tell_wrong(format!("{key} was answered {first:?} and, repeated, {again:?}"));
        }
        (Outcome::Answered(_), _) => {}
        (outcome, _) => all.caller.tell_wrong(format!("{key} is not answered at the end: {outcome:?}")),
    }
}

pub async fn read(all: Arc<Workloads>, account: String) {
    let called = all.caller.read(0, GET, GetBalanceRequest { account: account.clone() }).await;
    all.bank.book.note(&account, LAST_READER, CounterOp::Get, &called, cents);
}

/// Checks that the last reads of each bank's accounts add up to the deposited money.
pub fn check_totals(all: &Workloads) {
    let mut totals: BTreeMap<String, i64> = BTreeMap::new();
    for (account, history) in all.bank.book.histories() {
        let last = history.iter().rev().find(|operation| operation.client == LAST_READER);
        let Some((_, cents)) = last.and_then(|operation| operation.answered) else {
            all.caller.tell_wrong(format!("{account} could not be read at the end"));
            continue;
        };
        let bank = account.split('.').next().unwrap_or_default().to_owned();
        *totals.entry(bank).or_default() += cents;
    }
    let open = all.bank.open.try_lock().map(|open| open.clone()).unwrap_or_default();
    let wanted = DEPOSIT_CENTS * i64::from(ACCOUNTS);
    for bank in open {
        let total = totals.get(&bank).copied().unwrap_or_default();
        if total != wanted {
            all.caller.tell_wrong(format!("all accounts of {bank} hold {total} cents, not {wanted}"));
        }
    }
}

fn cents(answer: &Balance) -> i64 {
    answer.cents
}
