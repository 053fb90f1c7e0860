//! The file `WATERMARK` in a store's folder, which records how far sled's files were durable.
//!
//! sled treats missing data as an interrupted write, and then opens an older state. The watermark reveals that. It is
//! written after each sync, so it may be too old, but never too new. A missing or invalid one claims nothing.
//!
//! Layout: the numbers of [`Watermark`] as u64, a checksum, the [`Inventory`], and a checksum. Each checksum is the crc32c
//! of all fields before it, as u32. All are little endian. If only the inventory is torn, the numbers remain valid.

use super::{StoreError, inventory::Inventory, sled_store::io_error};
use bytes::{Buf, BufMut};
use std::{fs, io, os::unix::fs::FileExt, path::Path};

pub(super) const FILE: &str = "WATERMARK";
const FIELDS_BYTES: usize = 32;

#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Watermark {
    /// The number of the [copy](super::sled_files) that the store uses.
    pub copy: u64,
    /// The end of [sled's log](super::sled_log).
    pub position: u64,
    pub file_bytes: u64,
    /// Number of segments without a header.
    pub unused_segments: u64,
    pub inventory: Inventory,
}

impl Watermark {
    pub fn read(store: &Path) -> Result<Option<Self>, StoreError> {
        let path = store.join(FILE);
        match fs::read(&path) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(None),
            read => Ok(Self::decode(&read.map_err(io_error("read", &path))?)),
        }
    }

    /// Overwrites the file in place, and makes its content durable. Bytes of a longer one may remain.
    pub fn write(&self, store: &Path) -> Result<(), StoreError> {
        let path = store.join(FILE);
        let write = || {
            let file = fs::File::options().write(true).create(true).truncate(false).open(&path)?;
            file.write_all_at(&self.encode(), 0)?;
            file.sync_data()
        };
        write().map_err(io_error("write", &path))
    }

    fn encode(&self) -> Vec<u8> {
        let fields = [self.copy, self.position, self.file_bytes, self.unused_segments];
        let mut bytes: Vec<u8> = fields.into_iter().flat_map(u64::to_le_bytes).collect();
        let checksum = crc32c::crc32c(&bytes);
        bytes.put_u32_le(checksum);
        let start = bytes.len();
        self.inventory.encode(&mut bytes);
        bytes.put_u32_le(crc32c::crc32c_append(checksum, &bytes[start..]));
        bytes
    }

    fn decode(bytes: &[u8]) -> Option<Self> {
        let (mut fields, mut rest) = bytes.split_at_checked(FIELDS_BYTES)?;
        let checksum = rest.try_get_u32_le().ok().filter(|checksum| *checksum == crc32c::crc32c(fields))?;
        let mut after = rest;
        let inventory = Inventory::decode(&mut after).filter(|_| {
            let expected = crc32c::crc32c_append(checksum, &rest[..rest.len() - after.len()]);
            after.starts_with(&expected.to_le_bytes())
        });
        Some(Self {
            copy: fields.get_u64_le(),
            position: fields.get_u64_le(),
            file_bytes: fields.get_u64_le(),
            unused_segments: fields.get_u64_le(),
            inventory: inventory.unwrap_or_default(),
        })
    }
}

#[cfg(test)]
mod tests {
    use super::{super::inventory::TreeVersion, *};

    /// Never edit the bytes: existing stores contain them.
    #[test]
    fn the_bytes_of_a_watermark_are_frozen_and_a_changed_one_claims_nothing() {
        let inventory = Inventory { snapshot: 6, trees: [(7, TreeVersion::new(8, b"123456789"))].into() };
        let watermark = Watermark { copy: 1, position: 0x0302, file_bytes: 4, unused_segments: 5, inventory };
        let fields = b"\x01\0\0\0\0\0\0\0\x02\x03\0\0\0\0\0\0\x04\0\0\0\0\0\0\0\x05\0\0\0\0\0\0\0";
        let numbers = [&fields[..], &crc32c::crc32c(fields).to_le_bytes()].concat();
        let inventory = [6, 1, 7, 8, 0xe306_9283].map(u64::to_le_bytes).concat();
        let checksum = crc32c::crc32c(&[&fields[..], &inventory].concat());
        let frozen = [&numbers[..], &inventory, &checksum.to_le_bytes()].concat();
        assert_eq!(watermark.encode(), frozen);
        assert_eq!(Watermark::decode(&[&frozen[..], b"rest"].concat()).as_ref(), Some(&watermark));
        for at in 0..frozen.len() {
            let mut changed = frozen.clone();
            changed[at] ^= 1;
            let left =
                (at >= numbers.len()).then(|| Watermark { inventory: Inventory::default(), ..watermark });
            assert_eq!(Watermark::decode(&changed), left);
            assert_eq!(Watermark::decode(&frozen[..at]), left);
        }
    }
}
