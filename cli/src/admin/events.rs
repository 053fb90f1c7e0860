//! `afdg agent events`: the events of an event-sourced agent.

use super::listing::{limit_of, only_first};
use crate::{
    arguments::{self, EndpointArgs, Format, OutputArgs, Start},
    call::{fetch_types, message_to_json},
    client::{Client, response_of_read},
    failure::{Usage, tell},
    output::{Output, plain, utc},
};
use afdg_agent::events::{EVENTS_ENTITY, StoredEvent};
use afdg_proto::pb::v1::{
    AgentEntity, Edge, ReadRequest, Record,
    read_request::{self, Source},
};
use afdg_runtime::process;
use afdg_types::AgentRef;
use anyhow::Context;
use clap::Args;
use data_encoding::BASE64;
use prost_reflect::DescriptorPool;
use serde_json::{Value, json};

#[derive(Args, Debug)]
#[command(after_help = "Examples:
  afdg agent events shop.v1.Wallet/ann
  afdg agent events shop.v1.Wallet/ann --from 1d --limit 0 -o json

Events are decoded with the .proto files of the agent's type, and are printed
in base64 if that fails. With -o json, prints one JSON object per line.")]
pub struct EventsArgs {
    /// Agent type and key, such as bank.v1.Account/alice
    #[arg(value_name = "TYPE/KEY")]
    agent: String,
    /// The first event: its index, a time such as 2026-12-17T09:00Z, or an age such as 10m
    #[arg(long, value_name = "POSITION", value_parser = arguments::start, default_value = "beginning")]
    from: Start,
    /// Maximum number of events; 0 lists all
    #[arg(long, default_value_t = 1_000)]
    limit: usize,
    #[command(flatten)]
    endpoint: EndpointArgs,
    #[command(flatten)]
    output: OutputArgs,
}

pub async fn run(args: EventsArgs, output: &mut Output) -> anyhow::Result<u8> {
    let agent: AgentRef = args.agent.parse().map_err(|error| Usage(format!("{error}")))?;
    let client = Client::connect(&args.endpoint).await?;
    let descriptors = fetch_types(&client).await?.named(agent.agent_type())?.descriptors.clone();
    let pool = DescriptorPool::decode(descriptors).context("can't decode the descriptors of the type")?;
    let limit = limit_of(args.limit);
    let (mut from, since_ms) = match args.from {
        Start::Beginning => (read_request::From::Offset(0), 0),
        Start::End => (read_request::From::Edge(Edge::End.into()), 0),
        Start::Offset(index) => (read_request::From::Offset(index), 0),
        Start::Time(time_ms) => (read_request::From::Offset(0), time_ms),
    };
    let entity = AgentEntity { agent: agent.to_string(), entity: EVENTS_ENTITY.to_owned() };
    let mut shown = 0;
    loop {
        let source = Some(Source::Entity(entity.clone()));
        let page = client.topics().read(ReadRequest { source, from: Some(from), ..Default::default() }).await;
        let page = response_of_read(page, &client, format_args!("read the events of {agent}"))?;
        for item in &page.records {
            let event = event_of(item)?;
            if shown == 0 && event.time_ms < since_ms {
                continue;
            }
            if shown == limit {
                tell(only_first(shown));
                return Ok(process::EXIT_OK);
            }
            if shown == 0 && args.output.output == Format::Table {
                output.line(format_args!("{:>7}  {:20}  EVENT", "INDEX", "TIME"))?;
            }
            output.line(line_of(item.offset, &event, &pool, args.output.output))?;
            shown += 1;
        }
        if page.next_offset >= page.end_offset || output.is_closed() {
            break;
        }
        from = read_request::From::Offset(page.next_offset);
    }
    if shown == 0 && args.output.output == Format::Table {
        output.line("no events found")?;
    }
    Ok(process::EXIT_OK)
}

fn event_of(item: &Record) -> anyhow::Result<StoredEvent> {
    let json = item.value.as_deref().and_then(|json| serde_json::from_slice::<Value>(json).ok());
    json.as_ref().and_then(StoredEvent::from_json).with_context(|| {
        format!(
            "item {} of the entity '{EVENTS_ENTITY}' is no event, so the agent is not event-sourced; see \
             'afdg agent inspect'",
            item.offset
        )
    })
}

fn line_of(index: u64, event: &StoredEvent, pool: &DescriptorPool, format: Format) -> String {
    let StoredEvent { time_ms, message, value, .. } = event;
    let decoded = pool.get_message_by_name(message).and_then(|message| message_to_json(&message, value));
    if format == Format::Table {
        let value = decoded.unwrap_or_else(|| format!("base64:{}", BASE64.encode(value)));
        return plain(&format!("{index:>7}  {:20}  {message} {value}", utc(*time_ms)));
    }
    let mut json = json!({"index": index, "time_ms": time_ms, "message": message});
    match decoded.and_then(|text| serde_json::from_str::<Value>(&text).ok()) {
        Some(decoded) => json["value"] = decoded,
        None => json["value_base64"] = BASE64.encode(value).into(),
    }
    json.to_string()
}

#[cfg(test)]
mod tests {
    use super::*;
    use bytes::Bytes;

    #[test]
    fn an_event_is_decoded_if_its_message_is_known_and_is_base64_otherwise() {
        let pool = DescriptorPool::decode(afdg_proto::PUBLIC_DESCRIPTORS).unwrap();
        let line = |message: &str, format| {
            let value = Bytes::from_static(b"\x0a\x01t\x10\x02");
            line_of(7, &StoredEvent { time_ms: 1_000, message: message.to_owned(), value }, &pool, format)
        };
        let json: Value = serde_json::from_str(&line("afdg.v1.TopicPartition", Format::Json)).unwrap();
        assert_eq!((&json["index"], &json["value"]), (&json!(7), &json!({"topic": "t", "partition": 2})));
        assert_eq!(
            line("a.Gone\n", Format::Table),
            "      7  1970-01-01T00:00:01Z  a.Gone\\n base64:CgF0EAI="
        );
        assert!(line("a.Gone", Format::Json).contains(r#""value_base64":"CgF0EAI=""#));
    }

    #[test]
    fn another_list_with_the_same_name_is_refused() {
        let item = Record { offset: 3, value: Some(Bytes::from_static(b"500")), ..Default::default() };
        assert!(event_of(&item).is_err_and(|error| error.to_string().starts_with("item 3 of the entity")));
    }
}
