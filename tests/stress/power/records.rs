//! A topic that is used like a counter: addition `n` is the record at offset `n - 1` of one partition.

use afdg_proto::pb::{
    admin::{CreateTopicRequest, CreateTopicResponse, ListTopicsRequest, ListTopicsResponse},
    v1::{
        Producer, PublishRequest, PublishResponse, ReadRequest, ReadResponse, Record, TopicPartition,
        read_request,
    },
};
use afdg_tests::persistent::Persistent;
use anyhow::ensure;

const PARTITIONS: u32 = 3;

/// The topic of one client.
pub struct Records<'a> {
    pub grid: &'a Persistent,
    pub client: u32,
}

impl Records<'_> {
    /// Creates the topic if it is missing. The power may have failed before an earlier creation.
    pub async fn create(&self) -> anyhow::Result<()> {
        let listed: ListTopicsResponse =
            self.grid.read("/afdg.admin.v1.Topics/ListTopics", ListTopicsRequest::default()).await?;
        let name = self.partition().topic;
        if listed.topics.iter().all(|topic| topic.name != name) {
            let request_id = u64::from(self.client) + 1;
            let request = CreateTopicRequest {
                name,
                partitions: PARTITIONS,
                request_id,
                actor: "power".to_owned(),
                reason: "test".to_owned(),
                ..Default::default()
            };
            let _: CreateTopicResponse = self.grid.read("/afdg.admin.v1.Topics/CreateTopic", request).await?;
        }
        Ok(())
    }

    /// Publishes a record once, and returns the number of records up to it.
    pub async fn add(&self, number: u64) -> anyhow::Result<u64> {
        let TopicPartition { topic, partition } = self.partition();
        let request = PublishRequest {
            topic,
            partition: Some(partition),
            records: vec![Record { value: Some(value(number).into()), ..Record::default() }],
            producer: Some(Producer { id: 1, epoch: 0, sequence: u32::try_from(number - 1)? }),
        };
        let published: PublishResponse = self.grid.read("/afdg.v1.Topics/Publish", request).await?;
        Ok(published.offset + 1)
    }

    /// Checks all records, and returns their number.
    pub async fn count(&self) -> anyhow::Result<u64> {
        let mut count = 0;
        loop {
            let request = ReadRequest {
                source: Some(read_request::Source::Partition(self.partition())),
                from: Some(read_request::From::Offset(count)),
                ..ReadRequest::default()
            };
            let read: ReadResponse = self.grid.read("/afdg.v1.Topics/Read", request).await?;
            if read.records.is_empty() {
                return Ok(count);
            }
            for record in read.records {
                count += 1;
                ensure!(record.value == Some(value(count).into()), "record {count} has another value");
            }
        }
    }

    fn partition(&self) -> TopicPartition {
        TopicPartition { topic: format!("client-{}", self.client), partition: self.client % PARTITIONS }
    }
}

/// Returns a value that is longer than a sector, so that its write can be torn.
fn value(number: u64) -> Vec<u8> {
    number.to_be_bytes().repeat(100)
}
