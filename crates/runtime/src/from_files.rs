//! Values that are read from files, and read again when the files change.
//!
//! These files grant and revoke access. So a mistake in one part must not hold back the other changes: the intact parts
//! take effect, and the mistake is reported.

use crate::Reload;
use std::{fmt::Display, sync::Arc, time::Duration};
use tokio::sync::watch;
use tokio_util::task::AbortOnDropHandle;

/// Interval at which files are checked for changes.
pub const RELOAD_EVERY: Duration = Duration::from_secs(2);
/// A read that takes longer is reported, for example that of a network file system that is down.
const READ_TIME_MAX: Duration = Duration::from_secs(10);

/// The usable part of some files.
pub struct Loaded<T> {
    pub value: T,
    /// Description of the parts of the files that could not be used.
    pub problem: Option<String>,
}

/// A value that is read from files.
pub struct FromFiles<T> {
    current: watch::Receiver<Arc<T>>,
    _reloading: AbortOnDropHandle<()>,
}

impl<T: Send + Sync + 'static> FromFiles<T> {
    /// Reads the files, and checks them every [`RELOAD_EVERY`]. Must be called within a tokio runtime.
    ///
    /// `read` returns the content of the files, including any errors. `load` converts it. It also gets the value in
    /// use, which is `None` at the start. If `load` fails later, that value stays in use.
    pub fn open<C, E>(
        reload: Reload,
        read: impl Fn() -> C + Send + Sync + 'static,
        load: impl Fn(&C, Option<&T>) -> Result<Loaded<T>, E> + Send + Sync + 'static,
    ) -> Result<Self, E>
    where
        C: PartialEq + Send + 'static,
        E: Display + 'static,
    {
        let content = read();
        let Loaded { value, problem } = load(&content, None)?;
        reload.set_problem(problem.clone());
        let (sender, current) = watch::channel(Arc::new(value));
        let load = move |content: &C, last: &T| match load(content, Some(last)) {
            Ok(Loaded { value, problem }) => (Some(value), problem),
            Err(error) => (None, Some(error.to_string())),
        };
        let reloading = follow(reload, Arc::new(read), load, (content, problem), sender);
        Ok(Self { current, _reloading: AbortOnDropHandle::new(tokio::spawn(reloading)) })
    }

    pub fn get(&self) -> Arc<T> {
        Arc::clone(&self.current.borrow())
    }

    /// Returns a receiver of the current value and all later ones.
    pub fn watch(&self) -> watch::Receiver<Arc<T>> {
        self.current.clone()
    }
}

async fn follow<T, C: PartialEq + Send + 'static>(
    reload: Reload,
    read: Arc<impl Fn() -> C + Send + Sync + 'static>,
    load: impl Fn(&C, &T) -> (Option<T>, Option<String>),
    (mut used, mut problem): (C, Option<String>),
    sender: watch::Sender<Arc<T>>,
) {
    let mut was_faulty = false;
    loop {
        tokio::time::sleep(RELOAD_EVERY).await;
        let Some(content) = read_again(Arc::clone(&read), &reload).await else { continue };
        let is_second_fault = std::mem::take(&mut was_faulty);
        if content != used {
            let last = Arc::clone(&sender.borrow());
            let (value, found) = load(&content, &last);
            // The files may have been read while they were being replaced.
            if found.is_some() && !is_second_fault {
                was_faulty = true;
                continue;
            }
            if found.is_none() {
                tracing::info!("changed {} are in use", reload.what());
            }
            if let Some(value) = value {
                sender.send_replace(Arc::new(value));
            }
            (used, problem) = (content, found);
        }
        reload.set_problem(problem.clone());
    }
}

/// Returns `None` if the runtime stops.
async fn read_again<C: Send + 'static>(
    read: Arc<impl Fn() -> C + Send + Sync + 'static>,
    reload: &Reload,
) -> Option<C> {
    let mut reading = tokio::task::spawn_blocking(move || read());
    if let Ok(content) = tokio::time::timeout(READ_TIME_MAX, &mut reading).await {
        return content.ok();
    }
    reload.set_problem(Some(format!(
        "reading takes more than {READ_TIME_MAX:?}; the old content stays in use"
    )));
    reading.await.ok()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::Reloads;
    use parking_lot::Mutex;

    #[tokio::test(start_paused = true)]
    async fn a_lasting_mistake_is_reported_and_the_rest_takes_effect() {
        // The content at each read. The last one remains.
        let contents = Mutex::new(vec!["d", "c?", "c?", "b", "?", "a"]);
        let read = move || contents.lock().pop().unwrap_or("d");
        let load = |content: &&str, _: Option<&String>| {
            let problem = content.contains('?').then(|| "a typo".to_owned());
            Ok::<_, String>(Loaded { value: content.replace('?', ""), problem })
        };
        let reloads = Reloads::default();
        let files = FromFiles::open(reloads.register("letters"), read, load).unwrap();
        let mut values = files.watch();
        for (value, problems) in [("b", 0), ("c", 1), ("d", 0)] {
            values.changed().await.unwrap();
            assert_eq!((files.get().as_str(), reloads.problems().len()), (value, problems));
        }
    }
}
