//! The gRPC client of an extension.

mod errors;
mod pipe;

pub use afdg_client::internal::{Identified, is_local};
pub use errors::{CallFailure, LetterKnown, Purpose, status_of};
pub use pipe::{Pipe, outcome_of};

use crate::{
    arguments::{EndpointArgs, IdentityArgs},
    context::{Source, Target},
    failure::{Usage, tell},
};
use afdg_client::internal::{CONNECT_TIMEOUT, InvalidSetting, ShowToken, transport};
use afdg_proto::pb::{
    admin::{
        agents_client::AgentsClient, apps_client::AppsClient, cluster_client::ClusterClient,
        dead_letters_client::DeadLettersClient, groups_client::GroupsClient, indexes_client::IndexesClient,
        limits_client::LimitsClient, messages_client::MessagesClient, schedules_client::SchedulesClient,
        subscriptions_client::SubscriptionsClient, topics_client::TopicsClient as TopicsAdminClient,
    },
    v1::{grid_client::GridClient, topics_client::TopicsClient},
};
use afdg_types::limits::FRAME_BYTES_MAX;
use anyhow::Context;
use std::{fmt, io::IsTerminal};
use tonic::{
    Response, Status,
    transport::{Channel, Endpoint},
};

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
        let token = ShowToken::new(identity.token.as_deref()).map_err(invalid)?;
        let transport = transport_for(endpoint, identity)?.connect_timeout(CONNECT_TIMEOUT);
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
        Identified::new(self.channel.clone(), self.token.clone())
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
        afdg_backup::Grid::new(self.channel.clone(), self.token.authorization())
    }

    pub fn dead_letters(&self) -> DeadLettersClient<Identified> {
        DeadLettersClient::new(self.identified()).max_decoding_message_size(FRAME_BYTES_MAX)
    }

    pub fn apps(&self) -> AppsClient<Identified> {
        AppsClient::new(self.identified()).max_decoding_message_size(FRAME_BYTES_MAX)
    }

    pub fn groups(&self) -> GroupsClient<Identified> {
        GroupsClient::new(self.identified())
    }

    pub fn limits(&self) -> LimitsClient<Identified> {
        LimitsClient::new(self.identified())
    }

    pub fn subscriptions(&self) -> SubscriptionsClient<Identified> {
        SubscriptionsClient::new(self.identified())
    }

    pub fn indexes(&self) -> IndexesClient<Identified> {
        IndexesClient::new(self.identified())
    }

    pub fn messages(&self) -> MessagesClient<Identified> {
        MessagesClient::new(self.identified()).max_decoding_message_size(FRAME_BYTES_MAX)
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
    transport(endpoint, identity.tls.as_deref(), identity.token.is_some()).map_err(invalid)
}

fn invalid(error: InvalidSetting) -> anyhow::Error {
    match error {
        InvalidSetting::Value(what) => Usage(what).into(),
        InvalidSetting::Certificates(cause) => cause.into(),
    }
}

/// [`response_of`] a request that only reads.
pub fn response_of_read<T>(
    result: Result<Response<T>, Status>,
    client: &Client,
    action: impl fmt::Display,
) -> anyhow::Result<T> {
    response_of(result, Purpose::Read, client, action)
}

/// [`response_of`] a request that changes the grid.
pub fn response_of_change<T>(
    result: Result<Response<T>, Status>,
    client: &Client,
    action: impl fmt::Display,
) -> anyhow::Result<T> {
    response_of(result, Purpose::Change, client, action)
}

/// Returns the response to a request, or an error for the user: "can't {action} at http://...".
pub fn response_of<T>(
    result: Result<Response<T>, Status>,
    purpose: Purpose,
    client: &Client,
    action: impl fmt::Display,
) -> anyhow::Result<T> {
    let result = result.map(Response::into_inner).map_err(|status| match purpose {
        Purpose::Read => CallFailure::of_read(&status),
        Purpose::Message | Purpose::Change => CallFailure::of_change(&status),
    });
    result.with_context(|| format!("can't {action} at {}", client.endpoint()))
}
