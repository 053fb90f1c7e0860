//! The paths of the HTTP port, and the HTTP methods that each of them allows.

use super::{failure::Failure, methods::AgentMethod};
use afdg_types::{GridError, Reason};
use http::{Method, StatusCode, header};

#[derive(Clone, Copy, Debug, PartialEq)]
pub(super) enum Route<'a> {
    /// A call or a stream.
    Method(MethodName<'a>),
    Send(MethodName<'a>),
    Attach(MethodName<'a>),
    Find {
        agent_type: &'a str,
    },
    Promise {
        id: &'a str,
        is_rejection: bool,
    },
    Raw(RawName<'a>),
    OpenApi,
}

/// The names in the path of an HTTP method.
#[derive(Clone, Copy, Debug, PartialEq)]
pub(super) struct RawName<'a> {
    pub(super) of: MethodName<'a>,
    /// Percent-encoded.
    pub(super) key: &'a str,
}

/// The names in a path, which may be unknown.
#[derive(Clone, Copy, Debug, PartialEq)]
pub(super) struct MethodName<'a> {
    pub(super) agent_type: &'a str,
    pub(super) method: &'a str,
}

impl<'a> Route<'a> {
    pub(super) fn of(verb: &Method, path: &'a str) -> Result<Self, Failure> {
        let mut segments = path.split('/').skip(1);
        let route = match [(); 4].map(|()| segments.next()) {
            [Some("openapi.json"), None, ..] => Self::OpenApi,
            [Some("promises"), Some(id), last @ (None | Some("reject")), None] => {
                Self::Promise { id, is_rejection: last.is_some() }
            }
            // A name without a package is that of a method of the type `find`.
            [Some("find"), Some(agent_type), None, _] if agent_type.contains('.') => {
                Self::Find { agent_type }
            }
            [Some("send"), Some(agent_type), Some(method), None] => {
                Self::Send(MethodName { agent_type, method })
            }
            [Some("attach"), Some(agent_type), Some(method), None] => {
                Self::Attach(MethodName { agent_type, method })
            }
            // Further segments are for the handler.
            [Some("http"), Some(agent_type), Some(method), Some(key)] => {
                Self::Raw(RawName { of: MethodName { agent_type, method }, key })
            }
            [Some("http"), Some(_), Some(_), None] => {
                let text = "the path names no agent: use /http/TYPE/METHOD/KEY";
                return Err(GridError::new(Reason::KeyMissing, text).with("field", "key").into());
            }
            [Some(agent_type), Some(method), None, _] => Self::Method(MethodName { agent_type, method }),
            _ => {
                let text = "there is nothing at this path: call a method with POST /TYPE/METHOD, or see /openapi.json";
                return Err(GridError::new(Reason::NotFound, text).with("resource_type", "path").into());
            }
        };
        match route {
            // The answer depends on the agent's method: see `check_fits`.
            Self::Method(_) => {}
            Self::Raw(_) => allow(verb, "GET, HEAD, POST, PUT, PATCH, DELETE")?,
            Self::OpenApi => allow(verb, "GET, HEAD")?,
            Self::Send(_) | Self::Attach(_) | Self::Find { .. } | Self::Promise { .. } => {
                allow(verb, "POST")?
            }
        }
        Ok(route)
    }

    /// Checks that the agent's method can be used in this way.
    pub(super) fn check_fits(self, verb: &Method, method: &AgentMethod) -> Result<(), Failure> {
        match self {
            Self::Method(_) if method.is_read_only => allow(verb, "GET, HEAD, POST"),
            _ if !method.is_streaming => allow(verb, "POST"),
            _ => {
                let AgentMethod { agent_type, name, .. } = method;
                let text = format!(
                    "{name} streams, so it has no message to send or attach to: GET /{agent_type}/{name}"
                );
                Err(GridError::new(Reason::NotFound, text).with("resource_type", "path").into())
            }
        }
    }
}

fn allow(verb: &Method, allowed: &'static str) -> Result<(), Failure> {
    if allowed.split(',').any(|one| one.trim_start() == verb.as_str()) {
        return Ok(());
    }
    let error = GridError::malformed("method", format!("this path allows only {allowed}"));
    Err(Failure::with_http(error, StatusCode::METHOD_NOT_ALLOWED).with_header(header::ALLOW, allowed))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn paths_have_one_meaning_each() {
        let of = |path| Route::of(&Method::POST, path).ok();
        let name = MethodName { agent_type: "a.B", method: "C" };
        assert_eq!(of("/a.B/C"), Some(Route::Method(name)));
        assert_eq!(of("/send/a.B/C"), Some(Route::Send(name)));
        assert_eq!(of("/attach/a.B/C"), Some(Route::Attach(name)));
        assert_eq!(of("/http/a.B/C/k%2F/more"), Some(Route::Raw(RawName { of: name, key: "k%2F" })));
        assert_eq!(of("/find/a.B"), Some(Route::Find { agent_type: "a.B" }));
        assert_eq!(of("/promises/p"), Some(Route::Promise { id: "p", is_rejection: false }));
        assert_eq!(of("/promises/p/reject"), Some(Route::Promise { id: "p", is_rejection: true }));
        for unknown in ["", "*", "/", "/a.B", "/a.B/C/", "/send/a.B/C/D", "/promises/p/accept"] {
            assert_eq!(of(unknown), None, "{unknown}");
        }
    }
}
