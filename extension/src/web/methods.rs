//! The methods of agent types with their descriptors. Decodes a type's descriptors at its first request.

use super::{failure::Failure, route::MethodName};
use crate::{
    caller::Caller,
    grpc::{headers, key_field},
};
use afdg_catalog_client::TypeInfo;
use afdg_declarations::{Declarations, HttpRoute};
use afdg_plain_json::Form;
use afdg_router::{Router, unknown_method};
use afdg_types::{AgentRef, GridError, Reason};
use http::{HeaderMap, StatusCode};
use parking_lot::RwLock;
use prost_reflect::{DescriptorPool, MethodDescriptor};
use std::{
    collections::{BTreeMap, HashMap},
    sync::{Arc, Weak},
};
use tokio::time::Instant;

/// The name of each built-in service begins with one of these.
const BUILT_IN_PREFIXES: [&str; 2] = ["afdg.", "grpc."];

type ByName = Arc<BTreeMap<String, Arc<AgentMethod>>>;

pub(super) struct Methods {
    router: Router,
    /// By agent type, with the description from which the methods were decoded.
    decoded: RwLock<HashMap<String, (Weak<TypeInfo>, ByName)>>,
}

pub(super) struct AgentMethod {
    pub(super) agent_type: String,
    pub(super) name: String,
    /// Number of the request's field with the agent's key.
    pub(super) key_field: Option<u32>,
    pub(super) is_read_only: bool,
    pub(super) is_streaming: bool,
    /// Set for an HTTP method.
    pub(super) route: Option<HttpRoute>,
    pub(super) descriptor: MethodDescriptor,
    pub(super) request: Form,
    pub(super) response: Form,
}

impl Methods {
    pub(super) fn new(router: Router) -> Self {
        Self { router, decoded: RwLock::default() }
    }

    /// Returns a method, if the caller may know its type.
    pub(super) async fn find(
        &self,
        caller: &Caller,
        name: MethodName<'_>,
        deadline: Instant,
    ) -> Result<Arc<AgentMethod>, Failure> {
        let MethodName { agent_type, method } = name;
        if BUILT_IN_PREFIXES.iter().any(|prefix| agent_type.starts_with(prefix))
            && !self.router.routes().types.contains_key(agent_type)
        {
            let text = "this port serves only agent types: use the gRPC port for the built-in services";
            return Err(GridError::new(Reason::UnknownType, text).with("resource_type", "agent type").into());
        }
        caller.access.check_type(&caller.who, agent_type)?;
        let info = self.router.agent_type(agent_type, deadline).await?;
        let found = self.of_type(&info)?.get(method).cloned();
        found.ok_or_else(|| Failure::with_http(unknown_method(&info, method), StatusCode::NOT_FOUND))
    }

    /// Returns the current version of a method's response message. A stream can outlive a deployment that adds fields.
    pub(super) fn current_response(&self, method: &AgentMethod) -> Form {
        let current = self.current(MethodName { agent_type: &method.agent_type, method: &method.name });
        current.as_deref().unwrap_or(method).response.clone()
    }

    /// Returns a method from the current routing table, without checking access rules.
    pub(super) fn current(&self, name: MethodName<'_>) -> Option<Arc<AgentMethod>> {
        self.of_type(self.router.routes().types.get(name.agent_type)?).ok()?.get(name.method).cloned()
    }

    pub(super) fn of_type(&self, info: &Arc<TypeInfo>) -> Result<ByName, GridError> {
        if let Some((known, methods)) = self.decoded.read().get(&info.name)
            && known.as_ptr() == Arc::as_ptr(info)
        {
            return Ok(Arc::clone(methods));
        }
        let methods = decode(info)?;
        let mut decoded = self.decoded.write();
        // Evicts the types that have changed or were deleted.
        decoded.retain(|_, (known, _)| known.strong_count() > 0);
        decoded.insert(info.name.clone(), (Arc::downgrade(info), Arc::clone(&methods)));
        Ok(methods)
    }
}

impl AgentMethod {
    /// Returns the agent that the request's key field or the header `afdg-key` names.
    pub(super) fn agent(&self, request: &[u8], headers: &HeaderMap) -> Result<AgentRef, GridError> {
        let field = self.key_field.map(|number| key_field::find(request, number)).transpose()?.flatten();
        let header = headers::key(headers)?;
        if field.is_none() && header.is_none() {
            let field = self.key_field.and_then(|number| self.request.descriptor().get_field(number));
            let field =
                field.map(|field| format!("the field '{}' or ", field.json_name())).unwrap_or_default();
            let text = format!("the request names no agent: set {field}the header afdg-key");
            return Err(GridError::new(Reason::KeyMissing, text).with("field", "key"));
        }
        key_field::agent(&self.agent_type, key_field::agree(field, header.as_deref())?)
    }
}

fn decode(info: &TypeInfo) -> Result<ByName, GridError> {
    let invalid = |problem: String| {
        GridError::new(Reason::Internal, format!("the descriptors of {} are invalid: {problem}", info.name))
    };
    let pool =
        DescriptorPool::decode(info.descriptors.clone()).map_err(|error| invalid(error.to_string()))?;
    let service =
        pool.get_service_by_name(&info.name).ok_or_else(|| invalid("the service is missing".to_owned()))?;
    let (mut methods, mut routes) =
        (BTreeMap::new(), Declarations::http_routes(&info.name, &info.descriptors));
    for method in service.methods() {
        let Some(registered) = info.methods.get(method.name()) else { continue };
        let decoded = AgentMethod {
            agent_type: info.name.clone(),
            name: method.name().to_owned(),
            key_field: registered.key_field,
            is_read_only: registered.read_only || method.is_server_streaming(),
            is_streaming: method.is_server_streaming(),
            route: routes.remove(method.name()),
            request: Form::of(method.input()),
            response: Form::of(method.output()),
            descriptor: method.clone(),
        };
        methods.insert(method.name().to_owned(), Arc::new(decoded));
    }
    Ok(Arc::new(methods))
}
