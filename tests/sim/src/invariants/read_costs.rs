//! A read must not visit the same deleted rows again and again. Otherwise its cost would grow with the number
//! of all earlier deletions.

use crate::events::Events;
use afdg_replication::{RowStore, row_store::gap_rows_min};
use afdg_types::Rows;

/// Number of applied entries per check. The checks read rows, which takes time.
const LOOK_EVERY: u64 = 16;
/// Returns the maximum number of deleted rows that a repeated read may visit: runs of deletions too short to be
/// remembered, and some deletions behind the row that it finds.
fn walked_max() -> u64 {
    8 * gap_rows_min() as u64
}

/// Reads the first row of each table twice. The second read must be cheap.
pub fn check(host: &str, group: u64, index: u64, rows: &RowStore, events: &Events) {
    if !index.is_multiple_of(LOOK_EVERY) {
        return;
    }
    // The first byte of a key identifies its table.
    let mut table = Some(0);
    while let Some(first) = table {
        let read = || {
            let before = rows.read_costs().walked;
            let found = rows.scan(&[first], None, 1);
            found.map(|found| (rows.read_costs().walked - before, found.into_iter().next()))
        };
        let (Ok(_), Ok((walked, next))) = (read(), read()) else { return };
        if walked > walked_max() {
            let what = format_args!(
                "{host}: a read of group {group} from {first:#x} on walks over {walked} deleted rows"
            );
            return events.violation("what was deleted costs nothing later", what);
        }
        table = next.and_then(|(key, _)| key.first()?.checked_add(1));
    }
}
