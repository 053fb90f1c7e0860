//! Digests by which equal requests are recognized, regardless of their encoding.

use afdg_catalog_client::TypeInfo;
use afdg_proto::canonical::RequestForms;
use afdg_types::RequestDigest;
use std::sync::{Arc, OnceLock};

/// The request messages of one agent type. The descriptors are compiled when the first request arrives.
pub(crate) struct Requests {
    info: Arc<TypeInfo>,
    forms: OnceLock<RequestForms>,
}

impl Requests {
    pub(crate) fn new(info: &Arc<TypeInfo>) -> Self {
        Self { info: Arc::clone(info), forms: OnceLock::new() }
    }

    pub(crate) fn is_of(&self, info: &Arc<TypeInfo>) -> bool {
        Arc::ptr_eq(&self.info, info)
    }

    /// Returns the digest of a request, or `None` if the request's bytes are compared. See
    /// [`RequestForms::digest`].
    pub(crate) fn digest(&self, method: &str, request: &[u8]) -> Option<RequestDigest> {
        self.forms.get_or_init(|| compile(&self.info)).digest(method, request)
    }
}

fn compile(info: &TypeInfo) -> RequestForms {
    let methods = info.methods.iter().map(|(name, method)| (name.as_str(), method.request.as_str()));
    RequestForms::new(&info.descriptors, methods).unwrap_or_else(|error| {
        // The type is still served, but equal requests with different encodings count as different.
        tracing::warn!(agent_type = info.name, %error, "the descriptors of an agent type can't be read");
        RequestForms::default()
    })
}
