//! Adds or removes an access rule at an administrator's request.

use super::record_action::check_who_and_why;
use crate::{AuditRecord, CatalogState, Refusal, Reply};
use afdg_types::{
    Feature,
    access::{AccessRule, InvalidRule},
};
use serde::{Deserialize, Serialize};

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ChangeRules {
    pub actor: String,
    pub reason: String,
    /// Identity of the caller, as verified by the extension. The change must leave this caller an administrator.
    pub identity: String,
    pub change: RuleChange,
    pub at_ms: u64,
}

/// Variants are stored by position.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum RuleChange {
    Add(AccessRule),
    /// Removes the rule with this number.
    Remove(u64),
}

impl ChangeRules {
    pub(crate) fn apply(self, state: &mut CatalogState, index: u64) -> Result<Reply, Refusal> {
        state.formed()?;
        check_who_and_why(&self.actor, &self.reason)?;
        let action = match self.change {
            RuleChange::Add(rule) => {
                let text = rule.to_string();
                let invalid = |error: InvalidRule| Refusal::InvalidRule { problem: error.to_string() };
                format!("add rule {}: {text}", state.rules.add(rule).map_err(invalid)?)
            }
            RuleChange::Remove(number) => {
                let removed = state.rules.remove(number).ok_or(Refusal::UnknownRule { number })?;
                format!("remove rule {number}: {removed}")
            }
        };
        // Earlier releases have logged removals of the last rule, which have opened the cluster.
        let has_opened = state.rules.is_empty() && !state.has(Feature::ClosedByDefault);
        if !has_opened && !state.rules.may_administer(&self.identity) {
            return Err(Refusal::LocksOut { identity: self.identity });
        }
        state.audit(AuditRecord { index, at_ms: self.at_ms, actor: self.actor, reason: self.reason, action });
        Ok(Reply::Recorded { index })
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{Command, command::assert_frozen};
    use afdg_types::access::Permission;

    #[test]
    fn stored_bytes_never_change() {
        let of = |change| {
            Command::ChangeRules(ChangeRules {
                actor: "ann".to_owned(),
                reason: "why".to_owned(),
                identity: "cert:ann".to_owned(),
                change,
                at_ms: 1_700_000_000_000,
            })
        };
        let allows = Permission::Call {
            agents: "a.B/*".to_owned(),
            methods: ["Get".to_owned()].into(),
            per_second_max: Some(5),
        };
        assert_frozen(
            of(RuleChange::Add(AccessRule { who: "*".to_owned(), allows })),
            "011403616e6e0377687908636572743a616e6e00012a0205612e422f2a0103476574010580d095ffbc31",
        );
        assert_frozen(of(RuleChange::Remove(7)), "011403616e6e0377687908636572743a616e6e010780d095ffbc31");
        let allows = Permission::CallOwn { agents: "t".to_owned(), methods: [].into(), per_second_max: None };
        let own = of(RuleChange::Add(AccessRule { who: "*".to_owned(), allows }));
        assert_frozen(own, "011403616e6e0377687908636572743a616e6e00012a060174000080d095ffbc31");
        let names = || "t".to_owned();
        for (variant, allows) in [
            (3, Permission::Publish(names())),
            (4, Permission::Read(names())),
            (5, Permission::Join(names())),
            (7, Permission::Deploy(names())),
        ] {
            let command = of(RuleChange::Add(AccessRule { who: "*".to_owned(), allows }));
            assert_frozen(
                command,
                &format!("011403616e6e0377687908636572743a616e6e00012a0{variant}017480d095ffbc31"),
            );
        }
    }
}
