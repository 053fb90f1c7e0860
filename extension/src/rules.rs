//! Selects the access rules that this extension applies, and finds out whether a method needs a rule that names it.

use afdg_catalog_client::Routes;
use afdg_declarations::Declarations;
use afdg_types::access::{AccessRule, AccessRules, Method, is_open_until_upgrade};
use bytes::Bytes;
use std::{
    cell::RefCell,
    collections::{BTreeMap, BTreeSet},
    sync::{Arc, LazyLock},
};

static OPEN: LazyLock<Arc<AccessRules>> =
    LazyLock::new(|| Arc::new([(1, AccessRule::open())].into_iter().collect()));

thread_local! {
    /// The last descriptors of each agent type, and their restricted methods. Per thread, so that a call needs no lock.
    static RESTRICTED: RefCell<BTreeMap<String, (Bytes, BTreeSet<String>)>> = const { RefCell::new(BTreeMap::new()) };
}

/// Returns the cluster's rules, or the open rule where a cluster without rules is open. See
/// [`crate::ExtensionConfig::is_open_without_rules`].
pub(crate) fn in_force(routes: &Routes, is_open_without_rules: bool) -> &Arc<AccessRules> {
    let may_be_open = is_open_without_rules || is_open_until_upgrade(routes.format_version);
    if may_be_open && routes.rules.is_empty() { &OPEN } else { &routes.rules }
}

/// Classifies a method. A type that is not in the routes restricts nothing, so check again after waiting for a type.
pub(crate) fn method_of<'a>(routes: &Routes, agent_type: &str, name: &'a str) -> Method<'a> {
    with_restricted(routes, agent_type, |restricted| Method::of(name, restricted))
}

pub(crate) fn has_restricted_methods(routes: &Routes, agent_type: &str) -> bool {
    with_restricted(routes, agent_type, |restricted| !restricted.is_empty())
}

fn with_restricted<T>(routes: &Routes, agent_type: &str, read: impl FnOnce(&BTreeSet<String>) -> T) -> T {
    let Some(info) = routes.types.get(agent_type) else { return read(&BTreeSet::new()) };
    RESTRICTED.with_borrow_mut(|known| {
        // The entry keeps its descriptors in memory, so no others can have their address.
        if let Some((descriptors, restricted)) = known.get(agent_type)
            && std::ptr::eq::<[u8]>(&**descriptors, &*info.descriptors)
        {
            return read(restricted);
        }
        let restricted = Declarations::restricted_methods(agent_type, &info.descriptors);
        let result = read(&restricted);
        known.insert(info.name.clone(), (info.descriptors.clone(), restricted));
        result
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use afdg_types::{Feature, access::ANONYMOUS};

    #[test]
    fn a_cluster_without_rules_is_closed_unless_it_is_local_or_waits_for_its_upgrade() {
        let closed = Feature::ClosedByDefault.version();
        let is_open = |format_version, is_local| {
            let mut routes = Routes::default();
            routes.format_version = format_version;
            in_force(&routes, is_local).may_anything(ANONYMOUS)
        };
        let versions = [0, 1, 2, closed - 1, closed];
        assert_eq!(versions.map(|version| is_open(version, false)), [false, false, true, true, false]);
        assert_eq!(versions.map(|version| is_open(version, true)), [true; 5]);
    }
}
