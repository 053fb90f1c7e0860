//! Writes a layer: a tar archive with zstd. Equal files make equal bytes, because it has sorted names, and no times or owners.

use crate::{Archive, digest_of};
use std::{
    collections::{BTreeMap, BTreeSet},
    fs::File,
    io::{self, Read},
    os::unix::fs::PermissionsExt,
    path::{Path, PathBuf},
};
use tar::{Builder, EntryType, Header};

/// Higher levels save a fifth of the size, and take ten times as long.
const LEVEL: i32 = 3;
/// The unit in which files and folders take space on a disk.
pub(crate) const BLOCK_BYTES: u64 = 4_096;

/// Returns the layer with these files, whose keys are their relative names in it.
pub fn pack(files: &BTreeMap<PathBuf, PathBuf>) -> Result<(Archive, Vec<u8>), String> {
    let folders: BTreeSet<&Path> = files.keys().flat_map(|name| folders_of(name)).collect();
    let mut archive =
        Archive { digest: [0; 32], bytes: 0, unpacked_bytes: folders.len() as u64 * BLOCK_BYTES };
    let failed = |error: io::Error| format!("the layer can't be compressed: {error}");
    let mut builder = Builder::new(zstd::Encoder::new(Vec::new(), LEVEL).map_err(failed)?);
    for (name, path) in files {
        let unreadable = |error: io::Error| format!("{} can't be read: {error}", path.display());
        let file = File::open(path).map_err(unreadable)?;
        let metadata = file.metadata().map_err(unreadable)?;
        archive.unpacked_bytes += space_of(metadata.len());
        archive.bytes = builder.get_ref().get_ref().len() as u64;
        archive.check()?;
        let mut header = Header::new_gnu();
        header.set_entry_type(EntryType::Regular);
        header.set_size(metadata.len());
        header.set_mode(if metadata.permissions().mode() & 0o100 == 0 { 0o644 } else { 0o755 });
        let mut content = file.take(metadata.len());
        builder.append_data(&mut header, name, &mut content).map_err(unreadable)?;
        if content.limit() > 0 {
            return Err(format!("{} has changed while it was read", path.display()));
        }
    }
    let bytes = builder.into_inner().and_then(zstd::Encoder::finish).map_err(failed)?;
    let archive = Archive { digest: digest_of(&bytes), bytes: bytes.len() as u64, ..archive };
    archive.check().map(|()| (archive, bytes))
}

/// Returns the folders above a file, from the inside out.
pub(crate) fn folders_of(name: &Path) -> impl Iterator<Item = &Path> {
    name.ancestors().skip(1).filter(|folder| !folder.as_os_str().is_empty())
}

/// An empty file counts as a block too, so the size of a layer limits the number of its files.
pub(crate) fn space_of(bytes: u64) -> u64 {
    bytes.div_ceil(BLOCK_BYTES).max(1).saturating_mul(BLOCK_BYTES)
}
