//! The files of a replica's segments must match its rows. No fault damages a synced file, so none may need a repair.

use crate::disk::SimDisk;
use afdg_replication::{segment_file, segments_folder};
use afdg_types::{
    Rows,
    segments::{self, Extent, SegmentId},
};
use anyhow::{Result, ensure};
use std::{collections::BTreeMap, path::Path};

/// The segment files of one group on one host, by name.
pub struct Files(BTreeMap<String, Vec<u8>>);

impl Files {
    pub fn read(host: &str, group: u64, disk: &SimDisk) -> Self {
        Self(disk.files_in(&segments_folder(&Path::new("/").join(host), group)))
    }

    /// Checks that each segment's file begins with the bytes that its row describes, unless the host `may_lack` it.
    pub fn check_complete(&self, rows: &dyn Rows, may_lack: impl Fn(SegmentId) -> bool) -> Result<()> {
        for (id, extent) in
            segments::list(rows, None, usize::MAX)?.into_iter().filter(|(id, _)| !may_lack(*id))
        {
            let name = segment_file(id);
            let file = self.0.get(&name).map_or(&[][..], Vec::as_slice);
            let found = Extent::default().extended(file.get(..extent.bytes as usize).unwrap_or(file));
            ensure!(found == extent, "the file {name} has {found:?} instead of {extent:?}");
        }
        Ok(())
    }

    /// Checks that there are no files and no bytes other than those of the rows.
    pub fn check_nothing_else(&self, rows: &dyn Rows) -> Result<()> {
        // The files of an interrupted copy stay for minutes, so that it can continue.
        if self.0.contains_key("COPYING") {
            return Ok(());
        }
        let segments = segments::list(rows, None, usize::MAX)?;
        for (name, file) in &self.0 {
            let is_known = segments
                .iter()
                .any(|(id, extent)| segment_file(*id) == *name && extent.bytes == file.len() as u64);
            ensure!(is_known, "no row describes the {} bytes of the file {name}", file.len());
        }
        Ok(())
    }
}
