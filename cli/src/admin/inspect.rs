//! `afdg agent describe` and `afdg agent inspect`: one agent's activity and entities.

use super::{
    activity, check_names, gaps::is_unknown_type, listing::limit_of, message::shell_word, node_names,
};
use crate::{
    arguments::{EndpointArgs, Format, OutputArgs},
    client::{Client, response_of_read},
    failure::{Usage, tell_prose},
    output::{Output, Table, counted, grouped, utc},
};
use afdg_proto::pb::admin::{InspectAgentRequest, InspectAgentResponse};
use afdg_types::{AgentRef, limits::INSPECT_ITEMS_MAX};
use anyhow::Context;
use clap::Args;
use serde_json::{Value, json};

pub const DESCRIBE_HELP: &str = "Examples:
  afdg agent describe bank.v1.Account/alice
  afdg agent describe shop.v1.Shop/main --prefix order/ --limit 0

Entities with shorter keys come first.";

pub const INSPECT_HELP: &str = "Examples:
  afdg agent inspect bank.v1.Account/alice
  afdg agent inspect shop.v1.Shop/main --limit 20 --after order/99

Entities with shorter keys come first. \
'afdg topic read TYPE/KEY --entity KEY' prints all items of an entity.";

/// The grid counts at most this many accepted sends of an agent.
const SENDS_COUNTED_MAX: u32 = 1_000;
/// Maximum number of entities of one page.
const PAGE_SIZE_MAX: usize = INSPECT_ITEMS_MAX as usize;

#[derive(Args, Debug)]
pub struct InspectArgs {
    /// Agent type and key, such as bank.v1.Account/alice
    #[arg(value_name = "TYPE/KEY")]
    agent: String,
    /// Maximum number of entities, and of open promises; 0 lists all
    #[arg(long, default_value_t = 1_000)]
    limit: usize,
    /// Only entities whose keys start with this text
    #[arg(long, value_name = "TEXT", default_value = "", hide_default_value = true)]
    prefix: String,
    /// Continue a listing after the entity with this key
    #[arg(long, value_name = "KEY", default_value = "", hide_default_value = true)]
    after: String,
    /// Maximum number of waiting messages and of failing sends, up to 1000
    #[arg(long, value_name = "NUMBER", default_value_t = 10, value_parser = clap::value_parser!(u32).range(1..=i64::from(INSPECT_ITEMS_MAX)))]
    messages: u32,
    #[command(flatten)]
    endpoint: EndpointArgs,
    #[command(flatten)]
    output: OutputArgs,
}

/// An agent with the entities and promises of several pages.
struct Inspection {
    agent: InspectAgentResponse,
    more_entities: bool,
    more_promises: bool,
}

/// Prints an agent. With `items_max`, also prints that many items of each entity.
pub async fn run(args: InspectArgs, items_max: Option<u32>, output: &mut Output) -> anyhow::Result<()> {
    let found = fetch(&args, items_max).await?;
    if args.output.output == Format::Json {
        let mut json = as_json(&found.agent, items_max.is_some())?;
        json["more_entities"] = found.more_entities.into();
        json["more_promises"] = found.more_promises.into();
        output.json(&json)?;
        found.omissions().into_iter().for_each(tell_prose);
        return Ok(());
    }
    describe(&found.agent, !args.prefix.is_empty() || !args.after.is_empty(), output)?;
    if items_max.is_some() {
        print_items(&found.agent, output)?;
    }
    for omission in found.omissions() {
        output.line("")?;
        output.prose(omission)?;
    }
    Ok(())
}

async fn fetch(args: &InspectArgs, items_max: Option<u32>) -> anyhow::Result<Inspection> {
    let agent: AgentRef = args.agent.parse().map_err(|error| Usage(format!("{error}")))?;
    let client = Client::connect(&args.endpoint).await?;
    let limit = limit_of(args.limit);
    let page_size = |listed: usize| (limit - listed).min(PAGE_SIZE_MAX) as u32;
    let first = InspectAgentRequest {
        agent: agent.to_string(),
        items_max: items_max.unwrap_or_default(),
        without_items: items_max.is_none(),
        page_token: args.after.clone(),
        page_size: page_size(0),
        entity_prefix: args.prefix.clone(),
        promises_token: String::new(),
        messages_max: args.messages,
    };
    let mut found = fetch_page(&client, first.clone()).await?;
    let later = InspectAgentRequest { messages_max: 1, ..first };
    while found.entities.len() < limit && !found.next_page_token.is_empty() {
        let page_token = found.next_page_token;
        let page_size = page_size(found.entities.len());
        let page =
            fetch_page(&client, InspectAgentRequest { page_token, page_size, ..later.clone() }).await?;
        found.entities.extend(page.entities);
        found.next_page_token = page.next_page_token;
    }
    let later = InspectAgentRequest { page_size: 1, without_items: true, ..later };
    while found.promises.len() <= limit && !found.next_promises_token.is_empty() {
        let promises_token = found.next_promises_token;
        let page = fetch_page(&client, InspectAgentRequest { promises_token, ..later.clone() }).await?;
        found.promises.extend(page.promises);
        found.next_promises_token = page.next_promises_token;
    }
    Ok(Inspection::first(found, limit))
}

async fn fetch_page(client: &Client, request: InspectAgentRequest) -> anyhow::Result<InspectAgentResponse> {
    let agent = request.agent.clone();
    let found = client.agents().inspect_agent(request).await;
    if found.as_ref().is_err_and(is_unknown_type) {
        check_names(client, &agent, "", "").await?;
    }
    response_of_read(found, client, format_args!("inspect {agent}"))
}

impl Inspection {
    /// Keeps the first `limit` entities and promises.
    fn first(mut agent: InspectAgentResponse, limit: usize) -> Self {
        let more_entities = agent.entities.len() > limit || !agent.next_page_token.is_empty();
        let more_promises = agent.promises.len() > limit;
        agent.entities.truncate(limit);
        agent.promises.truncate(limit);
        Self { agent, more_entities, more_promises }
    }

    /// Returns a sentence for each list that is incomplete.
    fn omissions(&self) -> Vec<String> {
        let Self { agent, more_entities, more_promises } = self;
        let [entities, promises] =
            [agent.entities.len(), agent.promises.len()].map(|count| grouped(count as u64));
        let entities = format!(
            "only the first {entities} entities are shown, and there are more; use --limit 0 to list all, or --after KEY to continue"
        );
        let promises =
            format!("only the first {promises} open promises are shown; use --limit 0 to list all");
        let failing = "more sends fail than are shown; raise --messages".to_owned();
        let unchecked = format!(
            "only the first {} accepted sends were checked for failures",
            grouped(agent.sends.into())
        );
        let all = [
            (*more_entities, entities),
            (*more_promises, promises),
            (agent.more_failing, failing),
            (agent.sends >= SENDS_COUNTED_MAX, unchecked),
        ];
        all.into_iter().filter_map(|(applies, text)| applies.then_some(text)).collect()
    }
}

fn describe(found: &InspectAgentResponse, is_filtered: bool, output: &mut Output) -> anyhow::Result<()> {
    let mut fields = Table::fields();
    fields.field("agent", &found.agent).field("slot", found.slot).field("region", found.region);
    match found.leader_name.as_str() {
        "" => fields.field("leader", node_names::label(&[], found.leader)),
        name => fields.field("leader", name),
    };
    fields.field("activity", activity_shown(found));
    activity::add_fields(found, &mut fields);
    fields.field("accepted sends", sends_shown(found));
    if found.turn.is_some() || found.waiting > 0 || found.sends > 0 {
        fields.field("unfinished", format_args!("afdg message list --agent {}", shell_word(&found.agent)));
    }
    fields.field("schedules", schedules_shown(found));
    output.table(&fields)?;
    activity::print_waits(found, output)?;
    output.section(&activity::failing_table(&found.failing))?;
    activity::print_promises(found, output)?;
    output.line("")?;
    if found.entities.is_empty() {
        output.line(if is_filtered { "no entity matches" } else { "the agent has no data" })?;
        return Ok(());
    }
    let table = Table::of(&found.entities)
        .column("ENTITY", |entity| &entity.key)
        .column("#ITEMS", |entity| grouped(entity.length))
        .build();
    Ok(output.table(&table)?)
}

/// The grid calls an agent idle whenever it has no turn, even if its handlers wait for promises.
fn activity_shown(found: &InspectAgentResponse) -> String {
    let suspended = counted(found.suspended.into(), "suspended message");
    match found.activity.as_str() {
        activity if found.suspended == 0 => activity.to_owned(),
        "idle" => format!("waiting, with {suspended}"),
        activity => format!("{activity}, with {suspended}"),
    }
}

fn schedules_shown(found: &InspectAgentResponse) -> String {
    match found.schedules {
        0 => "none".to_owned(),
        count => format!("{}; see 'afdg schedule list --agent {}'", grouped(count.into()), found.agent),
    }
}

fn sends_shown(found: &InspectAgentResponse) -> String {
    let count = grouped(found.sends.into());
    let count = if found.sends < SENDS_COUNTED_MAX { count } else { format!("at least {count}") };
    match (found.sends, found.next_due_ms) {
        (0, _) => "none".to_owned(),
        (_, 0) => count,
        (_, due_ms) => format!("{count}, the next due at {}", utc(due_ms)),
    }
}

fn print_items(found: &InspectAgentResponse, output: &mut Output) -> anyhow::Result<()> {
    let mut is_cut = false;
    for entity in &found.entities {
        let items = items(&entity.items_json)?;
        output.line(format_args!("\n{}", crate::output::plain(&entity.key)))?;
        for (place, item) in items.iter().enumerate() {
            output.line(format_args!("  {place}: {item}"))?;
        }
        let more = entity.length.saturating_sub(items.len() as u64);
        if more > 0 {
            output.line(format_args!("  and {} more; see --items", grouped(more)))?;
            is_cut = true;
        }
    }
    if is_cut {
        output.line("\n'afdg topic read TYPE/KEY --entity KEY' prints all items of an entity")?;
    }
    Ok(())
}

fn items(json: &str) -> anyhow::Result<Vec<Value>> {
    serde_json::from_str(json).context("the grid returned items that are not a JSON array")
}

fn as_json(found: &InspectAgentResponse, with_items: bool) -> anyhow::Result<Value> {
    let mut entities = Vec::new();
    for entity in &found.entities {
        let mut shown = json!({"key": entity.key, "length": entity.length});
        if with_items {
            shown["items"] = items(&entity.items_json)?.into();
        }
        entities.push(shown);
    }
    Ok(json!({
        "agent": found.agent, "slot": found.slot, "region": found.region,
        "leader": (found.leader != 0).then_some(found.leader), "activity": found.activity,
        "leader_name": (!found.leader_name.is_empty()).then_some(&found.leader_name),
        "turn": found.turn.as_ref().map(activity::turn_as_json),
        "waiting": found.waiting, "held": found.held, "suspended": found.suspended,
        "next": found.next.iter().map(activity::queued_as_json).collect::<Vec<_>>(), "sends": found.sends,
        "promises": found.promises.iter().map(activity::promise_as_json).collect::<Vec<_>>(),
        "failing": found.failing.iter().map(activity::failing_as_json).collect::<Vec<_>>(),
        "more_failing": found.more_failing,
        "next_due_ms": (found.next_due_ms != 0).then_some(found.next_due_ms), "schedules": found.schedules, "entities": entities,
    }))
}

#[cfg(test)]
mod tests {
    use super::*;
    use afdg_proto::pb::admin::InspectedEntity;

    #[test]
    fn only_entities_beyond_the_limit_are_reported_as_omitted() {
        let told = |count, limit| {
            let entities = vec![InspectedEntity::default(); count];
            let agent = InspectAgentResponse { entities, ..Default::default() };
            Inspection::first(agent, limit).omissions().concat()
        };
        assert_eq!(told(1_000, 1_000), "");
        assert!(told(999, 5).contains("first 5 entities"));
    }
}
