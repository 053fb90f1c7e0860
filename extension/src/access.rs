//! Identifies clients, and checks their requests against the access rules.
//!
//! The rules come from the catalog with the routes. See [`afdg_types::access`].

pub(crate) use crate::who::Who;

use crate::{
    admin::{page_tokens::PageTokens, permissions::Permission},
    metrics::Metrics,
    rules,
    tokens::{Tokens, Verified},
    who::bearer,
};
use afdg_router::{Router, Shares};
use afdg_runtime::LogLimiter;
use afdg_types::{
    GridError, RateLimiter, Reason,
    access::{Access as Decision, AccessRules, LIST_METHOD, Method, Target, TopicUse},
    http::route_of,
    steps::COMPLETE_METHOD,
};
use http::{HeaderMap, HeaderValue, header::AUTHORIZATION};
use moka::sync::Cache;
use parking_lot::Mutex;
use std::{sync::Arc, time::Duration};
use tokio::time::Instant;

/// Maximum number of callers whose rate is limited at the same time. Above it, the limit of some starts again.
const QUOTAS_MAX: u64 = 100_000;
/// Unused calls accumulate for this time.
const QUOTA_SAVED_UP: Duration = Duration::from_secs(1);
/// Requests per second of one caller to the routes of HTTP methods, unless their rule has a limit.
const ROUTE_PER_SECOND_DEFAULT: u32 = 200;
/// Stands for the number of a rule in the quotas with that default. Rules count from 1.
const ROUTES: u64 = 0;
/// A method that no rule can name. Only rules without methods allow it, and those also allow reading the agents' data.
const ALL_METHODS: &str = "";
/// Time for which a request waits for the rules after the start.
const RULES_TIME_MAX: Duration = Duration::from_secs(5);

/// Returns the message of a request that changes something, with the verified identity as its actor.
pub(crate) fn signed<T>(request: tonic::Request<T>, actor: fn(&mut T) -> &mut String) -> T {
    let who = request.extensions().get::<Who>().cloned();
    let mut message = request.into_inner();
    if let Some(who) = who {
        who.sign(actor(&mut message));
    }
    message
}

/// Checks requests against the rules. Shared by all connections.
pub(crate) struct Access {
    router: Router,
    is_open_without_rules: bool,
    tokens: Tokens,
    pub(crate) page_tokens: PageTokens,
    pub(crate) metrics: Metrics,
    /// By the number of the rule and the caller.
    quotas: Cache<(u64, Arc<str>), Arc<Mutex<RateLimiter>>>,
    /// The connections that are not evicted for new ones.
    connections: Shares,
    refusals: LogLimiter,
    started: Instant,
}

impl Access {
    pub(crate) fn new(
        router: Router,
        is_open_without_rules: bool,
        tokens: Tokens,
        page_tokens: PageTokens,
        metrics: Metrics,
        connections_max: usize,
    ) -> Self {
        let quotas = Cache::builder().max_capacity(QUOTAS_MAX).time_to_idle(QUOTA_SAVED_UP * 2).build();
        Self {
            router,
            is_open_without_rules,
            tokens,
            page_tokens,
            metrics,
            quotas,
            connections: Shares::new("connections", connections_max, Duration::ZERO),
            refusals: LogLimiter::default(),
            started: Instant::now(),
        }
    }

    /// Returns `true` if the rules are known.
    pub(crate) fn is_ready(&self) -> bool {
        self.router.routes().cluster_id.is_some()
    }

    /// Waits until the rules are known.
    pub(crate) async fn ready(&self) -> Result<(), GridError> {
        let mut routes = self.router.watch_routes();
        let known = routes.wait_for(|routes| routes.cluster_id.is_some());
        match tokio::time::timeout(RULES_TIME_MAX, known).await {
            Ok(Ok(_)) => Ok(()),
            _ => {
                let text =
                    "this extension has not reached the catalog yet, so it does not know what callers may do";
                Err(GridError::new(Reason::NotReady, text))
            }
        }
    }

    /// Returns `true` if [`Access::identify`] should wait for [`Access::fetch_key`].
    pub(crate) fn lacks_key(&self, headers: &HeaderMap) -> bool {
        headers.get(AUTHORIZATION).and_then(bearer).is_some_and(|token| self.tokens.lacks_key_of(token))
    }

    /// Asks the identity provider for the key of a request's token, if the key is unknown. Fails if the provider's keys
    /// are not known at all, since the token may be valid then.
    pub(crate) async fn fetch_key(&self, headers: &HeaderMap) -> Result<(), GridError> {
        if self.lacks_key(headers) && !self.tokens.refresh_keys().await {
            let text =
                "this extension can't fetch the keys of the identity provider, so it can't verify your token";
            return Err(GridError::new(Reason::NotReady, text));
        }
        Ok(())
    }

    pub(crate) fn rules(&self) -> Arc<AccessRules> {
        Arc::clone(rules::in_force(&self.router.routes(), self.is_open_without_rules))
    }

    /// Returns what the rules say about a message to these agents.
    fn may_call(&self, who: &Who, target: Target<'_>, method: &str) -> Decision {
        let routes = self.router.routes();
        let method = rules::method_of(&routes, target.agent_type(), method);
        rules::in_force(&routes, self.is_open_without_rules).may_call(who, target, method)
    }

    /// Returns the error of a denied message. Only a caller who may call other methods learns that this one is restricted.
    fn deny_call(&self, who: &Who, target: Target<'_>, method: &str) -> GridError {
        if self.may_call(who, target, ALL_METHODS) == Decision::Denied {
            return self.deny(who, "call this agent");
        }
        self.deny(who, &format!("use this method, which needs a rule with --method '{method}'"))
    }

    /// Returns who sends a request. A token takes precedence over the certificate of the connection.
    pub(crate) fn identify(&self, of_connection: &Who, headers: &HeaderMap) -> Result<Who, GridError> {
        let mut who = of_connection.clone();
        if let Some(token) = headers.get(AUTHORIZATION).filter(|_| !self.tokens.are_off()) {
            who = who.with_token(token.clone(), self.verify(of_connection, token)?);
        }
        who.check_certificate()?;
        let who = who.judged_by(&self.rules());
        self.establish(&who);
        Ok(who)
    }

    /// Protects the client's connection from eviction, unless the rules allow the client nothing, or it has used up its
    /// share of the connections.
    pub(crate) fn establish(&self, who: &Who) {
        who.establish(|| self.connections.take(who.holder(), 1).ok().filter(|_| self.may_anything(who)));
    }

    /// Checks that the client's token, or else its certificate, is still valid. For streams and waits, which can outlive it.
    pub(crate) fn check_token(&self, who: &Who) -> Result<(), GridError> {
        who.check_certificate()?;
        who.token().map_or(Ok(()), |token| self.verify(who, token).map(drop))
    }

    fn verify(&self, who: &Who, token: &HeaderValue) -> Result<Arc<Verified>, GridError> {
        let Some(token) = bearer(token) else {
            return Err(self.refuse_token(who, "the metadata 'authorization' is not 'Bearer TOKEN'"));
        };
        let verified = self.tokens.verify(token);
        verified.map_err(|problem| self.refuse_token(who, &format!("the token is not valid: {problem}")))
    }

    fn refuse_token(&self, who: &Who, problem: &str) -> GridError {
        self.log_refusal(who, problem);
        self.metrics.refused(Reason::NotAuthenticated);
        GridError::new(Reason::NotAuthenticated, problem)
    }

    /// Checks a message to an agent, and counts it towards the caller's quota.
    pub(crate) fn check_call(&self, who: &Who, target: Target<'_>, method: &str) -> Result<(), GridError> {
        match self.may_call(who, target, method) {
            Decision::Denied => Err(self.deny_call(who, target, method)),
            decision => self.count(who.name(), decision),
        }
    }

    /// Checks a request to the route of an HTTP method, and counts it towards a quota. Only a rule that names the route
    /// opens it, because its callers are usually anonymous. Each of their addresses has a quota of its own.
    pub(crate) fn check_route(
        &self,
        who: &Who,
        agent: &str,
        method: &str,
        is_open: bool,
    ) -> Result<(), GridError> {
        let route = route_of(method);
        let decision = match self.rules().names_method(who, agent, &route) {
            Decision::Denied if !is_open => {
                return Err(
                    self.deny(who, &format!("use this route, which needs a rule with --method '{route}'"))
                );
            }
            Decision::Denied | Decision::Allowed => {
                Decision::Limited { rule: ROUTES, per_second_max: ROUTE_PER_SECOND_DEFAULT }
            }
            limited @ Decision::Limited { .. } => limited,
        };
        self.count(who.name_or_address(), decision)
    }

    /// Counts one message towards the quota of a rule that has one.
    fn count(&self, caller: Arc<str>, decision: Decision) -> Result<(), GridError> {
        let Decision::Limited { rule, per_second_max } = decision else { return Ok(()) };
        let interval = Duration::from_secs(1) / per_second_max;
        let quota = self.quotas.get_with((rule, Arc::clone(&caller)), Arc::default);
        let taken = quota.lock().try_take(self.started.elapsed(), interval, QUOTA_SAVED_UP);
        taken.map_err(|wait| {
            self.metrics.refused(Reason::Overloaded);
            let text = format!("{caller} may send {per_second_max} messages per second, and has sent more");
            let wait_ms = u64::try_from(wait.as_millis()).unwrap_or(u64::MAX).max(1);
            GridError::new(Reason::Overloaded, text).retry_after_ms(wait_ms)
        })
    }

    /// Counts a request that only reads towards the quota for a method, unless the caller is an observer.
    pub(crate) fn count_read(&self, who: &Who, agent: &str, method: &str) -> Result<(), GridError> {
        if self.may_observe(who) {
            return Ok(());
        }
        self.count(who.name(), self.may_call(who, Target::Agent(agent), method))
    }

    /// Returns the number of messages per second that the caller may send to a method, if a rule limits it.
    pub(crate) fn per_second_max(&self, who: &Who, agent: &str, method: &str) -> Option<u32> {
        match self.may_call(who, Target::Agent(agent), method) {
            Decision::Limited { per_second_max, .. } => Some(per_second_max),
            Decision::Allowed | Decision::Denied => None,
        }
    }

    /// Checks whether the caller may still call the method of an open stream. Counts nothing towards a quota.
    pub(crate) fn check_stream(&self, who: &Who, agent: &str, method: &str) -> Result<(), GridError> {
        self.check_token(who)?;
        if self.may_call(who, Target::Agent(agent), method) == Decision::Denied {
            return Err(self.deny_call(who, Target::Agent(agent), method));
        }
        Ok(())
    }

    /// Checks whether the caller may send a message to all agents whose names start with `prefix`, and may still do so
    /// while the scatter runs. Counts nothing towards a quota.
    pub(crate) fn check_scatter(&self, who: &Who, prefix: &str, method: &str) -> Result<(), GridError> {
        self.check_token(who)?;
        let (rules, agents) = (self.rules(), Target::Prefix(prefix));
        if self.may_call(who, agents, method) == Decision::Denied {
            return Err(self.deny_call(who, agents, method));
        }
        // The results and the resume token name the agents.
        if !rules.may_list(who, agents) {
            return Err(
                self.deny(who, &format!("list these agents, which a scatter does (method {LIST_METHOD})"))
            );
        }
        Ok(())
    }

    /// Checks whether the caller may read the data of all agents whose names start with `prefix`. Conditions need that,
    /// because a series of them reveals any value. Counts nothing towards a quota.
    pub(crate) fn check_read_all(&self, who: &Who, prefix: &str) -> Result<(), GridError> {
        let rules = self.rules();
        let may_call =
            rules.may_call(who, Target::Prefix(prefix), Method::Public(ALL_METHODS)) != Decision::Denied;
        if may_call || rules.may_observe(who) {
            return Ok(());
        }
        Err(self.deny(who, "read the data of all these agents, which needs a rule without --method"))
    }

    /// Like [`Access::check_read_all`], and counts one message towards the quota of a caller who is no observer.
    pub(crate) fn check_find(&self, who: &Who, prefix: &str) -> Result<(), GridError> {
        self.check_read_all(who, prefix)?;
        if self.may_observe(who) { Ok(()) } else { self.check_call(who, Target::Prefix(prefix), ALL_METHODS) }
    }

    /// Checks whether the caller may know that an agent type exists.
    pub(crate) fn check_type(&self, who: &Who, agent_type: &str) -> Result<(), GridError> {
        if self.rules().may_know(who, agent_type) { Ok(()) } else { Err(self.deny(who, "call this agent")) }
    }

    /// Checks whether the caller may read the data of an agent.
    pub(crate) fn check_read(&self, who: &Who, agent: &str) -> Result<(), GridError> {
        if self.rules().may_read(who, agent) { Ok(()) } else { Err(self.deny(who, "read this agent's data")) }
    }

    /// Checks whether the caller may list agents of a type. An empty type means all types.
    pub(crate) fn check_any(&self, who: &Who, agent_type: &str) -> Result<(), GridError> {
        let start = if agent_type.is_empty() { String::new() } else { format!("{agent_type}/") };
        if self.rules().may_list_some(who, &start) { Ok(()) } else { Err(self.deny(who, "list agents")) }
    }

    /// Checks whether the caller may do anything at all.
    pub(crate) fn check_console(&self, who: &Who) -> Result<(), GridError> {
        if self.may_anything(who) { Ok(()) } else { Err(self.deny(who, "use the console")) }
    }

    pub(crate) fn check_observe(&self, who: &Who) -> Result<(), GridError> {
        if self.rules().may_observe(who) { Ok(()) } else { Err(self.deny(who, "observe the cluster")) }
    }

    /// Checks a request to the administration API or to server reflection. Requests that return only what the caller
    /// may know are checked when they are handled.
    pub(crate) fn check_service(&self, who: &Who, service: &str, method: &str) -> Result<(), GridError> {
        let needed = if service.starts_with("afdg.admin.") {
            Permission::of(service, method)
        } else if service.starts_with("grpc.reflection.") {
            Permission::Observe
        } else {
            return Ok(());
        };
        match needed {
            Permission::Filtered | Permission::Deploy => Ok(()),
            Permission::Observe => self.check_observe(who),
            Permission::Administer => self.check_administer(who),
        }
    }

    pub(crate) fn check_administer(&self, who: &Who) -> Result<(), GridError> {
        if self.rules().may_administer(who) { Ok(()) } else { Err(self.deny(who, "administer the cluster")) }
    }

    pub(crate) fn check_deploy(&self, who: &Who, app: &str) -> Result<(), GridError> {
        if self.rules().may_deploy(who, app) { Ok(()) } else { Err(self.deny(who, "deploy this app")) }
    }

    /// Returns `true` if the caller may see the app's releases and logs.
    pub(crate) fn may_know_app(&self, who: &Who, app: &str) -> bool {
        self.may_observe(who) || self.rules().may_deploy(who, app)
    }

    pub(crate) fn check_know_app(&self, who: &Who, app: &str) -> Result<(), GridError> {
        if self.may_know_app(who, app) {
            Ok(())
        } else {
            Err(self.deny(who, "observe the cluster or deploy this app"))
        }
    }

    pub(crate) fn check_topic(&self, who: &Who, topic: &str, usage: TopicUse) -> Result<(), GridError> {
        match usage {
            _ if self.rules().may_use_topic(who, topic, usage) => Ok(()),
            TopicUse::Publish => Err(self.deny(who, "publish to this topic")),
            TopicUse::Read => Err(self.deny(who, "read this topic")),
        }
    }

    /// Returns `true` if the caller may publish to the topic or read it.
    pub(crate) fn may_know_topic(&self, who: &Who, topic: &str) -> bool {
        let rules = self.rules();
        [TopicUse::Publish, TopicUse::Read].into_iter().any(|usage| rules.may_use_topic(who, topic, usage))
    }

    pub(crate) fn check_group(&self, who: &Who, group: &str) -> Result<(), GridError> {
        if self.may_use_group(who, group) { Ok(()) } else { Err(self.deny(who, "use this consumer group")) }
    }

    pub(crate) fn may_use_group(&self, who: &Who, group: &str) -> bool {
        self.rules().may_use_group(who, group)
    }

    /// Returns `true` if the caller may know the agent.
    pub(crate) fn may_see(&self, who: &Who, agent: &str) -> bool {
        self.rules().may_list(who, Target::Agent(agent))
    }

    /// Checks whether the caller may get the result of an earlier message. An empty method means any.
    pub(crate) fn check_attach(
        &self,
        who: &Who,
        agent: &str,
        method: &str,
        is_by_key: bool,
    ) -> Result<(), GridError> {
        let target = Target::Agent(agent);
        if method.is_empty() {
            self.check_read(who, agent)?;
            // The ids of records and of HTTP requests belong to no caller, so a key can name them.
            let is_restricted = || rules::has_restricted_methods(&self.router.routes(), target.agent_type());
            if is_by_key && !self.may_observe(who) && is_restricted() {
                return Err(
                    self.deny(who, &format!("attach to each method of {agent}; name the message's method"))
                );
            }
            return Ok(());
        }
        if self.may_call(who, target, method) == Decision::Denied && !self.may_observe(who) {
            return Err(self.deny_call(who, target, method));
        }
        Ok(())
    }

    pub(crate) fn may_complete(&self, who: &Who, agent: &str) -> bool {
        self.may_call(who, Target::Agent(agent), COMPLETE_METHOD) != Decision::Denied
    }

    pub(crate) fn may_know(&self, who: &Who, agent_type: &str) -> bool {
        self.rules().may_know(who, agent_type)
    }

    pub(crate) fn may_anything(&self, who: &Who) -> bool {
        self.rules().may_anything(who)
    }

    pub(crate) fn may_observe(&self, who: &Who) -> bool {
        self.rules().may_observe(who)
    }

    /// Returns the error of a denied request. It does not say whether the agent, the type or the method exists.
    fn deny(&self, who: &Who, what: &str) -> GridError {
        self.log_refusal(who, what);
        let (reason, advice) = match who.identity().is_none() && !self.tokens.are_off() {
            true => (Reason::NotAuthenticated, "; the request has no token"),
            false => (Reason::AccessDenied, ""),
        };
        let advice = match self.rules().is_empty() {
            true => "; the grid has no rules, so name an administrator in the catalog's setting 'add_admin'",
            false => advice,
        };
        self.metrics.refused(reason);
        GridError::new(reason, format!("you are '{who}', and no access rule allows you to {what}{advice}"))
    }

    fn log_refusal(&self, who: &Who, what: &str) {
        if self.refusals.may_log() {
            tracing::warn!(%who, address = who.address().map(tracing::field::display), what, "a request was refused");
        }
    }
}
