//! Rows that enter or leave a region: shifts, backups and restores.

pub mod restore;
pub mod shift;
pub mod snapshots;
