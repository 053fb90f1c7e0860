//! Positions in listings of all slots, and their page tokens.
//!
//! Listings are in the order of slots, so a position stays valid when slots shift.

use super::region_questions::unknown_token;
use afdg_catalog_client::Routes;
use afdg_types::{GridError, RegionId, SLOTS, Slot, SlotSet};
use bytes::Bytes;
use data_encoding::HEXLOWER;

/// The start of a page.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Position {
    pub(crate) slot: Slot,
    /// The position that a node has returned. Empty at the start of the slot.
    pub(crate) after: Bytes,
}

impl Position {
    /// Returns `None` if nothing is left to list.
    pub(crate) fn of_token(text: &str, routes: &Routes) -> Result<Option<Self>, GridError> {
        Ok(Some(Self::parse(text)?).filter(|position| routes.region_of(position.slot).is_some()))
    }

    /// Parses a page token. An empty one is the beginning.
    pub(crate) fn parse(text: &str) -> Result<Self, GridError> {
        if text.is_empty() {
            return Ok(Self { slot: Slot(0), after: Bytes::new() });
        }
        let parse = || {
            let (slot, after) = text.strip_prefix('s')?.split_once('-')?;
            Self::at(slot.parse().ok()?, HEXLOWER.decode(after.as_bytes()).ok()?.into())
        };
        parse().ok_or_else(unknown_token)
    }

    /// Returns the token of a position, which is opaque to clients. That of the end is empty.
    pub(crate) fn token(position: Option<Self>) -> String {
        position
            .map(|Self { slot, after }| format!("s{slot}-{}", HEXLOWER.encode(&after)))
            .unwrap_or_default()
    }

    /// Returns `None` at the end of all slots.
    pub(crate) fn at(slot: u32, after: Bytes) -> Option<Self> {
        u16::try_from(slot).ok().filter(|slot| *slot < SLOTS).map(|slot| Self { slot: Slot(slot), after })
    }

    /// Returns the first later slot that the routes give to another region.
    pub(crate) fn next_region(&self, routes: &Routes) -> Option<Self> {
        let slots = SlotSet::from(routes.region_of(self.slot)?.slots.as_slice());
        Self::at(u32::from(slots.range_from(self.slot)?.last.0) + 1, Bytes::new())
    }

    /// Returns the slot's region in the routes.
    pub(crate) fn region(&self, routes: &Routes) -> RegionId {
        routes.region_of(self.slot).map(|region| region.id).unwrap_or_default()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_token_names_a_slot_and_a_position_in_it() {
        let position = Position { slot: Slot(120), after: vec![0, 255].into() };
        assert_eq!(Position::token(Some(position.clone())), "s120-00ff");
        assert_eq!(Position::parse("s120-00ff"), Ok(position));
        assert_eq!(Position::token(Position::at(16_384, Bytes::new())), "");
        for bad in
            ["x", "s7", "s7-0", "s7-0g", "-", "7-00", "s7-ü0", "s99999999999999999999-00", "s-", "s16384-"]
        {
            assert!(Position::parse(bad).is_err(), "{bad}");
        }
    }
}
