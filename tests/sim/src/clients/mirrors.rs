//! Overwrites the keys of a compacted topic to which the meters subscribe, while an operator pauses and rewinds them.
//!
//! Each meter must end with the newest record of its key, and may receive a record again only after a seek.

use super::{
    Client, Stage, limited,
    operator::{Operator, actor},
    topics::{AUDITS_MAX, TIMEOUT_MS},
};
use crate::records::Position;
use afdg_proto::pb::{
    admin::{
        SeekSubscriptionRequest, seek_subscription_request::To, subscriptions_client::SubscriptionsClient,
    },
    v1::{PublishRequest, Record, RecordHeader},
};
use afdg_tests::meter::{PARTITIONS, TOPIC, TYPE, v1::Reading};
use afdg_types::sometimes;
use anyhow::{Result, bail, ensure};
use prost::Message;
use std::{collections::BTreeMap, time::Duration};
use tokio::time::sleep;

const METERS: u64 = 9;
/// A few batches fill the smallest segment.
const HEADER_BYTES: usize = 300;
const RETRY_PAUSE: Duration = Duration::from_millis(100);

impl Client {
    pub(super) async fn use_mirrors(self, mut operator: Operator) {
        while !self.overwrite().await {
            sleep(RETRY_PAUSE).await;
        }
        self.board.finish(Stage::Open).await;
        let compact = async { while !operator.compact(TOPIC).await && self.pause().await {} };
        let overwrite = || async {
            while self.pause().await {
                self.overwrite().await;
            }
        };
        tokio::join!(
            self.keep_rewinding(),
            compact,
            overwrite(),
            overwrite(),
            self.keep_pausing(),
            self.keep_changing_index(),
            self.keep_finding()
        );
        self.board.finish(Stage::Settle).await;
        self.audit_mirrors().await;
        self.board.finish(Stage::Audit).await;
    }

    /// Returns `true` if the batch is acknowledged. Each key has its one partition.
    async fn overwrite(&self) -> bool {
        let partitions = u64::from(PARTITIONS);
        let partition = self.random(partitions);
        let record = |_| Record {
            key: Some(format!("m{}", partition + partitions * self.random(METERS / partitions)).into()),
            value: Some(Reading::default().encode_to_vec().into()),
            headers: vec![RecordHeader { name: "filler".into(), value: Some(vec![0; HEADER_BYTES].into()) }],
            ..Record::default()
        };
        let (partition, records) = (Some(partition as u32), (0..=self.random(8)).map(record).collect());
        let request = PublishRequest { topic: TOPIC.to_owned(), partition, records, producer: None };
        self.any_topics().publish(limited(request, TIMEOUT_MS)).await.is_ok()
    }

    async fn keep_rewinding(&self) {
        while self.pause_times(4 + self.random(12)).await {
            self.board.lock().seeks += 1;
            let request = SeekSubscriptionRequest {
                r#type: TYPE.to_owned(),
                partition: (self.random(2) == 0).then(|| self.random(PARTITIONS.into()) as u32),
                to: Some(To::Beginning(true)),
                actor: actor(),
                reason: actor(),
                ..Default::default()
            };
            let mut subscriptions = SubscriptionsClient::new(self.any_channel());
            let is_done = subscriptions.seek_subscription(limited(request, TIMEOUT_MS)).await.is_ok();
            sometimes!("subscriptions rewound", is_done);
        }
    }

    /// Checks the meters, and then the indexes.
    pub(super) async fn audit_mirrors(&self) {
        // After a restore, these records show that the delivery continues.
        while !self.overwrite().await {
            sleep(RETRY_PAUSE).await;
        }
        match self.await_mirrors().await {
            Ok(noted) => self.audit_indexes(&noted).await,
            Err(error) => self.board.events.violation("subscriptions", format_args!("{error:#}")),
        }
    }

    /// Returns the records that each meter has noted, once none is behind.
    async fn await_mirrors(&self) -> Result<BTreeMap<String, Vec<Position>>> {
        let mut behind = String::new();
        for _ in 0..AUDITS_MAX {
            // Each time, because a pause with an unknown outcome may take effect late.
            self.set_paused(false).await;
            let mut noted = BTreeMap::new();
            let Some(missing) = self.check_mirrors(&mut noted).await? else { return Ok(noted) };
            behind = missing;
            sleep(Duration::from_secs(1)).await;
        }
        bail!("{behind}")
    }

    /// Fails if a promise is broken. Otherwise, describes a meter that is behind, if there is one.
    async fn check_mirrors(&self, all: &mut BTreeMap<String, Vec<Position>>) -> Result<Option<String>> {
        let seeks = self.board.lock().seeks;
        let stored = self.read_readings().await?;
        let mut delivered = std::collections::BTreeSet::new();
        for meter in (0..METERS).map(|number| format!("m{number}")) {
            let notes = self.read_meter(&meter).await.records;
            let noted: Vec<_> = notes.iter().map(|record| (record.partition, record.offset)).collect();
            let rewinds = noted.windows(2).filter(|pair| pair[1] <= pair[0]).count();
            ensure!(rewinds <= seeks, "{meter} has noted {noted:?} after {seeks} seeks");
            let is_own = |record: &Record| record.key.as_deref() == Some(meter.as_bytes());
            ensure!(
                noted.iter().filter_map(|at| stored.get(at)).all(is_own),
                "{meter} has records of other keys"
            );
            let own: Vec<_> = stored.iter().filter(|(_, record)| is_own(record)).map(|(at, _)| *at).collect();
            if noted.last() != own.last() || !own.iter().all(|at| noted.contains(at)) {
                return Ok(Some(format!("{meter} has noted {noted:?}, but the topic has {own:?}")));
            }
            delivered.extend(noted.iter().copied());
            all.insert(meter, noted);
        }
        let ends = (0..PARTITIONS).filter_map(|partition| {
            stored.range(..(partition + 1, 0)).next_back().filter(|(at, _)| at.0 == partition)
        });
        let published: u64 = ends.map(|(at, _)| at.1 + 1).sum();
        sometimes!("records compacted before their delivery", published > delivered.len() as u64);
        Ok(None)
    }
}
