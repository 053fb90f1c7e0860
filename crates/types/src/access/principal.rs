//! The identity and the claims of a caller, which access rules match.

use super::{earlier::fits_escaped, fits};
use std::collections::BTreeMap;

/// Prefix of a rule's `who` that selects callers by a claim, as in `claim:role=editor`.
pub const CLAIM_PREFIX: &str = "claim:";

/// The chosen claims of a JSON web token, each with its values. No value is empty or has control characters.
pub type Claims = BTreeMap<String, Vec<String>>;

/// A verified identity with its claims. An identity alone converts to it.
#[derive(Clone, Copy, Debug)]
pub struct Principal<'a> {
    /// Such as `cert:alice`.
    pub name: &'a str,
    /// See [`former_name`](super::former_name).
    pub former_name: Option<&'a str>,
    pub claims: &'a Claims,
}

impl<'a, T: AsRef<str> + ?Sized> From<&'a T> for Principal<'a> {
    fn from(name: &'a T) -> Self {
        static NONE: Claims = Claims::new();
        Self { name: name.as_ref(), former_name: None, claims: &NONE }
    }
}

impl<'a> Principal<'a> {
    /// Returns `true` if a rule for the callers `pattern` applies.
    pub fn is_meant_by(self, pattern: &str) -> bool {
        match claim_of(pattern) {
            Some((name, wanted)) => self.claim(name).iter().any(|value| fits(wanted, value)),
            None => {
                fits(pattern, self.name) || self.former_name.is_some_and(|name| fits_escaped(pattern, name))
            }
        }
    }

    pub(super) fn claim(self, name: &str) -> &'a [String] {
        self.claims.get(name).map_or(&[], Vec::as_slice)
    }
}

/// Splits `claim:NAME=VALUE`.
pub(super) fn claim_of(pattern: &str) -> Option<(&str, &str)> {
    pattern.strip_prefix(CLAIM_PREFIX)?.split_once('=')
}

/// Returns `true` if rules and handlers can refer to a claim by this name.
pub fn is_claim_name(name: &str) -> bool {
    !name.is_empty() && name.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"_-".contains(&byte))
}
