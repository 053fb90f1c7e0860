//! Authentication between the servers of a cluster.
//!
//! Requests to internal services need the peer token, a secret shared by all servers of the cluster
//! (`peer_token` in their configuration). The token keeps out clients and servers of other clusters. With TLS,
//! the caller's certificate must also state a role that may call the method.
//!
//! A server presents one token and may accept a second one, so that the token of a running cluster can be
//! changed. This takes three rounds of restarting the servers one by one: first to accept the new token, then
//! to present it, and finally to accept only the new token.

use crate::status::of_grid_error;
use afdg_types::{GridError, Identity, Reason, Remote, Role};
use std::{
    convert::Infallible,
    sync::Arc,
    task::{Context, Poll},
};
use tonic::{
    Request, Status,
    body::Body,
    codegen::{BoxFuture, Service, http},
    metadata::{Ascii, MetadataValue},
    server::NamedService,
    service::Interceptor,
};

/// Metadata key of the token.
pub const PEER_TOKEN_KEY: &str = "afdg-peer-token";
/// Maximum length of a token.
pub const PEER_TOKEN_BYTES_MAX: usize = 256;

/// The secret shared by the servers of one cluster: 1 to 256 visible ASCII characters.
#[derive(Clone)]
pub struct PeerToken {
    shown: MetadataValue<Ascii>,
    also_accepted: Option<MetadataValue<Ascii>>,
}

impl PeerToken {
    pub fn new(token: &str) -> Result<Self, InvalidPeerToken> {
        Ok(Self { shown: value_of(token)?, also_accepted: None })
    }

    /// Also accepts a second token: the previous one or the next one.
    pub fn accepting(self, other: &str) -> Result<Self, InvalidPeerToken> {
        Ok(Self { also_accepted: Some(value_of(other)?), ..self })
    }

    /// Returns the token that this server presents, for deriving keys that all servers share.
    pub fn as_bytes(&self) -> &[u8] {
        self.shown.as_encoded_bytes()
    }

    fn accepts(&self, given: &[u8]) -> bool {
        let also = self.also_accepted.as_ref().is_some_and(|also| is_same(also.as_encoded_bytes(), given));
        is_same(self.shown.as_encoded_bytes(), given) || also
    }
}

fn value_of(token: &str) -> Result<MetadataValue<Ascii>, InvalidPeerToken> {
    let visible = !token.is_empty()
        && token.len() <= PEER_TOKEN_BYTES_MAX
        && token.bytes().all(|b| b.is_ascii_graphic());
    visible.then(|| token.parse().ok()).flatten().ok_or(InvalidPeerToken)
}

/// Compares two tokens in constant time for a given length, so that the time does not reveal where they
/// differ.
fn is_same(own: &[u8], given: &[u8]) -> bool {
    own.len() == given.len() && own.iter().zip(given).fold(0, |acc, (a, b)| acc | (a ^ b)) == 0
}

impl std::fmt::Debug for PeerToken {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("PeerToken(hidden)")
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct InvalidPeerToken;

impl std::fmt::Display for InvalidPeerToken {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "a peer token has 1 to {PEER_TOKEN_BYTES_MAX} visible ASCII characters without spaces")
    }
}

impl std::error::Error for InvalidPeerToken {}

/// Client interceptor that adds the token to every request.
#[derive(Clone, Debug)]
pub struct ShowToken(pub PeerToken);

impl Interceptor for ShowToken {
    fn call(&mut self, mut request: Request<()>) -> Result<Request<()>, Status> {
        request.metadata_mut().insert(PEER_TOKEN_KEY, self.0.shown.clone());
        Ok(request)
    }
}

/// Returns the roles that may call a method of a server with the role `own`.
///
/// Without TLS, roles are unknown, and any server may call any method.
fn callers(own: Role, path: &str) -> &'static [Role] {
    let Some((service, method)) = path.trim_start_matches('/').split_once('/') else { return &[] };
    match (service, method) {
        ("afdg.internal.v1.Catalog", "RegisterNode" | "Heartbeat" | "NoteCrash" | "Declare") => {
            &[Role::RegionNode]
        }
        (
            "afdg.internal.v1.Catalog",
            "RecordAction" | "ChangeTopics" | "ReadTopics" | "ChangeDefinitions" | "ChangeApp"
            | "RestoreApps" | "ReadApps",
        ) => &[Role::Extension],
        ("afdg.internal.v1.Catalog", "ReportRoutes") => &[Role::RegionNode, Role::Extension],
        ("afdg.internal.v1.Catalog", "Announce") => &[Role::Catalog],
        ("afdg.internal.v1.Catalog", "Watch" | "ReadClock") => &Role::ALL,
        ("afdg.internal.v1.CatalogCopies", _) => match own {
            Role::Catalog => &[Role::RegionNode],
            Role::RegionNode => &[Role::Catalog],
            Role::Extension => &[],
        },
        // Extensions forward the requests of operators.
        ("afdg.admin.v1.Cluster", _) => &[Role::Extension, Role::Catalog],
        ("afdg.internal.v1.Reloads", "ReportReloads") => &[Role::RegionNode, Role::Extension],
        // The catalog checks that a server listens at its address.
        ("afdg.internal.v1.Peer", "Identify") => &[Role::Catalog],
        ("afdg.internal.v1.Peer", _) => match own {
            Role::Catalog => &[Role::Catalog],
            Role::RegionNode => &[Role::RegionNode],
            Role::Extension => &[],
        },
        ("afdg.internal.v1.RegionNode", "TransferLeader") => &[Role::Catalog, Role::Extension],
        (
            "afdg.internal.v1.RegionNode",
            "ChangeSnapshot" | "ReadSnapshot" | "RestoreRegion" | "PurgeRows" | "PurgeFiles",
        ) => &[Role::Extension],
        (
            "afdg.internal.v1.RegionNode",
            "ListMessages" | "DescribeMessage" | "RetryMessage" | "ListLogLines" | "GetSeries",
        ) => &[Role::Extension],
        ("afdg.internal.v1.RegionNode", "AdmitRelease" | "GetReleases" | "CheckRelease" | "CountWaiting") => {
            &[Role::Extension]
        }
        ("afdg.internal.v1.RegionNode", "AcceptRecords" | "FindHiddenValues" | "GetApps") => {
            &[Role::RegionNode]
        }
        ("afdg.internal.v1.RegionNode", _) => &[Role::RegionNode, Role::Extension],
        _ => &[],
    }
}

/// A service that only the cluster's servers may call.
///
/// They need the peer token. With TLS, they also need a certificate with a role that may call the method.
#[derive(Clone)]
pub struct PeersOnly<S> {
    service: S,
    own: Role,
    token: PeerToken,
    on_refusal: Arc<OnRefusal>,
}

type OnRefusal = dyn Fn(&Remote, &str) + Send + Sync;

impl<S> PeersOnly<S> {
    /// Protects a service of a server with the role `own`. Calls `on_refusal` with the sender of each refused request
    /// and the problem.
    pub fn new(
        service: S,
        own: Role,
        token: PeerToken,
        on_refusal: impl Fn(&Remote, &str) + Send + Sync + 'static,
    ) -> Self {
        Self { service, own, token, on_refusal: Arc::new(on_refusal) }
    }

    fn check<B>(&self, request: &http::Request<B>) -> Result<(), GridError> {
        let (path, remote) = (request.uri().path(), request.extensions().get::<Remote>());
        let identity = remote.map(|remote| &remote.identity);
        let allowed = match identity {
            None | Some(Identity::Unverified) => true,
            Some(Identity::Server(roles)) => callers(self.own, path).iter().any(|role| roles.contains(role)),
            Some(Identity::Anonymous | Identity::Client(_)) => false,
        };
        let given = request.headers().get(PEER_TOKEN_KEY);
        let problem = match given {
            _ if !allowed => "the certificate does not allow this request",
            None => "the peer token is missing",
            Some(given) if !self.token.accepts(given.as_bytes()) => "the peer token is wrong",
            Some(_) => {
                if let Some(remote) = remote {
                    remote.standing.establish();
                }
                return Ok(());
            }
        };
        (self.on_refusal)(remote.unwrap_or(&Remote::default()), problem);
        Err(GridError::new(
            Reason::NotAPeer,
            format!(
                "{problem}: this service is for servers of the cluster; clients call agents through an extension"
            ),
        ))
    }
}

impl<S, B> Service<http::Request<B>> for PeersOnly<S>
where
    S: Service<http::Request<B>, Response = http::Response<Body>, Error = Infallible>,
    S::Future: Send + 'static,
{
    type Response = http::Response<Body>;
    type Error = Infallible;
    type Future = BoxFuture<Self::Response, Infallible>;

    fn poll_ready(&mut self, cx: &mut Context<'_>) -> Poll<Result<(), Infallible>> {
        self.service.poll_ready(cx)
    }

    fn call(&mut self, request: http::Request<B>) -> Self::Future {
        match self.check(&request) {
            Ok(()) => Box::pin(self.service.call(request)),
            Err(error) => Box::pin(std::future::ready(Ok(of_grid_error(&error).into_http()))),
        }
    }
}

impl<S: NamedService> NamedService for PeersOnly<S> {
    const NAME: &'static str = S::NAME;
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Returns `true` if a server with the role `own` accepts the request.
    fn accepts(
        own: Role,
        token: &PeerToken,
        shown: Option<&PeerToken>,
        path: &str,
        identity: Identity,
    ) -> bool {
        let mut request = http::Request::new(());
        *request.uri_mut() = path.parse().unwrap();
        request.extensions_mut().insert(Remote { identity, ..Remote::default() });
        if let Some(shown) = shown {
            let with_token = ShowToken(shown.clone()).call(Request::new(())).unwrap();
            request.headers_mut().extend(with_token.metadata().clone().into_headers());
        }
        PeersOnly::new((), own, token.clone(), |_, _| {}).check(&request).is_ok()
    }

    #[test]
    fn only_the_same_token_passes() {
        let token = PeerToken::new("s3cret").unwrap();
        let passes = |server: &PeerToken, shown: Option<&PeerToken>| {
            accepts(Role::Catalog, server, shown, "/afdg.internal.v1.Catalog/Watch", Identity::Unverified)
        };
        assert!(passes(&token, Some(&token)) && !passes(&token, None));
        for other in ["s3creT", "s3cre", "s3crett"] {
            assert!(!passes(&token, Some(&PeerToken::new(other).unwrap())));
        }

        // During a change, servers with the old and the new token accept each other.
        let next = PeerToken::new("n3xt").unwrap();
        let (before, after) = (token.accepting("n3xt").unwrap(), next.clone().accepting("s3cret").unwrap());
        for (server, client) in [(&before, &after), (&after, &before), (&before, &next)] {
            assert!(passes(server, Some(client)));
        }
        assert!(!passes(&next, Some(&before)));
        assert!(
            PeerToken::new("").is_err() && PeerToken::new("a b").is_err() && PeerToken::new("ü").is_err()
        );
    }

    #[test]
    fn only_an_accepted_request_establishes_its_connection() {
        let service = PeersOnly::new((), Role::Catalog, PeerToken::new("s3cret").unwrap(), |_, _| {});
        for token in ["s3cret", "guess"] {
            let remote = Remote::default();
            let request = http::Request::builder().header(PEER_TOKEN_KEY, token).extension(remote.clone());
            let is_accepted = service.check(&request.body(()).unwrap()).is_ok();
            assert_eq!([is_accepted, remote.standing.is_established()], [token == "s3cret"; 2]);
        }
    }

    #[test]
    fn a_certificate_allows_what_its_role_needs() {
        let token = PeerToken::new("s3cret").unwrap();
        let may = |from: Role, to: Role, path: &str| {
            accepts(to, &token, Some(&token), path, Identity::Server([from].into()))
        };
        let (catalog, node, extension) = (Role::Catalog, Role::RegionNode, Role::Extension);
        assert!(may(node, node, "/afdg.internal.v1.Peer/Exchange"));
        assert!(!may(extension, node, "/afdg.internal.v1.Peer/Exchange"), "an extension speaks Raft");
        assert!(!may(node, catalog, "/afdg.internal.v1.Peer/Exchange"), "a region node votes in the catalog");
        assert!(may(extension, catalog, "/afdg.admin.v1.Cluster/DrainNode"));
        assert!(!may(node, catalog, "/afdg.admin.v1.Cluster/DrainNode"), "a region node administers");
        assert!(!may(extension, catalog, "/afdg.internal.v1.Catalog/RegisterNode"));
        assert!(may(node, catalog, "/afdg.internal.v1.Catalog/Declare"));
        assert!(
            !may(node, catalog, "/afdg.internal.v1.Catalog/ChangeTopics"),
            "a region node deletes topics"
        );
        for method in ["ListMessages", "DescribeMessage", "RetryMessage", "ListLogLines", "GetSeries"] {
            let path = format!("/afdg.internal.v1.RegionNode/{method}");
            assert!(may(extension, node, &path) && !may(node, node, &path), "{method}");
        }
        for path in ["/", "/afdg.internal.v1.Catalog/Unknown", "/x.Y/Z", "/afdg.internal.v1.Catalog//Watch"] {
            assert!(!may(catalog, catalog, path), "{path}");
        }
        for identity in [Identity::Anonymous, Identity::Client("catalog".into())] {
            let path = "/afdg.internal.v1.Catalog/Watch";
            assert!(!accepts(catalog, &token, Some(&token), path, identity));
        }
    }

    #[test]
    fn every_internal_method_has_callers() {
        let files = protox::compile(
            [
                "afdg/internal/v1/region.proto",
                "afdg/internal/v1/catalog.proto",
                "afdg/internal/v1/catalog_copy.proto",
                "afdg/internal/v1/peer.proto",
                "afdg/internal/v1/reloads.proto",
            ],
            ["."],
        );
        let pool = prost_reflect::DescriptorPool::from_file_descriptor_set(files.unwrap()).unwrap();
        let internal = pool.services().filter(|service| service.package_name() == "afdg.internal.v1");
        let methods: Vec<_> = internal
            .flat_map(|service| service.methods().collect::<Vec<_>>())
            .map(|method| format!("/{}/{}", method.parent_service().full_name(), method.name()))
            .collect();
        assert!(methods.len() > 15, "{methods:?}");
        for method in methods {
            assert!(!callers(Role::RegionNode, &method).is_empty(), "{method}");
        }
    }
}
