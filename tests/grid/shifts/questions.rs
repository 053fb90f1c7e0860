//! Listings, searches for messages and reads of topics stay exact while regions are split and merged.

use super::{merge, split};
use crate::sends::mail::{Mail, agent, letter};
use afdg_kafka_wire::{
    ErrorCode, Header, Message,
    messages::{ByNameOrId, FetchPartition, FetchRequest},
};
use afdg_proto::pb::{
    admin::{
        self, CancelSchedulesRequest, CreateTopicRequest, InspectAgentRequest, InspectTypeRequest,
        ListAgentsRequest, ListDeadLettersRequest, ListSchedulesRequest, ScheduleName, SearchAgentsRequest,
        SettleDeadLettersRequest, agents_client::AgentsClient, dead_letters_client::DeadLettersClient,
        schedules_client::SchedulesClient, settle_dead_letters_request::Action,
    },
    v1::{
        PublishRequest, ReadRequest, Record, TopicPartition,
        read_request::{From, Source},
        topics_client::TopicsClient,
    },
};
use afdg_records::Batches;
use afdg_tests::{
    alarm::v1::{SetRequest, SetResponse},
    mail::v1::Letter,
    until,
};
use anyhow::{Context, Result, ensure};
use futures::future::try_join_all;
use std::{
    cell::Cell,
    collections::BTreeSet,
    time::{Duration, Instant},
};
use tokio::{
    io::{AsyncReadExt, AsyncWriteExt},
    net::TcpStream,
    time::sleep,
};

const BOX: &str = "mail.v1.Box";
/// Number of boxes, of dead letters and of schedules.
const ITEMS: usize = 24;
const TOPIC: &str = "orders";
const PARTITIONS: u32 = 8;
/// Leaves the processor to the shifts.
const PAUSE: Duration = Duration::from_millis(10);
/// Slightly less than the shortest time for which a listing waits for a region.
const LATE: Duration = Duration::from_millis(900);
/// The value of the last record of each partition.
const LAST: &[u8] = b"last";

#[tokio::test(flavor = "multi_thread")]
async fn answers_are_exact_while_regions_split_and_merge() -> Result<()> {
    let mail = Mail::open_with(|options| {
        options.size.regions = Some(2);
        options.kafka = Some("127.0.0.1:0".to_owned());
    })
    .await?;
    let ids = fill(&mail).await?;
    let (boxes, letters, alarms) =
        (names(BOX), all(&mail, Listing::DeadLetters).await?, names("alarm.v1.Alarm"));
    let (first_page, old_token) = page(&mail, Listing::Agents, String::new()).await?;

    let is_over = &Cell::new(false);
    let shifts = async {
        let new = split(&mail.grid, 1).await?;
        // Region 2 then has two ranges, and the first slot has left the first region.
        merge(&mail.grid, 1, 2).await?;
        merge(&mail.grid, 2, new).await?;
        is_over.set(true);
        anyhow::Ok(())
    };
    let listings = repeat(is_over, async || {
        for (listing, expected) in [
            (Listing::Agents, &boxes),
            (Listing::Search, &boxes),
            (Listing::DeadLetters, &letters),
            (Listing::Schedules, &alarms),
        ] {
            let found = all(&mail, listing).await?;
            ensure!(found == *expected, "{listing:?} has {found:?}");
        }
        Ok(())
    });
    let messages = repeat(is_over, async || check_boxes(&mail, &ids).await);
    let readers = try_join_all((0..PARTITIONS).map(|partition| read(&mail, partition)));
    let ((), (), (), published, read, fetched) =
        tokio::try_join!(shifts, listings, messages, publish(&mail, is_over), readers, fetch(&mail))?;
    assert_eq!((read, fetched), (vec![published; PARTITIONS as usize], vec![published; PARTITIONS as usize]));
    assert_eq!(rest(&mail, Listing::Agents, first_page, old_token).await?, boxes);

    settle_during_a_split(&mail, letters, alarms).await?;
    mail.grid.stop().await;
    Ok(())
}

fn names(agent_type: &str) -> Vec<String> {
    (0..ITEMS).map(|number| format!("{agent_type}/{number:02}")).collect()
}

/// Returns the id of each box's letter.
async fn fill(mail: &Mail) -> Result<Vec<String>> {
    let [name, actor, reason] = [TOPIC, "ann", "a test"].map(str::to_owned);
    let topic = CreateTopicRequest { name, partitions: PARTITIONS, actor, reason, ..Default::default() };
    admin::topics_client::TopicsClient::new(mail.client.channel()).create_topic(topic).await?;
    let ids = try_join_all((0..ITEMS).map(async |number| {
        let key = format!("{number:02}");
        let id = mail.send(&key, letter(1), "first", 0).await?;
        mail.attach(&key, &id, 30_000).await?;
        mail.send(&key, Letter { refused_until_ms: u64::MAX, ..letter(2) }, "", 0).await?;
        let alarm =
            SetRequest { alarm: key, name: "n".to_owned(), period_ms: 3_600_000, ..Default::default() };
        mail.client.call::<_, SetResponse>("/alarm.v1.Alarm/Set", alarm).await?;
        anyhow::Ok(id)
    }))
    .await?;
    until("all dead letters exist", async || Ok(all(mail, Listing::DeadLetters).await?.len() == ITEMS))
        .await?;
    Ok(ids)
}

/// Runs `check` until it has begun once after the end.
async fn repeat(is_over: &Cell<bool>, check: impl AsyncFn() -> Result<()>) -> Result<()> {
    while !is_over.get() {
        check().await?;
        sleep(PAUSE).await;
    }
    check().await
}

#[derive(Clone, Copy, Debug)]
enum Listing {
    Agents,
    Search,
    DeadLetters,
    Schedules,
}

async fn all(mail: &Mail, listing: Listing) -> Result<Vec<String>> {
    let (found, token) = page(mail, listing, String::new()).await?;
    rest(mail, listing, found, token).await
}

/// Adds the remaining pages, and sorts the names.
async fn rest(
    mail: &Mail,
    listing: Listing,
    mut found: Vec<String>,
    mut token: String,
) -> Result<Vec<String>> {
    while !token.is_empty() {
        let (more, next) = page(mail, listing, token).await?;
        found.extend(more);
        token = next;
    }
    found.sort();
    Ok(found)
}

/// Repeats the request only if it has used up a region's time limit, as it may on a loaded machine.
async fn page(mail: &Mail, listing: Listing, token: String) -> Result<(Vec<String>, String)> {
    let attempt = async || {
        let began = Instant::now();
        match try_page(mail, listing, token.clone()).await {
            Err(error) if began.elapsed() >= LATE => Err(error),
            result => Ok(result),
        }
    };
    afdg_tests::eventually(attempt).await?
}

async fn try_page(mail: &Mail, listing: Listing, page_token: String) -> Result<(Vec<String>, String)> {
    let (channel, r#type, page_size) = (mail.client.channel(), BOX.to_owned(), 5);
    Ok(match listing {
        Listing::Agents => {
            let request = ListAgentsRequest { r#type, page_token, page_size };
            let page = AgentsClient::new(channel).list_agents(request).await?.into_inner();
            (page.agents, page.next_page_token)
        }
        Listing::Search => {
            let request = SearchAgentsRequest { r#type, page_token, page_size, ..Default::default() };
            let page = AgentsClient::new(channel).search_agents(request).await?.into_inner();
            ensure!(page.silent_regions.is_empty(), "{page:?}");
            (page.agents.into_iter().map(|found| found.agent).collect(), page.next_page_token)
        }
        Listing::DeadLetters => {
            let request = ListDeadLettersRequest { page_token, page_size, ..Default::default() };
            let page = DeadLettersClient::new(channel).list_dead_letters(request).await?.into_inner();
            (page.letters.into_iter().map(|letter| letter.name).collect(), page.next_page_token)
        }
        Listing::Schedules => {
            let request = ListSchedulesRequest { page_token, page_size, filter: None };
            let page = SchedulesClient::new(channel).list_schedules(request).await?.into_inner();
            (page.schedules.into_iter().map(|schedule| schedule.agent).collect(), page.next_page_token)
        }
    })
}

/// Checks that each box's letter is found by its id alone, and that the box is seen with its data.
async fn check_boxes(mail: &Mail, ids: &[String]) -> Result<()> {
    let mut agents = AgentsClient::new(mail.client.channel());
    for (number, id) in ids.iter().enumerate() {
        ensure!(mail.attach_by_id(id, 30_000).await?.letters == 1);
        let request = InspectAgentRequest { agent: agent(&format!("{number:02}")), ..Default::default() };
        let found = agents.inspect_agent(request).await?.into_inner();
        ensure!(!found.entities.is_empty(), "{found:?}");
    }
    let sample =
        agents.inspect_type(InspectTypeRequest { r#type: BOX.to_owned(), agents: 0 }).await?.into_inner();
    let keys: BTreeSet<_> = sample.items.iter().map(|item| &item.key).collect();
    ensure!(keys.len() == ITEMS, "the sample has {keys:?}");
    Ok(())
}

/// Returns the number of records in each partition.
async fn publish(mail: &Mail, is_over: &Cell<bool>) -> Result<u64> {
    let (mut topics, mut count) = (TopicsClient::new(mail.client.channel()), 0);
    loop {
        let value = if is_over.get() { LAST } else { b"more" };
        for partition in (0..PARTITIONS).map(Some) {
            let records = vec![Record { value: Some(value.into()), ..Record::default() }];
            let request = PublishRequest { topic: TOPIC.to_owned(), partition, records, producer: None };
            ensure!(topics.publish(request).await?.into_inner().offset == count);
            sleep(PAUSE).await;
        }
        count += 1;
        if value == LAST {
            return Ok(count);
        }
    }
}

/// Follows a partition over gRPC to its last record, and returns the number of records.
async fn read(mail: &Mail, partition: u32) -> Result<u64> {
    let (mut topics, mut next) = (TopicsClient::new(mail.client.channel()), 0);
    loop {
        let source = Some(Source::Partition(TopicPartition { topic: TOPIC.to_owned(), partition }));
        let request =
            ReadRequest { source, from: Some(From::Offset(next)), wait_ms: 10_000, ..Default::default() };
        for record in topics.read(request).await?.into_inner().records {
            ensure!(record.offset == next, "{record:?} instead of {next}");
            next += 1;
            if record.value.as_deref() == Some(LAST) {
                return Ok(next);
            }
        }
    }
}

/// Like [`read`], for all partitions in one Kafka request.
async fn fetch(mail: &Mail) -> Result<Vec<u64>> {
    let mut socket = TcpStream::connect(mail.grid.kafka_address().context("no Kafka port")?).await?;
    let api = FetchRequest::API;
    // The last version that names topics.
    let header = Header { api, version: 12, correlation_id: 1, client_id: String::new() };
    let (mut next, mut ended) = (vec![0_u64; PARTITIONS as usize], 0);
    while ended < PARTITIONS {
        let partitions = (0..).zip(&next).map(|(index, offset)| FetchPartition {
            index,
            offset: offset.cast_signed(),
            max_bytes: i32::MAX,
            ..Default::default()
        });
        let topics = vec![ByNameOrId {
            name: TOPIC.to_owned(),
            partitions: partitions.collect(),
            ..Default::default()
        }];
        let request = FetchRequest { max_wait_ms: 10_000, min_bytes: 1, topics, ..Default::default() };
        let began = Instant::now();
        socket.write_all(&header.encode_request(&request.into()).concat()).await?;
        let mut frame = vec![0; socket.read_u32().await? as usize];
        socket.read_exact(&mut frame).await?;
        let fetched = header.decode_response::<FetchRequest>(frame.into())?.topics.remove(0).partitions;
        for (next, fetched) in next.iter_mut().zip(fetched) {
            // On a loaded machine, a region can lack a leader for longer than the others' records may be delayed.
            let is_late =
                fetched.error == ErrorCode::NOT_LEADER_OR_FOLLOWER && began.elapsed().as_millis() >= 200;
            ensure!(fetched.error == ErrorCode::NONE || is_late, "{fetched:?}");
            for batch in Batches(fetched.records) {
                let batch = batch?;
                ensure!(batch.base_offset() == *next, "offset {} instead of {next}", batch.base_offset());
                *next = batch.end_offset();
                ended += u32::from(batch.bytes().windows(LAST.len()).any(|bytes| bytes == LAST));
            }
        }
    }
    Ok(next)
}

/// Drops the dead letters and cancels the schedules, a few at a time.
async fn settle_during_a_split(mail: &Mail, letters: Vec<String>, alarms: Vec<String>) -> Result<()> {
    let channel = mail.client.channel();
    let settle = async {
        for (names, alarms) in letters.chunks(3).map(<[_]>::to_vec).zip(alarms.chunks(3)) {
            let [actor, reason] = ["ann", "a test"].map(str::to_owned);
            let request = SettleDeadLettersRequest {
                names,
                action: Action::Drop.into(),
                actor: actor.clone(),
                reason: reason.clone(),
                ..Default::default()
            };
            DeadLettersClient::new(channel.clone()).settle_dead_letters(request).await?;
            let schedules =
                alarms.iter().map(|agent| ScheduleName { agent: agent.clone(), name: "n".to_owned() });
            let request = CancelSchedulesRequest {
                schedules: schedules.collect(),
                actor,
                reason,
                ..Default::default()
            };
            SchedulesClient::new(channel.clone()).cancel_schedules(request).await?;
            sleep(PAUSE * 10).await;
        }
        anyhow::Ok(())
    };
    let regions = afdg_tests::cluster::Cluster::new(&mail.grid.endpoint())?.regions().await?;
    tokio::try_join!(split(&mail.grid, regions[0].id), settle)?;
    for listing in [Listing::DeadLetters, Listing::Schedules] {
        assert_eq!(all(mail, listing).await?, [""; 0]);
    }
    Ok(())
}
