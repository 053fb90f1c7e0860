//! The size of a piece. Every commit of the target may wait for one, and a turn that calls an agent needs three commits.

use afdg_types::planted::simulating;
use bytes::Bytes;

/// Number of rows at which a piece is sent. Small rows cost by their number, because the target looks up each reply.
const PIECE_ROWS: usize = 512;

/// A key, and the row's value unless it is deleted.
pub type Change = (Bytes, Option<Bytes>);

/// Returns the size at which a piece is sent.
pub fn piece_bytes() -> usize {
    if simulating() { 2 * 1024 } else { 128 * 1024 }
}

/// Why a row is sent.
#[derive(Clone, Copy, PartialEq, Eq)]
pub enum Cause {
    FirstRound,
    /// Only bytes limit a piece of changes. A round trip must carry more rows than change meanwhile.
    Change,
}

/// The rows that have not been sent yet.
#[derive(Default)]
pub struct Piece {
    rows: Vec<Change>,
    bytes: usize,
}

impl Piece {
    /// Returns `true` if the piece has to be sent now.
    pub fn push(&mut self, (key, value): Change, cause: Cause) -> bool {
        self.bytes += key.len() + value.as_ref().map_or(0, Bytes::len);
        self.rows.push((key, value));
        self.bytes >= piece_bytes() || (cause == Cause::FirstRound && self.rows.len() >= PIECE_ROWS)
    }

    pub fn take(&mut self) -> Vec<Change> {
        std::mem::take(self).rows
    }

    pub fn is_empty(&self) -> bool {
        self.rows.is_empty()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn row(number: usize, bytes: usize) -> Change {
        ((number as u64).to_be_bytes().to_vec().into(), Some(vec![0; bytes - 8].into()))
    }

    #[test]
    fn only_changes_exceed_the_number_of_rows() {
        for (cause, row_bytes, expected) in
            [(Cause::FirstRound, 32, 512), (Cause::FirstRound, 1_024, 128), (Cause::Change, 32, 4_096)]
        {
            let mut piece = Piece::default();
            for _ in 0..2 {
                let rows = (1..10_000).find(|number| piece.push(row(*number, row_bytes), cause));
                assert_eq!(rows, Some(expected));
                assert_eq!(piece.take().len(), expected);
            }
        }
    }
}
