//! Describes the HTTP port in OpenAPI 3.1, with the agent types that the caller may know.

mod operations;
mod schemas;

use super::{Exchange, JSON, failure::Failure, methods::AgentMethod};
use bytes::Bytes;
use http::{HeaderValue, Response, header};
use schemas::Schemas;
use serde_json::{Map, Value, json};
use std::sync::Arc;
use tonic::body::Body;

const DESCRIPTION: &str = "The methods of this grid's agents, in the Connect protocol. Messages use protobuf's JSON \
    format. Requests also accept the field names of the .proto, and numbers for 64-bit integers. The header \
    Connect-Timeout-Ms sets a timeout, afdg-max-staleness lets a read-only method use older data, and handlers can \
    read the headers afdg-meta-NAME.";

pub(super) async fn respond(exchange: &Exchange<'_>) -> Result<Response<Body>, Failure> {
    let Exchange { web, caller, .. } = exchange;
    let routes = caller.router.routes();
    let known = routes.types.values().filter(|info| caller.access.may_know(&caller.who, &info.name));
    let (types, shared): (Vec<_>, _) = (known.cloned().collect(), Arc::clone(web));
    let work = move || {
        // A type with invalid descriptors can't be called, and must not hide the others.
        let types = types.iter().filter_map(|info| shared.methods.of_type(info).ok());
        let types: Vec<Vec<_>> = types.map(|methods| methods.values().cloned().collect()).collect();
        Bytes::from(document(&types).to_string())
    };
    let document = web.converter.on_thread(work).await?;
    let mut response = exchange.response(JSON, document)?;
    response.headers_mut().insert(header::CACHE_CONTROL, HeaderValue::from_static("no-store"));
    Ok(response)
}

/// `types` contains the methods of each agent type.
fn document(types: &[Vec<Arc<AgentMethod>>]) -> Value {
    let (mut paths, mut schemas) = (operations::of_promises(), operations::own_schemas());
    for methods in types {
        let (mut own_paths, mut own_schemas) = describe_type(methods, String::new());
        // Two programs can have different messages with the same name.
        if own_schemas.iter().any(|(name, own)| schemas.get(name).is_some_and(|other| other != own))
            && let Some(first) = methods.first()
        {
            (own_paths, own_schemas) = describe_type(methods, format!("{}-", first.agent_type));
        }
        paths.extend(own_paths);
        schemas.extend(own_schemas);
    }
    json!({
        "openapi": "3.1.0",
        "info": { "title": "AFDG agents", "version": env!("CARGO_PKG_VERSION"), "description": DESCRIPTION },
        // A client can also have a certificate, or be anonymous.
        "security": [{ "bearer": [] }, {}],
        "tags": Vec::from_iter(types.iter().filter_map(|methods| tag(methods.first()?))),
        "paths": paths,
        "components": {
            "schemas": schemas,
            "responses": operations::error_responses(),
            "securitySchemes": {
                "bearer": { "type": "http", "scheme": "bearer" },
                "query": { "type": "apiKey", "in": "query", "name": super::metadata::ACCESS_TOKEN },
            },
        },
    })
}

/// Returns the tag of a method's type, if that has a comment.
fn tag(method: &AgentMethod) -> Option<Value> {
    let service = method.descriptor.parent_service();
    let description = schemas::comment(&service.parent_file(), service.path())?;
    Some(json!({ "name": method.agent_type, "description": description }))
}

/// Returns the paths and the schemas of one agent type. The name of each schema begins with `prefix`.
fn describe_type(methods: &[Arc<AgentMethod>], prefix: String) -> (Map<String, Value>, Map<String, Value>) {
    let (mut paths, mut schemas) = (Map::new(), Schemas::new(prefix));
    for method in methods {
        paths.extend(operations::of_method(method, &mut schemas));
    }
    let searchable = methods.first().filter(|first| first.agent_type.contains('.'));
    paths.extend(searchable.map(|first| operations::of_find(&first.agent_type)));
    (paths, schemas.finish())
}
