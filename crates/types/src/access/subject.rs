//! The placeholder with which one rule gives each caller its own agents.

/// Stands in the key of a rule for the caller's identity without its prefix: `alice` for `jwt:alice`.
pub const SUBJECT: &str = "{subject}";

/// Returns the problem if the pattern could give one caller the agents of another.
pub(super) fn check(agents: &str) -> Result<(), String> {
    let Some((before, after)) = agents.split_once(SUBJECT) else { return Ok(()) };
    if !before.contains('/') || after.contains(SUBJECT) {
        return Err(format!("'{agents}' can have {SUBJECT} only once, and only in the key"));
    }
    if after == "*" {
        return Err(format!(
            "'{agents}' would give ann the agents of anna; put a separator before the '*', as in {SUBJECT}/*"
        ));
    }
    Ok(())
}

/// Returns the pattern for one caller, or `None` if the caller has no subject that is safe in it.
pub(super) fn fill(agents: &str, who: &str) -> Option<String> {
    let (before, after) = agents.split_once(SUBJECT)?;
    let (_, subject) = who.split_once(':')?;
    // With `{subject}/*`, the agents of `ann/x` would be among those of `ann`.
    let separator = after.strip_suffix('*').and_then(|after| after.chars().next());
    let is_safe = !subject.is_empty() && !subject.chars().any(|c| c == '*' || Some(c) == separator);
    is_safe.then(|| [before, subject, after].concat())
}

#[cfg(test)]
mod tests {
    use crate::access::{Access, AccessRule, AccessRules, Permission, Target};

    fn own(agents: &str) -> AccessRule {
        let allows = Permission::CallOwn { agents: agents.into(), methods: [].into(), per_second_max: None };
        AccessRule { who: "*".into(), allows }
    }

    #[test]
    fn each_caller_reaches_only_its_own_agents() {
        let rules: AccessRules = (1..).zip(["t.User/{subject}", "t.Cart/{{subject}}-*"].map(own)).collect();
        for (who, agent, is_allowed) in [
            ("jwt:ann", "t.User/ann", true),
            ("jwt:auth0|1:2", "t.User/auth0|1:2", true),
            ("jwt:ann", "t.Cart/{ann}-7", true),
            ("jwt:ann", "t.User/anna", false),
            ("jwt:ann", "t.User/{subject}", false),
            ("jwt:ann", "t.Cart/{anna}-7", false),
            ("jwt:*", "t.User/ann", false),
            ("jwt:ann}-x", "t.Cart/{ann}-x}-7", false),
            ("jwt:", "t.Cart/{}-7", false),
            ("anonymous", "t.User/anonymous", false),
        ] {
            let access = rules.may_call(who, Target::Agent(agent), "Get");
            assert_eq!(access == Access::Allowed, is_allowed, "{who} calls {agent}");
            assert_eq!(rules.may_read(who, agent), is_allowed, "{who} reads {agent}");
        }
        assert!(rules.may_list("jwt:ann", Target::Prefix("t.Cart/{ann}-")));
        assert!(!rules.may_list("jwt:ann", Target::Prefix("t.Cart/")));
        assert!(rules.may_know("jwt:ann", "t.User") && !rules.may_know("anonymous", "t.User"));
        assert!(rules.may_anything("jwt:ann") && !rules.may_anything("anonymous"));
    }

    #[test]
    fn a_stored_rule_for_a_key_with_this_text_keeps_its_meaning() {
        let allows =
            Permission::Call { agents: "t.User/{subject}".into(), methods: [].into(), per_second_max: None };
        let rules: AccessRules = [(1, AccessRule { who: "*".into(), allows })].into_iter().collect();
        assert!(rules.may_read("jwt:ann", "t.User/{subject}") && !rules.may_read("jwt:ann", "t.User/ann"));
    }

    #[test]
    fn patterns_that_would_mix_callers_are_refused() {
        for bad in ["t.User/{subject}*", "{subject}/a", "t.User/{subject}-{subject}"] {
            assert!(own(bad).check().is_err(), "{bad}");
        }
        assert_eq!(own("t.User/{subject}/*").check(), Ok(()));
    }
}
