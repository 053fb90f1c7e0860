//! The message whose handler the current thread is polling.

use super::{HandlerLine, HandlerLog, Handling, ReleaseName};
use afdg_types::{AgentRef, MessageId};
use std::{
    cell::{Cell, RefCell},
    pin::Pin,
};
use tracing::{Level, Metadata};

/// The crates whose code the grid may run while it polls a handler, such as for a call or a read of a row.
const GRID_CRATES: [&str; 20] = [
    "afdg_agent",
    "afdg_catalog_client",
    "afdg_proto",
    "afdg_region_client",
    "afdg_region_leader",
    "afdg_region_node",
    "afdg_replication",
    "afdg_router",
    "afdg_runtime",
    "afdg_tls",
    "h2",
    "hyper",
    "hyper_util",
    "openraft",
    "opentelemetry",
    "opentelemetry_sdk",
    "tokio",
    "tokio_util",
    "tonic",
    "tower",
];

/// Maximum length of a method's name that a scope stores without an allocation.
const SHORT_NAME_BYTES_MAX: usize = 46;

thread_local! {
    static CURRENT: RefCell<Option<HandlerScope>> = const { RefCell::new(None) };
}

/// Identifies the lines of one run of a handler.
pub struct HandlerScope {
    log: HandlerLog,
    agent: AgentRef,
    method: Name,
    message_id: MessageId,
    release: Option<ReleaseName>,
    is_replaying: Cell<bool>,
}

impl HandlerScope {
    pub fn new(log: &HandlerLog, agent: &AgentRef, method: &str, message_id: MessageId) -> Self {
        Self {
            log: log.clone(),
            agent: agent.clone(),
            method: Name::new(method),
            message_id,
            release: None,
            is_replaying: Cell::new(false),
        }
    }

    /// Names the release that has the handler's code.
    pub fn of_release(self, release: Option<ReleaseName>) -> Self {
        Self { release, ..self }
    }

    /// Runs the handler. This is the thread's scope during each poll.
    pub fn run<F: Future + Unpin>(self, mut handler: F) -> impl Future<Output = F::Output> {
        let mut scope = Some(self);
        std::future::poll_fn(move |context| {
            let _entered = Entered::new(&mut scope);
            Pin::new(&mut handler).poll(context)
        })
    }

    pub(super) fn agent(&self) -> &AgentRef {
        &self.agent
    }

    pub(super) fn method(&self) -> &str {
        self.method.as_str()
    }

    pub(super) fn message_id(&self) -> MessageId {
        self.message_id
    }

    pub(super) fn release(&self) -> Option<&ReleaseName> {
        self.release.as_ref()
    }

    pub(super) fn is_replaying(&self) -> bool {
        self.is_replaying.get()
    }

    /// Adds a line to the node's log.
    pub(super) fn keep(&self, level: Level, text: String) {
        let (agent, method) = (self.agent.clone(), self.method().to_owned());
        let handling = Some(Handling { agent, method, message_id: self.message_id });
        self.log.push(HandlerLine {
            at_ms: self.log.now_ms(),
            level,
            handling,
            release: self.release.clone(),
            text,
        });
    }
}

/// Sets whether the lines of the handler that this thread is polling are dropped. Does nothing outside of a handler.
pub fn set_replaying(is_replaying: bool) {
    with_current(|scope| scope.is_replaying.set(is_replaying));
}

/// Calls `read` with the thread's scope, if the event is a handler's line.
pub(super) fn with_scope_of<T>(event: &Metadata<'_>, read: impl FnOnce(&HandlerScope) -> T) -> Option<T> {
    with_current(|scope| may_be_handlers(event).then(|| read(scope))).flatten()
}

/// Returns `true` for an event that is a handler's line if it occurs in a scope.
pub(super) fn may_be_handlers(event: &Metadata<'_>) -> bool {
    // Records of the crate `log`, such as sled's, hide their target in a field.
    let is_forwarded = matches!(event.name(), "log record" | "log event");
    let of_crate = event.target().split("::").next().unwrap_or_default();
    event.is_event() && !is_forwarded && !GRID_CRATES.contains(&of_crate)
}

fn with_current<T>(read: impl FnOnce(&HandlerScope) -> T) -> Option<T> {
    // Destructors of other thread-locals may log after this one is gone.
    CURRENT.try_with(|current| current.borrow().as_ref().map(read)).ok().flatten()
}

/// Exchanges a scope with the thread's until it is dropped, also by a panic.
struct Entered<'a>(&'a mut Option<HandlerScope>);

impl<'a> Entered<'a> {
    fn new(scope: &'a mut Option<HandlerScope>) -> Self {
        CURRENT.with_borrow_mut(|current| std::mem::swap(current, &mut *scope));
        Self(scope)
    }
}

impl Drop for Entered<'_> {
    fn drop(&mut self) {
        CURRENT.with_borrow_mut(|current| std::mem::swap(current, &mut *self.0));
    }
}

/// The name of a method.
enum Name {
    Short { bytes: [u8; SHORT_NAME_BYTES_MAX], length: u8 },
    Long(Box<str>),
}

impl Name {
    fn new(name: &str) -> Self {
        if name.len() > SHORT_NAME_BYTES_MAX {
            return Self::Long(name.into());
        }
        let mut bytes = [0; SHORT_NAME_BYTES_MAX];
        bytes[..name.len()].copy_from_slice(name.as_bytes());
        Self::Short { bytes, length: name.len() as u8 }
    }

    fn as_str(&self) -> &str {
        match self {
            Self::Short { bytes, length } => {
                std::str::from_utf8(&bytes[..usize::from(*length)]).unwrap_or_default()
            }
            Self::Long(name) => name,
        }
    }
}
