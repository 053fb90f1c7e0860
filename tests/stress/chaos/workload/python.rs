//! Additions to counters in Python, directly and through another agent, and reads of them.

use super::{Client, LAST_READER, Workloads, counter::value};
use crate::{
    chaos::{
        caller::{Caller, Outcome},
        history::{Book, Limits},
    },
    python::{ADD, GET, PROXY_ADD},
};
use afdg_example_counter::v1::{AddRequest, Count, GetRequest};
use afdg_tests::linearizability::{Counter, CounterOp};
use anyhow::ensure;
use parking_lot::Mutex;
use rand::RngExt;
use std::{collections::BTreeMap, sync::Arc};

pub const ADDITIONS: &str = "additions in Python";
const LIMITS: Limits = Limits { name: "python", agents: 2, operations_max: 300, unknown_max: 8 };

pub struct Counters {
    pub book: Book<Counter>,
    highest: Mutex<Highest>,
}

/// The highest acknowledged value of each counter.
#[derive(Clone, Default)]
pub struct Highest(BTreeMap<String, i64>);

impl Counters {
    pub fn new() -> Self {
        Self { book: Book::new(LIMITS), highest: Mutex::default() }
    }

    pub fn highest(&self) -> Highest {
        self.highest.lock().clone()
    }
}

impl Highest {
    /// Checks that no counter has less.
    pub async fn check(&self, caller: &Caller) -> anyhow::Result<()> {
        for (counter, least) in &self.0 {
            let Count { value } = caller.surely(0, GET, GetRequest { counter: counter.clone() }).await?;
            ensure!(value >= *least, "{counter} has {value}, although {least} was acknowledged");
        }
        Ok(())
    }
}

pub async fn call(all: &Workloads, client: &mut Client) {
    let Counters { book, highest } = &all.python;
    let counter = book.agent(&mut client.random);
    let (extension, key) = (client.extension(), client.key());
    if client.chance(30) {
        let called = all.caller.once(extension, GET, GetRequest { counter: counter.clone() }).await;
        book.note(&counter, client.number, CounterOp::Get, &called, value);
        return;
    }
    let (path, delta) = (if client.chance(30) { PROXY_ADD } else { ADD }, client.random.random_range(1..6));
    let request = AddRequest { counter: counter.clone(), delta };
    let called = match client.chance(70) {
        true => all.caller.with_key(extension, path, request, &key).await,
        false => all.caller.once(extension, path, request).await,
    };
    book.note(&counter, client.number, CounterOp::Add(delta), &called, value);
    if let Outcome::Answered(Count { value }) = called.outcome {
        all.succeed(ADDITIONS);
        highest.lock().0.entry(counter).and_modify(|known| *known = value.max(*known)).or_insert(value);
    }
}

pub async fn read(all: Arc<Workloads>, counter: String) {
    let called = all.caller.read(0, GET, GetRequest { counter: counter.clone() }).await;
    if !matches!(called.outcome, Outcome::Answered(_)) {
        all.caller.tell_wrong(format!("{counter} could not be read at the end"));
    }
    all.python.book.note(&counter, LAST_READER, CounterOp::Get, &called, value);
}
