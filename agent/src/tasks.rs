//! Waits, actions and calls that are in progress at the same time.

use crate::{
    Action, Awaitable, Call, CallError, Context, action::EncodedAction, call::Target, context::Ended,
    host::TurnFailure, promise::Source,
};
use afdg_types::AgentError;
use parking_lot::Mutex;
use prost::Message;
use serde::de::DeserializeOwned;
use std::{
    collections::{BTreeMap, VecDeque},
    fmt,
    sync::Arc,
    time::Duration,
};

/// A set of waits, actions and calls that overlap. The handler gets their outcomes in the order of their ends.
///
/// That order is recorded, so a handler that runs again takes the same course. Use this type instead of `select!`, `join!`
/// or `tokio::time::timeout`.
///
/// ```
/// # use afdg_agent::{Action, AgentError, Context, Tasks};
/// # use std::time::Duration;
/// # async fn fetch_price() -> Result<u64, AgentError> { Ok(990) }
/// /// Returns `None` if the price takes more than two seconds.
/// async fn price(ctx: &mut Context) -> Result<Option<u64>, AgentError> {
///     let mut tasks = Tasks::new();
///     tasks.run_action(Action::new("price", |_| fetch_price()), Some);
///     tasks.sleep(Duration::from_secs(2), None);
///     tasks.join_next(ctx).await?.flatten().transpose()
/// }
/// ```
///
/// Tasks start at the next [`Tasks::join_next`], and go on while the handler awaits any method of its context. Running
/// actions and calls hold the agent. With the option `release_while_waiting`, it is released while only waits are open.
///
/// Dropping the set cancels its tasks. A cancelled action or call may still take effect.
#[must_use = "tasks do nothing until Tasks::join_next is awaited"]
pub struct Tasks<'a, O> {
    added: VecDeque<(Added, Finish<'a, O>)>,
    /// By handle.
    begun: BTreeMap<u32, Finish<'a, O>>,
    /// The list of the context in which the tasks have begun.
    dropped: Option<Arc<Mutex<Vec<u32>>>>,
}

enum Added {
    Action(EncodedAction<'static>),
    Call(Result<Target, CallError>),
    Wait(Vec<Source>, Duration),
}

/// Converts a task's result. An error ends [`Tasks::join_next`].
type Finish<'a, O> = Box<dyn FnOnce(&mut Context, Ended) -> Result<O, AgentError> + Send + 'a>;

impl<'a, O: 'a> Tasks<'a, O> {
    /// Creates an empty set.
    pub fn new() -> Self {
        Self { added: VecDeque::new(), begun: BTreeMap::new(), dropped: None }
    }

    /// Adds an action, as for [`Context::run_action`]. It can't borrow, so move an `Arc` of its client into it.
    pub fn run_action<T: DeserializeOwned>(
        &mut self,
        action: Action<'static, T>,
        outcome: impl FnOnce(Result<T, AgentError>) -> O + Send + 'a,
    ) {
        let action = action.into_encoded();
        let name = action.name().to_owned();
        self.add(Added::Action(action), move |context, ended| match ended {
            Ended::Action(result) => {
                Ok(outcome(result.and_then(|value| context.decode_result(&name, &value))))
            }
            _ => Err(mismatch(context)),
        });
    }

    /// Adds a call, as for [`Context::call`].
    pub fn call<R: Message + Default>(
        &mut self,
        call: Call<R>,
        outcome: impl FnOnce(Result<R, CallError>) -> O + Send + 'a,
    ) {
        let target = call.target();
        let method = target.as_ref().map(|target| target.method.clone()).unwrap_or_default();
        self.add(Added::Call(target), move |context, ended| match ended {
            Ended::Call(result) => {
                Ok(outcome(result.and_then(|response| context.decode_response(method, response))))
            }
            _ => Err(mismatch(context)),
        });
    }

    /// Adds a wait, as for [`Context::wait_for`].
    pub fn wait_for<P: Awaitable>(
        &mut self,
        promise: &P,
        timeout: Duration,
        outcome: impl FnOnce(Result<Option<P::Value>, AgentError>) -> O + Send + 'a,
    ) {
        let source = promise.source();
        self.add(Added::Wait(vec![source.clone()], timeout), move |context, ended| match ended {
            Ended::Wait(first) => {
                Ok(outcome(first.and_then(|first| first.map(|(_, value)| source.decode(&value)).transpose())))
            }
            _ => Err(mismatch(context)),
        });
    }

    /// Adds a timer, as for [`Context::sleep`].
    pub fn sleep(&mut self, time: Duration, outcome: O)
    where
        O: Send,
    {
        self.add(Added::Wait(Vec::new(), time), move |context, ended| match ended {
            Ended::Wait(ended) => ended.map(|_| outcome),
            _ => Err(mismatch(context)),
        });
    }

    /// Waits until a task ends, and returns its outcome. Returns `None` if the set is empty.
    ///
    /// # Errors
    ///
    /// `TOO_MANY_WAITING` if the region has no room for a timer. Any other error means that the turn has failed, for the
    /// reasons of the context's own methods.
    pub async fn join_next(&mut self, ctx: &mut Context) -> Result<Option<O>, AgentError> {
        let dropped = ctx.overlap().dropped();
        if !Arc::ptr_eq(self.dropped.get_or_insert_with(|| Arc::clone(&dropped)), &dropped) {
            return Err(
                ctx.fail(TurnFailure::Step("the handler awaits the tasks of another message".to_owned()))
            );
        }
        while let Some((added, finish)) = self.added.pop_front() {
            let handle = match added {
                Added::Action(action) => ctx.begin_encoded(action, true)?,
                Added::Call(target) => ctx.begin_target(target, None)?,
                Added::Wait(sources, timeout) => ctx.begin_wait(sources, timeout)?,
            };
            self.begun.insert(handle, finish);
        }
        if self.begun.is_empty() {
            return Ok(None);
        }
        let handles: Vec<u32> = self.begun.keys().copied().collect();
        let (handle, ended) = ctx.await_ended(|handle| handles.binary_search(&handle).is_ok()).await?;
        self.begun.remove(&handle).map(|finish| finish(ctx, ended)).transpose()
    }

    /// Returns the number of tasks whose outcomes the handler has not got.
    pub fn len(&self) -> usize {
        self.added.len() + self.begun.len()
    }

    /// Returns `true` if the handler has got the outcomes of all tasks.
    pub fn is_empty(&self) -> bool {
        self.len() == 0
    }

    fn add(
        &mut self,
        added: Added,
        finish: impl FnOnce(&mut Context, Ended) -> Result<O, AgentError> + Send + 'a,
    ) {
        self.added.push_back((added, Box::new(finish)));
    }
}

impl<'a, O: 'a> Default for Tasks<'a, O> {
    fn default() -> Self {
        Self::new()
    }
}

impl<O> Drop for Tasks<'_, O> {
    fn drop(&mut self) {
        if let Some(dropped) = &self.dropped {
            dropped.lock().extend(self.begun.keys());
        }
    }
}

impl<O> fmt::Debug for Tasks<'_, O> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "Tasks({})", self.added.len() + self.begun.len())
    }
}

fn mismatch(context: &mut Context) -> AgentError {
    context.fail(TurnFailure::Step("a recorded result does not fit its task".to_owned()))
}
