//! Searches the meters by a declared index, and by one that an operator creates and drops during the writes.

use super::{
    Client, limited,
    operator::actor,
    topics::{AUDITS_MAX, TIMEOUT_MS},
};
use crate::records::Position;
use afdg_proto::pb::{
    admin::{CreateIndexRequest, DropIndexRequest, indexes_client::IndexesClient},
    v1::FindRequest,
};
use afdg_tests::meter::TYPE;
use afdg_types::sometimes;
use anyhow::{Result, bail, ensure};
use std::{
    cmp::Ordering::{Equal, Greater, Less},
    collections::{BTreeMap, BTreeSet},
    time::Duration,
};
use tokio::time::sleep;

/// The declared index: a meter's number of records.
const COUNT: &str = "total.count";
/// The operator's index: the offset of a meter's last record.
const OFFSET: &str = "records.offset";
/// Small, so that entries move and shifts end between the pages of a search.
const PAGE_SIZE: u32 = 4;

/// The result of a search.
struct Found {
    keys: BTreeSet<String>,
    /// No region has scanned.
    is_indexed: bool,
}

impl Client {
    pub(super) async fn keep_changing_index(&self) {
        while self.pause_times(1 + self.random(8)).await {
            if self.create_index().await {
                self.board.events.count("indexes created");
            }
            if self.pause_times(1 + self.random(16)).await && self.drop_index().await {
                sometimes!("indexes dropped");
            }
        }
    }

    pub(super) async fn keep_finding(&self) {
        self.report_search(self.find_during_writes().await);
    }

    /// Compares searches with the records that each meter has `noted`, until the indexes have answered them all.
    pub(super) async fn audit_indexes(&self, noted: &BTreeMap<String, Vec<Position>>) {
        self.report_search(self.find_at_rest(noted).await);
    }

    /// Counts only grow, so a search must find all meters for which earlier searches have proved its condition.
    async fn find_during_writes(&self) -> Result<()> {
        let mut proved = BTreeMap::<String, u64>::new();
        while self.pause().await {
            let count = 1 + self.random(2) * self.random(proved.values().max().map_or(1, |most| most + 2));
            let condition = if count == 1 { format!("{OFFSET} >= 0") } else { format!("{COUNT} >= {count}") };
            let Found { keys, is_indexed } = self.find(&condition, PAGE_SIZE).await?;
            let missed = proved.iter().find(|(meter, least)| **least >= count && !keys.contains(*meter));
            ensure!(missed.is_none(), "'{condition}' misses a meter with at least this count: {missed:?}");
            for meter in keys {
                let least = proved.entry(meter).or_default();
                *least = count.max(*least);
            }
            self.board.events.count(if is_indexed {
                "searches with an index"
            } else {
                "searches with a scan"
            });
        }
        Ok(())
    }

    async fn find_at_rest(&self, noted: &BTreeMap<String, Vec<Position>>) -> Result<()> {
        let values = |value: fn(&[Position]) -> Option<u64>| -> BTreeMap<String, u64> {
            noted.iter().filter_map(|(meter, records)| Some((meter.clone(), value(records)?))).collect()
        };
        let counts = values(|records| records.last().map(|_| records.len() as u64));
        let offsets = values(|records| records.last().map(|(_, offset)| *offset));
        for _ in 0..AUDITS_MAX {
            // Each time, because a drop with an unknown outcome may take effect late.
            self.create_index().await;
            if self.compare(COUNT, &counts).await? && self.compare(OFFSET, &offsets).await? {
                return Ok(());
            }
            sleep(Duration::from_millis(500)).await;
        }
        bail!("regions still scan, although the indexes exist")
    }

    /// Searches for one of the meters' `values`, and on both sides of it. Returns `true` if the index has answered.
    async fn compare(&self, path: &str, values: &BTreeMap<String, u64>) -> Result<bool> {
        let operand = values.values().nth(self.random(values.len().max(1) as u64) as usize).unwrap_or(&0);
        let mut is_indexed = true;
        for (operator, order) in [("<", Less), ("=", Equal), (">", Greater)] {
            let condition = format!("{path} {operator} {operand}");
            let matching = values.iter().filter(|(_, value)| Ord::cmp(*value, operand) == order);
            let expected: BTreeSet<String> = matching.map(|(meter, _)| meter.clone()).collect();
            let found = self.find(&condition, 0).await?;
            ensure!(found.keys == expected, "'{condition}' finds {:?} instead of {expected:?}", found.keys);
            is_indexed &= found.is_indexed;
        }
        Ok(is_indexed)
    }

    /// Reads all pages of a search. Each meter may appear once.
    async fn find(&self, condition: &str, page_size: u32) -> Result<Found> {
        let conditions = vec![condition.to_owned()];
        let mut request =
            FindRequest { r#type: TYPE.to_owned(), conditions, page_size, ..Default::default() };
        let mut found = Found { keys: BTreeSet::new(), is_indexed: true };
        loop {
            let send = || async {
                self.grids[self.any_extension()].clone().find(limited(request.clone(), TIMEOUT_MS)).await
            };
            let page = self.retry(send).await?;
            for meter in page.keys {
                ensure!(found.keys.insert(meter.clone()), "'{condition}' finds {meter} twice");
            }
            found.is_indexed &= page.is_indexed;
            request.page_token = page.next_page_token;
            if request.page_token.is_empty() {
                return Ok(found);
            }
        }
    }

    async fn create_index(&self) -> bool {
        let (r#type, path) = (TYPE.to_owned(), OFFSET.to_owned());
        let request = CreateIndexRequest { r#type, path, actor: actor(), reason: actor() };
        IndexesClient::new(self.any_channel()).create_index(limited(request, TIMEOUT_MS)).await.is_ok()
    }

    async fn drop_index(&self) -> bool {
        let (r#type, path) = (TYPE.to_owned(), OFFSET.to_owned());
        let request = DropIndexRequest { r#type, path, actor: actor(), reason: actor() };
        IndexesClient::new(self.any_channel()).drop_index(limited(request, TIMEOUT_MS)).await.is_ok()
    }

    fn report_search(&self, result: Result<()>) {
        if let Err(error) = result {
            self.board.events.violation("indexes", format_args!("{error:#}"));
        }
    }
}
