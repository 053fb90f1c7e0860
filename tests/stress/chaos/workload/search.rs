//! Searches the meters by the index of their number of records.

use super::{
    Client, Workloads,
    records::{Noted, read_meter},
};
use crate::chaos::caller::Caller;
use afdg_proto::pb::v1::{FindRequest, FindResponse};
use afdg_tests::{PATIENCE, meter::TYPE};
use anyhow::{Result, ensure};
use std::{collections::BTreeSet, time::Duration};
use tokio::time::Instant;

/// Each also shows that the subscription has delivered to one of the current meters.
pub const SEARCHES: &str = "delivered records found with the index";
const FIND: &str = "/afdg.v1.Grid/Find";
const COUNT: &str = "total.count";
const PAUSE: Duration = Duration::from_millis(200);

/// The result of all pages of a search.
struct Found {
    meters: Vec<String>,
    /// No region has scanned.
    is_indexed: bool,
}

/// Reads a meter, and searches for it. Counts only grow, so it must be found.
pub async fn call(all: &Workloads, client: &mut Client) {
    let (meter, extension) = (all.records.meter(&mut client.random), client.extension());
    let count = read_meter(&all.caller, extension, &meter).await.map_or(0, |noted| noted.len());
    let condition = format!("{COUNT} >= {count}");
    if count > 0
        && let Ok(Found { meters, is_indexed }) = find(&all.caller, extension, &condition, &meter).await
    {
        if meters.iter().filter(|found| **found == meter).count() != 1 {
            all.caller.tell_wrong(format!("'{condition}' finds {meters:?}, and {meter} had that count"));
        } else if is_indexed {
            all.succeed(SEARCHES);
        }
    }
}

/// Compares searches for all meters and for each count with the data, until the index has answered them all. The data must
/// not change meanwhile.
pub async fn audit(caller: &Caller, noted: &Noted) -> Result<()> {
    let highest = noted.values().map(Vec::len).max().unwrap_or_default();
    let give_up = Instant::now() + PATIENCE;
    for count in (1..=highest).map(Some).chain([None]) {
        let condition = count.map_or(format!("{COUNT} >= 0"), |count| format!("{COUNT} = {count}"));
        loop {
            let Found { meters, is_indexed } = find(caller, 0, &condition, "").await?;
            compare(&meters, noted, count).map_err(|error| error.context(format!("'{condition}'")))?;
            if is_indexed {
                break;
            }
            ensure!(Instant::now() < give_up, "regions still scan for '{condition}'");
            tokio::time::sleep(PAUSE).await;
        }
    }
    Ok(())
}

/// Checks that `found` has each meter with that `count` once, and no other. `None` selects all meters.
fn compare(found: &[String], noted: &Noted, count: Option<usize>) -> Result<()> {
    let matching = noted.iter().filter(|(_, records)| count.is_none_or(|count| records.len() == count));
    let expected: BTreeSet<&String> = matching.map(|(meter, _)| meter).collect();
    let distinct: BTreeSet<&String> = found.iter().collect();
    let (missed, extra) = (&expected - &distinct, &distinct - &expected);
    ensure!(distinct == expected, "the search misses {missed:?}, and wrongly finds {extra:?}");
    ensure!(distinct.len() == found.len(), "the search finds a meter twice: {found:?}");
    Ok(())
}

async fn find(caller: &Caller, extension: usize, condition: &str, key_prefix: &str) -> Result<Found> {
    let (r#type, conditions, key_prefix) =
        (TYPE.to_owned(), vec![condition.to_owned()], key_prefix.to_owned());
    let mut request = FindRequest { r#type, conditions, key_prefix, ..FindRequest::default() };
    let mut found = Found { meters: Vec::new(), is_indexed: true };
    loop {
        let page: FindResponse = caller.surely(extension, FIND, request.clone()).await?;
        found.meters.extend(page.keys);
        found.is_indexed &= page.is_indexed;
        request.page_token = page.next_page_token;
        if request.page_token.is_empty() {
            return Ok(found);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_missing_outdated_or_repeated_entry_is_found() {
        let noted: Noted =
            [("a", 1), ("b", 2)].map(|(meter, count)| (meter.into(), vec![(0, 0); count])).into();
        let is_right = |found: &str, count| {
            compare(&found.chars().map(String::from).collect::<Vec<_>>(), &noted, count).is_ok()
        };
        assert!(is_right("a", Some(1)) && is_right("ba", None) && is_right("", Some(3)));
        for (found, count) in [("", Some(1)), ("ab", Some(1)), ("aa", Some(1)), ("a", None), ("abc", None)] {
            assert!(!is_right(found, count), "{found} for {count:?}");
        }
    }
}
