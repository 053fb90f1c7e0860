//! The placeholders with which one rule gives each caller its own agents.

use super::{Principal, is_claim_name};

/// Stands in the key of a rule for the caller's identity without its prefix: `alice` for `jwt:alice`.
pub const SUBJECT: &str = "{subject}";
/// Begins the placeholder for each value of a claim, as in `{claim.org}`.
const CLAIM: &str = "{claim.";

/// Returns `true` if the pattern has `{subject}` or `{claim.NAME}`.
pub fn has_placeholder(agents: &str) -> bool {
    split(agents).is_some()
}

/// Returns the text before the first placeholder, the name of its claim if it has one, and the text after it.
fn split(agents: &str) -> Option<(&str, Option<&str>, &str)> {
    agents.match_indices('{').find_map(|(at, _)| {
        let (before, rest) = agents.split_at(at);
        if let Some(after) = rest.strip_prefix(SUBJECT) {
            return Some((before, None, after));
        }
        let (name, after) = rest.strip_prefix(CLAIM)?.split_once('}')?;
        Some((before, Some(name), after))
    })
}

/// Returns the problem if the pattern could give one caller the agents of another by its subject.
pub(super) fn check_subject(agents: &str) -> Result<(), String> {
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

/// Like [`check_subject`], for all placeholders.
pub(super) fn check_all(agents: &str) -> Result<(), String> {
    if split(agents).is_some_and(|(before, ..)| !before.contains('/')) {
        return Err(format!("'{agents}' can have placeholders only in the key"));
    }
    let mut rest = agents;
    while let Some((_, claim, after)) = split(rest) {
        if claim.is_some_and(|name| !is_claim_name(name)) {
            return Err(format!(
                "'{agents}' needs a claim's name from the setting 'jwt.claims', as in {CLAIM}org}}"
            ));
        }
        if after == "*" || split(after).is_some_and(|(between, ..)| between.is_empty()) {
            return Err(format!(
                "'{agents}' would give acme the agents of acme2; put a separator after each placeholder, as in \
                 {CLAIM}org}}/*"
            ));
        }
        rest = after;
    }
    Ok(())
}

/// Returns the patterns for one caller: one for each combination of its values that are safe in the pattern.
pub(super) fn fill(agents: &str, who: Principal<'_>) -> Vec<String> {
    let Some((before, claim, after)) = split(agents) else { return vec![agents.to_owned()] };
    let subject = who.name.split_once(':').map(|(_, subject)| subject).filter(|_| claim.is_none());
    let of_claim = claim.map_or(&[][..], |name| who.claim(name)).iter().map(String::as_str);
    // With `{subject}/*`, the agents of `ann/x` would be among those of `ann`.
    let separator = after.chars().next().filter(|_| after.ends_with('*') || has_placeholder(after));
    let is_safe =
        |value: &&str| !value.is_empty() && !value.chars().any(|c| c == '*' || Some(c) == separator);
    let ends = fill(after, who);
    let values = subject.into_iter().chain(of_claim).filter(is_safe);
    values.flat_map(|value| ends.iter().map(move |end| [before, value, end].concat())).collect()
}

#[cfg(test)]
mod tests {
    use crate::access::{Access, AccessRule, AccessRules, Claims, Method, Permission, Principal, Target};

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
            let access = rules.may_call(who, Target::Agent(agent), Method::Public("Get"));
            assert_eq!(access == Access::Allowed, is_allowed, "{who} calls {agent}");
            assert_eq!(rules.may_read(who, agent), is_allowed, "{who} reads {agent}");
        }
        assert!(rules.may_list("jwt:ann", Target::Prefix("t.Cart/{ann}-")));
        assert!(!rules.may_list("jwt:ann", Target::Prefix("t.Cart/")));
        assert!(rules.may_know("jwt:ann", "t.User") && !rules.may_know("anonymous", "t.User"));
        assert!(rules.may_anything("jwt:ann") && !rules.may_anything("anonymous"));
    }

    #[test]
    fn each_value_of_a_claim_opens_its_agents_and_no_others() {
        let for_editors = AccessRule { who: "claim:role=edit*".into(), ..own("t.Doc/{claim.org}/*") };
        let rules = [own("t.Org/{claim.org}"), own("t.Seat/{claim.org}:{subject}"), for_editors];
        let rules: AccessRules = (1..).zip(rules).collect();
        for (orgs, role, agent, is_allowed) in [
            ("acme,bolt", "", "t.Org/bolt", true),
            ("acme", "", "t.Org/acme2", false),
            ("", "", "t.Org/{claim.org}", false),
            ("*", "", "t.Org/acme", false),
            ("acme", "", "t.Seat/acme:ann", true),
            ("acme:x", "", "t.Seat/acme:x:ann", false),
            ("{subject}", "", "t.Org/ann", false),
            ("acme", "viewer,editor", "t.Doc/acme/1", true),
            ("acme", "viewer", "t.Doc/acme/1", false),
            ("acme/1", "editor", "t.Doc/acme/1/x", false),
        ] {
            let values = |text: &str| text.split_terminator(',').map(str::to_owned).collect();
            let claims = Claims::from([("org".into(), values(orgs)), ("role".into(), values(role))]);
            let who = Principal { claims: &claims, .."jwt:ann".into() };
            let access = rules.may_call(who, Target::Agent(agent), Method::Public("Get"));
            assert_eq!(access == Access::Allowed, is_allowed, "{orgs} {role} {agent}");
        }
        assert!(!rules.may_anything("jwt:ann") && !rules.may_anything("claim:role=editor"));
    }

    #[test]
    fn a_rule_for_an_escaped_name_still_applies() {
        let rule = AccessRule { who: r"jwt:CORP\\*".into(), allows: Permission::Observe };
        let rules: AccessRules = [(1, rule)].into_iter().collect();
        assert!(
            rules.may_observe(Principal { former_name: Some(r"jwt:CORP\\ann"), ..r"jwt:CORP\ann".into() })
        );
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
        for bad in ["t.Org/{claim.org}*", "{claim.org}/a", "t.Org/{claim.org}{subject}", "t.Org/{claim.a b}"]
        {
            assert!(own(bad).check_new().is_err(), "{bad}");
        }
        for (who, allows) in [("claim:role", Permission::Observe), ("claim:role=x", Permission::Administer)] {
            assert!(AccessRule { who: who.into(), allows }.check_new().is_err(), "{who}");
        }
        assert_eq!(own("t.Seat/{claim.org}/{subject}/*").check_new(), Ok(()));
    }
}
