//! Values that are read from files, and read again when the files change.

use std::{fmt::Display, sync::Arc, time::Duration};
use tokio::sync::watch;
use tokio_util::task::AbortOnDropHandle;

/// Interval at which files are checked for changes.
pub const RELOAD_EVERY: Duration = Duration::from_secs(10);

/// A value that is read from files. If a change of the files makes the value invalid, the last valid one stays in use.
pub struct FromFiles<T> {
    current: watch::Receiver<Arc<T>>,
    _reloading: AbortOnDropHandle<()>,
}

impl<T: Send + Sync + 'static> FromFiles<T> {
    /// Reads the files, and checks them every [`RELOAD_EVERY`]. Must be called within a tokio runtime.
    ///
    /// `what` names the value in the log, in plural. `read` returns the content of the files, and `parse` the value.
    pub fn open<C, E>(
        what: &'static str,
        read: impl Fn() -> Result<C, E> + Send + Sync + 'static,
        parse: impl Fn(&C) -> Result<T, E> + Send + Sync + 'static,
    ) -> Result<Self, E>
    where
        C: PartialEq + Send + 'static,
        E: Display + Send + 'static,
    {
        let content = read()?;
        let (sender, current) = watch::channel(Arc::new(parse(&content)?));
        let reloading = reload(what, Arc::new(read), parse, content, sender);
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

async fn reload<T, C, E>(
    what: &'static str,
    read: Arc<impl Fn() -> Result<C, E> + Send + Sync + 'static>,
    parse: impl Fn(&C) -> Result<T, E> + Send + Sync + 'static,
    mut used: C,
    sender: watch::Sender<Arc<T>>,
) where
    T: Send + Sync + 'static,
    C: PartialEq + Send + 'static,
    E: Display + Send + 'static,
{
    let mut problem = None;
    loop {
        tokio::time::sleep(RELOAD_EVERY).await;
        let read = Arc::clone(&read);
        let Ok(content) = tokio::task::spawn_blocking(move || read()).await else { continue };
        let result = match content {
            Ok(content) if content == used => Ok(None),
            Ok(content) => parse(&content).map(|value| Some((content, value))),
            Err(error) => Err(error),
        };
        match result {
            Ok(None) => problem = None,
            Ok(Some((content, value))) => {
                tracing::info!("changed {what} are in use");
                sender.send_replace(Arc::new(value));
                (used, problem) = (content, None);
            }
            Err(error) => {
                let error = error.to_string();
                if problem.as_ref() != Some(&error) {
                    tracing::warn!(error, "changed {what} can't be used; the old ones stay in use");
                    problem = Some(error);
                }
            }
        }
    }
}
