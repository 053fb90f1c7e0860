//! The agent types that this node's program hosts, and the rules for call chains.

use afdg_agent::host::{Reentrancy, SendRetry, TypeDescription};
use afdg_types::{
    AgentRef, GridError, Reason,
    http::{REQUEST_MESSAGE, method_of_route},
    is_built_in,
    limits::CALL_CHAIN_AGENTS_MAX,
    planted::{Bug, planted},
};
use foldhash::HashMap;
use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
};

/// The hosted agent types. Other nodes of the region may run a program with other types or versions.
#[derive(Clone, Debug, Default)]
pub struct Program {
    /// The version of each type that handles new messages.
    types: HashMap<String, Arc<HostedType>>,
    /// All versions of each type, oldest first.
    versions: Arc<HashMap<String, Vec<Arc<HostedType>>>>,
}

#[derive(Debug)]
struct HostedType {
    version: u32,
    /// Whether each method is read-only.
    methods: HashMap<String, bool>,
    http_methods: BTreeSet<String>,
    send_retry: SendRetry,
    reentrancy: Reentrancy,
}

impl Program {
    /// Creates a program in which the newest version of each type handles new messages.
    pub fn new(types: &[TypeDescription]) -> Self {
        let mut versions: HashMap<String, Vec<_>> = HashMap::default();
        for description in types {
            let methods = description.methods.iter().map(|method| (method.name.clone(), method.read_only));
            let methods = methods.collect();
            let http_methods = description.methods.iter().filter(|method| method.request == REQUEST_MESSAGE);
            let http_methods = http_methods.map(|method| method.name.clone()).collect();
            let &TypeDescription { version, send_retry, reentrancy, .. } = description;
            let hosted = versions.entry(description.name.clone()).or_default();
            hosted.push(Arc::new(HostedType { version, methods, http_methods, send_retry, reentrancy }));
            hosted.sort_by_key(|hosted| hosted.version);
        }
        Self { types: HashMap::default(), versions: Arc::new(versions) }.with_current(&BTreeMap::new())
    }

    /// Returns the program in which the versions `current` handle new messages. Where it lacks one of them, it uses the
    /// next older version, or else its oldest one.
    pub fn with_current(&self, current: &BTreeMap<String, u32>) -> Self {
        let types = self.versions.iter().filter_map(|(name, hosted)| {
            let wanted = current.get(name).copied().unwrap_or(u32::MAX);
            let closest = hosted.iter().rfind(|hosted| hosted.version <= wanted).or(hosted.first())?;
            Some((name.clone(), Arc::clone(closest)))
        });
        Self { types: types.collect(), versions: Arc::clone(&self.versions) }
    }

    /// Returns the version that runs a turn: `recorded` if the program has it, otherwise the current one. Returns `None`
    /// if the program lacks the type.
    pub fn version_for(&self, agent_type: &str, recorded: Option<u32>) -> Option<u32> {
        let own = |version| self.versions.get(agent_type)?.iter().find(|hosted| hosted.version == version);
        let recorded = recorded.filter(|_| !planted(Bug::TurnOfWrongVersion));
        recorded.and_then(own).or_else(|| self.types.get(agent_type)).map(|hosted| hosted.version)
    }

    pub fn hosts(&self, agent_type: &str) -> bool {
        self.types.contains_key(agent_type)
    }

    pub(crate) fn is_http_method(&self, agent_type: &str, method: &str) -> bool {
        self.types.get(agent_type).is_some_and(|hosted| hosted.http_methods.contains(method))
    }

    /// Returns whether the method is read-only, as the trial of an HTTP method is. Fails if the program has no such type or method.
    pub fn is_read_only(&self, agent_type: &str, method: &str) -> Result<bool, GridError> {
        if is_built_in(method) {
            return Ok(false);
        }
        let Some(hosted) = self.types.get(agent_type) else {
            let text = format!("this node hosts no agent type {agent_type}");
            let error = GridError::new(Reason::UnknownType, text).with("resource_type", "agent type");
            return Err(error.with("resource_name", agent_type));
        };
        let tried = || method_of_route(method).and_then(|method| hosted.methods.get(method)).map(|_| true);
        hosted.methods.get(method).copied().or_else(tried).ok_or_else(|| {
            let text = format!("{agent_type} has no method {method}");
            let error = GridError::new(Reason::UnknownMethod, text).with("resource_type", "method");
            error.with("resource_name", format!("{agent_type}/{method}"))
        })
    }

    /// Returns the retry policy for sends to agents of this type.
    pub fn send_retry(&self, agent_type: &str) -> SendRetry {
        self.types.get(agent_type).map(|hosted| hosted.send_retry).unwrap_or_default()
    }

    /// Returns `true` if agents of this type admit messages of their own call chain while a turn waits. The
    /// newest version decides for all.
    pub fn is_reentrant(&self, agent_type: &str) -> bool {
        let newest = self.versions.get(agent_type).and_then(|hosted| hosted.last());
        newest.is_some_and(|hosted| hosted.reentrancy == Reentrancy::CallChain)
    }

    /// Checks whether the last agent of `chain`, for which the others wait, may call `agent`.
    ///
    /// Fails if the call would wait for itself, or if the chain has too many agents. A type that this program
    /// does not host may be re-entrant, so its own region decides.
    pub fn check_chain(&self, chain: &[AgentRef], agent: &AgentRef) -> Result<(), GridError> {
        let agent_type = agent.agent_type();
        if chain.contains(agent) && self.hosts(agent_type) && !self.is_reentrant(agent_type) {
            let path: Vec<&str> = chain.iter().chain([agent]).map(AgentRef::as_str).collect();
            let path = path.join(" -> ");
            let text = format!(
                "the call would wait for itself: {path}. An agent takes one message at a time; send instead of \
                 calling, let the first agent do both steps, or have the type of {agent} let its call chain enter: \
                 option (afdg.reentrant) = CALL_CHAIN"
            );
            return Err(GridError::new(Reason::CallCycle, text).with("chain", &path));
        }
        if chain.len() >= CALL_CHAIN_AGENTS_MAX {
            let waiting = chain.len();
            let text =
                format!("{waiting} agents already wait for one another; at most {CALL_CHAIN_AGENTS_MAX} may");
            return Err(GridError::new(Reason::CallChainTooLong, text));
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use bytes::Bytes;

    fn program(reentrancy: Reentrancy) -> Program {
        let (name, descriptors, methods) = ("t.T".to_owned(), Bytes::new(), Vec::new());
        Program::new(&[TypeDescription {
            name,
            descriptors,
            methods,
            send_retry: SendRetry::default(),
            reentrancy,
            is_eager: false,
            version: 1,
        }])
    }

    fn agents(count: usize) -> Vec<AgentRef> {
        (0..count).map(|number| AgentRef::new("t.T", &number.to_string()).unwrap()).collect()
    }

    #[test]
    fn a_call_that_would_wait_for_itself_is_refused_and_the_error_names_the_chain() {
        let (chain, program) = (agents(3), program(Reentrancy::None));
        for agent in &chain {
            let error = program.check_chain(&chain, agent).unwrap_err();
            assert_eq!(error.reason, Reason::CallCycle);
            assert_eq!(error.metadata["chain"], format!("t.T/0 -> t.T/1 -> t.T/2 -> {agent}"));
        }
        assert_eq!(program.check_chain(&chain, &"t.T/3".parse().unwrap()), Ok(()));
        assert_eq!(program.check_chain(&[], &chain[0]), Ok(()));
    }

    #[test]
    fn a_chain_is_bounded_also_for_reentrant_types() {
        let (most, program) = (agents(CALL_CHAIN_AGENTS_MAX), program(Reentrancy::CallChain));
        assert_eq!(program.check_chain(&most[1..], &most[5]), Ok(()));
        assert_eq!(program.check_chain(&most, &most[5]).unwrap_err().reason, Reason::CallChainTooLong);
    }

    #[test]
    fn the_region_of_an_unknown_type_decides_whether_it_is_reentrant() {
        let chain = ["t.Other/1".parse().unwrap()];
        assert_eq!(program(Reentrancy::None).check_chain(&chain, &chain[0]), Ok(()));
    }
}
