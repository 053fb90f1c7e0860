//! A replica's rows as questions see them: only those of the slots that the region serves.
//!
//! During a shift, a replica also has rows of other slots, and may lose slots while a question is answered. So an answer
//! is valid only after [`Owned::confirm`].

use super::replica::RegionReplica;
use crate::{region::NodeContext, transfer::shift::next_duty};
use afdg_region_machine::table::{owned_rows::OwnedRows, ownership};
use afdg_replication::RowStore;
use afdg_types::{GridError, Reason, RegionId, Rows, RowsError, Slot, SlotSet, shift::Ownership};
use std::sync::Arc;

/// Cheap to clone.
#[derive(Clone)]
pub struct Owned {
    region: RegionId,
    store: Arc<RowStore>,
    ownership: Arc<Ownership>,
    rows: OwnedRows<Arc<RowStore>>,
}

impl Owned {
    /// Reads the slots that the replica serves now.
    pub fn read(here: &NodeContext, replica: &RegionReplica) -> Result<Self, GridError> {
        let (region, store) = (RegionId(replica.group()), Arc::clone(replica.rows()));
        let ownership = match ownership::get(store.as_ref()).map_err(crate::store::unreadable)? {
            Some(ownership) => ownership,
            None => by_routes(here, region)?,
        };
        check_against_routes(here, region, &ownership)?;
        let rows = OwnedRows::new(Arc::clone(&store), ownership.slots());
        Ok(Self { region, store, ownership: Arc::new(ownership), rows })
    }

    /// Hides all slots except `slots` too.
    pub fn restricted_to(self, slots: &SlotSet) -> Self {
        Self { rows: OwnedRows::new(Arc::clone(&self.store), self.slots().intersection(slots)), ..self }
    }

    /// Returns the slots whose rows are visible.
    pub fn slots(&self) -> &SlotSet {
        self.rows.slots()
    }

    pub fn rows(&self) -> &(dyn Rows + Send + Sync) {
        &self.rows
    }

    /// Fails like [`Ownership::check`] if the region did not serve the slot.
    pub fn check(&self, slot: Slot) -> Result<(), GridError> {
        self.ownership.check(self.region, slot)
    }

    /// Fails with [`Reason::StaleRoute`] if one of the visible slots has left the region since [`Owned::read`].
    pub fn confirm(&self) -> Result<(), GridError> {
        match self.has_kept().map_err(crate::store::unreadable)? {
            true => Ok(()),
            false => {
                Err(GridError::new(Reason::StaleRoute, format!("slots have left region {}", self.region)))
            }
        }
    }

    fn has_kept(&self) -> Result<bool, RowsError> {
        let now = ownership::get(self.store.as_ref())?;
        Ok(now.is_none_or(|now| now.has_kept(self.slots(), &self.ownership)))
    }
}

/// Fails if the rows lack a shift that the routes have. After a loss of data, other regions may have newer rows of their slots.
/// A replica that has not applied a recent shift yet fails too, so the error is one that callers retry.
pub fn check_against_routes(here: &NodeContext, region: RegionId, own: &Ownership) -> Result<(), GridError> {
    let routes = here.routes.borrow();
    let text = match next_duty(&routes, region, Some(own)) {
        _ if routes.cluster_id.is_none() => "this node has no routes yet".to_owned(),
        Some(duty) if duty.stops_serving() => format!("the data of region {region} lacks a split or merge"),
        _ => return Ok(()),
    };
    Err(GridError::new(Reason::NotReady, text))
}

/// Returns the ownership of a replica whose rows don't list its slots.
pub fn by_routes(here: &NodeContext, region: RegionId) -> Result<Ownership, GridError> {
    let routes = here.routes.borrow();
    // After a shift, this replica may lack some slots that the routes include.
    let is_known = routes.last_shift == 0;
    match routes.regions.get(&region).filter(|_| is_known) {
        Some(route) => Ok(Ownership::of(route.slots.as_slice().into())),
        None => Err(GridError::new(Reason::NotLeader, "this replica does not know the region's slots yet")),
    }
}
