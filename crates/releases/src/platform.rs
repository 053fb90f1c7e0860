//! The system, processor, C library and interpreters for which a release's dependencies are built.

use serde::{Deserialize, Serialize};
use std::fmt;

/// The fields are those of `afdg.admin.v1.Platform`. In a manifest, an empty one means that any value fits.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Platform {
    pub system: String,
    pub processor: String,
    pub libc: String,
    pub libc_version: String,
    pub python: String,
    pub node: String,
}

impl Platform {
    /// Checks that dependencies for this platform run on that of a region node.
    pub fn check_runs_on(&self, node: &Self) -> Result<(), String> {
        let pairs = [
            (&self.system, &node.system),
            (&self.processor, &node.processor),
            (&self.libc, &node.libc),
            (&self.python, &node.python),
            (&self.node, &node.node),
        ];
        let numbers =
            |version: &str| Vec::from_iter(version.split('.').filter_map(|part| part.parse::<u32>().ok()));
        if pairs.iter().all(|(needed, had)| needed.is_empty() || needed == had)
            && numbers(&self.libc_version) <= numbers(&node.libc_version)
        {
            return Ok(());
        }
        Err(format!("its dependencies need {self}, and the node has {node}"))
    }
}

impl fmt::Display for Platform {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} on {}", self.system, self.processor)?;
        let parts =
            [(self.libc.as_str(), &self.libc_version), ("Python", &self.python), ("Node", &self.node)];
        let mut known = parts.into_iter().filter(|(_, version)| !version.is_empty());
        known.try_for_each(|(name, version)| write!(f, ", {name} {version}"))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn platform(libc_version: &str, python: &str, node: &str) -> Platform {
        let [system, processor, libc, libc_version, python, node] =
            ["linux", "x86_64", "glibc", libc_version, python, node].map(str::to_owned);
        Platform { system, processor, libc, libc_version, python, node }
    }

    #[test]
    fn only_the_c_library_may_be_newer() {
        let needed = platform("2.9", "3.11", "");
        assert_eq!(needed.check_runs_on(&platform("2.36", "3.11", "24")), Ok(()));
        assert!(needed.check_runs_on(&platform("2.8", "3.11", "")).is_err());
        assert_eq!(
            needed.check_runs_on(&platform("2.36", "3.13", "")).unwrap_err(),
            "its dependencies need linux on x86_64, glibc 2.9, Python 3.11, and the node has linux on x86_64, glibc 2.36, \
             Python 3.13"
        );
    }
}
