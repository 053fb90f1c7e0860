//! Positions in listings of all slots, and their page tokens.
//!
//! Listings are in the order of slots, so a position stays valid when slots shift. Until the cluster can shift slots, tokens
//! name the slot's region instead, which earlier extensions understand too.

use super::region_questions::unknown_token;
use afdg_catalog_client::Routes;
use afdg_types::{Feature, GridError, Reason, RegionId, SLOTS, Slot, SlotSet};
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
        let PageToken { start, after } = PageToken::parse(text)?;
        let slot = match start {
            Start::Slot(slot) => routes.region_of(slot).map(|_| slot),
            Start::Region(_) if routes.last_shift > 0 => {
                let text =
                    "page_token is from before the regions were split or merged; start again without it";
                return Err(GridError::new(Reason::InvalidRequest, text).with("field", "page_token"));
            }
            Start::Region(id) => {
                routes.regions.range(id..).find_map(|(_, region)| Some(region.slots.first()?.first))
            }
        };
        Ok(slot.map(|slot| Self { slot, after: after.into() }))
    }

    /// Returns the token of a position. That of the end is empty.
    pub(crate) fn token(position: Option<Self>, routes: &Routes) -> String {
        let Some(Self { slot, after }) = position else { return String::new() };
        let region = routes.region_of(slot).filter(|_| !routes.has(Feature::Shifts));
        let start = region.map_or(Start::Slot(slot), |region| Start::Region(region.id));
        PageToken { start, after: after.into() }.to_string()
    }

    /// Returns the position after a page that has begun here. An earlier node names no slot, and lists its whole region.
    pub(crate) fn next(&self, after: Bytes, next_slot: Option<u32>, routes: &Routes) -> Option<Self> {
        match next_slot {
            Some(slot) => Self::at(u16::try_from(slot).ok()?, after),
            None if after.is_empty() => self.next_region(routes),
            None => Some(Self { slot: self.slot, after }),
        }
    }

    /// Returns the first later slot that the routes give to another region.
    pub(crate) fn next_region(&self, routes: &Routes) -> Option<Self> {
        let slots = SlotSet::from(routes.region_of(self.slot)?.slots.as_slice());
        Self::at(slots.range_from(self.slot)?.last.0 + 1, Bytes::new())
    }

    /// Returns the slot's region in the routes.
    pub(crate) fn region(&self, routes: &Routes) -> RegionId {
        routes.region_of(self.slot).map(|region| region.id).unwrap_or_default()
    }

    fn at(slot: u16, after: Bytes) -> Option<Self> {
        (slot < SLOTS).then_some(Self { slot: Slot(slot), after })
    }
}

/// The content of a page token. Opaque to clients.
#[derive(Debug, PartialEq, Eq)]
pub(crate) struct PageToken {
    pub(crate) start: Start,
    pub(crate) after: Vec<u8>,
}

#[derive(Debug, PartialEq, Eq)]
pub(crate) enum Start {
    Slot(Slot),
    /// The first slot of this region, or of the next one if it does not exist.
    Region(RegionId),
}

impl PageToken {
    pub(crate) fn parse(text: &str) -> Result<Self, GridError> {
        if text.is_empty() {
            return Ok(Self { start: Start::Slot(Slot(0)), after: Vec::new() });
        }
        let parse = || {
            let (start, after) = text.split_once('-')?;
            let start = match start.strip_prefix('s') {
                Some(slot) => Start::Slot(Slot(slot.parse().ok().filter(|slot| *slot < SLOTS)?)),
                None => Start::Region(RegionId(start.parse().ok()?)),
            };
            Some(Self { start, after: HEXLOWER.decode(after.as_bytes()).ok()? })
        };
        parse().ok_or_else(unknown_token)
    }
}

impl std::fmt::Display for PageToken {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        let after = HEXLOWER.encode(&self.after);
        match self.start {
            Start::Slot(slot) => write!(f, "s{slot}-{after}"),
            Start::Region(region) => write!(f, "{region}-{after}"),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use afdg_proto::pb::internal::{RouteRegion, RoutingTable, SlotSpan};

    fn routes(format_version: u32, last_shift: u64) -> Routes {
        let region =
            |id, first, last| RouteRegion { id, slots: vec![SlotSpan { first, last }], ..Default::default() };
        let regions = vec![region(1, 0, 99), region(2, 100, 16_383)];
        let cluster_id = "test".to_owned();
        Routes::from_table(RoutingTable {
            cluster_id,
            regions,
            format_version,
            last_shift,
            ..Default::default()
        })
        .unwrap()
    }

    #[test]
    fn tokens_name_regions_until_slots_can_shift_and_then_outlast_shifts() {
        let position = |slot| Some(Position { slot: Slot(slot), after: vec![0, 255].into() });
        assert_eq!(Position::token(position(120), &routes(8, 0)), "2-00ff");
        assert_eq!(Position::of_token("2-00ff", &routes(9, 0)), Ok(position(100)));
        assert!(Position::of_token("2-00ff", &routes(9, 1)).unwrap_err().message.contains("start again"));
        assert_eq!(Position::token(position(120), &routes(9, 0)), "s120-00ff");
        assert_eq!(Position::of_token("s120-00ff", &routes(9, 1)), Ok(position(120)));
        assert_eq!(Position::of_token("3-", &routes(8, 0)), Ok(None));
        for bad in ["x", "7", "7-0", "7-0g", "-", "-00", "7-ü0", "99999999999999999999-00", "s-", "s16384-"]
        {
            assert!(PageToken::parse(bad).is_err(), "{bad}");
        }
    }

    #[test]
    fn a_page_continues_where_its_node_says_or_else_by_the_routes() {
        let (routes, start) = (routes(8, 0), Position { slot: Slot(0), after: Bytes::new() });
        let next =
            |after: &'static str, slot| start.next(after.into(), slot, &routes).map(|next| next.slot.0);
        assert_eq!([next("", Some(50)), next("", Some(16_384))], [Some(50), None]);
        assert_eq!([next("key", None), next("", None)], [Some(0), Some(100)]);
    }
}
