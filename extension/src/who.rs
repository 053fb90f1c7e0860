//! The verified identity of a client, from its certificate or its token.

use crate::{
    outsiders,
    tokens::{Verified, time_left},
};
use afdg_types::shares::Taken;
use afdg_types::{
    GridError, Identity, Reason, Remote, Standing,
    access::{ANONYMOUS, AccessRules, Claims, Principal, VERIFIED_PREFIXES},
};
use http::HeaderValue;
use std::{
    fmt::{self, Write},
    net::{IpAddr, Ipv6Addr, SocketAddr},
    sync::{Arc, LazyLock, OnceLock},
    time::Duration,
};
use tonic::Status;

static NOBODY: LazyLock<Who> = LazyLock::new(|| Who {
    verified: Verified::new(ANONYMOUS.to_owned(), Claims::new()),
    token: None,
    connection: None,
    holder: None,
    is_outsider: false,
});

pub(crate) use afdg_types::shares::Holder;

/// A client. Cheap to clone.
#[derive(Clone)]
pub(crate) struct Who {
    verified: Arc<Verified>,
    /// The token that has proved the identity.
    token: Option<HeaderValue>,
    connection: Option<Arc<Connection>>,
    holder: Option<Holder>,
    /// The client may not observe the cluster.
    is_outsider: bool,
}

struct Connection {
    address: Option<SocketAddr>,
    standing: Standing,
    /// Set once the connection is established.
    share: OnceLock<Taken>,
}

impl Who {
    /// Returns the identity that a connection alone proves.
    pub(crate) fn of_connection(remote: &Remote) -> Self {
        let mut who = Self::nobody();
        if let Identity::Client(name) = &remote.identity {
            who.verified = Verified::new(format!("cert:{name}"), Claims::new());
        }
        let (address, standing) = (remote.address, remote.standing.clone());
        who.connection = Some(Arc::new(Connection { address, standing, share: OnceLock::new() }));
        who
    }

    /// Returns the client that the gateway has identified.
    pub(crate) fn of_request(extensions: &http::Extensions) -> Self {
        extensions.get().cloned().unwrap_or_else(Self::nobody)
    }

    pub(crate) fn nobody() -> Self {
        NOBODY.clone()
    }

    /// Returns the client with the token's identity in place of the connection's.
    pub(crate) fn with_token(self, token: HeaderValue, verified: Arc<Verified>) -> Self {
        Self { token: Some(token), verified, ..self }
    }

    /// Decides whether the client has only a share of limits, and whether errors are screened for it.
    pub(crate) fn judged_by(mut self, rules: &AccessRules) -> Self {
        let is_trusted = rules.may_administer(&self);
        self.is_outsider = !is_trusted && !rules.may_observe(&self);
        self.holder = (!is_trusted).then(|| self.name_or_address());
        self
    }

    /// Returns the verified identity, or `None` for an anonymous client.
    pub(crate) fn identity(&self) -> Option<Arc<str>> {
        (*self.verified.name != *ANONYMOUS).then(|| self.name())
    }

    pub(crate) fn name(&self) -> Arc<str> {
        Arc::clone(&self.verified.name)
    }

    /// Returns the identity, or tells anonymous clients apart by their address. One IPv6 network counts as one address.
    pub(crate) fn name_or_address(&self) -> Arc<str> {
        let address = self.address().filter(|_| *self.verified.name == *ANONYMOUS);
        match address.map(|address| address.ip().to_canonical()) {
            None => self.name(),
            Some(IpAddr::V4(address)) => format!("{ANONYMOUS} at {address}").into(),
            Some(IpAddr::V6(address)) => {
                format!("{ANONYMOUS} at {}/64", Ipv6Addr::from_bits(address.to_bits() >> 64 << 64)).into()
            }
        }
    }

    pub(crate) fn claims(&self) -> &Claims {
        &self.verified.claims
    }

    /// Returns `None` for an administrator, who may use all of each limit.
    pub(crate) fn holder(&self) -> Option<&Holder> {
        self.holder.as_ref()
    }

    pub(crate) fn is_outsider(&self) -> bool {
        self.is_outsider
    }

    /// Returns the error as the client may see it.
    pub(crate) fn screen(&self, status: Status) -> Status {
        if self.is_outsider { outsiders::screen(status) } else { status }
    }

    pub(crate) fn address(&self) -> Option<SocketAddr> {
        self.connection.as_ref()?.address
    }

    pub(crate) fn token(&self) -> Option<&HeaderValue> {
        self.token.as_ref()
    }

    pub(crate) fn has_token(&self) -> bool {
        self.token.is_some()
    }

    /// Returns the time until the client's token expires, or `None` if it has no token that does.
    pub(crate) fn token_time_left(&self) -> Option<Duration> {
        self.token
            .as_ref()
            .filter(|_| self.verified.name.starts_with("jwt:"))
            .and_then(bearer)
            .and_then(time_left)
    }

    /// Protects the connection from eviction, if it is not protected yet and `take_share` succeeds.
    pub(crate) fn establish(&self, take_share: impl FnOnce() -> Option<Taken>) {
        if let Some(connection) = self.connection.as_ref().filter(|own| !own.standing.is_established())
            && let Some(share) = take_share()
        {
            connection.share.get_or_init(|| share);
            connection.standing.establish();
        }
    }

    /// Fails if the identity rests on a certificate that is no longer valid. The connection is being closed then, but a
    /// client can delay that.
    pub(crate) fn check_certificate(&self) -> Result<(), GridError> {
        if self.token.is_none() && self.connection.as_ref().is_some_and(|own| own.standing.is_invalidated()) {
            return Err(GridError::new(
                Reason::Draining,
                "your certificate is no longer valid; connect again",
            ));
        }
        Ok(())
    }

    /// Returns `true` if a rule for `pattern` applies to this caller.
    pub(crate) fn is_meant_by(&self, pattern: &str) -> bool {
        Principal::from(self).is_meant_by(pattern)
    }

    /// Returns the name by which the catalog finds the client's rule, since it knows no [`Principal::former_name`].
    pub(crate) fn name_as_administrator(&self, rules: &AccessRules) -> String {
        let Verified { name, former_name, .. } = &*self.verified;
        former_name.clone().filter(|_| !rules.may_administer(name)).unwrap_or_else(|| name.to_string())
    }

    /// Replaces the actor of a change by the verified identity. The name that an anonymous caller gives is kept, but can't
    /// look like a verified one.
    pub(crate) fn sign(&self, actor: &mut String) {
        if self.identity().is_some() {
            *actor = self.to_string();
        } else if VERIFIED_PREFIXES.iter().any(|prefix| actor.trim_start().starts_with(prefix)) {
            *actor = format!("{ANONYMOUS} ({actor})");
        }
    }
}

impl<'a> From<&'a Who> for Principal<'a> {
    fn from(who: &'a Who) -> Self {
        let Verified { name, former_name, claims } = &*who.verified;
        Self { name, former_name: former_name.as_deref(), claims }
    }
}

/// Escapes control characters, so that a name can't forge a line of a log.
impl fmt::Display for Who {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.verified.name.chars().try_for_each(|character| match character.is_control() {
            true => write!(f, "{}", character.escape_debug()),
            false => f.write_char(character),
        })
    }
}

/// Returns the token in the value `Bearer TOKEN`.
pub(crate) fn bearer(authorization: &HeaderValue) -> Option<&str> {
    let (scheme, token) = authorization.to_str().ok()?.split_once(' ')?;
    scheme.eq_ignore_ascii_case("bearer").then(|| token.trim())
}
