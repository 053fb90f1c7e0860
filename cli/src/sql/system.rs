//! The tables about the grid itself. Most have the fields of a message of `afdg.admin.v1`, so they have columns without rows.

use super::{
    datum::Datum,
    grid::Grid,
    inference::Inference,
    name::{Schema, TableName},
    protobuf::{entries_of, shape_of},
    shape::Shape,
    spool::{Row, Spool},
    tally::Tally,
};
use crate::{
    admin::{group, index, schedule, subscription, topology},
    topic,
};
use afdg_proto::pb::admin::{
    DeadLetter, ListDeadLettersRequest, ListSubscriptionsRequest, ScheduleFilter, Topic, TopicLimits,
};
use afdg_types::limits::LIST_DEAD_LETTERS_MAX;
use anyhow::{Context, bail};
use prost::Message;
use prost_reflect::{DescriptorPool, DynamicMessage};
use serde_json::{Value, json};
use std::path::Path;

pub const TABLES: [&str; 10] = [
    "dead_letters",
    "groups",
    "indexes",
    "nodes",
    "regions",
    "schedules",
    "stuck_turns",
    "subscriptions",
    "tables",
    "topics",
];

pub async fn read(grid: &Grid, name: &str, folder: &Path) -> anyhow::Result<Spool> {
    let client = &grid.client;
    let mut spool = Spool::new(folder, &[], &Default::default())?;
    let (message, rows) = match name {
        "dead_letters" => ("DeadLetter", encoded(dead_letters(grid, false).await?)),
        "groups" => ("Group", encoded(group::fetch(client, String::new()).await?.without_gaps()?)),
        "indexes" => ("Index", encoded(index::fetch(client, "").await?)),
        "nodes" => ("Node", encoded(topology::nodes(client).await?)),
        "regions" => ("Region", encoded(topology::regions(client).await?)),
        "schedules" => (
            "Schedule",
            encoded(schedule::fetch(client, ScheduleFilter::default(), usize::MAX).await?.without_gaps()?),
        ),
        "stuck_turns" => ("DeadLetter", encoded(dead_letters(grid, true).await?)),
        "subscriptions" => {
            let request = ListSubscriptionsRequest { with_partitions: true, ..Default::default() };
            ("Subscription", encoded(subscription::fetch(client, request).await?))
        }
        "tables" => {
            let row = |table: &TableName| json!({ "kind": table.schema.name(), "name": table.name, "sql_name": table.to_string() });
            return push_json(all_tables(grid).await?.iter().map(row).collect(), &Value::Null, spool);
        }
        "topics" => {
            let limits = TopicLimits { retain_ms: Some(0), retain_bytes: Some(0), bytes_max: Some(0) };
            let sample = topic::as_json(&Topic { limits: Some(limits), ..Topic::default() });
            return push_json(
                topic::fetch(client).await?.iter().map(topic::as_json).collect(),
                &sample,
                spool,
            );
        }
        _ => bail!("there is no table system.{name}"),
    };
    push_messages(message, &rows, &mut spool)?;
    Ok(spool)
}

/// Returns the tables that the caller may know.
pub async fn all_tables(grid: &Grid) -> anyhow::Result<Vec<TableName>> {
    let types = grid.types().await?;
    let topics = topic::fetch(&grid.client).await?;
    let types = types.iter().map(|known| TableName::new(Schema::Agents, &known.name));
    let topics = topics.iter().map(|topic| TableName::new(Schema::Topics, &topic.name));
    Ok(types.chain(topics).chain(TABLES.map(|name| TableName::new(Schema::System, name))).collect())
}

async fn dead_letters(grid: &Grid, stuck: bool) -> anyhow::Result<Vec<DeadLetter>> {
    let request = ListDeadLettersRequest { page_size: LIST_DEAD_LETTERS_MAX, stuck, ..Default::default() };
    Ok(grid
        .list(request, async |request| grid.client.dead_letters().list_dead_letters(request).await)
        .await?)
}

fn encoded<M: Message>(messages: Vec<M>) -> Vec<Vec<u8>> {
    messages.into_iter().map(|message| message.encode_to_vec()).collect()
}

fn push_messages(message: &str, rows: &[Vec<u8>], spool: &mut Spool) -> anyhow::Result<()> {
    let pool = DescriptorPool::decode(afdg_proto::ALL_DESCRIPTORS)?;
    let descriptor = pool.get_message_by_name(&format!("afdg.admin.v1.{message}"));
    let descriptor = descriptor.with_context(|| format!("there is no message {message}"))?;
    // As in `afdg group list -o json`.
    let renamed =
        |name: String| if message == "Group" && name == "members" { "member_count".to_owned() } else { name };
    if let Shape::Object(fields) = shape_of(&descriptor) {
        spool.add_columns(Shape::object(fields.into_iter().map(|field| (renamed(field.name), field.shape))));
    }
    for row in rows {
        let fields = entries_of(&DynamicMessage::decode(descriptor.clone(), row.as_slice())?);
        let fields = fields.into_iter().map(|(name, value)| (renamed(name), value)).collect();
        spool.push(&Row { fields, ..Row::default() })?;
    }
    Ok(())
}

/// `sample` has the columns that exist even without rows.
fn push_json(rows: Vec<Value>, sample: &Value, mut spool: Spool) -> anyhow::Result<Spool> {
    let datum = |value: &Value| Datum::of_json(&value.to_string()).unwrap_or(Datum::Null);
    let names = Default::default();
    let mut tally = Tally::default();
    tally.add(&datum(sample), &names);
    let mut inference = Inference { names: &names, typing: Default::default(), notes: Default::default() };
    let columns = inference.columns(&tally, &Shape::Unknown, &[]);
    spool.add_columns(Shape::Object(columns));
    for row in rows {
        if let Datum::Object(fields) = datum(&row) {
            spool.push(&Row { fields, ..Row::default() })?;
        }
    }
    Ok(spool)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_table_without_rows_has_its_columns() {
        let mut spool = Spool::new(&std::env::temp_dir(), &[], &Default::default()).unwrap();
        push_messages("Group", &[], &mut spool).unwrap();
        let Datum::Object(columns) = spool.structure(Default::default()) else {
            panic!("a table is an object")
        };
        for name in ["member_count", "lag"] {
            assert!(columns.contains(&(name.to_owned(), Datum::Text("BIGINT".to_owned()))), "{columns:?}");
        }
    }
}
