//! `afdg topic export` to a folder. The tests of the crate `afdg-backup` and of tests/e2e cover buckets.

use crate::operators::afdg::{Afdg, PROGRAM, isolated};
use afdg_dev_grid::DevGrid;
use afdg_proto::pb::v1::{PublishRequest, Record, RecordHeader, topics_client::TopicsClient};
use afdg_test_waiting::{PATIENCE, eventually, until};
use anyhow::{Context, Result, ensure};
use bytes::Bytes;
use data_encoding::BASE64;
use rustix::process::{Pid, Signal, kill_process};
use serde_json::{Value, json};
use std::{
    fs::{self, File},
    path::{Path, PathBuf},
};
use tempfile::{NamedTempFile, TempDir};
use tokio::{process::Child, time::timeout};
use tonic::transport::Channel;

/// A grid with one node, and a location.
struct Setup {
    grid: DevGrid,
    afdg: Afdg,
    topics: TopicsClient<Channel>,
    location: PathBuf,
    /// `NAME-ID` of the latest topic.
    topic_folder: String,
    _data: TempDir,
}

impl Setup {
    async fn start() -> Result<Self> {
        let (grid, data) =
            afdg_tests::grid(|options| (options.size.nodes, options.size.regions) = (Some(1), Some(1)))
                .await?;
        let (afdg, topics) = (Afdg::new(grid.endpoint()), TopicsClient::connect(grid.endpoint()).await?);
        Ok(Self {
            grid,
            afdg,
            topics,
            location: data.path().join("exports/new"),
            topic_folder: String::new(),
            _data: data,
        })
    }

    /// Creates the topic `t`.
    async fn create(&mut self, options: &str) -> Result<()> {
        self.topic(&format!("create t {options}")).await?;
        let id = self.afdg.json_value(&["topic", "describe", "t"]).await?["topic"]["id"].as_u64();
        self.topic_folder = format!("t-{}", id.context("no id")?);
        Ok(())
    }

    fn folder(&self, partition: u32) -> PathBuf {
        self.location.join(format!("{}/{partition}", self.topic_folder))
    }

    async fn topic(&self, line: &str) -> Result<String> {
        self.afdg.well(&["topic"].into_iter().chain(line.split(' ')).collect::<Vec<_>>()).await
    }

    async fn publish(&self, partition: u32, records: Vec<Record>) -> Result<()> {
        let request =
            PublishRequest { topic: "t".into(), partition: Some(partition), records, producer: None };
        self.topics.clone().publish(request).await?;
        Ok(())
    }

    fn export<'a>(&'a self, options: &[&'a str]) -> Vec<&'a str> {
        [&["topic", "export", "t", "--to", self.location.to_str().unwrap()], options].concat()
    }

    fn follow(&self, write_within: &str) -> Result<Follower> {
        let (mut command, log) = (isolated(PROGRAM), NamedTempFile::new()?);
        command.args(self.export(&[
            "--follow",
            "--write-within",
            write_within,
            "--endpoint",
            &self.afdg.endpoint,
        ]));
        let file = File::options().append(true).open(log.path())?;
        command.stdout(file.try_clone()?).stderr(file);
        Ok(Follower { child: tokio::process::Command::from(command).kill_on_drop(true).spawn()?, log })
    }

    /// Returns the exported records of a partition. Checks that each object is named after the previous one's end.
    fn exported(&self, partition: u32) -> Result<Vec<Value>> {
        let mut records = Vec::<Value>::new();
        for file in objects(&self.folder(partition)) {
            let start =
                records.last().and_then(|last| last["offset"].as_u64()).map_or(0, |offset| offset + 1);
            ensure!(file.ends_with(format!("{start:020}.jsonl")), "{file:?} does not begin at {start}");
            for line in fs::read_to_string(file)?.lines() {
                records.push(serde_json::from_str(line)?);
            }
        }
        Ok(records)
    }

    async fn until_exported(&self, partition: u32, count: usize) -> Result<()> {
        eventually(async || {
            let found = self.exported(partition)?.len();
            ensure!(found == count, "{found} of {count} records of partition {partition} are exported");
            Ok(())
        })
        .await
    }
}

struct Follower {
    child: Child,
    log: NamedTempFile,
}

impl Follower {
    async fn until_told(&self, part: &str) -> Result<()> {
        until(part, async || Ok(fs::read_to_string(&self.log)?.contains(part))).await
    }

    async fn terminate(mut self) -> Result<()> {
        let pid = self.child.id().and_then(|id| Pid::from_raw(id as i32)).context("the export has ended")?;
        kill_process(pid, Signal::TERM)?;
        let status = timeout(PATIENCE, self.child.wait()).await??;
        ensure!(status.success(), "{status}: {}", fs::read_to_string(&self.log)?);
        Ok(())
    }
}

fn objects(folder: &Path) -> Vec<PathBuf> {
    let files = fs::read_dir(folder).into_iter().flatten().flatten().map(|entry| entry.path());
    let mut files: Vec<_> = files.filter(|file| file.extension().is_some_and(|end| end == "jsonl")).collect();
    files.sort();
    files
}

fn record(value: impl Into<Bytes>) -> Record {
    Record { value: Some(value.into()), ..Record::default() }
}

/// Restores a value's bytes as the manual describes it.
fn value_of(line: &Value) -> Option<Vec<u8>> {
    match (line["value_base64"].as_str(), &line["value"]) {
        (Some(text), _) => BASE64.decode(text.as_bytes()).ok(),
        (None, Value::Null) => None,
        (None, Value::String(text)) => Some(text.clone().into_bytes()),
        (None, json) => Some(json.to_string().into_bytes()),
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn lines_are_those_of_read_and_lose_no_byte() -> Result<()> {
    let mut setup = Setup::start().await?;
    setup.afdg.fails_with(&setup.export(&[]), 2, &["no topic 't'"]).await?;
    setup.afdg.fails_with(&["topic", "export", "t", "--to", "s3:/b"], 2, &["the export needs two"]).await?;
    setup.create("--partitions 2").await?;
    let values: [&'static [u8]; 9] =
        [b"null", b"\"a\"", b"a", b"", b"[1]", b"[\n1]", b" 1", b"\xff\0", b"a\nb\x1b"];
    let header = |name: &str, value: Option<&'static [u8]>| RecordHeader {
        name: name.into(),
        value: value.map(Bytes::from),
    };
    let mut records = Vec::from(values.map(record));
    records.push(Record {
        key: Some(Bytes::from_static(b"\xfe")),
        headers: vec![header("\"", None), header("b", Some(b"\xff")), header("b", Some(b"text"))],
        ..Record::default()
    });
    let message = header("afdg-message", Some(b"bank.v1.DepositRequest"));
    records.push(Record { key: Some("k".into()), headers: vec![message], ..record("\x10\x05") });
    setup.publish(1, records.clone()).await?;

    let summary = setup.afdg.json_value(&setup.export(&[])).await?;
    assert_eq!(
        json!([summary["folder"], summary["records"], summary["objects"]]),
        json!([setup.topic_folder, 11, 1])
    );
    let (exported, read) = (setup.exported(1)?, setup.afdg.json(&["topic", "read", "t"]).await?);
    assert_eq!((exported.len(), &exported[10]["value"]["cents"]), (records.len(), &json!("5")));
    for ((mut line, read), record) in exported.into_iter().zip(read).zip(records) {
        assert_eq!(value_of(&line).as_deref(), record.value.as_deref(), "{line}");
        if read.get("value_base64").is_none() {
            line.as_object_mut().unwrap().remove("value_base64");
        }
        assert_eq!(line, read);
    }
    assert_eq!(setup.afdg.well(&setup.export(&[])).await?, "no new records\n");

    // Each of these lines has 6 MB. So an object is full after three, and the search for its last line must go far back.
    for _ in 0..4 {
        setup.publish(0, vec![record(vec![1; 1_000_000])]).await?;
    }
    assert_eq!(setup.afdg.json_value(&setup.export(&[])).await?["objects"], 2);
    assert_eq!(setup.afdg.well(&setup.export(&[])).await?, "no new records\n");
    setup.grid.stop().await;
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn each_record_is_written_once_by_two_exporters_that_are_killed() -> Result<()> {
    const PARTITIONS: u32 = 3;
    let mut setup = Setup::start().await?;
    setup.create(&format!("--partitions {PARTITIONS}")).await?;
    let mut followers = [setup.follow("2ms")?, setup.follow("2ms")?];
    let mut count = 0;
    for round in 0..8 {
        // The victim is killed while it competes for objects.
        let victim = &mut followers[round % 2];
        while fs::read_to_string(&victim.log)?.matches(".jsonl").count() <= round {
            ensure!(victim.child.try_wait()?.is_none(), "{}", fs::read_to_string(&victim.log)?);
            for partition in 0..PARTITIONS {
                setup
                    .publish(partition, (count..count + 5).map(|n: u64| record(n.to_string())).collect())
                    .await?;
            }
            count += 5;
        }
        victim.child.kill().await?;
        *victim = setup.follow("2ms")?;
    }
    for follower in &mut followers {
        follower.child.kill().await?;
    }
    let leftover = setup.folder(0).join(format!(".{:020}.jsonl.abc.tmp", 0));
    setup.afdg.well(&setup.export(&[])).await?;
    fs::write(&leftover, "{")?;
    setup.afdg.well(&setup.export(&[])).await?;
    ensure!(!leftover.exists());
    for partition in 0..PARTITIONS {
        let values: Vec<_> = setup.exported(partition)?.iter().map(|line| line["value"].as_u64()).collect();
        assert_eq!(values, (0..count).map(Some).collect::<Vec<_>>());
    }
    setup.grid.stop().await;
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn a_follower_outlasts_changes_of_its_topic_and_outages() -> Result<()> {
    let mut setup = Setup::start().await?;
    let follower = setup.follow("50ms")?;
    follower.until_told("waiting for it").await?;
    setup.create("--partitions 1").await?;
    setup.publish(0, vec![record("first")]).await?;
    setup.until_exported(0, 1).await?;

    setup.topic("update t --partitions 2 --reason test").await?;
    // A file in place of the partition's folder fails every write.
    let obstacle = setup.folder(1);
    fs::write(&obstacle, "")?;
    setup.publish(1, vec![record("added")]).await?;
    follower.until_told("retrying").await?;
    fs::remove_file(obstacle)?;
    setup.until_exported(1, 1).await?;

    let node = setup.grid.node_names().remove(0);
    setup.grid.stop_node(&node).await?;
    setup.grid.start_node(&node).await?;
    setup.topic("publish t --partition 0 later").await?;
    setup.until_exported(0, 2).await?;

    setup.topic("delete t --reason test").await?;
    setup.create("--partitions 1").await?;
    setup.publish(0, vec![record("again")]).await?;
    setup.until_exported(0, 1).await?;
    follower.until_told("the topic was deleted").await?;
    follower.terminate().await?;

    setup.publish(0, vec![record("at the start")]).await?;
    let slow = setup.follow("1h")?;
    setup.until_exported(0, 2).await?;
    setup.publish(0, vec![record("at the signal")]).await?;
    slow.terminate().await?;
    assert_eq!(setup.exported(0)?.len(), 3);
    setup.grid.stop().await;
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn deleted_records_and_foreign_objects_stop_their_partition() -> Result<()> {
    let mut setup = Setup::start().await?;
    setup.create("--partitions 2").await?;
    setup.publish(0, vec![record("exported")]).await?;
    setup.afdg.well(&setup.export(&[])).await?;
    setup.publish(0, vec![record("lost"), record("lost")]).await?;
    setup.topic("update t --retain 1s --reason test").await?;
    until("retention has deleted the records", async || {
        Ok(setup.afdg.json_value(&["topic", "describe", "t"]).await?["partitions"][0]["first_offset"] == 3)
    })
    .await?;
    setup.topic("update t --retain forever --reason test").await?;
    for partition in 0..2 {
        setup.publish(partition, vec![record("kept")]).await?;
    }
    let parts = ["partition 0: offsets 1 to 2 were deleted", "--skip-deleted"];
    setup.afdg.fails_with(&setup.export(&["--follow"]), 1, &parts).await?;
    assert_eq!((setup.exported(0)?.len(), setup.exported(1)?.len()), (1, 1));
    ensure!(setup.afdg.well(&setup.export(&["--skip-deleted"])).await?.contains("warning: partition 0"));
    assert_eq!(setup.exported(0)?[1]["offset"], 3);
    assert_eq!(setup.afdg.well(&setup.export(&[])).await?, "no new records\n");

    // A new export begins with the oldest record that exists.
    let late = setup.location.join("late");
    let told = setup.afdg.well(&["topic", "export", "t", "--to", late.to_str().unwrap()]).await?;
    ensure!(told.contains("exported 2 records") && told.contains("begins at offset 3"), "{told}");

    for (line, told) in [
        ("{\"offset\":0,\"time_ms\":1}\n", "another record at offset 0"),
        ("{\"offset\":9,\"time_ms\":1}\n", "ends before offset 9"),
        ("{\"offset\":0,", "damaged"),
    ] {
        fs::write(&objects(&setup.folder(1))[0], line)?;
        setup.afdg.fails_with(&setup.export(&["--skip-deleted"]), 1, &["partition 1", told]).await?;
    }
    setup.grid.stop().await;
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn names_continue_across_the_gaps_of_compaction() -> Result<()> {
    let mut setup = Setup::start().await?;
    setup.create("--partitions 1 --compact --compact-after 1ms --compact-within 1ms").await?;
    let keyed = |value: &'static str| Record { key: Some("k".into()), ..record(value) };
    setup.publish(0, vec![keyed("exported")]).await?;
    setup.afdg.well(&setup.export(&[])).await?;
    // Compaction leaves the last segment alone, so more records must follow.
    until("offset 1 is compacted away", async || {
        setup.publish(0, vec![keyed("overwritten")]).await?;
        Ok(setup.afdg.json(&["topic", "read", "t", "--from", "1", "--max", "1"]).await?[0]["offset"] != 1)
    })
    .await?;
    setup.publish(0, vec![Record { value: None, ..keyed("") }]).await?;
    let export = setup.export(&[]);
    tokio::try_join!(setup.afdg.well(&export), setup.afdg.well(&export))?;
    let exported = setup.exported(0)?;
    ensure!(exported[1]["offset"].as_u64() > Some(1) && exported.last().and_then(value_of).is_none());
    setup.grid.stop().await;
    Ok(())
}
