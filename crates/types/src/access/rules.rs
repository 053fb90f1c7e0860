//! The rules of a cluster, and what they allow a caller.

use super::{
    AccessRule, Calls, InvalidRule, LIST_METHOD, Method, Permission, Principal, RULES_BYTES_MAX, RULES_MAX,
    TopicUse, fits, invalid,
};
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;

/// Returns `true` if `pattern` fits every text that starts with `start`.
fn fits_all(pattern: &str, start: &str) -> bool {
    pattern.strip_suffix('*').is_some_and(|shorter| start.starts_with(shorter))
}

/// Returns `true` if `pattern` fits some text that starts with `start`.
fn fits_some(pattern: &str, start: &str) -> bool {
    let shown = pattern.strip_suffix('*').unwrap_or(pattern);
    shown.starts_with(start) || (pattern.ends_with('*') && start.starts_with(shown))
}

/// All rules, by number.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct AccessRules {
    rules: BTreeMap<u64, AccessRule>,
    /// The highest number assigned so far. Numbers are never reused.
    last_number: u64,
}

/// The agents that a request is about.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Target<'a> {
    /// `TYPE/KEY`
    Agent(&'a str),
    /// All agents whose name starts with this text.
    Prefix(&'a str),
}

impl<'a> Target<'a> {
    pub fn agent_type(self) -> &'a str {
        let (Self::Agent(name) | Self::Prefix(name)) = self;
        name.split_once('/').map_or(name, |(agent_type, _)| agent_type)
    }
}

/// The result of a check.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Access {
    Denied,
    Allowed,
    /// Allowed by the rule with this number, at most so many times per second.
    Limited {
        rule: u64,
        per_second_max: u32,
    },
}

/// Creates rules with the given numbers, without checking them.
impl FromIterator<(u64, AccessRule)> for AccessRules {
    fn from_iter<I: IntoIterator<Item = (u64, AccessRule)>>(rules: I) -> Self {
        let rules: BTreeMap<_, _> = rules.into_iter().collect();
        Self { last_number: rules.keys().last().copied().unwrap_or(0), rules }
    }
}

impl AccessRules {
    pub fn is_empty(&self) -> bool {
        self.rules.is_empty()
    }

    pub fn iter(&self) -> impl Iterator<Item = (u64, &AccessRule)> {
        self.rules.iter().map(|(number, rule)| (*number, rule))
    }

    /// Fails if the rules would exceed [`RULES_BYTES_MAX`] together with `rule`. Separate from [`AccessRules::add`], whose
    /// result for a replicated command must be the same in all versions.
    pub fn check_room_for(&self, rule: &AccessRule) -> Result<(), InvalidRule> {
        let bytes: usize = self.rules.values().chain([rule]).map(|rule| rule.to_string().len()).sum();
        if bytes > RULES_BYTES_MAX {
            return invalid(format!(
                "the rules would have {bytes} bytes, more than {RULES_BYTES_MAX}: remove some, or combine them with '*'"
            ));
        }
        Ok(())
    }

    /// Adds a rule and returns its number. Fails if the rule is invalid or if there are [`RULES_MAX`] rules.
    pub fn add(&mut self, rule: AccessRule) -> Result<u64, InvalidRule> {
        rule.check()?;
        if self.rules.len() >= RULES_MAX {
            return invalid(format!("there are {RULES_MAX} rules already, which is the maximum"));
        }
        self.last_number += 1;
        self.rules.insert(self.last_number, rule);
        Ok(self.last_number)
    }

    /// Removes a rule and returns it, or `None` if there is no rule with this number.
    pub fn remove(&mut self, number: u64) -> Option<AccessRule> {
        self.rules.remove(&number)
    }

    fn of<'a>(&'a self, who: Principal<'a>) -> impl Iterator<Item = (u64, &'a Permission)> {
        let fitting = self.rules.iter().filter(move |(_, rule)| who.is_meant_by(&rule.who));
        fitting.map(|(number, rule)| (*number, &rule.allows))
    }

    fn calls_of<'a>(&'a self, who: Principal<'a>) -> impl Iterator<Item = Calls<'a>> {
        self.of(who).flat_map(move |(_, allows)| allows.calls(who))
    }

    pub fn may_administer<'a>(&self, who: impl Into<Principal<'a>>) -> bool {
        let who = who.into();
        self.of(who).any(|(_, allows)| *allows == Permission::Administer)
    }

    pub fn may_observe<'a>(&self, who: impl Into<Principal<'a>>) -> bool {
        let who = who.into();
        let observes = |allows: &Permission| matches!(allows, Permission::Administer | Permission::Observe);
        self.of(who).any(|(_, allows)| observes(allows))
    }

    /// Returns whether a caller may call a method. Of several rules, the most generous one applies.
    pub fn may_call<'a>(
        &self,
        who: impl Into<Principal<'a>>,
        target: Target<'_>,
        method: Method<'_>,
    ) -> Access {
        let who = who.into();
        if self.may_administer(who) {
            return Access::Allowed;
        }
        self.most_generous(who, target, method)
    }

    /// Like [`AccessRules::may_call`] for a restricted method, but administrators need a rule that names it too.
    pub fn names_method<'a>(&self, who: impl Into<Principal<'a>>, agent: &str, method: &str) -> Access {
        let who = who.into();
        self.most_generous(who, Target::Agent(agent), Method::Restricted(method))
    }

    fn most_generous(&self, who: Principal<'_>, target: Target<'_>, method: Method<'_>) -> Access {
        let mut best = Access::Denied;
        let all = self.of(who).flat_map(|(rule, allows)| allows.calls(who).map(move |calls| (rule, calls)));
        for (rule, Calls { agents, methods, per_second_max }) in all {
            let fits = match target {
                Target::Agent(agent) => fits(&agents, agent),
                Target::Prefix(start) => fits_all(&agents, start),
            };
            if !fits || !method.is_among(methods) {
                continue;
            }
            match (per_second_max, best) {
                (None, _) => return Access::Allowed,
                (Some(max), Access::Limited { per_second_max, .. }) if per_second_max >= max => {}
                (Some(per_second_max), _) => best = Access::Limited { rule, per_second_max },
            }
        }
        best
    }

    /// Returns whether a caller may read the data of an agent, because the caller observes the cluster or has a rule
    /// without methods for the agent.
    pub fn may_read<'a>(&self, who: impl Into<Principal<'a>>, agent: &str) -> bool {
        let who = who.into();
        self.may_observe(who)
            || self.calls_of(who).any(|calls| calls.methods.is_empty() && fits(&calls.agents, agent))
    }

    /// Returns whether a caller may know which of these agents exist. A rule for some methods does not allow that,
    /// unless [`LIST_METHOD`] is one of them.
    pub fn may_list<'a>(&self, who: impl Into<Principal<'a>>, target: Target<'_>) -> bool {
        let who = who.into();
        self.may_observe(who) || self.may_call(who, target, Method::Public(LIST_METHOD)) != Access::Denied
    }

    /// Returns whether a caller may list any agents whose names begin with `start`.
    pub fn may_list_some<'a>(&self, who: impl Into<Principal<'a>>, start: &str) -> bool {
        let who = who.into();
        let lists = |Calls { agents, methods, .. }: Calls<'_>| {
            fits_some(&agents, start) && Method::Public(LIST_METHOD).is_among(methods)
        };
        self.may_observe(who) || self.calls_of(who).any(lists)
    }

    pub fn may_use_topic<'a>(&self, who: impl Into<Principal<'a>>, topic: &str, usage: TopicUse) -> bool {
        let who = who.into();
        let uses = |allows: &Permission| match (allows, usage) {
            (Permission::Administer, _) | (Permission::Observe, TopicUse::Read) => true,
            (Permission::Publish(topics), TopicUse::Publish) | (Permission::Read(topics), TopicUse::Read) => {
                fits(topics, topic)
            }
            _ => false,
        };
        self.of(who).any(|(_, allows)| uses(allows))
    }

    pub fn may_use_group<'a>(&self, who: impl Into<Principal<'a>>, group: &str) -> bool {
        let who = who.into();
        let joins = |allows: &Permission| matches!(allows, Permission::Join(groups) if fits(groups, group));
        self.may_administer(who) || self.of(who).any(|(_, allows)| joins(allows))
    }

    pub fn may_deploy<'a>(&self, who: impl Into<Principal<'a>>, app: &str) -> bool {
        let who = who.into();
        let deploys = |allows: &Permission| matches!(allows, Permission::Deploy(apps) if fits(apps, app));
        self.may_administer(who) || self.of(who).any(|(_, allows)| deploys(allows))
    }

    /// Returns whether a caller may do anything at all.
    pub fn may_anything<'a>(&self, who: impl Into<Principal<'a>>) -> bool {
        let who = who.into();
        let applies = |allows: &Permission| {
            !matches!(allows, Permission::CallOwn { .. }) || allows.calls(who).next().is_some()
        };
        self.of(who).any(|(_, allows)| applies(allows))
    }

    /// Returns whether a caller may know that an agent type exists.
    pub fn may_know<'a>(&self, who: impl Into<Principal<'a>>, agent_type: &str) -> bool {
        let who = who.into();
        self.may_observe(who) || {
            let start = format!("{agent_type}/");
            self.calls_of(who).any(|calls| fits_some(&calls.agents, &start))
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::access::{ANONYMOUS, tests::call};
    use std::collections::BTreeSet;

    fn rules(rules: &[(&str, Permission)]) -> AccessRules {
        let mut all = AccessRules::default();
        for (who, allows) in rules {
            all.add(AccessRule { who: (*who).to_owned(), allows: allows.clone() }).unwrap();
        }
        all
    }

    #[test]
    fn the_total_size_of_the_rules_is_limited() {
        let rule = AccessRule { who: "x".repeat(1_000), allows: Permission::Observe };
        let rules = |count| (1..=count).map(|number| (number, rule.clone())).collect::<AccessRules>();
        assert_eq!(rules(250).check_room_for(&rule), Ok(()));
        assert!(rules(260).check_room_for(&rule).is_err());
    }

    #[test]
    fn only_what_a_rule_says_is_allowed() {
        let none = AccessRules::default();
        assert!(!none.may_anything(ANONYMOUS) && !none.may_read("cert:admin", "a.B/c"));
        let open = AccessRules::from_iter([(1, AccessRule::open())]);
        assert!(open.may_administer(ANONYMOUS) && open.may_administer("jwt:ann"));

        let one = rules(&[("cert:admin", Permission::Administer)]);
        assert!(one.may_administer("cert:admin") && one.may_observe("cert:admin"));
        for who in [ANONYMOUS, "cert:admin2", "cert:", "token:admin", ""] {
            assert!(!one.may_administer(who) && !one.may_observe(who) && !one.may_know(who, "a.B"), "{who}");
            assert_eq!(
                one.may_call(who, Target::Agent("a.B/c"), Method::Public("D")),
                Access::Denied,
                "{who}"
            );
        }
    }

    #[test]
    fn a_restricted_method_needs_a_rule_that_names_it() {
        let rules = rules(&[
            ("all", call("a.B/*", &[], None)),
            ("named", call("a.B/*", &["Credit", "$complete"], None)),
            ("admin", Permission::Administer),
        ]);
        let restricted = BTreeSet::from(["Credit".to_owned()]);
        let allowed = |who| {
            ["Get", LIST_METHOD, "Credit", "$complete", "$http:Get"].map(|name| {
                rules.may_call(who, Target::Agent("a.B/c"), Method::of(name, &restricted)) == Access::Allowed
            })
        };
        assert_eq!(allowed("all"), [true, true, false, false, false]);
        assert_eq!(allowed("named"), [false, false, true, true, false]);
        assert_eq!(allowed("admin"), [true; 5]);
    }

    #[test]
    fn a_tenant_reaches_its_own_keys_only() {
        let rules = rules(&[
            ("cert:acme-*", call("bank.v1.Account/acme-*", &[], None)),
            ("cert:audit", call("bank.v1.Account/*", &["GetBalance"], None)),
            ("cert:watch", Permission::Observe),
        ]);
        let may = |who, target, method| rules.may_call(who, target, Method::Public(method)) != Access::Denied;
        let (own, other) = (Target::Agent("bank.v1.Account/acme-1"), Target::Agent("bank.v1.Account/evil-1"));
        assert!(may("cert:acme-app", own, "Deposit") && !may("cert:acme-app", other, "Deposit"));
        assert!(may("cert:acme-app", Target::Prefix("bank.v1.Account/acme-eu"), "Deposit"));
        for start in ["bank.v1.Account/", "bank.v1.Account/acme", "bank.v1.AccountX/acme-"] {
            assert!(!may("cert:acme-app", Target::Prefix(start), "Deposit"), "{start}");
        }
        assert!(may("cert:audit", other, "GetBalance") && !may("cert:audit", other, "Deposit"));
        assert!(!may("cert:watch", own, "GetBalance") && rules.may_read("cert:watch", "bank.v1.Account/x"));
        assert!(
            rules.may_know("cert:acme-app", "bank.v1.Account")
                && !rules.may_know("cert:acme-app", "bank.v1.Acc")
        );
        assert!(!rules.may_read("cert:acme-app", "bank.v1.Account/evil-1"));
        assert!(rules.may_read("cert:acme-app", "bank.v1.Account/acme-1"));
        assert!(!rules.may_read("cert:audit", "bank.v1.Account/x"), "the data shows more than GetBalance");
    }

    #[test]
    fn listing_needs_all_methods_or_its_own() {
        let own = |methods| call("a.B/acme-*", methods, Some(5));
        for (allows, for_own, for_others) in [
            (Permission::Observe, true, true),
            (own(&[]), true, false),
            (own(&["Deposit", LIST_METHOD]), true, false),
            (own(&["Deposit"]), false, false),
            (Permission::Read("*".to_owned()), false, false),
        ] {
            let rules = rules(&[("x", allows.clone())]);
            let (lists, lists_some) =
                (|target| rules.may_list("x", target), |start| rules.may_list_some("x", start));
            let own = [
                lists(Target::Agent("a.B/acme-1")),
                lists(Target::Prefix("a.B/acme-")),
                lists_some("a.B/"),
                lists_some(""),
            ];
            let others =
                [lists(Target::Agent("a.B/evil-1")), lists(Target::Prefix("a.B/")), lists_some("a.C/")];
            assert_eq!((own, others), ([for_own; 4], [for_others; 3]), "{allows:?}");
        }
    }

    #[test]
    fn topics_and_groups_need_their_own_rules() {
        let own = || "acme-*".to_owned();
        for (allows, for_own, for_others) in [
            (Permission::Administer, [true; 3], [true; 3]),
            (Permission::Observe, [false, true, false], [false, true, false]),
            (call("*", &[], None), [false; 3], [false; 3]),
            (Permission::Publish(own()), [true, false, false], [false; 3]),
            (Permission::Read(own()), [false, true, false], [false; 3]),
            (Permission::Join(own()), [false, false, true], [false; 3]),
        ] {
            let rules = rules(&[("x", allows.clone())]);
            let may = |who, name| {
                let uses = |usage| rules.may_use_topic(who, name, usage);
                [uses(TopicUse::Publish), uses(TopicUse::Read), rules.may_use_group(who, name)]
            };
            assert_eq!(
                [may("x", "acme-1"), may("x", "acme"), may("y", "acme-1")],
                [for_own, for_others, [false; 3]]
            );
            assert_eq!(rules.may_read("x", "acme-1/a"), allows.names().is_none());
        }
    }

    #[test]
    fn the_most_generous_rule_applies() {
        let rules = rules(&[
            ("*", call("a.B/*", &[], Some(5))),
            ("cert:x", call("a.B/*", &[], Some(50))),
            ("cert:y", call("a.B/*", &["Get"], None)),
        ]);
        let of = |who, method| rules.may_call(who, Target::Agent("a.B/c"), Method::Public(method));
        assert_eq!(of(ANONYMOUS, "Get"), Access::Limited { rule: 1, per_second_max: 5 });
        assert_eq!(of("cert:x", "Get"), Access::Limited { rule: 2, per_second_max: 50 });
        assert_eq!(of("cert:y", "Get"), Access::Allowed);
        assert_eq!(of("cert:y", "Set"), Access::Limited { rule: 1, per_second_max: 5 });
    }
}
