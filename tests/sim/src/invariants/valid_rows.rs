//! A region's rows are valid after each entry.
//!
//! Replies and entities are most of the rows, and their tables are valid if they were valid before, and both the removed
//! and the added rows are valid by themselves. So only the other tables are read completely. The check of an index
//! still reads all entities that it covers.

use super::unowned_rows::Change;
use afdg_region_machine::{Violation, table::entities, validate};
use afdg_types::{Rows, RowsError};
use bytes::Bytes;
use std::collections::BTreeMap;

/// The first bytes of the keys of lasting replies, and of their expiries.
const LASTING_REPLIES: u8 = 0x31;
const EXPIRIES: u8 = 0x32;
const LARGE_TABLES: [u8; 3] = [entities::START[0], LASTING_REPLIES, EXPIRIES];

/// Checks rows that were valid before `changes`.
pub fn check_changed(rows: &dyn Rows, changes: &[Change]) -> Result<(), Violation> {
    let (mut removed, mut added) = (BTreeMap::new(), BTreeMap::new());
    for Change { key, value, is_written } in changes.iter().filter(|change| is_in_large_table(&change.key)) {
        if *is_written {
            added.insert(key.clone(), value.clone());
        } else if added.remove(key).is_none() {
            removed.insert(key.clone(), value.clone());
        }
    }
    if [removed, added].iter().all(|part| part.is_empty() || validate(part).is_ok()) {
        validate(&SmallTables(rows))
    } else {
        // Unchanged rows may complete the changed ones.
        validate(rows)
    }
}

fn is_in_large_table(key: &[u8]) -> bool {
    key.first().is_some_and(|table| LARGE_TABLES.contains(table))
}

/// Rows in which a scan of a whole large table finds nothing. Other reads see all rows.
struct SmallTables<'a>(&'a dyn Rows);

impl Rows for SmallTables<'_> {
    fn get(&self, key: &[u8]) -> Result<Option<Bytes>, RowsError> {
        self.0.get(key)
    }

    fn last_at_or_before(&self, from: &[u8], at: &[u8]) -> Result<Option<(Bytes, Bytes)>, RowsError> {
        self.0.last_at_or_before(from, at)
    }

    fn scan(&self, from: &[u8], to: Option<&[u8]>, limit: usize) -> Result<Vec<(Bytes, Bytes)>, RowsError> {
        match (from, to) {
            (&[table], Some(&[end])) if is_in_large_table(from) && end == table + 1 => Ok(Vec::new()),
            _ => self.0.scan(from, to, limit),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn change(table: u8, is_written: bool) -> Change {
        Change { key: vec![table, 1].into(), value: Bytes::new(), is_written }
    }

    fn rows_with(table: u8) -> BTreeMap<Bytes, Bytes> {
        BTreeMap::from([(change(table, true).key, Bytes::new())])
    }

    #[test]
    fn an_invalid_row_of_a_large_table_is_found_when_it_is_written() {
        for table in LARGE_TABLES {
            let rows = rows_with(table);
            assert!(check_changed(&rows, &[change(table, true)]).is_err(), "{table:#x}");
            assert_eq!(check_changed(&rows, &[]), Ok(()), "{table:#x} is read without a change");
        }
    }

    #[test]
    fn a_reply_and_its_expiry_are_not_deleted_separately() {
        for (kept, deleted) in [(LASTING_REPLIES, EXPIRIES), (EXPIRIES, LASTING_REPLIES)] {
            let checked = check_changed(&rows_with(kept), &[change(deleted, false)]);
            assert!(matches!(checked, Err(Violation::Unmatched(_))), "{checked:?}");
        }
    }

    #[test]
    fn small_tables_are_read_without_a_change() {
        const INBOX: u8 = 0x21;
        const INDEX_ENTRIES: u8 = 0x51;
        assert!(check_changed(&rows_with(INBOX), &[]).is_err());
        assert!(matches!(check_changed(&rows_with(INDEX_ENTRIES), &[]), Err(Violation::UnmatchedIndex(_))));
    }
}
