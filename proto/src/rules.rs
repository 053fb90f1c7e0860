//! Conversion of access rules.

use crate::pb::admin::{Rule, rule};
use afdg_types::{
    GridError,
    access::{AccessRule, AccessRules, Permission, has_placeholder},
};

/// Returns all rules, ordered by number.
pub fn rules_to_wire(rules: &AccessRules) -> Vec<Rule> {
    let wire = rules.iter().map(|(number, AccessRule { who, allows })| {
        let names = allows.names().unwrap_or_default().to_owned();
        let rule = Rule { number, who: who.clone(), names, ..Rule::default() };
        match allows {
            Permission::Administer => Rule { allows: rule::Permission::Administer.into(), ..rule },
            Permission::Observe => Rule { allows: rule::Permission::Observe.into(), ..rule },
            Permission::Publish(_) => Rule { allows: rule::Permission::Publish.into(), ..rule },
            Permission::Read(_) => Rule { allows: rule::Permission::Read.into(), ..rule },
            Permission::Join(_) => Rule { allows: rule::Permission::Join.into(), ..rule },
            Permission::Deploy(_) => Rule { allows: rule::Permission::Deploy.into(), ..rule },
            Permission::Call { agents, methods, per_second_max }
            | Permission::CallOwn { agents, methods, per_second_max } => Rule {
                allows: rule::Permission::Call.into(),
                has_subject: matches!(allows, Permission::CallOwn { .. }),
                agents: agents.clone(),
                methods: methods.iter().cloned().collect(),
                per_second_max: per_second_max.unwrap_or(0),
                ..rule
            },
        }
    });
    wire.collect()
}

/// Fails if the rule's permission is unknown. Does not check the rule otherwise.
pub fn rule_from_wire(wire: Rule) -> Result<AccessRule, GridError> {
    let allows = match wire.allows() {
        rule::Permission::Administer => Permission::Administer,
        rule::Permission::Observe => Permission::Observe,
        rule::Permission::Call => {
            let (agents, methods) = (wire.agents, wire.methods.into_iter().collect());
            let per_second_max = Some(wire.per_second_max).filter(|max| *max > 0);
            match wire.has_subject && has_placeholder(&agents) {
                true => Permission::CallOwn { agents, methods, per_second_max },
                false => Permission::Call { agents, methods, per_second_max },
            }
        }
        rule::Permission::Publish => Permission::Publish(wire.names),
        rule::Permission::Read => Permission::Read(wire.names),
        rule::Permission::Join => Permission::Join(wire.names),
        rule::Permission::Deploy => Permission::Deploy(wire.names),
        rule::Permission::Unspecified => {
            let text = "the rule's permission is missing, or this server does not know it";
            return Err(GridError::malformed("allows", text));
        }
    };
    Ok(AccessRule { who: wire.who, allows })
}

/// Ignores rules with an unknown permission. They come from a newer catalog, and allow less without this server knowing
/// what.
pub fn rules_from_wire(wire: Vec<Rule>) -> AccessRules {
    let known = wire.into_iter().filter_map(|rule| Some((rule.number, rule_from_wire(rule).ok()?)));
    known.collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn rules_keep_their_content() {
        let call = Permission::Call {
            agents: "a.B/*".to_owned(),
            methods: ["Get".to_owned()].into(),
            per_second_max: Some(5),
        };
        let (agents, methods) = ("a.B/{subject}".to_owned(), std::collections::BTreeSet::new());
        let literal =
            Permission::Call { agents: agents.clone(), methods: methods.clone(), per_second_max: None };
        let own = Permission::CallOwn { agents, methods, per_second_max: None };
        let rules: AccessRules =
            [(3, Permission::Administer), (4, Permission::Observe), (5, literal), (6, own), (9, call)]
                .into_iter()
                .chain(
                    (10..).zip(
                        [Permission::Publish, Permission::Read, Permission::Join, Permission::Deploy]
                            .map(|of| of("t*".into())),
                    ),
                )
                .map(|(number, allows)| (number, AccessRule { who: "cert:x".to_owned(), allows }))
                .collect();
        assert_eq!(rules_from_wire(rules_to_wire(&rules)), rules);
        assert!(rule_from_wire(Rule::default()).is_err());
    }
}
