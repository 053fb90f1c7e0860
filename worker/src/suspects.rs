//! Keeps the turns that run alone from taking all spare workers, and one faulty method from disturbing all shared ones.
//!
//! A looping turn holds its spare until the time limit, and so would each one before an innocent turn in the line. So a turn
//! needs one of a few *permits* to keep a spare while it is silent, or runs an action. Without one, it gives the spare up, and
//! waits for a permit. One spare therefore always becomes free within a tenth of the time limit.

use crate::losses::Interruption;
use parking_lot::Mutex;
use std::{
    collections::BTreeMap,
    sync::{
        Arc,
        atomic::{AtomicUsize, Ordering},
    },
};
use tokio::sync::{OwnedSemaphorePermit, Semaphore};

/// Number of spares that turns may keep for long.
pub(crate) const PERMITS: usize = 4;
/// While this many turns of a method are faulty, its new turns begin alone. A single one doesn't cost the method its concurrency.
const FAULTY_MAX: usize = 3;

/// An agent type and one of its methods.
pub(crate) type Method<'a> = (&'a str, &'a str);

/// The suspects of one pool.
pub(crate) struct Suspects {
    permits: Arc<Semaphore>,
    /// For each method, the turns that have silenced or ended a spare, and have not answered since.
    faulty: Mutex<BTreeMap<String, usize>>,
    /// Their sum, so that the turns of a healthy pool take no lock.
    faulty_total: AtomicUsize,
}

/// A turn that runs alone, across its runs.
pub(crate) struct Suspect {
    all: Arc<Suspects>,
    method: String,
    state: Mutex<State>,
}

#[derive(Default)]
struct State {
    /// It has needed a permit, so it waits for one before its code runs.
    is_slow: bool,
    is_faulty: bool,
    permit: Option<OwnedSemaphorePermit>,
}

impl Default for Suspects {
    fn default() -> Self {
        Self {
            permits: Arc::new(Semaphore::new(PERMITS)),
            faulty: Default::default(),
            faulty_total: Default::default(),
        }
    }
}

impl Suspects {
    pub fn add(self: &Arc<Self>, method: Method<'_>) -> Arc<Suspect> {
        Arc::new(Suspect { all: Arc::clone(self), method: name(method), state: Mutex::default() })
    }

    /// Returns `true` if a new turn of the method would probably block or end a shared worker.
    pub fn fails_often(&self, method: Method<'_>) -> bool {
        self.faulty_total.load(Ordering::Relaxed) >= FAULTY_MAX
            && self.faulty.lock().get(&name(method)).is_some_and(|turns| *turns >= FAULTY_MAX)
    }
}

fn name((agent_type, method): Method<'_>) -> String {
    format!("{agent_type}/{method}")
}

impl Suspect {
    pub fn belongs_to(&self, suspects: &Arc<Suspects>) -> bool {
        Arc::ptr_eq(&self.all, suspects)
    }

    /// Returns `true` if any turn of the same method is faulty.
    pub fn has_faulty_method(&self) -> bool {
        self.all.faulty.lock().get(&self.method).is_some_and(|turns| *turns > 0)
    }

    pub fn is_slow(&self) -> bool {
        self.state.lock().is_slow
    }

    /// Returns `true` if the turn is slow, and has no permit.
    pub fn lacks_permit(&self) -> bool {
        let state = self.state.lock();
        state.is_slow && state.permit.is_none()
    }

    pub async fn wait_for_permit(&self) {
        let permit = Arc::clone(&self.all.permits).acquire_owned().await.ok();
        self.state.lock().permit = permit;
    }

    /// Takes a permit, unless the turn has one. Fails if the turn has to give up its spare.
    pub fn take_permit(&self) -> Result<(), Interruption> {
        let mut state = self.state.lock();
        state.is_slow = true;
        if state.permit.is_none() {
            let permit = Arc::clone(&self.all.permits).try_acquire_owned();
            state.permit = Some(permit.map_err(|_| Interruption::Displaced)?);
        }
        Ok(())
    }

    pub fn return_permit(&self) {
        self.state.lock().permit = None;
    }

    /// Notes that the turn's spare has become silent or has ended, or that the turn has answered.
    pub fn set_faulty(&self, is_faulty: bool) {
        if std::mem::replace(&mut self.state.lock().is_faulty, is_faulty) != is_faulty {
            let mut faulty = self.all.faulty.lock();
            let turns = faulty.entry(self.method.clone()).or_default();
            *turns = if is_faulty { *turns + 1 } else { *turns - 1 };
            self.all.faulty_total.store(faulty.values().sum(), Ordering::Relaxed);
        }
    }
}

impl Drop for Suspect {
    fn drop(&mut self) {
        self.set_faulty(false);
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use futures::FutureExt;

    const LOOP: Method<'_> = ("t.T", "Loop");

    #[test]
    fn a_turn_beyond_the_permits_is_displaced_and_waits_for_one() {
        let all = Arc::<Suspects>::default();
        let holders = [(); PERMITS].map(|()| all.add(LOOP));
        holders.iter().chain(&holders).for_each(|holder| holder.take_permit().unwrap());
        let late = all.add(LOOP);
        assert!(!late.lacks_permit());
        assert_eq!(late.take_permit(), Err(Interruption::Displaced));
        assert!(late.lacks_permit() && late.wait_for_permit().now_or_never().is_none());
        holders[0].return_permit();
        assert!(late.wait_for_permit().now_or_never().is_some() && !late.lacks_permit());
    }

    #[test]
    fn a_method_fails_often_only_while_several_of_its_turns_are_faulty() {
        let all = Arc::<Suspects>::default();
        let mut turns: Vec<_> = (0..FAULTY_MAX).map(|_| all.add(LOOP)).collect();
        for turn in &turns {
            assert!(!all.fails_often(LOOP));
            turn.set_faulty(true);
        }
        assert!(all.fails_often(LOOP) && !all.fails_often(("t.T", "Add")));
        turns[0].set_faulty(false);
        assert!(!all.fails_often(LOOP) && turns[0].has_faulty_method());
        turns.truncate(1);
        assert!(!turns[0].has_faulty_method());
    }
}
