//! The storage format of entities.
//!
//! An entity is stored as a head row and, once its list outgrows the head, page rows:
//!
//! | row | key, relative to the agent | contents |
//! | --- | --- | --- |
//! | head | key length (1 byte), entity key, `0x00` | length, generation, index of the tail's first item, the tail's items |
//! | page | key length, entity key, `0x01`, generation (u32 BE), index of the first item (u64 BE) | items |
//!
//! The last items of a list are its *tail*, which is stored in the head. An append rewrites only the head,
//! until the tail is full. The next append then seals the full tail as a page. So an append costs the same
//! for a list of ten items as for one of a million, and a single value of any size is one row.
//!
//! A new list gets a random generation. Clearing a list raises the generation and deletes all pages of the old one by
//! their key prefix.
//!
//! Invariant: the pages of the head's generation never overlap and cover the indexes `0..tail_first`. The
//! tail covers the rest.
//!
//! Encoding of a row, version 1. Numbers are unsigned LEB128. An item is encoded as its length and its bytes:
//!
//! | row | bytes |
//! | --- | --- |
//! | head | `0x01` `0x00` generation, index of the tail's first item, count of items, items |
//! | page | `0x01` `0x01` count of items, items |
//!
//! The length of the list is not stored, since it is the index of the tail's first item plus
//! the count of items.

use afdg_types::limits::ENTITY_KEY_BYTES_MAX;
use bytes::{BufMut, Bytes, BytesMut};
use std::{fmt, mem::size_of};

/// A tail with this many items is sealed into a page by the next append.
pub const PAGE_ITEMS_MAX: usize = 16;
/// A tail whose items have this many bytes or more is sealed into a page by the next append.
pub const PAGE_BYTES_TARGET: usize = 4 * 1024;

const VERSION: u8 = 1;
const KIND_HEAD: u8 = 0;
const KIND_PAGE: u8 = 1;

/// One stored row of an agent.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Row {
    Head(Head),
    Page(Page),
}

/// The first row of an entity. `length` equals `tail_first` plus the number of items in the tail.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Head {
    /// Number of items in the list.
    pub length: u64,
    /// Changes when the list is cleared or created again. Pages of other generations are ignored.
    pub generation: u32,
    /// Index of the tail's first item. All earlier items are in pages.
    pub tail_first: u64,
    pub tail: Vec<Bytes>,
}

/// Items that have been moved out of the tail.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Page {
    pub items: Vec<Bytes>,
}

impl Row {
    pub fn encode(&self) -> Bytes {
        let mut out = BytesMut::with_capacity(self.encoded_bytes());
        out.put_u8(VERSION);
        match self {
            Row::Head(head) => {
                debug_assert_eq!(
                    head.length,
                    head.tail_first + head.tail.len() as u64,
                    "a head's length is its tail's end: {head:?}"
                );
                out.put_u8(KIND_HEAD);
                put_number(&mut out, u64::from(head.generation));
                put_number(&mut out, head.tail_first);
                put_items(&mut out, &head.tail);
            }
            Row::Page(page) => {
                out.put_u8(KIND_PAGE);
                put_items(&mut out, &page.items);
            }
        }
        out.freeze()
    }

    /// Decodes a row from untrusted bytes. Copies `bytes` once; the row's items share the copy.
    pub fn decode(bytes: &[u8]) -> Result<Row, RowError> {
        let mut input = Input { all: Bytes::copy_from_slice(bytes), at: 0 };
        let version = input.byte()?;
        if version != VERSION {
            return Err(RowError::Version { version });
        }
        let row = match input.byte()? {
            KIND_HEAD => {
                let generation = input.number()?;
                let generation =
                    u32::try_from(generation).map_err(|_| RowError::Generation { generation })?;
                let tail_first = input.number()?;
                let tail = input.items()?;
                let length = tail_first.checked_add(tail.len() as u64).ok_or(RowError::Length)?;
                Row::Head(Head { length, generation, tail_first, tail })
            }
            KIND_PAGE => Row::Page(Page { items: input.items()? }),
            kind => return Err(RowError::Kind { kind }),
        };
        match input.remaining() {
            0 => Ok(row),
            bytes => Err(RowError::Trailing { bytes }),
        }
    }

    pub fn items(&self) -> &[Bytes] {
        match self {
            Row::Head(head) => &head.tail,
            Row::Page(page) => &page.items,
        }
    }

    /// Returns the number of bytes that [`Row::encode`] returns.
    pub fn encoded_bytes(&self) -> usize {
        let numbers = match self {
            Row::Head(head) => number_bytes(u64::from(head.generation)) + number_bytes(head.tail_first),
            Row::Page(_) => 0,
        };
        let items = self.items();
        let each = |item: &Bytes| number_bytes(item.len() as u64) + item.len();
        2 + numbers + number_bytes(items.len() as u64) + items.iter().map(each).sum::<usize>()
    }

    /// Returns the memory that the row uses in a cache, in bytes.
    pub fn size_bytes(&self) -> usize {
        let items = self.items();
        size_of::<Row>() + std::mem::size_of_val(items) + items.iter().map(Bytes::len).sum::<usize>()
    }
}

/// Splits items into pages. Every page but the last is full, and no page is empty.
pub fn paginate(items: Vec<Bytes>) -> Vec<Vec<Bytes>> {
    let mut pages: Vec<Vec<Bytes>> = Vec::new();
    let mut bytes = 0;
    for item in items {
        match pages.last_mut() {
            Some(page) if page.len() < PAGE_ITEMS_MAX && bytes < PAGE_BYTES_TARGET => {
                bytes += item.len();
                page.push(item);
            }
            _ => {
                bytes = item.len();
                pages.push(vec![item]);
            }
        }
    }
    pages
}

/// The key of an entity: 1 to [`ENTITY_KEY_BYTES_MAX`] bytes of text.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct EntityKey<'a>(&'a str);

impl<'a> EntityKey<'a> {
    pub fn new(key: &'a str) -> Result<Self, EntityKeyError> {
        match key.len() {
            1..=ENTITY_KEY_BYTES_MAX => Ok(Self(key)),
            bytes => Err(EntityKeyError { bytes }),
        }
    }

    pub fn as_str(self) -> &'a str {
        self.0
    }

    fn start(self, more_bytes: usize) -> BytesMut {
        const { assert!(ENTITY_KEY_BYTES_MAX <= u8::MAX as usize) };
        let mut key = BytesMut::with_capacity(1 + self.0.len() + more_bytes);
        key.put_u8(self.0.len() as u8);
        key.put_slice(self.0.as_bytes());
        key
    }
}

impl fmt::Display for EntityKey<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.0)
    }
}

/// The text is too short or too long for an entity key.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("an entity key has 1 to {ENTITY_KEY_BYTES_MAX} bytes; this one has {bytes}")]
pub struct EntityKeyError {
    pub bytes: usize,
}

/// Returns the key of an entity's head row.
pub fn head_key(entity: EntityKey<'_>) -> Bytes {
    let mut key = entity.start(1);
    key.put_u8(KIND_HEAD);
    key.freeze()
}

/// Returns the prefix shared by the keys of all pages of one generation, and by no other keys.
pub fn page_prefix(entity: EntityKey<'_>, generation: u32) -> Bytes {
    page_start(entity, generation).freeze()
}

/// Returns the key of the head of the entity to which the prefix belongs. `prefix` is a [`page_prefix`].
pub fn head_of_pages(prefix: &[u8]) -> Option<Bytes> {
    let entity = prefix.get(..1 + usize::from(*prefix.first()?))?;
    Some([entity, &[KIND_HEAD]].concat().into())
}

/// Returns the key of the page whose first item has the index `first`.
pub fn page_key(entity: EntityKey<'_>, generation: u32, first: u64) -> Bytes {
    let mut key = page_start(entity, generation);
    key.put_u64(first);
    key.freeze()
}

/// Returns a key after all rows of an entity and before those of the next one.
pub fn entity_end(entity: EntityKey<'_>) -> Bytes {
    let mut key = entity.start(1);
    key.put_u8(KIND_PAGE + 1);
    key.freeze()
}

/// A key after all rows of an agent. Entity keys are UTF-8, which never contains `0xff`.
pub const ROWS_END: [u8; 2] = [u8::MAX, u8::MAX];

fn page_start(entity: EntityKey<'_>, generation: u32) -> BytesMut {
    let mut key = entity.start(13);
    key.put_u8(KIND_PAGE);
    key.put_u32(generation);
    key
}

/// A decoded row key.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum RowKey<'a> {
    Head { entity: EntityKey<'a> },
    Page { entity: EntityKey<'a>, generation: u32, first: u64 },
}

impl<'a> RowKey<'a> {
    pub fn parse(key: &'a [u8]) -> Result<Self, RowError> {
        let parts = || {
            let (length, rest) = key.split_first()?;
            let (entity, rest) = rest.split_at_checked(usize::from(*length))?;
            let entity = EntityKey::new(std::str::from_utf8(entity).ok()?).ok()?;
            match rest.split_first()? {
                (&KIND_HEAD, []) => Some(RowKey::Head { entity }),
                (&KIND_PAGE, numbers) => {
                    let (generation, first) = numbers.split_first_chunk()?;
                    Some(RowKey::Page {
                        entity,
                        generation: u32::from_be_bytes(*generation),
                        first: u64::from_be_bytes(first.try_into().ok()?),
                    })
                }
                _ => None,
            }
        };
        parts().ok_or(RowError::Key)
    }
}

/// Why bytes can't be decoded as a row or as a row's key.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum RowError {
    #[error("a row ends before its time, at byte {at}")]
    Short { at: usize },
    #[error("a row has version {version}; this program reads version {VERSION}")]
    Version { version: u8 },
    #[error("a row has the unknown kind {kind}")]
    Kind { kind: u8 },
    #[error("a number in a row has more than 64 bits, at byte {at}")]
    Number { at: usize },
    #[error("a head has generation {generation}, past 32 bits")]
    Generation { generation: u64 },
    #[error("a head's length is past 64 bits")]
    Length,
    #[error("a row is followed by {bytes} more bytes")]
    Trailing { bytes: usize },
    #[error("a key is no row's key")]
    Key,
}

fn put_number(out: &mut BytesMut, mut number: u64) {
    while number >= 0x80 {
        out.put_u8(number as u8 | 0x80);
        number >>= 7;
    }
    out.put_u8(number as u8);
}

fn number_bytes(number: u64) -> usize {
    (64 - (number | 1).leading_zeros() as usize).div_ceil(7)
}

fn put_items(out: &mut BytesMut, items: &[Bytes]) {
    put_number(out, items.len() as u64);
    for item in items {
        put_number(out, item.len() as u64);
        out.put_slice(item);
    }
}

struct Input {
    all: Bytes,
    at: usize,
}

impl Input {
    fn remaining(&self) -> usize {
        self.all.len() - self.at
    }

    fn byte(&mut self) -> Result<u8, RowError> {
        let byte = *self.all.get(self.at).ok_or(RowError::Short { at: self.at })?;
        self.at += 1;
        Ok(byte)
    }

    fn number(&mut self) -> Result<u64, RowError> {
        let (mut number, start) = (0u64, self.at);
        for shift in (0..u64::BITS).step_by(7) {
            let byte = self.byte()?;
            let bits = u64::from(byte & 0x7f);
            if bits << shift >> shift != bits {
                return Err(RowError::Number { at: start });
            }
            number |= bits << shift;
            if byte & 0x80 == 0 {
                return Ok(number);
            }
        }
        Err(RowError::Number { at: start })
    }

    /// Reads a length and checks it against the remaining input, so that a corrupt length can't cause a
    /// large allocation.
    fn length(&mut self) -> Result<usize, RowError> {
        let length = self.number()?;
        match usize::try_from(length) {
            Ok(length) if length <= self.remaining() => Ok(length),
            _ => Err(RowError::Short { at: self.at }),
        }
    }

    fn items(&mut self) -> Result<Vec<Bytes>, RowError> {
        // Every item takes at least one byte, so a count above the remaining bytes is corrupt.
        let count = self.length()?;
        let mut items = Vec::with_capacity(count.min(PAGE_ITEMS_MAX));
        for _ in 0..count {
            let length = self.length()?;
            items.push(self.all.slice(self.at..self.at + length));
            self.at += length;
        }
        Ok(items)
    }
}

#[cfg(test)]
mod tests;
