//! The gRPC client of an extension.

mod errors;
mod pipe;

pub use errors::{CallFailure, LetterKnown, status_of};
pub use pipe::{Pipe, outcome_of};

use crate::{
    arguments::{EndpointArgs, IdentityArgs},
    context::{Source, Target},
    failure::{tell, usage},
};
use afdg_proto::pb::{
    admin::{
        agents_client::AgentsClient, cluster_client::ClusterClient, dead_letters_client::DeadLettersClient,
        groups_client::GroupsClient, schedules_client::SchedulesClient,
        topics_client::TopicsClient as TopicsAdminClient,
    },
    v1::{grid_client::GridClient, topics_client::TopicsClient},
};
use afdg_types::limits::FRAME_BYTES_MAX;
use anyhow::Context;
use std::{borrow::Cow, io::IsTerminal, net::IpAddr, path::Path, time::Duration};
use tonic::{
    Request, Status,
    metadata::{Ascii, MetadataValue},
    service::{Interceptor, interceptor::InterceptedService},
    transport::{Certificate, Channel, ClientTlsConfig, Endpoint, Identity, Uri},
};

/// Timeout of a connection attempt.
const CONNECT_MS_MAX: u64 = 5_000;

/// A connection that sends the client's token.
pub type Identified = InterceptedService<Channel, ShowToken>;

/// Adds the client's token to every request, if there is one.
#[derive(Clone)]
pub struct ShowToken(Option<MetadataValue<Ascii>>);

impl ShowToken {
    fn new(token: Option<&str>) -> anyhow::Result<Self> {
        let Some(token) = token.filter(|token| !token.is_empty()) else { return Ok(Self(None)) };
        match format!("Bearer {token}").parse::<MetadataValue<Ascii>>() {
            Ok(mut value) => {
                value.set_sensitive(true);
                Ok(Self(Some(value)))
            }
            Err(_) => usage("the token contains characters other than visible ASCII"),
        }
    }
}

impl Interceptor for ShowToken {
    fn call(&mut self, mut request: Request<()>) -> Result<Request<()>, Status> {
        if let Some(token) = &self.0 {
            request.metadata_mut().insert("authorization", token.clone());
        }
        Ok(request)
    }
}

/// A connection to one extension.
#[derive(Clone)]
pub struct Client {
    channel: Channel,
    token: ShowToken,
    endpoint: String,
}

impl Client {
    pub async fn connect(args: &EndpointArgs) -> anyhow::Result<Self> {
        let Target { endpoint, identity, source } = Target::of(args)?;
        // The context may have been selected long ago, or in another terminal.
        if matches!(source, Source::Context(_)) && args.context.is_none() && std::io::stderr().is_terminal() {
            tell(format_args!("using {source} ({endpoint})"));
        }
        Self::connect_to(&endpoint, &identity).await
    }

    pub async fn connect_to(endpoint: &str, identity: &IdentityArgs) -> anyhow::Result<Self> {
        let token = ShowToken::new(identity.token.as_deref())?;
        let transport = transport_for(endpoint, identity)?;
        let channel = transport.connect().await.with_context(|| {
            format!(
                "can't connect to a grid at {endpoint}; start one with 'afdg dev', give its address with --endpoint, or run 'afdg doctor'"
            )
        })?;
        Ok(Self { channel, token, endpoint: endpoint.to_owned() })
    }

    pub fn endpoint(&self) -> &str {
        &self.endpoint
    }

    pub fn identified(&self) -> Identified {
        InterceptedService::new(self.channel.clone(), self.token.clone())
    }

    pub fn grid(&self) -> GridClient<Identified> {
        GridClient::new(self.identified()).max_decoding_message_size(FRAME_BYTES_MAX)
    }

    pub fn topics(&self) -> TopicsClient<Identified> {
        TopicsClient::new(self.identified())
    }

    pub fn topics_admin(&self) -> TopicsAdminClient<Identified> {
        TopicsAdminClient::new(self.identified())
    }

    pub fn cluster(&self) -> ClusterClient<Identified> {
        ClusterClient::new(self.identified()).max_decoding_message_size(FRAME_BYTES_MAX)
    }

    pub fn for_backups(&self) -> afdg_backup::Grid {
        afdg_backup::Grid::new(self.channel.clone(), self.token.0.clone())
    }

    pub fn dead_letters(&self) -> DeadLettersClient<Identified> {
        DeadLettersClient::new(self.identified()).max_decoding_message_size(FRAME_BYTES_MAX)
    }

    pub fn groups(&self) -> GroupsClient<Identified> {
        GroupsClient::new(self.identified())
    }

    pub fn schedules(&self) -> SchedulesClient<Identified> {
        SchedulesClient::new(self.identified()).max_decoding_message_size(FRAME_BYTES_MAX)
    }

    pub fn agents(&self) -> AgentsClient<Identified> {
        AgentsClient::new(self.identified()).max_decoding_message_size(FRAME_BYTES_MAX)
    }
}

/// Checks an address and reads the certificates for it, without connecting.
pub fn transport_for(endpoint: &str, identity: &IdentityArgs) -> anyhow::Result<Endpoint> {
    transport(&with_scheme(endpoint, identity), identity.tls.as_deref())
}

/// Returns `true` if the address belongs to this machine.
pub fn is_local(uri: &Uri) -> bool {
    let host = uri.host().unwrap_or_default().trim_matches(['[', ']']);
    host == "localhost" || host.parse::<IpAddr>().is_ok_and(|address| address.is_loopback())
}

/// Adds `https://` to an address without a scheme if a token would otherwise leave this machine unencrypted.
fn with_scheme<'a>(endpoint: &'a str, identity: &IdentityArgs) -> Cow<'a, str> {
    let is_local = endpoint.parse().is_ok_and(|uri| is_local(&uri));
    match &identity.token {
        Some(_) if !endpoint.contains("://") && !is_local => format!("https://{endpoint}").into(),
        _ => endpoint.into(),
    }
}

/// Parses an address of the form `http://host:port`, `https://host:port` or `host:port`. `tls` is a folder with
/// certificates, which requires TLS.
fn transport(endpoint: &str, tls: Option<&Path>) -> anyhow::Result<Endpoint> {
    let text = match endpoint.split_once("://") {
        None if tls.is_some() => format!("https://{endpoint}"),
        None => format!("http://{endpoint}"),
        Some(("http", address)) if tls.is_some() => format!("https://{address}"),
        Some(_) => endpoint.to_owned(),
    };
    let wrong = || {
        let shown = endpoint.escape_debug();
        usage(format!("'{shown}' is not the address of a grid, such as http://127.0.0.1:7400"))
    };
    let Ok(parsed) = Endpoint::from_shared(text) else { return wrong() };
    let is_tls = parsed.uri().scheme_str() == Some("https");
    if (!is_tls && parsed.uri().scheme_str() != Some("http")) || parsed.uri().host().is_none_or(str::is_empty)
    {
        return wrong();
    }
    if parsed.uri().port_u16().is_none() {
        return wrong();
    }
    let parsed = if is_tls { parsed.tls_config(certificates(tls)?)? } else { parsed };
    Ok(parsed
        .connect_timeout(Duration::from_millis(CONNECT_MS_MAX))
        .tcp_nodelay(true)
        .initial_stream_window_size(8 * 1024 * 1024)
        .initial_connection_window_size(16 * 1024 * 1024)
        .http2_keep_alive_interval(Duration::from_secs(10))
        .keep_alive_timeout(Duration::from_secs(10)))
}

/// Reads the certificates in a folder. Without a folder, trusts the system's certificate authorities.
fn certificates(folder: Option<&Path>) -> anyhow::Result<ClientTlsConfig> {
    let Some(folder) = folder else { return Ok(ClientTlsConfig::new().with_native_roots()) };
    let read = |name: &str| {
        let file = folder.join(name);
        std::fs::read(&file).or_else(|error| usage(format!("can't read {}: {error}", file.display())))
    };
    let config = ClientTlsConfig::new().ca_certificate(Certificate::from_pem(read(afdg_tls::CA)?));
    if !folder.join(afdg_tls::CERTIFICATE).exists() {
        return Ok(config);
    }
    Ok(config.identity(Identity::from_pem(read(afdg_tls::CERTIFICATE)?, read(afdg_tls::KEY)?)))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_token_leaves_this_machine_encrypted() {
        let identity = IdentityArgs { tls: None, token: Some("t".to_owned()) };
        assert_eq!(with_scheme("127.example.com:1", &identity), "https://127.example.com:1");
        for local in ["127.0.0.1:1", "localhost:1", "[::1]:1"] {
            assert_eq!(with_scheme(local, &identity), local);
        }
    }

    #[test]
    fn an_address_is_host_and_port() {
        for good in
            ["http://127.0.0.1:7400", "127.0.0.1:7400", "grid.example:80", "http://[::1]:1", "https://a:1"]
        {
            assert!(transport(good, None).is_ok(), "{good} was refused");
        }
        for bad in ["", "http://", "https://a", "localhost", "http://:7400", "a b:1", "ftp://a:1"] {
            assert!(transport(bad, None).is_err(), "{bad} was taken");
        }
    }
}
