//! An idle region has the catalog's subscriptions and indexes. It has built these indexes, and cleared all others.

use afdg_region_machine::table::definitions::{built_indexes, needs_upkeep, revision};
use afdg_types::{Rows, definitions::Definitions};
use anyhow::{Result, ensure};

pub fn check_followed(catalog: &Definitions, rows: &dyn Rows) -> Result<()> {
    let (copied, built) = (revision(rows)?, built_indexes(rows)?);
    ensure!(copied == catalog.revision, "it has revision {copied}, and the catalog has {}", catalog.revision);
    ensure!(built == catalog.indexes, "it has built {built:?} instead of {:?}", catalog.indexes);
    ensure!(!needs_upkeep(rows)?, "it keeps rows of a deleted subscription or index");
    Ok(())
}
