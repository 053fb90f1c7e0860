//! `POST /find/TYPE`: `Grid/Find` as JSON.

use super::{Exchange, JSON, body::RequestBody, failure::Failure, media};
use crate::config::ENVELOPE_BYTES_MAX;
use afdg_proto::{
    pb::v1::{FindRequest, FindResponse},
    status::of_call_error,
};
use afdg_types::GridError;
use http::Response;
use serde::Deserialize;
use serde_json::json;
use tonic::body::Body;

#[derive(Default, Deserialize)]
#[serde(default, deny_unknown_fields, rename_all = "camelCase", expecting = "an object")]
struct Find {
    conditions: Vec<String>,
    #[serde(alias = "key_prefix")]
    key_prefix: String,
    #[serde(alias = "page_size")]
    page_size: u32,
    #[serde(alias = "page_token")]
    page_token: String,
}

pub(super) async fn respond(
    exchange: &Exchange<'_>,
    agent_type: &str,
    body: &mut RequestBody,
) -> Result<Response<Body>, Failure> {
    let Exchange { caller, headers, deadline, .. } = exchange;
    media::check_no_form_of_page(headers)?;
    let content = body.receive(exchange, ENVELOPE_BYTES_MAX).await?;
    let Find { conditions, key_prefix, page_size, page_token } = serde_json::from_str(content.json_object()?)
        .map_err(|error| GridError::malformed("request", error))?;
    drop(content);
    let request =
        FindRequest { r#type: agent_type.to_owned(), conditions, key_prefix, page_size, page_token };
    let page =
        caller.finds.page(caller, request, *deadline).await.map_err(|error| of_call_error(&error, ""))?;
    let FindResponse { keys, next_page_token, is_indexed } = page;
    let json = json!({ "keys": keys, "nextPageToken": next_page_token, "isIndexed": is_indexed });
    Ok(exchange.response(JSON, json.to_string().into())?)
}
