//! Reads the agents of one type in pages, and finds those to mark and those to delete.

use afdg_region_machine::table::{entities, idle};
use afdg_types::{AgentRef, Rows, RowsError, Slot, prefix_end};

/// Seeks of one page. Bounds the size of its operation, too.
const SEEKS_MAX: usize = 512;

#[derive(Debug, Default, PartialEq, Eq)]
pub struct Page {
    pub unmarked: Vec<AgentRef>,
    pub expired: Vec<AgentRef>,
    /// The key at which the next page begins, or `None` at the end.
    pub next: Option<Vec<u8>>,
}

/// Returns the page that begins at the key `from`. Other types cost at most two seeks per slot. Blocks.
pub fn page(rows: &dyn Rows, agent_type: &str, before_ms: u64, from: Vec<u8>) -> Result<Page, RowsError> {
    let mut page = Page { next: Some(from), ..Page::default() };
    for _ in 0..SEEKS_MAX {
        let Some(from) = page.next.take() else { break };
        let Some((key, _)) = rows.scan(&from, Some(entities::END), 1)?.pop() else { break };
        let (agent, _) =
            entities::parse(&key).ok_or_else(|| RowsError(format!("the key {key:?} is of no agent")))?;
        if agent.agent_type() != agent_type {
            let slot = Slot::of(&agent);
            let mut starts =
                [slot, Slot(slot.0 + 1)].map(|slot| entities::of_type(slot, agent_type, 0, "")).into_iter();
            page.next = starts.find(|start| key < *start);
            continue;
        }
        page.next = prefix_end(&entities::prefix(&agent));
        match idle::get(rows, &agent)? {
            None => page.unmarked.push(agent),
            Some(since_ms) if since_ms <= before_ms && idle::is_expired(rows, &agent, before_ms)? => {
                page.expired.push(agent);
            }
            Some(_) => {}
        }
    }
    Ok(page)
}

#[cfg(test)]
mod tests {
    use super::*;
    use bytes::Bytes;
    use std::collections::{BTreeMap, BTreeSet};

    #[test]
    fn the_pages_have_each_agent_of_the_type_once() {
        let of_type =
            |name: &'static str| (0..3_000).map(move |key| AgentRef::new(name, &key.to_string()).unwrap());
        let agents = ["a.Before", "t.Own", "t.Owner", "z.A"].into_iter().flat_map(of_type);
        let rows: BTreeMap<Bytes, Bytes> = agents
            .flat_map(|agent| [b"x", b"y"].map(|key| (entities::key(&agent, key), Bytes::new())))
            .collect();
        let (mut found, mut next) = (Vec::new(), Some(entities::START.to_vec()));
        while let Some(from) = next {
            let page = page(&rows, "t.Own", 0, from).unwrap();
            found.extend(page.unmarked);
            next = page.next;
        }
        assert_eq!((found.len(), BTreeSet::from_iter(found)), (3_000, of_type("t.Own").collect()));
    }
}
