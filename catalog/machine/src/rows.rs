//! The layout of the catalog's state in rows.
//!
//! | key | value |
//! | --- | --- |
//! | `state` | all fields that have no row below |
//! | `servers` | addresses of the catalog servers; absent until one is known |
//! | `removed-servers` | the removed catalog servers; absent until the first removal |
//! | `progress` | cluster time and lengths of the region nodes' logs; absent until first recorded |
//! | `moves` | the replicas that are being moved; absent until the first move |
//! | `recoveries` | the regions that are being recovered; absent until the first recovery |
//! | `shifts` | the shifts in progress; absent until the first shift |
//! | `interrupted` | the numbers of the interrupted shifts; absent until the first one |
//! | `reshaping` | unfinished splits and merges, and their counters; absent until the first one |
//! | `provenance` | how the regions have got their slots; absent until the first shift that records it |
//! | `drains` | the drained nodes; absent until the first drain |
//! | `type/` and the type's name | one agent type |
//! | `limits/` and the type's name | the type's name, and the limits that were set for it |
//! | `versions` | the versions of agent types on each node; absent until first reported |
//! | `settings` | the cluster settings that were set |
//! | `rules` | the access rules; absent until the first one |
//! | `topics` | the topics and their latest changes; absent until the first topic |
//! | `topic-additions` | the options and added partitions of both; absent while all have the defaults |
//! | `topic-properties` | the properties that Kafka clients have set on topics; absent until the first one |
//! | `definitions` | the subscriptions and indexes; absent until the first one |
//! | `definition-additions` | the offsets that rebuilds replay, and pauses without a topic; absent until the first one |
//! | `restored-backup` | id of the backup whose definitions were restored; absent until then |
//! | `holds` | pauses and crashes; absent until the first one |
//! | `apps` | the apps and their releases; absent until the first deployment |
//! | `audit/` and the record's index (u64 BE) | one audit record |
//!
//! A value is a byte with the format version, followed by postcard. Agent types and audit records have
//! separate rows because they are large and rarely change, whereas the `state` row is written with every
//! change.

use crate::{AgentType, AuditRecord, CatalogState, TopicAdditions};
use afdg_types::{Rows, RowsError, RowsMut, TopicId, TypeLimit, encoding, prefix_end};
use bytes::Bytes;
use serde::{Serialize, de::DeserializeOwned};
use std::{collections::BTreeMap, sync::Arc};

const VERSION: u8 = 1;
const STATE: &[u8] = b"state";
const SERVERS: &[u8] = b"servers";
const REMOVED_SERVERS: &[u8] = b"removed-servers";
const PROGRESS: &[u8] = b"progress";
const MOVES: &[u8] = b"moves";
const RECOVERIES: &[u8] = b"recoveries";
const SHIFTS: &[u8] = b"shifts";
const INTERRUPTED: &[u8] = b"interrupted";
const RESHAPING: &[u8] = b"reshaping";
const PROVENANCE: &[u8] = b"provenance";
const DRAINS: &[u8] = b"drains";
const TYPE: &[u8] = b"type/";
const LIMITS: &[u8] = b"limits/";
const VERSIONS: &[u8] = b"versions";
const SETTINGS: &[u8] = b"settings";
const RULES: &[u8] = b"rules";
const TOPICS: &[u8] = b"topics";
const TOPIC_ADDITIONS: &[u8] = b"topic-additions";
const TOPIC_PROPERTIES: &[u8] = b"topic-properties";
const DEFINITIONS: &[u8] = b"definitions";
const DEFINITION_ADDITIONS: &[u8] = b"definition-additions";
const RESTORED_BACKUP: &[u8] = b"restored-backup";
const HOLDS: &[u8] = b"holds";
const APPS: &[u8] = b"apps";
const AUDIT: &[u8] = b"audit/";
const SCAN_ROWS_MAX: usize = 256;

/// The additions of topics by id, and those of the latest changes by position.
type AdditionsRow = (BTreeMap<TopicId, TopicAdditions>, BTreeMap<usize, TopicAdditions>);

/// Writes the rows that differ between `old` and `new`, and always the `state` row.
pub(crate) fn store(old: &CatalogState, new: &CatalogState, rows: &mut dyn RowsMut) -> Result<(), RowsError> {
    if old.servers != new.servers {
        rows.put(Bytes::from_static(SERVERS), encode(&new.servers)?);
    }
    if old.removed_servers != new.removed_servers {
        rows.put(Bytes::from_static(REMOVED_SERVERS), encode(&new.removed_servers)?);
    }
    if old.progress != new.progress {
        rows.put(Bytes::from_static(PROGRESS), encode(&new.progress)?);
    }
    if old.moves != new.moves {
        rows.put(Bytes::from_static(MOVES), encode(&new.moves)?);
    }
    if old.recoveries != new.recoveries {
        rows.put(Bytes::from_static(RECOVERIES), encode(&new.recoveries)?);
    }
    if old.shifts != new.shifts {
        rows.put(Bytes::from_static(SHIFTS), encode(&new.shifts)?);
    }
    if old.interrupted != new.interrupted {
        rows.put(Bytes::from_static(INTERRUPTED), encode(&new.interrupted)?);
    }
    if old.reshaping != new.reshaping {
        rows.put(Bytes::from_static(RESHAPING), encode(&new.reshaping)?);
    }
    if old.provenance != new.provenance {
        rows.put(Bytes::from_static(PROVENANCE), encode(&new.provenance)?);
    }
    if old.drains != new.drains {
        rows.put(Bytes::from_static(DRAINS), encode(&new.drains)?);
    }
    for (name, agent_type) in &new.types {
        if old.types.get(name) != Some(agent_type) {
            rows.put(type_key(name), encode(&**agent_type)?);
        }
    }
    for name in old.types.keys().filter(|name| !new.types.contains_key(*name)) {
        rows.delete(type_key(name));
    }
    for (name, limits) in &new.limits {
        if old.limits.get(name) != Some(limits) {
            rows.put(limits_key(name), encode(&(name, limits))?);
        }
    }
    for name in old.limits.keys().filter(|name| !new.limits.contains_key(*name)) {
        rows.delete(limits_key(name));
    }
    if old.versions != new.versions {
        rows.put(Bytes::from_static(VERSIONS), encode(&new.versions)?);
    }
    if old.settings != new.settings {
        rows.put(Bytes::from_static(SETTINGS), encode(&new.settings)?);
    }
    if old.rules != new.rules {
        rows.put(Bytes::from_static(RULES), encode(&new.rules)?);
    }
    store_topics(old, new, rows)?;
    if old.holds != new.holds {
        rows.put(Bytes::from_static(HOLDS), encode(&new.holds)?);
    }
    if old.apps.revision != new.apps.revision {
        rows.put(Bytes::from_static(APPS), encode(&new.apps)?);
    }
    for record in new.audit.without(&old.audit) {
        rows.put(audit_key(record.index), encode(record)?);
    }
    for record in old.audit.without(&new.audit) {
        rows.delete(audit_key(record.index));
    }
    rows.put(Bytes::from_static(STATE), encode(new)?);
    Ok(())
}

/// Writes the rows of topics, subscriptions and indexes that differ.
fn store_topics(old: &CatalogState, new: &CatalogState, rows: &mut dyn RowsMut) -> Result<(), RowsError> {
    if old.topics != new.topics || old.topic_changes != new.topic_changes {
        rows.put(Bytes::from_static(TOPICS), encode(&(&new.topics, &new.topic_changes))?);
        let additions = topic_additions(new);
        if additions != AdditionsRow::default() {
            rows.put(Bytes::from_static(TOPIC_ADDITIONS), encode(&additions)?);
        } else if additions != topic_additions(old) {
            rows.delete(Bytes::from_static(TOPIC_ADDITIONS));
        }
        if topic_properties(old) != topic_properties(new) {
            rows.put(Bytes::from_static(TOPIC_PROPERTIES), encode(&topic_properties(new))?);
        }
    }
    if old.definitions != new.definitions {
        rows.put(Bytes::from_static(DEFINITIONS), encode(&new.definitions)?);
    }
    if old.definitions.additions != new.definitions.additions {
        rows.put(Bytes::from_static(DEFINITION_ADDITIONS), encode(&new.definitions.additions)?);
    }
    if old.restored_backup != new.restored_backup {
        rows.put(Bytes::from_static(RESTORED_BACKUP), encode(&new.restored_backup)?);
    }
    Ok(())
}

/// Reads the state. Returns the default state if none is stored.
pub(crate) fn load(rows: &dyn Rows) -> Result<CatalogState, RowsError> {
    let Some(row) = rows.get(STATE)? else { return Ok(CatalogState::default()) };
    let mut state: CatalogState = decode(STATE, &row)?;
    if let Some(row) = rows.get(SERVERS)? {
        state.servers = decode(SERVERS, &row)?;
    }
    if let Some(row) = rows.get(REMOVED_SERVERS)? {
        state.removed_servers = decode(REMOVED_SERVERS, &row)?;
    }
    if let Some(row) = rows.get(PROGRESS)? {
        state.progress = decode(PROGRESS, &row)?;
    }
    if let Some(row) = rows.get(MOVES)? {
        state.moves = decode(MOVES, &row)?;
    }
    if let Some(row) = rows.get(RECOVERIES)? {
        state.recoveries = decode(RECOVERIES, &row)?;
    }
    if let Some(row) = rows.get(SHIFTS)? {
        state.shifts = decode(SHIFTS, &row)?;
    }
    if let Some(row) = rows.get(INTERRUPTED)? {
        state.interrupted = decode(INTERRUPTED, &row)?;
    }
    if let Some(row) = rows.get(RESHAPING)? {
        state.reshaping = decode(RESHAPING, &row)?;
    }
    if let Some(row) = rows.get(PROVENANCE)? {
        state.provenance = decode(PROVENANCE, &row)?;
    }
    if let Some(row) = rows.get(DRAINS)? {
        state.drains = decode(DRAINS, &row)?;
    }
    scan(rows, TYPE, |agent_type: AgentType| {
        state.types.insert(agent_type.name.clone(), Arc::new(agent_type));
    })?;
    scan(rows, LIMITS, |(name, limits): (String, BTreeMap<TypeLimit, u64>)| {
        state.limits.insert(name, limits);
    })?;
    if let Some(row) = rows.get(VERSIONS)? {
        state.versions = decode(VERSIONS, &row)?;
    }
    if let Some(row) = rows.get(SETTINGS)? {
        state.settings = decode(SETTINGS, &row)?;
    }
    if let Some(row) = rows.get(RULES)? {
        state.rules = decode(RULES, &row)?;
    }
    load_topics(&mut state, rows)?;
    if let Some(row) = rows.get(HOLDS)? {
        state.holds = decode(HOLDS, &row)?;
    }
    if let Some(row) = rows.get(APPS)? {
        state.apps = decode(APPS, &row)?;
    }
    scan(rows, AUDIT, |record: AuditRecord| state.audit.push(record))?;
    state.validate().map_err(|broken| RowsError(broken.to_string()))?;
    Ok(state)
}

/// Reads the rows of topics, subscriptions and indexes.
fn load_topics(state: &mut CatalogState, rows: &dyn Rows) -> Result<(), RowsError> {
    if let Some(row) = rows.get(TOPICS)? {
        (state.topics, state.topic_changes) = decode(TOPICS, &row)?;
    }
    if let Some(row) = rows.get(TOPIC_ADDITIONS)? {
        set_topic_additions(state, decode(TOPIC_ADDITIONS, &row)?);
    }
    if let Some(row) = rows.get(TOPIC_PROPERTIES)? {
        let mut properties: BTreeMap<TopicId, _> = decode(TOPIC_PROPERTIES, &row)?;
        for topic in Arc::make_mut(&mut state.topics).by_name.values_mut() {
            topic.properties = properties.remove(&topic.id).unwrap_or_default();
        }
    }
    if let Some(row) = rows.get(DEFINITIONS)? {
        state.definitions = decode(DEFINITIONS, &row)?;
    }
    if let Some(row) = rows.get(DEFINITION_ADDITIONS)? {
        Arc::make_mut(&mut state.definitions).additions = decode(DEFINITION_ADDITIONS, &row)?;
    }
    if let Some(row) = rows.get(RESTORED_BACKUP)? {
        state.restored_backup = decode(RESTORED_BACKUP, &row)?;
    }
    Ok(())
}

fn topic_properties(state: &CatalogState) -> BTreeMap<TopicId, &BTreeMap<String, String>> {
    let topics = state.topics.by_name.values().filter(|topic| !topic.properties.is_empty());
    topics.map(|topic| (topic.id, &topic.properties)).collect()
}

fn topic_additions(state: &CatalogState) -> AdditionsRow {
    let changes = state.topic_changes.iter().enumerate();
    let changes = changes.filter_map(|(position, done)| Some((position, TopicAdditions::of(&done.topic)?)));
    (TopicAdditions::of_all(&state.topics), changes.collect())
}

fn set_topic_additions(state: &mut CatalogState, (of_topics, of_changes): AdditionsRow) {
    TopicAdditions::set_all(Arc::make_mut(&mut state.topics), &of_topics);
    for (position, done) in Arc::make_mut(&mut state.topic_changes).iter_mut().enumerate() {
        TopicAdditions::set(&mut done.topic, of_changes.get(&position));
    }
}

fn scan<T: DeserializeOwned>(
    rows: &dyn Rows,
    prefix: &[u8],
    mut each: impl FnMut(T),
) -> Result<(), RowsError> {
    let end = prefix_end(prefix);
    let mut from = prefix.to_vec();
    loop {
        let page = rows.scan(&from, end.as_deref(), SCAN_ROWS_MAX)?;
        for (key, value) in &page {
            each(decode(key, value)?);
        }
        match page.last() {
            Some((key, _)) if page.len() == SCAN_ROWS_MAX => {
                from = key.to_vec();
                from.push(0);
            }
            _ => return Ok(()),
        }
    }
}

fn type_key(name: &str) -> Bytes {
    [TYPE, name.as_bytes()].concat().into()
}

fn limits_key(name: &str) -> Bytes {
    [LIMITS, name.as_bytes()].concat().into()
}

fn audit_key(index: u64) -> Bytes {
    [AUDIT, &index.to_be_bytes()].concat().into()
}

fn encode<T: Serialize>(value: &T) -> Result<Bytes, RowsError> {
    encoding::encode(VERSION, value).map_err(|error| RowsError(error.to_string()))
}

fn decode<T: DeserializeOwned>(key: &[u8], row: &[u8]) -> Result<T, RowsError> {
    let value = encoding::decode(VERSION, format_args!("the row '{}'", key.escape_ascii()), row);
    value.map_err(|error| RowsError(error.to_string()))
}
