//! The argument and the result of [`TurnView::acquire_permit`](super::TurnView::acquire_permit).

/// An attempt of an action that has a named limit.
#[derive(Clone, Copy, Debug)]
pub struct WantedPermit<'a> {
    /// The limit's name, which is valid.
    pub limit: &'a str,
    /// The action's name.
    pub action: &'a str,
    /// The number of the attempt, from 1.
    pub attempt: u32,
}

/// The right to make one attempt. If it is dropped without being released, it counts until it expires.
pub trait Permit: Send {
    /// Returns the permit, because the attempt has ended for certain.
    fn release(self: Box<Self>);
}
