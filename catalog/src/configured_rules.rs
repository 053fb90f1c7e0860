//! The access rules that the catalog's leader adds because its configuration names them.
//!
//! A new cluster gets its first rules before its format version is raised. Until then, extensions treat a cluster without
//! rules as closed, so there is no moment in which it is open.

use crate::config::AccessConfig;
use afdg_catalog_machine::{
    CATALOG_ACTOR, CatalogState, ChangeRules, Command, FIRST_FORMAT_VERSION, RuleChange,
};
use afdg_types::access::{AccessRule, Permission, RULES_MAX};

/// Returns a command that adds a missing rule of `bootstrap.admins` or `bootstrap.observers` to a new cluster.
pub(crate) fn next_first_rule(state: &CatalogState, config: &AccessConfig, at_ms: u64) -> Option<Command> {
    if state.format_version() != FIRST_FORMAT_VERSION {
        return None;
    }
    let admins = config.admins.as_ref()?;
    let observers = config.observers.iter().map(|who| (who, Permission::Observe));
    let wanted = admins.iter().map(|who| (who, Permission::Administer)).chain(observers);
    let mut wanted = wanted.map(|(who, allows)| AccessRule { who: who.clone(), allows });
    let missing = wanted.find(|rule| is_missing(state, rule))?;
    Some(add(missing, admins.first()?, "bootstrap", at_ms))
}

/// Returns a command that adds the rule of the setting `add_admin`, if it is missing.
pub(crate) fn next_admin(state: &CatalogState, config: &AccessConfig, at_ms: u64) -> Option<Command> {
    let admin = config.add_admin.as_ref()?;
    let rule = AccessRule { who: admin.clone(), allows: Permission::Administer };
    (!state.is_below_floor() && is_missing(state, &rule)).then(|| add(rule, admin, "add_admin", at_ms))
}

fn is_missing(state: &CatalogState, rule: &AccessRule) -> bool {
    state.rules.iter().all(|(_, known)| known != rule) && state.rules.iter().count() < RULES_MAX
}

fn add(rule: AccessRule, admin: &str, setting: &str, at_ms: u64) -> Command {
    Command::ChangeRules(ChangeRules {
        actor: CATALOG_ACTOR.to_owned(),
        reason: format!("the setting '{setting}'"),
        identity: admin.to_owned(),
        change: RuleChange::Add(rule),
        at_ms,
    })
}
