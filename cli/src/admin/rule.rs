//! `afdg rule`: access rules.

use super::{listing::Listing, rule_file};
use crate::{
    arguments::{ActorArgs, EndpointArgs, Format, ListArgs, OutputArgs},
    call::fetch_types,
    client::{Client, response_of_change, response_of_read},
    failure::usage,
    output::{Output, Table, or_dash},
};
use afdg_declarations::Declarations;
use afdg_proto::{
    pb::admin::{
        ChangeRulesRequest, ListRulesRequest, ListRulesResponse, Rule, change_rules_request::Change,
        rule::Permission,
    },
    rules::{rule_from_wire, rules_from_wire},
};
use afdg_runtime::process;
use afdg_types::{
    AgentRef,
    access::{
        Access, AccessRule, AccessRules, Claims, Method, Principal, SUBJECT, Target, has_placeholder,
        is_open_until_upgrade,
    },
    http::is_route,
};
use clap::{Args, Subcommand, ValueEnum};
use serde::Deserialize;
use serde_json::json;
use std::{num::NonZero, time::Duration};

/// Short, because `afdg status` also has to work on an impaired grid.
const OPENNESS_TIME_MAX: Duration = Duration::from_secs(2);

const LISTING: Listing<Rule> =
    Listing::array(&table, &as_json).when_empty("There are no rules: everyone may do everything.");

#[derive(Args, Debug)]
#[command(after_help = "Callers may only do what a rule allows. A change that would leave you without
'admin' is refused. A grid that serves only plain loopback is open until its
first rule, and the rule \"'*' admin\" opens any grid to everyone.

A caller is 'cert:NAME' with a client certificate, 'token:NAME' or 'jwt:SUBJECT'
with a token, and 'anonymous' otherwise. 'afdg rule list' shows who you are.
In a key, {subject} stands for the caller's NAME or SUBJECT, and {claim.org}
for its token's claim 'org'. A rule for 'claim:role=editor' applies to tokens
with that claim. Claims must be listed in the extensions' 'jwt.claims'.

Examples:
  afdg rule add cert:alice admin --reason 'a second administrator'
  afdg rule add 'cert:acme-*' call 'bank.v1.Account/acme-*' --reason 'tenant'
  afdg rule add 'jwt:*' call 'bank.v1.Account/{subject}' --reason 'their own'
  afdg rule add claim:role=editor call 'docs.v1.Page/{claim.org}/*' \\
    --reason 'editors of an organization'
  afdg rule add anonymous call shop.v1.Payments/acme --method '$http:Stripe' \\
    --reason 'a webhook'
  afdg rule add token:report call 'bank.v1.Account/*' --method GetBalance \\
    --per-second 100 --reason 'nightly report'
  afdg rule add token:billing read 'orders*' --reason 'reads these topics'
  afdg rule add token:billing join billing --reason 'as this consumer group'
  afdg rule add token:ci deploy shop --reason 'deploys this app'
  afdg rule test cert:acme-app bank.v1.Account/acme-1 Deposit")]
pub struct RuleArgs {
    #[command(subcommand)]
    command: RuleCommand,
}

#[derive(Subcommand, Debug)]
enum RuleCommand {
    /// List the access rules, and show who you are
    List(ListArgs),
    /// Add a rule, which allows some callers something
    Add(AddArgs),
    /// Replace all rules by those of a file
    Apply(rule_file::ApplyArgs),
    /// Remove a rule
    Remove {
        /// Number of the rule
        number: u64,
        #[command(flatten)]
        actor: ActorArgs,
        #[command(flatten)]
        endpoint: EndpointArgs,
        #[command(flatten)]
        output: OutputArgs,
    },
    /// Tell whether the rules allow a call. The exit code is 1 if they don't
    Test {
        /// Identity of the caller, such as cert:alice
        who: String,
        /// Agent as TYPE/KEY
        agent: AgentRef,
        /// Method of the agent's type
        method: String,
        /// A claim of the caller's token; can be repeated
        #[arg(long = "claim", value_name = "NAME=VALUE", value_parser = parse_claim)]
        claims: Vec<(String, String)>,
        #[command(flatten)]
        endpoint: EndpointArgs,
        #[command(flatten)]
        output: OutputArgs,
    },
}

#[derive(Args, Debug)]
struct AddArgs {
    #[command(flatten)]
    rule: Draft,
    #[command(flatten)]
    actor: ActorArgs,
    #[command(flatten)]
    endpoint: EndpointArgs,
    #[command(flatten)]
    output: OutputArgs,
}

// A rule as the user has written it. Not a doc comment, which clap would show as the command's description.
#[derive(Args, Debug)]
pub(super) struct Draft {
    /// Identity of the callers; a final '*' stands for any text
    pub who: String,
    /// Permission that the rule grants
    #[arg(value_enum)]
    pub allow: Allow,
    /// The agents as TYPE/KEY, or the topics, consumer groups or apps; a final '*' stands for any text
    #[arg(required_if_eq_any(["call", "publish", "read", "join", "deploy"].map(|word| ("allow", word))), default_value = "", hide_default_value = true)]
    pub names: String,
    /// With 'call': a method that the callers may use; can be repeated. '$list' allows listings and scatters, '$complete' completes promises, and '$http:METHOD' opens an HTTP method's route [default: '$list' and all methods but internal, subscribing and HTTP methods]
    #[arg(long = "method", value_name = "METHOD")]
    pub methods: Vec<String>,
    /// With 'call': messages per second, for each caller and extension [default: unlimited]
    #[arg(long, value_name = "NUMBER", value_parser = clap::value_parser!(u32).range(1..))]
    pub per_second: Option<u32>,
}

impl Draft {
    pub fn into_wire(self) -> anyhow::Result<Rule> {
        let allows = match self.allow {
            Allow::Admin => Permission::Administer,
            Allow::Observe => Permission::Observe,
            Allow::Call => Permission::Call,
            Allow::Publish => Permission::Publish,
            Allow::Read => Permission::Read,
            Allow::Join => Permission::Join,
            Allow::Deploy => Permission::Deploy,
        };
        let is_call = allows == Permission::Call;
        if matches!(self.allow, Allow::Admin | Allow::Observe) && !self.names.is_empty() {
            return usage(format!("'{}' applies to the whole cluster, and takes no names", word(allows)));
        }
        if !is_call && (!self.methods.is_empty() || self.per_second.is_some()) {
            return usage("--method and --per-second belong to 'call'");
        }
        let (agents, names) = if is_call { (self.names, String::new()) } else { (String::new(), self.names) };
        let rule = Rule {
            number: 0,
            has_subject: has_placeholder(&agents),
            who: self.who,
            allows: allows.into(),
            agents,
            names,
            methods: self.methods,
            per_second_max: self.per_second.unwrap_or(0),
        };
        if let Err(error) = rule_from_wire(rule.clone())?.check_new() {
            return usage(error.to_string());
        }
        // The catalog accepts such a rule, because backups contain some.
        if rule.agents.contains(SUBJECT) && !rule.who.contains(':') {
            let who = &rule.who;
            return usage(format!(
                "'{who}' would give jwt:ann the agents of cert:ann; name one kind, as in 'jwt:*'"
            ));
        }
        Ok(rule)
    }
}

#[derive(ValueEnum, Deserialize, Clone, Copy, Debug, PartialEq, Eq)]
#[serde(rename_all = "lowercase")]
pub(super) enum Allow {
    /// Everything
    Admin,
    /// Read the state of the cluster, all agents and all topics
    Observe,
    /// Call agents, send them messages, and read their data
    Call,
    /// Publish to topics
    Publish,
    /// Read topics
    Read,
    /// Join consumer groups, and read and commit their positions
    Join,
    /// Deploy and roll back apps, and read their logs
    Deploy,
}

pub async fn run(args: RuleArgs, output: &mut Output) -> anyhow::Result<u8> {
    match args.command {
        RuleCommand::List(ListArgs { endpoint, output: format }) => {
            let client = Client::connect(&endpoint).await?;
            let listed = list(&client).await?;
            let listing =
                if listed.partial { LISTING.when_empty("No rule allows you anything.") } else { LISTING };
            listing.print(listed.rules, format.output, output)?;
            if format.output == Format::Table {
                let partial = if listed.partial { " These are only the rules for you." } else { "" };
                output.line(format_args!("You are '{}'.{partial}", listed.identity))?;
            }
        }
        RuleCommand::Add(args) => {
            let rule = args.rule.into_wire()?;
            change(Change::Add(rule), args.actor, &args.endpoint, args.output, output).await?;
        }
        RuleCommand::Apply(args) => rule_file::run(args, output).await?,
        RuleCommand::Remove { number, actor, endpoint, output: format } => {
            change(Change::Remove(number), actor, &endpoint, format, output).await?;
        }
        RuleCommand::Test { who, agent, method, claims: given, endpoint, output: format } => {
            let client = Client::connect(&endpoint).await?;
            let listed = list(&client).await?;
            if listed.partial && who != listed.identity {
                anyhow::bail!("you are '{}', and may only see the rules for yourself", listed.identity);
            }
            let is_open = listed.rules.is_empty() && !listed.partial;
            let rules = match is_open {
                true => AccessRules::from_iter([(1, AccessRule::open())]),
                false => rules_from_wire(listed.rules),
            };
            let types = fetch_types(&client).await?;
            let described = types.all().iter().find(|known| known.name == agent.agent_type());
            let restricted =
                described.map(|known| Declarations::restricted_methods(&known.name, &known.descriptors));
            let needed = Method::of(&method, &restricted.unwrap_or_default());
            let mut claims = Claims::new();
            given.into_iter().for_each(|(name, value)| claims.entry(name).or_default().push(value));
            let caller = Principal { claims: &claims, ..Principal::from(&who) };
            let access = match is_route(&method) {
                true => rules.names_method(caller, agent.as_str(), &method),
                false => rules.may_call(caller, Target::Agent(agent.as_str()), needed),
            };
            let text = match access {
                Access::Denied if matches!(needed, Method::Restricted(_)) => {
                    format!("denied: no rule for {who} and {agent} has --method '{method}'")
                }
                Access::Denied => format!("denied: no rule allows {who} to call {method} of {agent}"),
                Access::Allowed if is_open => "allowed: there are no rules".to_owned(),
                Access::Allowed => "allowed".to_owned(),
                Access::Limited { rule, per_second_max } => {
                    format!("allowed {per_second_max} times per second, by rule {rule}")
                }
            };
            let is_allowed = access != Access::Denied;
            match format.output {
                Format::Json => output.json(&json!({ "allowed": is_allowed, "message": text }))?,
                Format::Table => output.line(text)?,
            }
            return Ok(if is_allowed { process::EXIT_OK } else { process::EXIT_FAILED });
        }
    }
    Ok(process::EXIT_OK)
}

fn parse_claim(text: &str) -> Result<(String, String), &'static str> {
    let (name, value) = text.split_once('=').ok_or("write NAME=VALUE, as in org=acme")?;
    Ok((name.to_owned(), value.to_owned()))
}

pub(super) async fn list(client: &Client) -> anyhow::Result<ListRulesResponse> {
    let listed = client.cluster().list_rules(ListRulesRequest {}).await;
    response_of_read(listed, client, "list the access rules")
}

/// Says why callers without credentials can administer the grid or read all its data. `None` if they can't, if only
/// programs on the grid's machine can, or if the rules can't be read in time.
pub async fn openness(client: &Client, format_version: u32) -> Option<String> {
    let listed = tokio::time::timeout(OPENNESS_TIME_MAX, list(client)).await.ok()?.ok()?;
    if listed.rules.is_empty() && is_open_until_upgrade(format_version) {
        return Some("open to everyone, because there are no rules".to_owned());
    }
    let rules = rules_from_wire(listed.rules);
    let open = rules.iter().filter(|(_, rule)| rule.opens_grid());
    let open: Vec<_> = open.map(|(number, rule)| format!("rule {number} ({rule})")).collect();
    (!open.is_empty()).then(|| format!("open to everyone by {}", open.join(" and ")))
}

async fn change(
    change: Change,
    actor: ActorArgs,
    endpoint: &EndpointArgs,
    format: OutputArgs,
    output: &mut Output,
) -> anyhow::Result<()> {
    let (actor, reason) = actor.checked()?;
    let rules = send(&Client::connect(endpoint).await?, change, actor, reason).await?;
    LISTING.print(rules, format.output, output).map(drop)
}

/// Returns the rules after the change.
pub(super) async fn send(
    client: &Client,
    change: Change,
    actor: String,
    reason: String,
) -> anyhow::Result<Vec<Rule>> {
    let request = ChangeRulesRequest { change: Some(change), actor, reason, identity: String::new() };
    let changed = client.cluster().change_rules(request).await;
    Ok(response_of_change(changed, client, "change the access rules")?.rules)
}

fn table(rules: &[Rule]) -> Table {
    Table::of(rules)
        .column("#RULE", |rule| rule.number)
        .column("WHO", |rule| &rule.who)
        .column("MAY", |rule| word(rule.allows()))
        .column("NAMES", |rule| {
            or_dash([&rule.agents, &rule.names].into_iter().find(|names| !names.is_empty()))
        })
        .column("METHODS", |rule| match rule.allows() {
            Permission::Call if rule.methods.is_empty() => "public".to_owned(),
            Permission::Call => rule.methods.join(", "),
            _ => "-".to_owned(),
        })
        .column("#PER SECOND", |rule| or_dash(NonZero::new(rule.per_second_max)))
        .build()
}

fn word(permission: Permission) -> &'static str {
    match permission {
        Permission::Administer => "admin",
        Permission::Observe => "observe",
        Permission::Call => "call",
        Permission::Publish => "publish",
        Permission::Read => "read",
        Permission::Join => "join",
        Permission::Deploy => "deploy",
        Permission::Unspecified => "unknown",
    }
}

fn as_json(rule: &Rule) -> serde_json::Value {
    json!({
        "rule": rule.number, "who": rule.who, "may": word(rule.allows()), "agents": rule.agents,
        "names": rule.names, "methods": rule.methods, "per_second_max": rule.per_second_max,
    })
}
