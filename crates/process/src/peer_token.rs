//! The secret that the servers of a cluster share.

use crate::{Settings, SettingsError, environment};
use afdg_proto::peer_auth::PeerToken;

const TOKEN: &str = "peer_token";
const ACCEPTED: &str = "peer_token_accepted";

/// Resolves the token that this server sends to the other servers of its cluster and requires from them.
/// `token` and `accepted` are the values of `peer_token` and `peer_token_accepted` in the configuration file.
///
/// The second token is optional. The server accepts it but never sends it. While the token of a running
/// cluster is being changed, servers with the old and the new token thus accept each other.
pub fn peer_token(
    token: Option<String>,
    accepted: Option<String>,
    settings: &mut Settings<'_>,
) -> Result<PeerToken, SettingsError> {
    let token = settings.secret(TOKEN, token, environment::PEER_TOKEN)?;
    let token =
        PeerToken::new(&token).or_else(|error| settings.invalid(TOKEN, format!("is invalid: {error}")))?;
    match settings.optional_secret(ACCEPTED, accepted, environment::PEER_TOKEN_ACCEPTED)? {
        None => Ok(token),
        Some(accepted) => token
            .accepting(&accepted)
            .or_else(|error| settings.invalid(ACCEPTED, format!("is invalid: {error}"))),
    }
}
