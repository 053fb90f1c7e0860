//! The full names of published, subscribed and event messages. Records carry these names, so publishers and subscribers
//! must agree on them.

use super::{
    folder::Folder,
    names::{package_of, short_name},
};
use crate::{Hello, hello::TypeShape};
use std::collections::BTreeMap;

/// A message of a hello: the index of the hello, and the message's index there.
pub(super) type ShapeId = (usize, usize);

/// Returns the full names of the messages that hosted types publish or subscribe to. Unnamed ones are left out.
///
/// A name without a dot is in the package of the message's first publisher. For a message that its own program does not
/// publish, that is a publisher of this name in another hello or on disk, or else its first subscriber.
pub(super) fn identities(hellos: &[&Hello], old: &Folder) -> BTreeMap<ShapeId, String> {
    let hosted = || {
        let of_hello = |(index, hello): (usize, _)| hosted_types(hello).map(move |shape| (index, shape));
        hellos.iter().copied().enumerate().flat_map(of_hello)
    };
    let name_of = |(hello, index): ShapeId| hellos[hello].messages.get(index)?.name.as_deref();
    let mut names = BTreeMap::new();
    for (hello, shape) in hosted() {
        for index in shape.events.iter().map(|events| events.message).chain(shape.publishes.iter().copied()) {
            if let Some(name) = name_of((hello, index)) {
                names.entry((hello, index)).or_insert_with(|| in_package(name, package_of(&shape.name)));
            }
        }
    }
    let kept = old.services.iter().filter(|(name, _)| hosted().all(|(_, shape)| shape.name != **name));
    let on_disk = kept.flat_map(|(_, service)| service.published());
    let published: Vec<_> = names.values().chain(on_disk).cloned().collect();
    for (hello, shape) in hosted() {
        for method in shape.methods.iter().filter(|method| method.subscribe.is_some()) {
            let Some(name) = name_of((hello, method.request)) else { continue };
            let own = in_package(name, package_of(&shape.name));
            let is_known = published.contains(&own) || old.external_file(&own).is_some();
            let other = published.iter().find(|other| !is_known && short_name(other) == name);
            names.entry((hello, method.request)).or_insert_with(|| other.cloned().unwrap_or(own));
        }
    }
    names
}

pub(super) fn hosted_types(hello: &Hello) -> impl Iterator<Item = &TypeShape> {
    hello.types.iter().filter(|shape| shape.hosted)
}

/// Returns the full name of a message that `package` uses.
pub(super) fn in_package(name: &str, package: &str) -> String {
    if name.contains('.') { name.to_owned() } else { format!("{package}.{name}") }
}
