//! Calls the gateway as a gRPC client on the browser's connection would.

use super::internal;
use crate::{admin::permissions::Permission, grpc::gateway::Gateway};
use afdg_proto::{ADMIN_DESCRIPTORS, PUBLIC_DESCRIPTORS};
use bytes::{Buf, Bytes};
use http::{HeaderMap, Request, Version, header};
use http_body_util::{BodyExt, Full};
use prost_reflect::{DescriptorPool, MethodDescriptor};
use std::sync::LazyLock;
use tonic::{Code, Status, body::Body};
use tower::Service;

/// The methods that the page uses besides the reads of the administration API. A defect in the page can't reach any others.
const OTHER_METHODS: [&str; 12] = [
    "afdg.v1.Grid.Call",
    "afdg.v1.Grid.Send",
    "afdg.v1.Grid.Complete",
    "afdg.v1.Topics.Read",
    "afdg.admin.v1.Agents.CancelMessages",
    "afdg.admin.v1.Apps.AdvanceDeployment",
    "afdg.admin.v1.Apps.OpenDeployment",
    "afdg.admin.v1.Apps.RetireRelease",
    "afdg.admin.v1.DeadLetters.SettleDeadLetters",
    "afdg.admin.v1.Messages.CompletePromise",
    "afdg.admin.v1.Messages.RetryMessage",
    "afdg.admin.v1.Schedules.CancelSchedules",
];
const FORWARDED_HEADERS: [&str; 2] = ["authorization", "grpc-timeout"];
/// Size of the compression flag and the length before a gRPC message.
const PREFIX_BYTES: usize = 5;

static POOLS: LazyLock<Vec<DescriptorPool>> = LazyLock::new(|| {
    [PUBLIC_DESCRIPTORS, ADMIN_DESCRIPTORS].into_iter().flat_map(DescriptorPool::decode).collect()
});

/// Returns a method if the console offers it.
pub(super) fn find_method(service: &str, name: &str) -> Option<MethodDescriptor> {
    let is_read = matches!(Permission::of(service, name), Permission::Filtered | Permission::Observe);
    let service = POOLS.iter().find_map(|pool| pool.get_service_by_name(service))?;
    let method = service.methods().find(|method| method.name() == name)?;
    let is_offered = is_read || OTHER_METHODS.contains(&method.full_name());
    (is_offered && !method.is_server_streaming()).then_some(method)
}

/// Makes a unary call. Takes and returns encoded messages.
pub(super) async fn call(
    mut gateway: Gateway,
    method: &MethodDescriptor,
    headers: &HeaderMap,
    message: Bytes,
) -> Result<Bytes, Status> {
    let mut request = Request::post(format!("/{}/{}", method.parent_service().full_name(), method.name()))
        .version(Version::HTTP_2)
        .header(header::CONTENT_TYPE, "application/grpc");
    for name in FORWARDED_HEADERS {
        if let Some(value) = headers.get(name) {
            request = request.header(name, value);
        }
    }
    let length = u32::try_from(message.len()).map_err(internal)?.to_be_bytes();
    let framed = Bytes::from([&[0][..], &length, &message].concat());
    // The gateway counts the copy.
    drop(message);
    let Ok(response) = gateway.call(request.body(Body::new(Full::new(framed))).map_err(internal)?).await;
    let (head, body) = response.into_parts();
    let body = body.collect().await?;
    let status = Status::from_header_map(body.trailers().unwrap_or(&head.headers));
    let mut framed = body.to_bytes();
    match status {
        Some(status) if status.code() != Code::Ok => Err(status),
        Some(_) if framed.len() >= PREFIX_BYTES => {
            framed.advance(PREFIX_BYTES);
            Ok(framed)
        }
        _ => Err(internal("the gateway's response is incomplete")),
    }
}
