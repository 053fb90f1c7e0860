//! Conversion of the versions of agent types.

use crate::pb::internal;
use afdg_types::{HostedVersions, ProgramVersions};

pub fn versions_to_wire(versions: &ProgramVersions) -> Vec<internal::HostedVersions> {
    let wire = versions.iter().map(|(name, hosted)| internal::HostedVersions {
        r#type: name.clone(),
        numbers: hosted.numbers.iter().copied().collect(),
        is_eager: hosted.is_eager,
    });
    wire.collect()
}

pub fn versions_from_wire(wire: Vec<internal::HostedVersions>) -> ProgramVersions {
    let hosted = wire.into_iter().map(|wire| {
        (wire.r#type, HostedVersions { numbers: wire.numbers.into_iter().collect(), is_eager: wire.is_eager })
    });
    hosted.collect()
}
