//! The agent types that this node's program hosts or that apps have deployed, and the rules for call chains.

use afdg_agent::host::{Reentrancy, SendRetry, TypeDescription};
use afdg_types::{
    AgentRef, GridError, Reason,
    apps::{App, Apps, Outline},
    http::{REQUEST_MESSAGE, method_of_route},
    is_built_in,
    limits::CALL_CHAIN_AGENTS_MAX,
    planted::{Bug, planted},
};
use foldhash::HashMap;
use std::{
    collections::{BTreeMap, BTreeSet},
    iter::repeat,
    sync::Arc,
};

/// The hosted agent types. Other nodes of the region may run a program with other types or versions.
#[derive(Clone, Debug, Default)]
pub struct Program {
    /// The version of each type that handles new messages.
    types: HashMap<String, Arc<HostedType>>,
    /// All versions of each type in the node's own program, oldest first.
    versions: Arc<HashMap<String, Vec<Arc<HostedType>>>>,
    /// The types of all releases, whether or not this node has loaded them.
    deployed: Arc<HashMap<String, DeployedType>>,
}

#[derive(Debug, Default)]
struct DeployedType {
    /// `None` if the app's current release lacks the type.
    current: Option<Arc<HostedType>>,
    /// The kept releases with the type.
    numbers: BTreeSet<u32>,
    /// See [`App::last_number`].
    last_number: u32,
    /// Other servers may already have activated the release of an open deployment.
    is_staged: bool,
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

impl HostedType {
    fn new(version: u32, outline: &Outline) -> Self {
        let send_retry = SendRetry {
            attempts_max: outline.send_attempts_max,
            pause_ms_min: outline.send_pause_ms_min,
            pause_ms_max: outline.send_pause_ms_max,
        };
        Self {
            version,
            methods: outline.methods.clone().into_iter().collect(),
            http_methods: outline.http_methods.clone(),
            send_retry,
            reentrancy: if outline.is_reentrant { Reentrancy::CallChain } else { Reentrancy::None },
        }
    }
}

/// Returns the part of a type's description that a leader needs.
pub fn outline_of(description: &TypeDescription) -> Outline {
    let TypeDescription { methods, send_retry, reentrancy, .. } = description;
    let http_methods = methods.iter().filter(|method| method.request == REQUEST_MESSAGE);
    Outline {
        methods: methods.iter().map(|method| (method.name.clone(), method.read_only)).collect(),
        http_methods: http_methods.map(|method| method.name.clone()).collect(),
        is_reentrant: *reentrancy == Reentrancy::CallChain,
        send_attempts_max: send_retry.attempts_max,
        send_pause_ms_min: send_retry.pause_ms_min,
        send_pause_ms_max: send_retry.pause_ms_max,
    }
}

impl Program {
    /// Creates a program in which the newest version of each type handles new messages.
    pub fn new(types: &[TypeDescription]) -> Self {
        let mut versions: HashMap<String, Vec<_>> = HashMap::default();
        for description in types {
            let hosted = versions.entry(description.name.clone()).or_default();
            hosted.push(Arc::new(HostedType::new(description.version, &outline_of(description))));
            hosted.sort_by_key(|hosted| hosted.version);
        }
        Self { versions: Arc::new(versions), ..Self::default() }.with_current(&BTreeMap::new())
    }

    /// Returns the program with the types of these apps, in place of those of earlier ones.
    pub fn with_apps(&self, apps: &Apps) -> Self {
        let mut deployed: HashMap<String, DeployedType> = HashMap::default();
        for app in apps.by_name.values() {
            let Some(release) = app.deployment.as_ref().map(|open| &open.release) else { continue };
            // An app that adopts a type skips the numbers of its versions.
            let last_number = app.last_number.max(release.number.saturating_sub(1));
            for name in &release.types {
                // Until the app owns the type, another one may.
                let staged = DeployedType { last_number, ..DeployedType::default() };
                deployed.entry(name.clone()).or_insert(staged).is_staged = true;
            }
        }
        for app in apps.by_name.values() {
            for (name, number) in
                app.releases.values().flat_map(|kept| kept.types.iter().zip(repeat(kept.number)))
            {
                let known = deployed.entry(name.clone()).or_default();
                known.numbers.insert(number);
                known.last_number = app.last_number;
            }
            for (name, outline) in &app.types {
                let current = current_number(app).map(|number| Arc::new(HostedType::new(number, outline)));
                deployed.entry(name.clone()).or_default().current = current;
            }
        }
        Self { deployed: Arc::new(deployed), ..self.clone() }.with_current(&BTreeMap::new())
    }

    /// Returns the program in which the versions `current` handle new messages. Where it lacks one of them, it uses the
    /// next older version, or else its oldest one. The current release of an app takes precedence.
    pub fn with_current(&self, current: &BTreeMap<String, u32>) -> Self {
        let own = self.versions.iter().filter_map(|(name, hosted)| {
            let wanted = current.get(name).copied().unwrap_or(u32::MAX);
            let closest = hosted.iter().rfind(|hosted| hosted.version <= wanted).or(hosted.first())?;
            Some((name.clone(), Arc::clone(closest)))
        });
        let deployed =
            self.deployed.iter().filter_map(|(name, known)| Some((name.clone(), known.current.clone()?)));
        let (versions, deployed_types) = (Arc::clone(&self.versions), Arc::clone(&self.deployed));
        Self { types: own.chain(deployed).collect(), versions, deployed: deployed_types }
    }

    /// Returns the version that runs a turn: `recorded` if the program or a release has it, otherwise the current one. Returns
    /// `None` if the program lacks the type.
    pub fn version_for(&self, agent_type: &str, recorded: Option<u32>) -> Option<u32> {
        // A number above the last one proves that this node's routes are old, so the turn has to wait for newer ones.
        let is_release = |version: u32| {
            let deployed = self.deployed.get(agent_type);
            deployed.is_some_and(|known| known.numbers.contains(&version) || version > known.last_number)
        };
        let recorded = recorded.filter(|_| !planted(Bug::TurnOfWrongVersion));
        let recorded = recorded.filter(|version| self.has_own(agent_type, *version) || is_release(*version));
        recorded.or_else(|| self.types.get(agent_type).map(|hosted| hosted.version))
    }

    /// Returns `true` if a release has to run this version of the type, and not the node's own program.
    pub fn needs_release(&self, agent_type: &str, version: u32) -> bool {
        let deployed = self.deployed.get(agent_type);
        deployed.is_some_and(|known| known.numbers.contains(&version) || !self.has_own(agent_type, version))
    }

    fn has_own(&self, agent_type: &str, version: u32) -> bool {
        self.versions.get(agent_type).is_some_and(|own| own.iter().any(|hosted| hosted.version == version))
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
        self.find_method(agent_type, method).map_err(|error| match self.deployed.get(agent_type) {
            Some(DeployedType { is_staged: true, .. }) => {
                let text = format!("{}, but a release of the type is being activated", error.message);
                GridError::new(Reason::NotReady, text)
            }
            _ => error,
        })
    }

    fn find_method(&self, agent_type: &str, method: &str) -> Result<bool, GridError> {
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
    /// current release, or else the newest version, decides for all.
    pub fn is_reentrant(&self, agent_type: &str) -> bool {
        let current = self.deployed.get(agent_type).and_then(|known| known.current.as_ref());
        let deciding = current.or_else(|| self.versions.get(agent_type)?.last());
        deciding.is_some_and(|hosted| hosted.reentrancy == Reentrancy::CallChain)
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

fn current_number(app: &App) -> Option<u32> {
    let staged = app.deployment.as_ref().filter(|open| open.is_staged && planted(Bug::StagedReleaseRuns));
    staged.map(|open| open.release.number).or(app.current)
}

#[cfg(test)]
mod tests {
    use super::*;
    use afdg_types::apps::{Deployment, Release};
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
    fn while_a_type_is_being_adopted_only_the_number_of_its_release_waits_for_newer_routes() {
        let release = Release { number: 4, types: ["t.T".to_owned()].into(), ..Release::default() };
        let app = App { deployment: Some(Deployment { release, ..Deployment::default() }), ..App::default() };
        let apps = Apps { revision: 1, by_name: [("shop".to_owned(), app)].into() };
        let program = program(Reentrancy::None).with_apps(&apps);
        // Version 3 was in an earlier image.
        let versions = [None, Some(1), Some(3), Some(4)].map(|recorded| program.version_for("t.T", recorded));
        assert_eq!(versions, [1, 1, 1, 4].map(Some));
        assert!(!program.needs_release("t.T", 1) && program.needs_release("t.T", 4));
    }

    #[test]
    fn the_region_of_an_unknown_type_decides_whether_it_is_reentrant() {
        let chain = ["t.Other/1".parse().unwrap()];
        assert_eq!(program(Reentrancy::None).check_chain(&chain, &chain[0]), Ok(()));
    }
}
