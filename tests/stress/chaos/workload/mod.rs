//! The clients' calls: each workload has a few clients that make one call at a time.

mod acknowledged;
mod bank;
mod counter;
mod list;
mod python;
mod records;
mod register;
mod retry;
mod search;
mod transactions;
mod workflows;

pub use acknowledged::Acknowledged;

use crate::chaos::{caller::Caller, history::Book, progress::Progress};
use afdg_tests::linearizability::{Counter, List, Register};
use bank::Bank;
use rand::{RngExt, SeedableRng, rngs::StdRng};
use records::Records;
use retry::Retries;
use std::{sync::Arc, time::Duration};
use tokio::{
    sync::{Semaphore, watch},
    task::JoinSet,
};
use workflows::Workflows;

/// Pause of the fastest clients between two calls, in milliseconds.
const THINK_MS: std::ops::Range<u64> = 10..60;
/// Maximum number of concurrent calls when the clients have stopped.
const LAST_CALLS: usize = 24;
/// Client number of the last reads.
const LAST_READER: u32 = 1_000;

/// State shared by all clients.
pub struct Workloads {
    pub caller: Caller,
    pub registers: Book<Register>,
    pub counters: Book<Counter>,
    pub lists: Book<List>,
    pub bank: Bank,
    pub retries: Retries,
    pub python: python::Counters,
    pub progress: Progress,
    records: Records,
    transactions: transactions::Transactions,
    workflows: Workflows,
    has_python: bool,
}

#[derive(Clone, Copy, PartialEq)]
enum Kind {
    Register,
    Counter,
    List,
    Bank,
    Retry,
    Python,
    Records,
    Search,
    Workflows,
    Transactions,
}

/// Each workload, its number of clients, and their pauses as a multiple of [`THINK_MS`].
const CLIENTS: [(Kind, usize, u64); 10] = [
    (Kind::Register, 4, 1),
    (Kind::Counter, 4, 1),
    (Kind::List, 4, 1),
    (Kind::Bank, 4, 1),
    (Kind::Retry, 4, 1),
    (Kind::Python, 3, 2),
    (Kind::Records, 2, 5),
    (Kind::Search, 1, 10),
    (Kind::Workflows, 3, 8),
    (Kind::Transactions, 4, 2),
];

/// One client.
struct Client {
    number: u32,
    /// Number of idempotency keys that the client has created. Part of their text.
    calls: u64,
    random: StdRng,
}

impl Client {
    fn key(&mut self) -> String {
        self.calls += 1;
        format!("client-{}-{}", self.number, self.calls)
    }

    fn unique_number(&mut self) -> u64 {
        self.calls += 1;
        u64::from(self.number) * 1_000_000_000 + self.calls
    }

    /// Returns a random number that selects an extension, modulo their number.
    fn extension(&mut self) -> usize {
        self.random.random_range(0..64)
    }

    fn chance(&mut self, of_100: u32) -> bool {
        self.random.random_range(0..100) < of_100
    }
}

impl Workloads {
    pub fn new(caller: Caller, has_python: bool) -> Self {
        let successes = [
            records::BATCHES,
            search::SEARCHES,
            workflows::COMPLETED,
            workflows::TIMED_OUT,
            transactions::COMMITTED,
        ];
        Self {
            caller,
            registers: Book::new(register::LIMITS),
            counters: Book::new(counter::LIMITS),
            lists: Book::new(list::LIMITS),
            bank: Bank::new(),
            retries: Retries::new(),
            python: python::Counters::new(),
            progress: Progress::new(successes.into_iter().chain(has_python.then_some(python::ADDITIONS))),
            records: Records::new(),
            transactions: Default::default(),
            workflows: Workflows::new(),
            has_python,
        }
    }

    /// Starts all clients. They run until `stop` contains `true`.
    pub fn start(self: &Arc<Self>, seed: u64, stop: &watch::Receiver<bool>) -> JoinSet<()> {
        let mut clients = JoinSet::new();
        let kinds = CLIENTS.into_iter().filter(|(kind, ..)| *kind != Kind::Python || self.has_python);
        let each = kinds.flat_map(|(kind, count, slowness)| std::iter::repeat_n((kind, slowness), count));
        for (number, (kind, slowness)) in (0..).zip(each) {
            let random = StdRng::seed_from_u64(seed.wrapping_mul(1_000).wrapping_add(u64::from(number)));
            let client = Client { number, calls: 0, random };
            clients.spawn(self.clone().run(kind, slowness, client, stop.clone()));
        }
        clients
    }

    async fn run(
        self: Arc<Self>,
        kind: Kind,
        slowness: u64,
        mut client: Client,
        stop: watch::Receiver<bool>,
    ) {
        while !*stop.borrow() {
            match kind {
                Kind::Register => register::call(&self, &mut client).await,
                Kind::Counter => counter::call(&self, &mut client).await,
                Kind::List => list::call(&self, &mut client).await,
                Kind::Bank => bank::call(&self, &mut client).await,
                Kind::Retry => retry::call(&self, &mut client).await,
                Kind::Python => python::call(&self, &mut client).await,
                Kind::Records => records::call(&self, &mut client).await,
                Kind::Search => search::call(&self, &mut client).await,
                Kind::Workflows => workflows::call(&self, &mut client).await,
                Kind::Transactions => transactions::call(&self, &mut client).await,
            }
            let think = slowness * client.random.random_range(THINK_MS);
            tokio::time::sleep(Duration::from_millis(think)).await;
        }
    }

    /// Repeats unanswered and repeatable calls, and then reads every agent once more. Otherwise, the loss of
    /// an acknowledged write could remain unnoticed. Requires a healthy grid and that all clients have
    /// stopped.
    pub async fn finish(self: &Arc<Self>) {
        let mut calls = LastCalls { running: JoinSet::new(), room: Arc::new(Semaphore::new(LAST_CALLS)) };
        bank::repeat(self, &mut calls);
        retry::repeat(self, &mut calls);
        calls.all().await;
        for agent in self.registers.agents() {
            calls.spawn(register::read(self.clone(), agent));
        }
        for agent in self.counters.agents() {
            calls.spawn(counter::read(self.clone(), counter::in_counters, agent));
        }
        for agent in self.retries.book.agents() {
            calls.spawn(counter::read(self.clone(), retry::in_retries, agent));
        }
        for agent in self.lists.agents() {
            calls.spawn(list::read(self.clone(), agent));
        }
        for agent in self.bank.book.agents() {
            calls.spawn(bank::read(self.clone(), agent));
        }
        for agent in self.python.book.agents() {
            calls.spawn(python::read(self.clone(), agent));
        }
        calls.all().await;
        bank::check_totals(self);
        if let Err(error) = Acknowledged::of(self).await.audit(&self.caller).await {
            self.caller.tell_wrong(format!("{error:#}"));
        }
    }

    fn succeed(&self, what: &'static str) {
        self.progress.count(what, self.caller.now());
    }
}

/// Runs a limited number of calls concurrently.
struct LastCalls {
    running: JoinSet<()>,
    room: Arc<Semaphore>,
}

impl LastCalls {
    fn spawn(&mut self, call: impl Future<Output = ()> + Send + 'static) {
        let room = self.room.clone();
        self.running.spawn(async move {
            let _held = room.acquire().await;
            call.await;
        });
    }

    async fn all(&mut self) {
        while let Some(ended) = self.running.join_next().await {
            // A panic in a client is a bug in this program.
            if let Err(error) = ended
                && let Ok(panic) = error.try_into_panic()
            {
                std::panic::resume_unwind(panic);
            }
        }
    }
}
