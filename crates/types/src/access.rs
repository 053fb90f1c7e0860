//! Access rules: who may call which agents, use which topics, and who may administer the cluster.
//!
//! Callers may only do what a rule allows. An open grid has the rule [`AccessRule::open`].

mod earlier;
mod placeholders;
mod principal;
mod rules;

pub use earlier::former_name;
pub use placeholders::{SUBJECT, has_placeholder};
pub use principal::{CLAIM_PREFIX, Claims, Principal, is_claim_name};
pub use rules::{Access, AccessRules, Target};

use crate::{Feature, apps::check_app_name, topics::check_topic_name};
use serde::{Deserialize, Serialize};
use std::{borrow::Cow, collections::BTreeSet, fmt};

/// The identity of callers without a certificate and without a token.
pub const ANONYMOUS: &str = "anonymous";
/// The prefixes of all other identities.
pub const VERIFIED_PREFIXES: [&str; 3] = ["cert:", "token:", "jwt:"];
/// Stands among the methods of a rule for the permission to list the agents. No agent has such a method.
pub const LIST_METHOD: &str = "$list";
/// Maximum number of rules.
pub const RULES_MAX: usize = 1_000;
/// Maximum total size of the texts of all rules. Every server receives them with each routing table.
pub const RULES_BYTES_MAX: usize = 256 * 1024;
/// Maximum length of an identity, and of each text in a rule.
pub const RULE_TEXT_BYTES_MAX: usize = 1_024;
/// Maximum number of methods in a rule.
const METHODS_MAX: usize = 100;

/// Allows some callers something.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct AccessRule {
    /// The identity of the callers, such as `cert:alice`, or `claim:NAME=VALUE`. A final `*` stands for any text.
    pub who: String,
    pub allows: Permission,
}

/// What a rule allows. Variants are stored by position: add new ones at the end.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Permission {
    /// Everything.
    Administer,
    /// Read the state of the cluster, the data and activity of all agents, and all topics.
    Observe,
    /// Call agents and send them messages. Without a list of methods, also list them and read their data.
    Call {
        /// The agents as `TYPE/KEY`. A final `*` stands for any text.
        agents: String,
        /// Empty means all [public](Method::Public) methods.
        methods: BTreeSet<String>,
        /// Maximum number of calls and sends per second, for each caller and extension.
        per_second_max: Option<u32>,
    },
    /// Publish to the topics whose names fit this pattern.
    Publish(String),
    /// Read the topics whose names fit this pattern.
    Read(String),
    /// Join the consumer groups whose names fit this pattern, and read and commit their positions.
    Join(String),
    /// Like [`Permission::Call`], but `{subject}` in `agents` stands for the caller's name, and `{claim.NAME}` for each
    /// value of its claim. In a stored `Call`, these texts are part of a key.
    CallOwn { agents: String, methods: BTreeSet<String>, per_second_max: Option<u32> },
    /// Deploy, roll back and remove the apps whose names fit this pattern, and read their logs.
    Deploy(String),
}

/// The calls that a rule allows one caller.
struct Calls<'a> {
    agents: Cow<'a, str>,
    methods: &'a BTreeSet<String>,
    per_second_max: Option<u32>,
}

impl Permission {
    /// Returns the calls that the permission allows this caller.
    fn calls<'a>(&'a self, who: Principal<'_>) -> impl Iterator<Item = Calls<'a>> + use<'a> {
        let (literal, filled) = match self {
            Self::Call { agents, methods, per_second_max } => {
                (Some(Calls { agents: agents.into(), methods, per_second_max: *per_second_max }), Vec::new())
            }
            Self::CallOwn { agents, methods, per_second_max } => {
                let calls =
                    |own: String| Calls { agents: own.into(), methods, per_second_max: *per_second_max };
                (None, placeholders::fill(agents, who).into_iter().map(calls).collect())
            }
            Self::Administer
            | Self::Observe
            | Self::Publish(_)
            | Self::Read(_)
            | Self::Join(_)
            | Self::Deploy(_) => (None, Vec::new()),
        };
        literal.into_iter().chain(filled)
    }

    /// Returns the pattern for the names of topics, consumer groups or apps, if the permission is about them.
    pub fn names(&self) -> Option<&str> {
        match self {
            Self::Publish(names) | Self::Read(names) | Self::Join(names) | Self::Deploy(names) => Some(names),
            Self::Administer | Self::Observe | Self::Call { .. } | Self::CallOwn { .. } => None,
        }
    }
}

/// The method that a request needs.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Method<'a> {
    /// Rules without methods cover it too.
    Public(&'a str),
    /// Only a rule that names it covers it.
    Restricted(&'a str),
}

impl<'a> Method<'a> {
    /// Classifies a method by its name, and by the methods that its type restricts. The grid's own methods, such as
    /// `$complete`, are restricted, except for [`LIST_METHOD`].
    pub fn of(name: &'a str, restricted: &BTreeSet<String>) -> Self {
        let is_restricted = restricted.contains(name) || (name.starts_with('$') && name != LIST_METHOD);
        if is_restricted { Self::Restricted(name) } else { Self::Public(name) }
    }

    fn is_among(self, methods: &BTreeSet<String>) -> bool {
        match self {
            Self::Public(name) => methods.is_empty() || methods.contains(name),
            Self::Restricted(name) => methods.contains(name),
        }
    }
}

/// Returns `true` if a client can have this name.
pub fn is_identity(name: &str) -> bool {
    let has_name = |prefix: &&str| name.strip_prefix(*prefix).is_some_and(|rest| !rest.is_empty());
    name == ANONYMOUS || VERIFIED_PREFIXES.iter().any(has_name)
}

/// Returns `true` if a cluster of this format version is open while it has no rules, as in the release that has created
/// it. Version 1 is that of a new cluster.
pub fn is_open_until_upgrade(format_version: u32) -> bool {
    format_version > 1 && !Feature::ClosedByDefault.is_in(format_version)
}

/// A way to use a topic.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum TopicUse {
    Publish,
    Read,
}

/// Why a rule is invalid.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{0}")]
pub struct InvalidRule(String);

impl AccessRule {
    /// Returns the rule that lets everyone do everything.
    pub fn open() -> Self {
        Self { who: "*".to_owned(), allows: Permission::Administer }
    }

    /// Returns `true` if the rule lets callers without credentials administer the cluster or read all its data.
    pub fn opens_grid(&self) -> bool {
        matches!(self.allows, Permission::Administer | Permission::Observe) && fits(&self.who, ANONYMOUS)
    }

    /// [`AccessRule::check`], and the checks for claims. Those can't be part of a replicated command, whose result must be
    /// the same in all versions.
    pub fn check_new(&self) -> Result<(), InvalidRule> {
        self.check()?;
        if self.who.starts_with(CLAIM_PREFIX) {
            if !principal::claim_of(&self.who)
                .is_some_and(|(name, value)| is_claim_name(name) && !value.is_empty())
            {
                return invalid(format!(
                    "'{}' is no claim with a value, such as claim:role=editor",
                    self.who
                ));
            }
            if self.allows == Permission::Administer {
                return invalid("a claim can't make an administrator; name the identity, as in jwt:SUBJECT");
            }
        }
        match &self.allows {
            Permission::CallOwn { agents, .. } => placeholders::check_all(agents).map_err(InvalidRule),
            _ => Ok(()),
        }
    }

    pub fn check(&self) -> Result<(), InvalidRule> {
        check_pattern("the identity", &self.who)?;
        self.allows.names().map_or(Ok(()), |names| check_pattern("the name", names))?;
        if let Permission::Publish(topics) | Permission::Read(topics) = &self.allows
            && check_topic_name(&topics.replace('*', "x")).is_err()
        {
            return invalid(format!("'{topics}' is no topic such as orders or acme-*"));
        }
        if let Permission::Deploy(apps) = &self.allows
            && check_app_name(&apps.replace('*', "x")).is_err()
        {
            return invalid(format!("'{apps}' is no app such as shop or acme-*"));
        }
        let (Permission::Call { agents, methods, per_second_max }
        | Permission::CallOwn { agents, methods, per_second_max }) = &self.allows
        else {
            return Ok(());
        };
        if matches!(self.allows, Permission::CallOwn { .. }) {
            placeholders::check_subject(agents).map_err(InvalidRule)?;
        }
        check_pattern("the agent", agents)?;
        if agents != "*" && !agents.contains('/') {
            return invalid(format!(
                "'{agents}' is no agent such as bank.v1.Account/alice or bank.v1.Account/*"
            ));
        }
        if methods.len() > METHODS_MAX {
            return invalid(format!("a rule has at most {METHODS_MAX} methods; got {}", methods.len()));
        }
        methods.iter().try_for_each(|method| check_text("a method", method))?;
        if *per_second_max == Some(0) {
            return invalid("the limit of calls per second must be at least 1");
        }
        Ok(())
    }
}

impl fmt::Display for AccessRule {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} may ", self.who)?;
        let (agents, methods, per_second_max) = match &self.allows {
            Permission::Administer => return f.write_str("administer"),
            Permission::Observe => return f.write_str("observe"),
            Permission::Publish(topics) => return write!(f, "publish to {topics}"),
            Permission::Read(topics) => return write!(f, "read {topics}"),
            Permission::Join(groups) => return write!(f, "join {groups}"),
            Permission::Deploy(apps) => return write!(f, "deploy {apps}"),
            Permission::Call { agents, methods, per_second_max }
            | Permission::CallOwn { agents, methods, per_second_max } => (agents, methods, per_second_max),
        };
        write!(f, "call {agents}")?;
        for (number, method) in methods.iter().enumerate() {
            write!(f, "{} {method}", if number == 0 { ":" } else { "," })?;
        }
        per_second_max.map_or(Ok(()), |max| write!(f, ", at most {max} per second"))
    }
}

fn invalid<T>(problem: impl Into<String>) -> Result<T, InvalidRule> {
    Err(InvalidRule(problem.into()))
}

fn check_text(what: &str, text: &str) -> Result<(), InvalidRule> {
    if text.is_empty() || text.len() > RULE_TEXT_BYTES_MAX || text.chars().any(char::is_control) {
        let length = text.len();
        return invalid(format!(
            "{what} needs 1 to {RULE_TEXT_BYTES_MAX} bytes without control characters; got {length} bytes"
        ));
    }
    Ok(())
}

fn check_pattern(what: &str, text: &str) -> Result<(), InvalidRule> {
    check_text(what, text)?;
    match text.find('*') {
        Some(at) if at + 1 < text.len() => invalid(format!("{what} '{text}' can have a '*' only at its end")),
        _ => Ok(()),
    }
}

/// Returns `true` if `pattern` is `text`, or ends with `*` and `text` starts with the rest.
pub fn fits(pattern: &str, text: &str) -> bool {
    pattern.strip_suffix('*').map_or(pattern == text, |start| text.starts_with(start))
}

#[cfg(test)]
mod tests {
    use super::*;

    pub(super) fn call(agents: &str, methods: &[&str], per_second_max: Option<u32>) -> Permission {
        let methods = methods.iter().map(|method| (*method).to_owned()).collect();
        Permission::Call { agents: agents.to_owned(), methods, per_second_max }
    }

    #[test]
    fn invalid_rules_are_refused() {
        let refused = |who: &str, allows| AccessRule { who: who.to_owned(), allows }.check().is_err();
        assert!(refused("", Permission::Observe) && refused("a*b", Permission::Observe));
        assert!(refused("a\n", Permission::Observe) && refused(&"a".repeat(1_025), Permission::Observe));
        assert!(refused("a", call("bank.v1.Account", &[], None)), "it would match no agent");
        assert!(refused("a", call("*/alice", &[], None)) && refused("a", call("a.B/*", &[""], None)));
        assert!(refused("a", call("a.B/*", &[], Some(0))));
    }

    #[test]
    fn a_rule_reads_like_a_sentence() {
        let rule = AccessRule { who: "cert:x".to_owned(), allows: call("a.B/*", &["Get", "Set"], Some(5)) };
        assert_eq!(rule.to_string(), "cert:x may call a.B/*: Get, Set, at most 5 per second");
    }
}
