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

/// Returns the full names of the messages that hosted types publish or subscribe to.
///
/// A name without a dot is in the package of the first type that has the message as its event, or else publishes it. If
/// its own program does neither, a publisher of this name in another hello or on disk decides, or else the first
/// subscriber.
pub(super) fn identities(hellos: &[&Hello], old: &Folder) -> BTreeMap<ShapeId, String> {
    let hosted = || {
        let of_hello = |(index, hello): (usize, _)| hosted_types(hello).map(move |shape| (index, shape));
        hellos.iter().copied().enumerate().flat_map(of_hello)
    };
    let name_of = |(hello, index): ShapeId| hellos[hello].messages[index].name.as_deref();
    let emitted =
        hosted().filter_map(|(hello, shape)| Some(((hello, shape.events.as_ref()?.message), shape)));
    let sent =
        hosted().flat_map(|(hello, shape)| shape.publishes.iter().map(move |index| ((hello, *index), shape)));
    let mut names = BTreeMap::<ShapeId, String>::new();
    for (id, shape) in emitted.chain(sent) {
        let Some(name) = name_of(id).map(|name| in_package(name, package_of(&shape.name))) else { continue };
        let is_by_hand = |name| old.external_file(name).is_some();
        if names.get(&id).is_none_or(|first| !is_by_hand(first) && is_by_hand(&name)) {
            names.insert(id, name);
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
