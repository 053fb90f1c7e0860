//! `afdg type pause|resume` and `afdg agent pause|resume`, and the output about pauses and quarantined requests.

use super::check_names;
use crate::{
    arguments::{ActorArgs, EndpointArgs},
    client::{Client, response_of_change},
    failure::Usage,
    output::{Output, Table, utc},
};
use afdg_proto::{
    holds::{scope_from_wire, scope_to_wire},
    pb::admin::{
        ChangePauseRequest, ChangePauseResponse, GetStatusResponse, HandledMessage, Pause, Quarantine,
    },
};
use afdg_runtime::process;
use afdg_types::{AgentRef, Reason, holds::Scope};
use clap::Args;
use serde_json::{Value, json};
use tonic::Code;

/// Pauses, and quarantined requests, that `afdg status` shows as text.
const SHOWN_MAX: usize = 5;

pub const PAUSE_HELP: &str = "Running turns finish. New calls fail with PAUSED, and sends wait. Works while regions have no \
leader, and lasts through restarts. 'afdg status' shows all pauses.";

#[derive(Args, Debug)]
pub struct TypeScope {
    /// Name of the agent type, such as bank.v1.Account
    #[arg(value_name = "TYPE")]
    name: String,
    /// Only this method
    #[arg(long)]
    method: Option<String>,
}

#[derive(Args, Debug)]
pub struct AgentScope {
    /// Agent type and key, such as bank.v1.Account/alice
    #[arg(value_name = "TYPE/KEY")]
    agent: String,
}

pub trait ScopeArgs: Args {
    fn scope(self) -> anyhow::Result<Scope>;
}

impl ScopeArgs for TypeScope {
    fn scope(self) -> anyhow::Result<Scope> {
        match self.method {
            // On the wire, an empty method means all of them.
            Some(method) if method.is_empty() => Err(Usage("--method is empty".to_owned()).into()),
            Some(method) => Ok(Scope::Method { agent_type: self.name, method }),
            None => Ok(Scope::Type(self.name)),
        }
    }
}

impl ScopeArgs for AgentScope {
    fn scope(self) -> anyhow::Result<Scope> {
        let agent = self.agent.parse::<AgentRef>().map_err(|error| Usage(error.to_string()))?;
        Ok(Scope::Agent(agent))
    }
}

#[derive(Args, Debug)]
pub struct PauseArgs<S: ScopeArgs> {
    #[command(flatten)]
    scope: S,
    #[command(flatten)]
    actor: ActorArgs,
    #[command(flatten)]
    endpoint: EndpointArgs,
}

#[derive(Args, Debug)]
pub struct ResumeArgs<S: ScopeArgs> {
    #[command(flatten)]
    scope: S,
    /// Also let requests run again that have crashed a node
    #[arg(long)]
    forget_crashes: bool,
    #[command(flatten)]
    actor: ActorArgs,
    #[command(flatten)]
    endpoint: EndpointArgs,
}

pub async fn pause(args: PauseArgs<impl ScopeArgs>, output: &mut Output) -> anyhow::Result<u8> {
    let scope = args.scope.scope()?;
    let request = ChangePauseRequest { paused: true, ..ChangePauseRequest::default() };
    change(&scope, request, args.actor, &args.endpoint).await?;
    output.prose(format_args!("{scope} is paused: calls are refused, and sends wait"))?;
    Ok(process::EXIT_OK)
}

pub async fn resume(args: ResumeArgs<impl ScopeArgs>, output: &mut Output) -> anyhow::Result<u8> {
    let scope = args.scope.scope()?;
    let request = ChangePauseRequest { forget_crashes: args.forget_crashes, ..ChangePauseRequest::default() };
    let left = change(&scope, request, args.actor, &args.endpoint).await?;
    output.prose(format_args!("{scope} is resumed"))?;
    for pause in left.pauses.iter().take(SHOWN_MAX) {
        output.prose(format_args!("still paused: {}", describe(pause)))?;
    }
    if left.pauses.len() > SHOWN_MAX {
        let more = left.pauses.len() - SHOWN_MAX;
        output.prose(format_args!("still paused: {more} more; 'afdg status -o json' lists all"))?;
    }
    if !left.quarantines.is_empty() {
        let count = left.quarantines.len();
        output
            .prose(format_args!("requests that stay quarantined: {count}; --forget-crashes releases them"))?;
    }
    Ok(process::EXIT_OK)
}

async fn change(
    scope: &Scope,
    request: ChangePauseRequest,
    actor: ActorArgs,
    endpoint: &EndpointArgs,
) -> anyhow::Result<ChangePauseResponse> {
    let (actor, reason) = actor.checked()?;
    let action = format!("{} {scope}", if request.paused { "pause" } else { "resume" });
    let request = ChangePauseRequest { scope: Some(scope_to_wire(scope)), actor, reason, ..request };
    let client = Client::connect(endpoint).await?;
    let changed = client.cluster().change_pause(request).await;
    if changed.as_ref().is_err_and(|status| matches!(status.code(), Code::NotFound | Code::InvalidArgument)) {
        // Suggests similar names.
        let method = if let Scope::Method { method, .. } = scope { method.as_str() } else { "" };
        check_names(&client, "", scope.agent_type(), method).await?;
    }
    response_of_change(changed, &client, action)
}

/// Adds the latest pauses and quarantined requests to the grid's status.
pub fn add_fields(status: &GetStatusResponse, fields: &mut Table) {
    let quarantines = status
        .quarantines
        .iter()
        .map(|found| format!("{} of {}: {}", found.method, found.agent, found.cause));
    let lists: [(_, Vec<String>); 2] =
        [("paused", status.pauses.iter().map(describe).collect()), ("quarantined", quarantines.collect())];
    for (name, lines) in lists {
        for line in lines.iter().rev().take(SHOWN_MAX) {
            fields.field(name, line);
        }
        if lines.len() > SHOWN_MAX {
            fields.field(name, format!("{} more; -o json lists all", lines.len() - SHOWN_MAX));
        }
    }
}

fn describe(pause: &Pause) -> String {
    let scope = scope_from_wire(pause.scope.clone().unwrap_or_default());
    let scope = scope.map_or_else(|error| error.message, |scope| scope.to_string());
    format!("{scope}, by {} at {}: {}", pause.actor, utc(pause.since_ms), pause.reason)
}

pub fn pause_as_json(pause: &Pause) -> Value {
    let scope = pause.scope.clone().unwrap_or_default();
    let given = |text: String| (!text.is_empty()).then_some(text);
    json!({
        "type": scope.r#type, "method": given(scope.method), "key": given(scope.key),
        "actor": pause.actor, "reason": pause.reason, "since_ms": pause.since_ms,
    })
}

pub fn quarantine_as_json(
    Quarantine { agent, method, message_id, node, cause, at_ms }: &Quarantine,
) -> Value {
    json!({"agent": agent, "method": method, "message_id": message_id, "node": node, "cause": cause, "at_ms": at_ms})
}

/// Describes the crash as an error of its message.
pub fn as_error(Quarantine { agent, method, message_id, node, cause, at_ms }: Quarantine) -> HandledMessage {
    let reason = Reason::HandlerCrashed.to_string();
    let error = format!("message {message_id} has crashed {node}: {cause}");
    HandledMessage { agent, method, message_id, at_ms, reason, error, ..HandledMessage::default() }
}
