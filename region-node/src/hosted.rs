//! Describes the agent types of this node's program for the catalog.

use afdg_agent::host::TypeDescription;
use afdg_catalog_client::{MethodInfo, TypeInfo};
use afdg_types::{HostedVersions, ProgramVersions, TypeLimits};
use std::collections::BTreeMap;

/// Returns the newest version of each type, by name.
pub fn newest(types: &[TypeDescription]) -> BTreeMap<&str, &TypeDescription> {
    let is_newest = |one: &&TypeDescription| {
        types.iter().all(|other| other.name != one.name || other.version <= one.version)
    };
    types.iter().filter(is_newest).map(|description| (description.name.as_str(), description)).collect()
}

pub fn versions(types: &[TypeDescription]) -> ProgramVersions {
    let versions = newest(types).into_iter().map(|(name, newest)| {
        let numbers = types.iter().filter(|other| other.name == name).map(|other| other.version).collect();
        (name.to_owned(), HostedVersions { numbers, is_eager: newest.is_eager })
    });
    versions.collect()
}

pub fn type_info(description: &TypeDescription) -> TypeInfo {
    let methods = description.methods.iter().map(|method| {
        let info = MethodInfo {
            read_only: method.read_only,
            key_field: method.key_field,
            request: method.request.clone(),
            response: method.response.clone(),
        };
        (method.name.clone(), info)
    });
    TypeInfo {
        name: description.name.clone(),
        descriptors: description.descriptors.clone(),
        methods: methods.collect(),
        limits: TypeLimits::default(),
    }
}
