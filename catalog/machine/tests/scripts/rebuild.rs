//! A new catalog that continues with the copy of a lost one.

use super::{CLUSTER, Script, place, register};
use afdg_catalog_machine::{CatalogState, ChangeRules, Command, Rebuild, RuleChange};
use afdg_types::access::{AccessRule, Permission};
use bytes::Bytes;

/// Returns a catalog in which these identities are administrators.
fn lost(admins: &[&str]) -> Script {
    let mut script = Script::formed(2, 1);
    script.run(register("a", "ia"));
    script.run(place(1));
    for who in admins {
        let change = RuleChange::Add(AccessRule { who: (*who).to_owned(), allows: Permission::Administer });
        let (actor, reason, identity) = ("ann".to_owned(), "why".to_owned(), (*who).to_owned());
        script.run(Command::ChangeRules(ChangeRules { actor, reason, identity, change, at_ms: 1 }));
    }
    script
}

fn rebuild(copy: Bytes, keep_rules: bool) -> Command {
    Command::Rebuild(Rebuild { copy, admin: "cert:new".to_owned(), keep_rules, at_ms: 2 })
}

fn rebuilt(lost: &Script, keep_rules: bool) -> Script {
    let mut script = Script::default();
    let copy = lost.machine.state().to_copy().unwrap();
    assert_eq!(script.run(rebuild(copy, keep_rules)), format!("formed {CLUSTER}"));
    script
}

#[test]
fn nodes_keep_their_ids_and_regions_and_accept_the_new_routes() {
    let lost = lost(&[]);
    let mut script = rebuilt(&lost, false);
    assert_eq!(script.machine.state().regions, lost.machine.state().regions);
    assert!(script.epoch() > lost.epoch() + 1_000);
    assert_eq!(script.run(register("a", "ia")), "registered as 1");
    assert_eq!(script.run(register("b", "ib")), "registered as 1002");
}

#[test]
fn only_the_named_administrator_has_access_unless_the_rules_are_kept() {
    for (admins, keep_rules, expected) in [
        (&[][..], false, "cert:new"),
        (&[][..], true, "cert:new"),
        (&["cert:old"][..], false, "cert:new"),
        (&["cert:old"][..], true, "cert:old cert:new"),
        (&["cert:*"][..], true, "cert:*"),
    ] {
        let script = rebuilt(&lost(admins), keep_rules);
        let allowed: Vec<_> =
            script.machine.state().rules.iter().map(|(_, rule)| rule.who.as_str()).collect();
        assert_eq!(allowed.join(" "), expected);
    }
    let script = rebuilt(&lost(&["cert:old"]), false);
    let action = &script.machine.state().audit.iter().next().unwrap().action;
    assert!(action.ends_with("remove the rules: cert:old may administer"), "{action}");
}

#[test]
fn a_catalog_with_data_and_an_invalid_copy_are_refused() {
    let mut script = lost(&[]);
    let copy = script.machine.state().to_copy().unwrap();
    assert!(script.run(rebuild(copy.clone(), false)).contains("formed already"));
    assert!(Script::default().run(rebuild(copy.slice(..copy.len() - 1), false)).contains("is invalid"));
    let unformed = CatalogState::default().to_copy().unwrap();
    assert!(Script::default().run(rebuild(unformed, false)).contains("not formed"));
}

#[test]
fn stored_copies_never_change() {
    let stored = b"\x01\x01\x05state\x07\x01\x00\x00\x00\x00\x00\x00";
    assert_eq!(CatalogState::default().to_copy().unwrap(), stored[..]);
    assert_eq!(CatalogState::from_copy(stored).unwrap(), CatalogState::default());
}
