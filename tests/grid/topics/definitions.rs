//! Options of topics and added partitions, through gRPC and in backups.

use afdg_backup::{Actor, Grid, Repository, RestoreOptions};
use afdg_proto::{
    pb::{
        admin::{
            self, Cleanup, CreateSnapshotRequest, CreateTopicRequest, ListTopicsRequest, Topic, TopicOptions,
            UpdateTopicRequest, backups_client::BackupsClient,
        },
        v1::{
            Producer, PublishRequest, ReadRequest, Record, TopicPartition, read_request::Source,
            topics_client::TopicsClient,
        },
    },
    status::to_call_error,
};
use afdg_tests::client::Client;
use afdg_types::limits::FORMAT_VERSION_MIN;
use anyhow::Result;
use tonic::{Status, transport::Channel};

struct Api(Channel);

impl Api {
    fn admin(&self) -> admin::topics_client::TopicsClient<Channel> {
        admin::topics_client::TopicsClient::new(self.0.clone())
    }

    async fn create(&self, name: &str, options: TopicOptions) -> Result<(), Status> {
        let ([name, actor, reason], options) = ([name, "ann", "test"].map(str::to_owned), Some(options));
        let request =
            CreateTopicRequest { name, partitions: 2, actor, reason, options, ..Default::default() };
        self.admin().create_topic(request).await.map(drop)
    }

    async fn update(&self, name: &str, partitions: u32, options: TopicOptions) -> Result<(), Status> {
        let ([name, actor, reason], options) = ([name, "ann", "test"].map(str::to_owned), Some(options));
        let request = UpdateTopicRequest { name, partitions, actor, reason, options, limits: None };
        self.admin().update_topic(request).await.map(drop)
    }

    async fn list(&self) -> Result<Vec<Topic>, Status> {
        Ok(self.admin().list_topics(ListTopicsRequest {}).await?.into_inner().topics)
    }

    async fn publish(&self, request: PublishRequest) -> Result<(u32, u64), Status> {
        let response = TopicsClient::new(self.0.clone()).publish(request).await?.into_inner();
        Ok((response.partition, response.offset))
    }

    async fn read(&self, topic: &str, partition: u32) -> Result<Vec<Record>, Status> {
        let source = Some(Source::Partition(TopicPartition { topic: topic.into(), partition }));
        let response =
            TopicsClient::new(self.0.clone()).read(ReadRequest { source, ..Default::default() }).await?;
        Ok(response.into_inner().records)
    }
}

/// Returns a request with one record, whose time is 5.
fn one(topic: &str, partition: Option<u32>, key: Option<&'static str>, bytes: usize) -> PublishRequest {
    let record = Record {
        key: key.map(Into::into),
        value: Some(vec![1; bytes].into()),
        time_ms: 5,
        ..Record::default()
    };
    PublishRequest { topic: topic.into(), partition, records: vec![record], producer: None }
}

fn refusal<T>(result: Result<T, Status>) -> String {
    result.err().map(|status| to_call_error(&status).to_string()).unwrap_or_default()
}

#[tokio::test(flavor = "multi_thread")]
async fn options_and_added_partitions_apply_and_are_restored() -> Result<()> {
    let (grid, _folder) = afdg_tests::grid(|_| {}).await?;
    let api = Api(Client::connect(&grid.endpoint()).await?.channel());
    options_apply_to_the_next_batch(&api).await?;
    a_repeat_without_a_key_stays_in_its_partition(&api).await?;

    let earlier = CreateSnapshotRequest { format_version: FORMAT_VERSION_MIN - 1, ..Default::default() };
    let refused = refusal(BackupsClient::new(api.0.clone()).create_snapshot(earlier).await);
    assert!(refused.contains("use a newer one"), "{refused}");
    let (repository, topics) = (Repository::in_memory(), api.list().await?);
    let manifest = afdg_backup::create(&Grid::new(api.0.clone(), None), &repository, false).await?;
    grid.stop().await;

    let (grid, _folder) = afdg_tests::grid(|_| {}).await?;
    let api = Api(Client::connect(&grid.endpoint()).await?.channel());
    let actor = Actor { actor: "ann".to_owned(), reason: "test".to_owned() };
    let options = RestoreOptions { actor, ..RestoreOptions::default() };
    afdg_backup::restore(&Grid::new(api.0.clone(), None), &repository, &manifest, &options).await?;
    assert_eq!(api.list().await?, topics);
    assert_eq!(api.read("grown", 4).await?.len(), 1);
    grid.stop().await;
    Ok(())
}

async fn options_apply_to_the_next_batch(api: &Api) -> Result<()> {
    let none = TopicOptions::default();
    assert!(refusal(api.create("t", TopicOptions { cleanup: 9, ..none }).await).contains("no cleanup 9"));
    api.create("t", TopicOptions { cleanup: Cleanup::Compact.into(), ..none }).await?;
    assert!(refusal(api.publish(one("t", Some(0), None, 1)).await).contains("key"));
    api.publish(one("t", Some(0), Some("a"), 500)).await?;

    api.update("t", 0, TopicOptions { append_times: Some(true), batch_bytes_max: Some(321), ..none }).await?;
    assert!(refusal(api.publish(one("t", Some(0), None, 1)).await).contains("key"));
    assert!(refusal(api.publish(one("t", Some(0), Some("b"), 500)).await).contains("321"));
    api.publish(one("t", Some(0), Some("b"), 1)).await?;
    let times: Vec<_> = api.read("t", 0).await?.iter().map(|record| record.time_ms).collect();
    assert!(matches!(times[..], [5, later] if later > 1_000_000), "{times:?}");
    Ok(())
}

async fn a_repeat_without_a_key_stays_in_its_partition(api: &Api) -> Result<()> {
    api.create("grown", TopicOptions::default()).await?;
    let producer = Some(Producer { id: 3, epoch: 0, sequence: 0 });
    let keyless = PublishRequest { producer, ..one("grown", None, None, 1) };
    let first = api.publish(keyless.clone()).await?;
    assert!(refusal(api.read("grown", 4).await).contains("partition"));
    api.update("grown", 5, TopicOptions::default()).await?;
    assert_eq!(api.publish(keyless).await?, first);
    assert_eq!(api.publish(one("grown", Some(4), None, 1)).await?, (4, 0));
    Ok(())
}
