//! The names and response markers by which an extension and a region node run an HTTP method. See
//! docs/internals/adr/0067-http-methods.md.
//!
//! The handler first gets a *trial*: a read-only turn, which stores nothing. The extension sends the request as a message
//! if the handler tries to change something, or if the trial succeeds while the agent has unfinished messages.

/// Followed by a method's name, this names the method's route in access rules, and its trial in messages.
const ROUTE_PREFIX: &str = "$http:";

/// The full name of the request message of every HTTP method.
pub const REQUEST_MESSAGE: &str = "afdg.HttpRequest";

/// The response of a trial in which the handler has tried to change something. It is an `afdg.HttpResponse` with only the
/// unknown field 127, which no handler can return.
pub const WOULD_CHANGE: &[u8] = &[0xf8, 0x07, 1];

/// Precedes the response of a trial that has begun while its agent had unfinished messages. It is the unknown field
/// 126. The handler may have found nothing to change only because it has not seen their changes.
pub const HAS_OVERTAKEN: &[u8] = &[0xf0, 0x07, 1];

/// Returns the name of a method's route.
pub fn route_of(method: &str) -> String {
    [ROUTE_PREFIX, method].concat()
}

/// Returns the method of a route, or `None` if the name is that of no route.
pub fn method_of_route(name: &str) -> Option<&str> {
    name.strip_prefix(ROUTE_PREFIX)
}

pub fn is_route(name: &str) -> bool {
    method_of_route(name).is_some()
}
