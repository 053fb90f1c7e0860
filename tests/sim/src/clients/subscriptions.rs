//! Publishes readings for the meters that subscribe to them, while an operator pauses and resumes the subscription.
//!
//! No request is repeated. The topic's content at the end tells which records must have taken effect.

use super::{
    Client, Stage, limited,
    operator::actor,
    topics::{AUDITS_MAX, TIMEOUT_MS, read_request},
};
use crate::{deliveries::Deliveries, records::Position};
use afdg_proto::pb::{
    admin::{
        DeadLetterFilter, ListDeadLettersRequest, PauseSubscriptionsRequest,
        dead_letters_client::DeadLettersClient, subscriptions_client::SubscriptionsClient,
    },
    v1::{CallRequest, PublishRequest, ReadRequest, Record, read_request::From},
};
use afdg_tests::meter::{
    PARTITIONS, TOPIC, TYPE,
    v1::{AnnounceRequest, Notes, Reading},
};
use afdg_types::sometimes;
use anyhow::{Context, Result, bail};
use prost::Message;
use std::{collections::BTreeMap, time::Duration};
use tokio::time::sleep;

/// Enough that most shifts move some.
const METERS: u64 = 16;
/// The meter that publishes keyed records. It receives none.
const ANNOUNCER: &str = "announcer";
const BATCH_RECORDS_MAX: u64 = 8;
/// Number of batches before the faults, so that the first shifts find offsets and index entries.
const FIRST_BATCHES: usize = 6;
const RETRY_PAUSE: Duration = Duration::from_millis(100);

impl Client {
    pub(super) async fn use_subscriptions(self) {
        for _ in 0..FIRST_BATCHES {
            while !self.publish_readings().await {
                sleep(RETRY_PAUSE).await;
            }
        }
        self.board.finish(Stage::Open).await;
        tokio::join!(
            self.keep_publishing(),
            self.keep_publishing(),
            self.keep_announcing(),
            self.keep_pausing(),
            self.keep_changing_index(),
            self.keep_finding(),
        );
        self.board.finish(Stage::Settle).await;
        self.audit_subscriptions().await;
        self.board.finish(Stage::Audit).await;
    }

    /// Checks the effects of all records, and then the indexes.
    pub(super) async fn audit_subscriptions(&self) {
        // After a restore, these records show that the delivery continues.
        while !(self.publish_readings().await && self.announce().await) {
            sleep(RETRY_PAUSE).await;
        }
        match self.await_deliveries().await {
            Ok(Deliveries { noted, announced, dead, .. }) => {
                let events = &self.board.events;
                events.add("records that took effect", noted.values().flatten().count() as u64);
                events.add("keyed records", announced);
                sometimes!("records that became dead letters", !dead.is_empty());
                self.audit_indexes(&noted).await;
            }
            Err(error) => self.board.events.violation("subscriptions", format_args!("{error:#}")),
        }
    }

    async fn keep_publishing(&self) {
        while self.pause().await {
            self.publish_readings().await;
        }
    }

    async fn keep_announcing(&self) {
        while self.pause().await {
            self.announce().await;
        }
    }

    pub(super) async fn keep_pausing(&self) {
        while self.pause_times(4 + self.random(16)).await {
            if self.set_paused(true).await {
                sometimes!("subscriptions paused");
            }
            self.pause_times(self.random(4)).await;
            while !self.set_paused(false).await && self.pause().await {}
        }
    }

    /// Returns `true` if the batch is acknowledged.
    async fn publish_readings(&self) -> bool {
        let request = PublishRequest {
            topic: TOPIC.to_owned(),
            partition: Some(self.random(PARTITIONS.into()) as u32),
            records: (0..=self.random(BATCH_RECORDS_MAX)).map(|_| self.any_record()).collect(),
            producer: None,
        };
        self.any_topics().publish(limited(request, TIMEOUT_MS)).await.is_ok()
    }

    fn any_record(&self) -> Record {
        let reading = |refused_percent| {
            Some(Reading { meter: self.any_meter(), refused_percent, number: 0 }.encode_to_vec())
        };
        let value = match self.random(50) {
            0 => None,
            // A truncated field number.
            1 | 2 => Some(vec![0xff]),
            3 => reading(100),
            4..=9 => reading(40),
            _ => reading(0),
        };
        // The key selects only the agent of an undecodable record.
        let key = (value.is_none() || self.random(2) == 0).then(|| self.any_meter().into());
        Record { key, value: value.map(Into::into), ..Record::default() }
    }

    /// Returns `true` if a turn has published keyed records.
    async fn announce(&self) -> bool {
        let to = (0..=self.random(3)).map(|_| self.any_meter()).collect();
        let call = CallRequest {
            agent: format!("{TYPE}/{ANNOUNCER}"),
            method: "Announce".to_owned(),
            request: AnnounceRequest { to, ..Default::default() }.encode_to_vec().into(),
            timeout_ms: TIMEOUT_MS,
            ..Default::default()
        };
        self.grids[self.any_extension()].clone().call(limited(call, TIMEOUT_MS)).await.is_ok()
    }

    pub(super) async fn set_paused(&self, pause: bool) -> bool {
        let (r#type, topic) = (TYPE.to_owned(), TOPIC.to_owned());
        let request = PauseSubscriptionsRequest { r#type, topic, pause, actor: actor(), reason: actor() };
        let mut subscriptions = SubscriptionsClient::new(self.any_channel());
        subscriptions.pause_subscriptions(limited(request, TIMEOUT_MS)).await.is_ok()
    }

    /// Reads the grid until all records have had their effect.
    async fn await_deliveries(&self) -> Result<Deliveries> {
        let mut attempts = 1..AUDITS_MAX;
        loop {
            // Each time, because a pause with an unknown outcome may take effect late.
            self.set_paused(false).await;
            let deliveries = self.read_deliveries().await?;
            match deliveries.check()? {
                None => return Ok(deliveries),
                Some(_) if attempts.next().is_some() => sleep(Duration::from_secs(1)).await,
                Some(missing) => bail!("{missing}"),
            }
        }
    }

    async fn read_deliveries(&self) -> Result<Deliveries> {
        let announced = self.read_meter(ANNOUNCER).await.announced;
        let mut noted = BTreeMap::new();
        for meter in (0..METERS).map(meter_of) {
            let records = self.read_meter(&meter).await.records;
            noted.insert(meter, records.iter().map(|record| (record.partition, record.offset)).collect());
        }
        let dead = self.read_dead_letters().await?;
        Ok(Deliveries { noted, announced, dead, stored: self.read_readings().await? })
    }

    pub(super) async fn read_meter(&self, meter: &str) -> Notes {
        self.clone().read_all(format!("{TYPE}/{meter}")).await
    }

    async fn read_dead_letters(&self) -> Result<Vec<Position>> {
        let filter = Some(DeadLetterFilter { r#type: TYPE.to_owned(), ..Default::default() });
        let mut request = ListDeadLettersRequest { filter, ..Default::default() };
        let mut dead = Vec::new();
        loop {
            let send = || async {
                let mut letters = DeadLettersClient::new(self.any_channel());
                letters.list_dead_letters(limited(request.clone(), TIMEOUT_MS)).await
            };
            let page = self.retry(send).await?;
            for letter in &page.letters {
                let record = letter.record.as_ref().with_context(|| format!("{letter:?} has no record"))?;
                dead.push((record.partition, record.offset));
            }
            request.page_token = page.next_page_token;
            if request.page_token.is_empty() {
                return Ok(dead);
            }
        }
    }

    pub(super) async fn read_readings(&self) -> Result<BTreeMap<Position, Record>> {
        let (mut stored, mut partition, mut offset) = (BTreeMap::new(), 0, 0);
        while partition < PARTITIONS {
            let request = ReadRequest { from: Some(From::Offset(offset)), ..read_request(TOPIC, partition) };
            let send = || async { self.any_topics().read(limited(request.clone(), TIMEOUT_MS)).await };
            let read = self.retry(send).await?;
            stored.extend(read.records.into_iter().map(|record| ((partition, record.offset), record)));
            (partition, offset) = if read.next_offset < read.end_offset {
                (partition, read.next_offset)
            } else {
                (partition + 1, 0)
            };
        }
        Ok(stored)
    }

    fn any_meter(&self) -> String {
        meter_of(self.random(METERS))
    }
}

fn meter_of(number: u64) -> String {
    format!("m{number}")
}
