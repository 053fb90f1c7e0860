//! Rows packed into blocks, because a write to sled costs about the same for one row as for a hundred.
//!
//! The blocks of a tree divide the range of all keys. Each block contains the rows from its bound (inclusive)
//! to the bound of the next block (exclusive). A key below all bounds gets a new block with an empty bound.
//!
//! A block that grows too large is split. The last part is written first, so that every row is stored
//! somewhere at each step. An empty block is removed, and its range becomes part of the previous block. After
//! a crash during a split, a block may still contain rows of the next block. Reads ignore these rows, and
//! they are removed when the tree is opened.
//!
//! A block consists of rows in key order, each `key length u32, key, value length u32, value`, little endian.
//! For a value that does not fit into a block, `u32::MAX` and a [`LargeValue`] replace the length and the
//! value.

use super::{StoreError, large_values::LargeValue};
use bytes::{Buf, BufMut, Bytes};
use std::iter::Peekable;

/// Maximum size of a value in sled. Larger blocks are split.
///
/// sled writes a node of more than 128 KiB to a separate file, and does not remove that file when it splits
/// or frees the node. A leaf has at most 20 values. With this limit, a leaf stays below 128 KiB including its
/// keys.
pub(super) const STORED_BYTES_MAX: usize = 5 << 10;
/// Target size for the parts of a split block. Leaves room for more rows before the next split.
const SPLIT_BYTES: usize = STORED_BYTES_MAX / 4 * 3;
/// Stored in place of a value's length if the value is large.
const IS_LARGE: u32 = u32::MAX;

/// A row's value as a block holds it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum Value {
    Inline(Bytes),
    Large(LargeValue),
}

impl Value {
    pub fn encode(&self, block: &mut Vec<u8>) {
        match self {
            Self::Inline(value) => {
                block.put_u32_le(value.len() as u32);
                block.put_slice(value);
            }
            Self::Large(value) => {
                block.put_u32_le(IS_LARGE);
                value.encode(block);
            }
        }
    }

    pub fn take(block: &mut Bytes) -> Option<Self> {
        if block.starts_with(&IS_LARGE.to_le_bytes()) {
            block.advance(4);
            return LargeValue::take(block).map(Self::Large);
        }
        take_bytes(block).map(Self::Inline)
    }

    fn encoded_bytes(&self) -> usize {
        match self {
            Self::Inline(value) => 4 + value.len(),
            Self::Large(_) => 4 + LargeValue::BYTES,
        }
    }
}

pub(super) type Row = (Bytes, Value);
/// A row to put, or to delete if there is no value.
pub(super) type RowChange = (Bytes, Option<Value>);
/// A block's bound and bytes.
pub(super) type Block = (Vec<u8>, Vec<u8>);

/// The result of rewriting a block.
#[derive(Default)]
pub(super) struct Rewritten {
    pub blocks: Vec<Block>,
    /// Large values that no row refers to anymore.
    pub replaced: Vec<LargeValue>,
}

/// Returns `true` if a row with this key and value fits into a block.
pub(super) fn fits(key: &[u8], value: &[u8]) -> bool {
    8 + key.len() + value.len() <= STORED_BYTES_MAX
}

/// Takes bytes that are preceded by their length as a little-endian `u32`.
pub(super) fn take_bytes(from: &mut Bytes) -> Option<Bytes> {
    let length = from.try_get_u32_le().ok()? as usize;
    (length <= from.len()).then(|| from.split_to(length))
}

/// Iterator over the rows of one block. Decodes them on demand.
pub(super) struct BlockRows {
    left: Bytes,
}

impl BlockRows {
    pub fn new(block: Bytes) -> Self {
        Self { left: block }
    }

    /// Returns the rows with keys below `end`.
    pub fn before(self, end: Option<&[u8]>) -> impl Iterator<Item = Result<Row, StoreError>> {
        self.take_while(move |row| !matches!((row, end), (Ok((key, _)), Some(end)) if key.as_ref() >= end))
    }
}

impl Iterator for BlockRows {
    type Item = Result<Row, StoreError>;

    fn next(&mut self) -> Option<Self::Item> {
        if self.left.is_empty() {
            return None;
        }
        let row = take_bytes(&mut self.left).and_then(|key| Some((key, Value::take(&mut self.left)?)));
        if row.is_none() {
            self.left = Bytes::new();
        }
        Some(row.ok_or_else(|| StoreError::Malformed { found: "a broken block".into() }))
    }
}

/// Returns the value for `key` in a block.
pub(super) fn find(block: Bytes, key: &[u8]) -> Result<Option<Value>, StoreError> {
    for row in BlockRows::new(block) {
        let (found, value) = row?;
        match found.as_ref().cmp(key) {
            std::cmp::Ordering::Less => {}
            std::cmp::Ordering::Equal => return Ok(Some(value)),
            std::cmp::Ordering::Greater => break,
        }
    }
    Ok(None)
}

/// Applies `changes` to the block from `bound` to `end` (`None`: no upper bound), and returns the blocks that
/// replace it.
///
/// `changes` must be in key order, with one change for each key. The bound of a new block is empty or its first key,
/// so that no deleted key remains in a bound. If no rows are left, there are no new blocks.
pub(super) fn rewrite<'a>(
    bound: &[u8],
    end: Option<&[u8]>,
    block: Bytes,
    changes: impl Iterator<Item = &'a RowChange>,
) -> Result<Rewritten, StoreError> {
    let mut rows = BlockRows::new(block).before(end).peekable();
    let mut changes = changes.peekable();
    let mut merged: Vec<Row> = Vec::new();
    let mut replaced = Vec::new();
    let mut bytes = 0;
    while let Some(row) = next_row(&mut rows, &mut changes, &mut replaced)? {
        bytes += encoded_bytes(&row);
        merged.push(row);
    }
    let part_bytes = if bytes > STORED_BYTES_MAX { SPLIT_BYTES } else { bytes };
    let mut blocks: Vec<Block> = Vec::new();
    for row in merged {
        match blocks.last_mut() {
            Some((_, part)) if part.len() + encoded_bytes(&row) <= part_bytes => encode(part, &row),
            last => {
                let bound = if last.is_none() && bound.is_empty() { Vec::new() } else { row.0.to_vec() };
                let mut part = Vec::with_capacity(part_bytes);
                encode(&mut part, &row);
                blocks.push((bound, part));
            }
        }
    }
    Ok(Rewritten { blocks, replaced })
}

fn next_row<'a>(
    rows: &mut Peekable<impl Iterator<Item = Result<Row, StoreError>>>,
    changes: &mut Peekable<impl Iterator<Item = &'a RowChange>>,
    replaced: &mut Vec<LargeValue>,
) -> Result<Option<Row>, StoreError> {
    loop {
        let order = match (rows.peek(), changes.peek()) {
            (Some(Err(_)), _) | (Some(_), None) => std::cmp::Ordering::Less,
            (None, None) => return Ok(None),
            (None, Some(_)) => std::cmp::Ordering::Greater,
            (Some(Ok((key, _))), Some((changed, _))) => key.cmp(changed),
        };
        let row = if order.is_le() { rows.next().transpose()? } else { None };
        if order.is_lt() {
            return Ok(row);
        }
        let Some((key, value)) = changes.next() else { continue };
        if let Some((_, Value::Large(before))) = row {
            replaced.push(before);
        }
        if let Some(value) = value {
            return Ok(Some((key.clone(), value.clone())));
        }
    }
}

fn encoded_bytes((key, value): &Row) -> usize {
    4 + key.len() + value.encoded_bytes()
}

fn encode(block: &mut Vec<u8>, (key, value): &Row) {
    block.put_u32_le(key.len() as u32);
    block.put_slice(key);
    value.encode(block);
}

#[cfg(test)]
mod tests {
    use super::*;

    fn change(key: &str, value: Option<&str>) -> RowChange {
        (Bytes::from(key.to_owned()), value.map(inline))
    }

    fn inline(value: &str) -> Value {
        Value::Inline(Bytes::from(value.to_owned()))
    }

    fn large(number: u8) -> Value {
        Value::take(&mut Bytes::from([&[0xff; 4][..], &[number; 16]].concat())).unwrap()
    }

    fn block(rows: &[(&str, &str)]) -> Bytes {
        let changes: Vec<RowChange> = rows.iter().map(|(key, value)| change(key, Some(value))).collect();
        let blocks = rewrite(b"", None, Bytes::new(), changes.iter()).unwrap().blocks;
        assert!(blocks.len() <= 1);
        blocks.into_iter().next().map_or_else(Bytes::new, |(_, block)| block.into())
    }

    fn text(block: impl Into<Bytes>) -> String {
        let rows = BlockRows::new(block.into()).map(|row| {
            let (key, Value::Inline(value)) = row.unwrap() else { panic!("a large value") };
            format!("{}={}", String::from_utf8_lossy(&key), String::from_utf8_lossy(&value))
        });
        rows.collect::<Vec<_>>().join(" ")
    }

    #[test]
    fn changes_are_merged_into_a_block() {
        let before = block(&[("b", "1"), ("d", "1"), ("f", "1")]);
        let changes = [
            change("a", Some("2")),
            change("b", None),
            change("d", Some("2")),
            change("e", None),
            change("g", Some("2")),
        ];
        let after = rewrite(b"", None, before.clone(), changes.iter()).unwrap().blocks;
        assert_eq!(after.len(), 1);
        assert_eq!(text(after[0].1.clone()), "a=2 d=2 f=1 g=2");
        let none = [change("b", None), change("d", None), change("f", None)];
        assert!(rewrite(b"", None, before, none.iter()).unwrap().blocks.is_empty());
    }

    #[test]
    fn rows_of_the_next_block_are_left_out() {
        let before = block(&[("b", "1"), ("d", "1"), ("f", "1")]);
        let after = rewrite(b"", Some(b"d"), before, [change("c", Some("2"))].iter()).unwrap().blocks;
        assert_eq!(text(after[0].1.clone()), "b=1 c=2");
    }

    #[test]
    fn a_large_block_is_split_and_each_part_begins_at_its_bound() {
        let changes: Vec<RowChange> =
            (0..1_000).map(|n| change(&format!("{n:04}"), Some("some value"))).collect();
        let blocks = rewrite(b"\x01", None, Bytes::new(), changes.iter()).unwrap().blocks;
        assert!(blocks.len() > 3);
        let mut all = Vec::new();
        for (bound, block) in blocks {
            assert!(block.len() <= STORED_BYTES_MAX);
            let rows: Vec<Row> = BlockRows::new(block.into()).map(Result::unwrap).collect();
            assert_eq!(rows[0].0, bound);
            all.extend(rows.into_iter().map(|(key, value)| (key, Some(value))));
        }
        assert_eq!(all, changes);
    }

    #[test]
    fn large_values_are_told_when_no_row_has_them_any_more() {
        let put = |key: &'static str, number| (Bytes::from(key), Some(large(number)));
        let before = [put("a", 1), put("b", 2), put("c", 3), put("d", 4)];
        let before = rewrite(b"", None, Bytes::new(), before.iter()).unwrap();
        assert!(before.replaced.is_empty());
        let changes = [change("a", None), change("b", Some("small")), put("c", 5), change("e", None)];
        let after = rewrite(b"", None, before.blocks[0].1.clone().into(), changes.iter()).unwrap();
        let replaced: Vec<Value> = after.replaced.into_iter().map(Value::Large).collect();
        assert_eq!(replaced, [large(1), large(2), large(3)]);
        let found = |key: &str| find(after.blocks[0].1.clone().into(), key.as_bytes()).unwrap();
        assert_eq!(
            (found("b"), found("c"), found("d")),
            (Some(inline("small")), Some(large(5)), Some(large(4)))
        );
    }

    #[test]
    fn a_row_is_found_where_it_is_and_nowhere_else() {
        let block = block(&[("b", "1"), ("d", "2")]);
        for (key, value) in [("a", None), ("b", Some("1")), ("c", None), ("d", Some("2")), ("e", None)] {
            assert_eq!(find(block.clone(), key.as_bytes()).unwrap(), value.map(inline));
        }
    }

    #[test]
    fn a_block_that_is_cut_off_is_said_to_be_broken() {
        let whole = block(&[("key", "value"), ("other", "value")]);
        for cut in 1..whole.len() {
            let rows: Result<Vec<Row>, _> = BlockRows::new(whole.slice(..cut)).collect();
            assert_eq!(rows.is_ok(), cut == 4 + 3 + 4 + 5, "cut at {cut}");
            assert!(rewrite(b"", None, whole.slice(..cut), [].iter()).is_ok() == rows.is_ok());
        }
    }

    /// Never edit the bytes: existing stores contain them.
    #[test]
    fn the_bytes_of_a_block_are_frozen() {
        assert_eq!(block(&[("k", "v"), ("l", "")]), &b"\x01\0\0\0k\x01\0\0\0v\x01\0\0\0l\0\0\0\0"[..]);
        let large = rewrite(b"", None, Bytes::new(), [("k".into(), Some(large(7)))].iter()).unwrap();
        assert_eq!(large.blocks[0].1, [&b"\x01\0\0\0k\xff\xff\xff\xff"[..], &[7; 16]].concat());
    }
}
