//! Sends purchases to the customers' agents: concurrently, but in order for each customer.

use super::{
    messages::{RECORD_PURCHASE, Recorded, read_recorded, record_purchase},
    money::Cents,
    persistent::Persistent,
    purchases::{CUSTOMER, Customer, Purchases},
};
use afdg_proto::pb::v1::CallRequest;
use futures::future::join_all;
use hdrhistogram::Histogram;
use parking_lot::Mutex;
use std::{
    sync::atomic::{AtomicUsize, Ordering},
    time::{Duration, Instant},
};
use tokio::sync::watch;

/// Maximum number of failures that are described.
pub const TOLD_MAX: usize = 10;
/// Higher latencies are recorded as this value.
const LATENCY_US_MAX: u64 = 600_000_000;

/// The names of agents and messages in a run.
#[derive(Clone, Debug)]
pub struct Names {
    pub key_prefix: String,
}

impl Names {
    /// Returns the agent of a customer.
    pub fn agent(&self, customer: &Customer) -> String {
        match self.key_prefix.as_str() {
            "" => format!("{CUSTOMER}/{}", customer.id),
            prefix => format!("{CUSTOMER}/{prefix}/{}", customer.id),
        }
    }

    /// Returns the idempotency key of a row. If a run is repeated with the same prefix, its messages have the
    /// same keys and no second effect. With another prefix, they are new messages to other agents.
    fn idempotency_key(&self, row: u32) -> String {
        format!("demo-{}-{row}", self.key_prefix)
    }
}

/// The result of sending all messages.
#[derive(Debug)]
pub struct Fed {
    pub recorded: u64,
    /// Messages that failed for good, and the same customers' later messages, which were not sent.
    pub not_recorded: u64,
    /// Responses whose count or total does not match the customer's purchases so far.
    pub out_of_step: u64,
    pub failures: Vec<String>,
    pub elapsed: Duration,
    /// Latency from a message's first attempt to its response.
    pub p50_ms: f64,
    pub p99_ms: f64,
    pub max_ms: f64,
}

#[derive(Default)]
struct Tally {
    not_recorded: u64,
    out_of_step: u64,
    failures: Vec<String>,
    latencies_us: Option<Histogram<u64>>,
}

impl Tally {
    fn tell(&mut self, what: String) {
        if self.failures.len() < TOLD_MAX {
            self.failures.push(what);
        }
    }
}

/// Sends all purchases, with up to `in_flight` customers at the same time. `recorded` counts the responses.
/// It is dropped at the end, which ends the wait of receivers for a higher count.
pub async fn feed(
    purchases: &Purchases,
    names: &Names,
    calls: &Persistent,
    in_flight: usize,
    recorded: watch::Sender<u64>,
) -> Fed {
    let start = Instant::now();
    // Customers with the most purchases come first. The purchases of one customer are sent one after the
    // other, so a customer with many of them that came last would prolong the run.
    let mut order: Vec<&Customer> = purchases.customers.iter().collect();
    order.sort_by_key(|customer| std::cmp::Reverse(customer.purchases.len()));
    let next = AtomicUsize::new(0);
    let latencies_us = Histogram::new_with_bounds(1, LATENCY_US_MAX, 3).ok();
    let tally = Mutex::new(Tally { latencies_us, ..Tally::default() });
    let workers = (0..in_flight.min(order.len())).map(|_| async {
        while let Some(customer) = order.get(next.fetch_add(1, Ordering::Relaxed)) {
            record_all(customer, names, calls, &recorded, &tally).await;
        }
    });
    join_all(workers).await;
    let tally = tally.into_inner();
    let ms = |us: u64| us as f64 / 1_000.0;
    let at = |quantile| tally.latencies_us.as_ref().map_or(0.0, |all| ms(all.value_at_quantile(quantile)));
    Fed {
        recorded: *recorded.borrow(),
        not_recorded: tally.not_recorded,
        out_of_step: tally.out_of_step,
        elapsed: start.elapsed(),
        p50_ms: at(0.5),
        p99_ms: at(0.99),
        max_ms: tally.latencies_us.as_ref().map_or(0.0, |all| ms(all.max())),
        failures: tally.failures,
    }
}

async fn record_all(
    customer: &Customer,
    names: &Names,
    calls: &Persistent,
    recorded: &watch::Sender<u64>,
    tally: &Mutex<Tally>,
) {
    let agent = names.agent(customer);
    let mut total = Cents::default();
    for (place, purchase) in customer.purchases.iter().enumerate() {
        let sent = Instant::now();
        let outcome = calls
            .call(CallRequest {
                agent: agent.clone(),
                method: RECORD_PURCHASE.to_owned(),
                request: record_purchase(purchase),
                idempotency_key: names.idempotency_key(purchase.row),
                ..CallRequest::default()
            })
            .await;
        let mut tally = tally.lock();
        let response = match outcome {
            Ok(response) => response,
            Err(failure) => {
                // The customer's later purchases would be recorded out of order.
                tally.not_recorded += (customer.purchases.len() - place) as u64;
                let what = format!("{} {}", failure.reason, failure.message);
                tally.tell(format!("row {} to {agent}: {what}", purchase.row));
                return;
            }
        };
        if let Some(latencies) = &mut tally.latencies_us {
            latencies.saturating_record(sent.elapsed().as_micros() as u64);
        }
        recorded.send_modify(|count| *count += 1);
        total = total.plus(purchase.amount).unwrap_or(total);
        let wanted = Recorded { purchases: place as u64 + 1, total };
        if read_recorded(&response) != Ok(wanted) {
            tally.out_of_step += 1;
            let got = read_recorded(&response);
            tally.tell(format!("row {} to {agent}: answered {got:?}, not {wanted:?}", purchase.row));
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_row_has_one_address_and_one_key_in_a_run() {
        let customer = Customer { id: "7592".into(), purchases: Vec::new(), total: Default::default() };
        let names = Names { key_prefix: "run-1".into() };
        assert_eq!(names.agent(&customer), "shop.v1.Customer/run-1/7592");
        assert_eq!(names.idempotency_key(17), "demo-run-1-17");
        assert_eq!(Names { key_prefix: String::new() }.agent(&customer), "shop.v1.Customer/7592");
    }
}
