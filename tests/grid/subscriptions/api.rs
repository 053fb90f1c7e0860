//! The requests of applications and operators that these tests share.

use super::tally::{
    TALLY,
    v1::{Entry, Note, Notes},
};
use afdg_backup::{Grid, Manifest, Repository, RestoreOptions};
use afdg_client::{Call, Client, Record, Start};
use afdg_proto::pb::admin::{
    CreateTopicRequest, ListSubscriptionsRequest, ListTopicsRequest, PauseSubscriptionsRequest,
    SeekSubscriptionRequest, Subscription, Topic, UpdateTopicRequest, seek_subscription_request::To,
    subscriptions_client::SubscriptionsClient, topics_client::TopicsClient,
};
use afdg_tests::{PATIENCE, eventually};
use anyhow::{Context, Result, ensure};
use prost::Message;
use std::{collections::BTreeMap, time::Duration};
use tonic::transport::{Channel, Endpoint};

/// Number of partitions of the topic `entries`.
pub const PARTITIONS: u32 = 4;
/// Number of agents that each partition has records for, in [`Api::publish_round`].
const AGENTS_PER_PARTITION: u32 = 4;

pub struct Api {
    pub client: Client,
    pub channel: Channel,
}

/// Returns an [`Entry`] as a record without a key.
pub fn entry(agent: &str, number: i64) -> Record {
    Record::new(Entry { agent: agent.to_owned(), number }.encode_to_vec())
}

/// Returns an actor and a reason.
pub fn signature() -> (String, String) {
    ("ann".to_owned(), "a test".to_owned())
}

impl Api {
    pub fn new(endpoint: &str) -> Result<Self> {
        let channel = Endpoint::from_shared(endpoint.to_owned())?.connect_lazy();
        Ok(Self { client: Client::new(endpoint)?.with_timeout(PATIENCE), channel })
    }

    pub fn topics(&self) -> TopicsClient<Channel> {
        TopicsClient::new(self.channel.clone())
    }

    pub fn subscriptions(&self) -> SubscriptionsClient<Channel> {
        SubscriptionsClient::new(self.channel.clone())
    }

    pub async fn list_topics(&self) -> Result<Vec<Topic>> {
        Ok(self.topics().list_topics(ListTopicsRequest {}).await?.into_inner().topics)
    }

    pub async fn create_topic(&self, name: &str, partitions: u32) -> Result<()> {
        let (actor, reason) = signature();
        let request =
            CreateTopicRequest { name: name.into(), partitions, actor, reason, ..Default::default() };
        Ok(self.topics().create_topic(request).await.map(drop)?)
    }

    pub async fn update_topic(&self, name: &str, change: UpdateTopicRequest) -> Result<()> {
        let (actor, reason) = signature();
        let request = UpdateTopicRequest { name: name.into(), actor, reason, ..change };
        Ok(self.topics().update_topic(request).await.map(drop)?)
    }

    pub async fn publish(&self, topic: &str, partition: u32, records: Vec<Record>) -> Result<()> {
        let mut producer = self.client.producer(topic);
        Box::pin(producer.publish_to(partition, records)).await?;
        Ok(())
    }

    /// Publishes these numbers for some agents to each partition of `entries`. The agents' keys are `PARTITION-INDEX`.
    pub async fn publish_round(&self, numbers: &[i64]) -> Result<()> {
        for partition in 0..PARTITIONS {
            let mut records = Vec::new();
            for &number in numbers {
                records.extend(
                    (0..AGENTS_PER_PARTITION).map(|index| entry(&format!("{partition}-{index}"), number)),
                );
            }
            self.publish("entries", partition, records).await?;
        }
        Ok(())
    }

    /// Returns the records of a partition.
    pub async fn read(&self, topic: &str, partition: u32) -> Result<Vec<Record>> {
        let (mut reader, mut records) = (self.client.reader(topic, partition, Start::Beginning), Vec::new());
        loop {
            let page = Box::pin(reader.read(Duration::ZERO)).await?;
            if page.is_empty() {
                return Ok(records);
            }
            records.extend(page);
        }
    }

    pub async fn subscription(&self, agent_type: &str, topic: &str) -> Result<Subscription> {
        let request = ListSubscriptionsRequest {
            r#type: agent_type.into(),
            topic: topic.into(),
            with_partitions: true,
        };
        let listed = self.subscriptions().list_subscriptions(request).await?;
        listed.into_inner().subscriptions.pop().context("the subscription is not listed")
    }

    /// Waits until a subscription of the tallies has this state, and returns it.
    pub async fn until_state(&self, topic: &str, state: &str) -> Result<Subscription> {
        eventually(async || {
            let found = self.subscription(TALLY, topic).await?;
            ensure!(found.state == state, "not {state}: {found:?}");
            Ok(found)
        })
        .await
    }

    /// Waits until a subscription has delivered all records, and this many have not taken effect.
    pub async fn until_pending(&self, agent_type: &str, topic: &str, pending: u64) -> Result<()> {
        // Twice, because one listing may count the pending records before the last ones are accepted.
        for _ in 0..2 {
            eventually(async || {
                let found = self.subscription(agent_type, topic).await?;
                ensure!((found.lag, found.pending) == (Some(0), Some(pending)), "{found:?}");
                Ok(())
            })
            .await?;
        }
        Ok(())
    }

    pub async fn until_delivered(&self, topic: &str) -> Result<()> {
        self.until_pending(TALLY, topic, 0).await
    }

    pub async fn set_paused(&self, topic: &str, pause: bool) -> Result<()> {
        let (actor, reason) = signature();
        let request =
            PauseSubscriptionsRequest { r#type: TALLY.into(), topic: topic.into(), pause, actor, reason };
        Ok(self.subscriptions().pause_subscriptions(request).await.map(drop)?)
    }

    /// Returns the partition, the old offset and the new offset of each partition that is sought.
    pub async fn seek(&self, topic: &str, partition: Option<u32>, to: To) -> Result<Vec<(u32, u64, u64)>> {
        let ((actor, reason), r#type, topic) = (signature(), TALLY.to_owned(), topic.to_owned());
        let request =
            SeekSubscriptionRequest { r#type, topic, partition, to: Some(to), dry_run: false, actor, reason };
        let sought = self.subscriptions().seek_subscription(request).await?.into_inner().partitions;
        Ok(sought.iter().map(|one| (one.partition, one.old_offset, one.new_offset)).collect())
    }

    pub async fn notes(&self, agent_type: &str, key: &str) -> Result<Vec<Note>> {
        Ok(self.client.call(Call::<Notes>::new(agent_type, key, "Read", &())).await?.notes)
    }

    /// Returns the numbers that a tally has noted, without tombstones.
    pub async fn numbers(&self, key: &str) -> Result<Vec<i64>> {
        Ok(self.notes(TALLY, key).await?.iter().filter_map(|note| note.number).collect())
    }

    /// Waits until the topic `entries` is delivered, and checks that the tallies have noted exactly its records, in order.
    /// Each tally must have records in one partition only. Returns the number of records.
    pub async fn check_entries(&self) -> Result<usize> {
        self.until_delivered("entries").await?;
        let mut expected: BTreeMap<String, Vec<Note>> = BTreeMap::new();
        for partition in 0..PARTITIONS {
            for Record { value, offset, time_ms, .. } in self.read("entries", partition).await? {
                let Entry { agent, number } = Entry::decode(value.context("a tombstone")?)?;
                let note = Note { topic: "entries".into(), partition, offset, time_ms, number: Some(number) };
                expected.entry(agent).or_default().push(note);
            }
        }
        for (key, notes) in &expected {
            assert_eq!(&self.notes(TALLY, key).await?, notes, "{key}");
        }
        Ok(expected.values().map(Vec::len).sum())
    }

    pub async fn back_up(&self, repository: &Repository) -> Result<Manifest> {
        Ok(afdg_backup::create(&Grid::new(self.channel.clone(), None), repository, false).await?)
    }

    pub async fn restore(&self, repository: &Repository, manifest: &Manifest) -> Result<()> {
        let (actor, reason) = signature();
        let options = RestoreOptions { actor: afdg_backup::Actor { actor, reason }, ..Default::default() };
        afdg_backup::restore(&Grid::new(self.channel.clone(), None), repository, manifest, &options).await?;
        Ok(())
    }
}
