//! The segments of topics, in a replica that is the only member of its group.

use super::{
    Amount, Storage,
    history::{History, Value},
};
use afdg_proto::peer_auth::PeerToken;
use afdg_replication::{
    CheckpointPolicy, DiskSpace, HostConfig, Machine, Observer, Position, Replica, ReplicaHost, Substitutes,
    Timing,
};
use afdg_runtime::{Tasks, World};
use afdg_test_waiting::until;
use afdg_types::{
    ApplyError, Role, Rows, RowsError, RowsMut, Slot, TopicId,
    segments::{self, SegmentId},
    topics::PartitionId,
};
use anyhow::ensure;
use bytes::{Buf, Bytes};
use rand::{RngExt, rngs::StdRng, seq::IteratorRandom};
use std::{collections::BTreeMap, path::Path, sync::Arc, time::Duration};

const GROUP: u64 = 1;
const SERVER: u64 = 1;
const STOP_LIMIT: Duration = Duration::from_secs(30);

pub struct Segments {
    tasks: Tasks,
    host: ReplicaHost,
    replica: Replica<Appending>,
}

/// A command is a segment's number, and the bytes to append to it. Without bytes, it deletes the segment.
struct Appending;

impl Machine for Appending {
    type Outcome = ();

    fn restore(&mut self, _: &dyn Rows) -> Result<(), RowsError> {
        Ok(())
    }

    fn apply(&mut self, _: Position, mut command: Bytes, rows: &mut dyn RowsMut) -> Result<(), ApplyError> {
        let partition = PartitionId { slot: Slot(0), topic: TopicId(1), index: 0 };
        let segment = SegmentId { partition, base_offset: command.get_u64() };
        if command.is_empty() {
            segments::delete(rows, segment);
        } else {
            segments::append(rows, segment, [command])?;
        }
        Ok(())
    }
}

impl Observer<()> for Appending {
    fn applied(&mut self, _: Position, _: Option<()>) {}
    fn restored(&mut self, _: Position) {}
}

impl Value for Bytes {
    fn describe(&self) -> String {
        format!("{} bytes with the checksum {}", self.len(), crc32c::crc32c(self))
    }
}

impl Storage for Segments {
    type Value = Bytes;

    async fn open(folder: &Path) -> anyhow::Result<Self> {
        let tasks = Tasks::new();
        // `as_one_process` waits only for tokio's threads.
        let world = World { threads: Arc::new(afdg_runtime::TokioBlocking), ..World::real() };
        let host = ReplicaHost::open(&world, &tasks, config(folder)?).await?;
        ensure!(!folder.join("rows.damaged-0").exists(), "the rows were damaged");
        let replica = Replica::start(&host, GROUP, Appending, Box::new(Appending)).await?;
        if !replica.is_initialized().await {
            replica.initialize([SERVER].into()).await?;
        }
        until("the replica has applied its log", async || Ok(replica.linearize().await.is_ok())).await?;
        Ok(Self { tasks, host, replica })
    }

    async fn read(&self) -> anyhow::Result<BTreeMap<u64, Bytes>> {
        let mut found = BTreeMap::new();
        for (id, extent) in segments::list(&**self.replica.rows(), None, usize::MAX)? {
            found.insert(id.base_offset, self.replica.read_segment(id, 0, extent.bytes.try_into()?).await?);
        }
        Ok(found)
    }

    async fn work(
        &self,
        amount: Amount,
        history: &History<Bytes>,
        random: &mut StdRng,
    ) -> anyhow::Result<()> {
        for _ in 0..if let Amount::Little = amount { 10 } else { 120 } {
            let existing = history.newest().into_iter().filter(|(_, content)| !content.is_empty());
            let existing = existing.choose(random).filter(|_| random.random_ratio(4, 5));
            let is_deleted = existing.is_some() && random.random_ratio(1, 5);
            let (number, old) = existing.unwrap_or_else(|| (random.random::<u32>().into(), Bytes::new()));
            let added =
                if is_deleted { Vec::new() } else { vec![random.random(); random.random_range(1..5_000)] };
            history
                .begin(number, if is_deleted { Bytes::new() } else { [&old, &added[..]].concat().into() })?;
            self.replica.write([&number.to_be_bytes(), &added[..]].concat().into()).await?;
            history.acknowledge(number)?;
            // Gives checkpoints and removals their turn.
            tokio::time::sleep(Duration::from_millis(1)).await;
        }
        Ok(())
    }

    async fn close(self) {
        self.replica.shutdown().await;
        self.tasks.drain(STOP_LIMIT).await;
        self.host.close().await;
    }
}

/// Returns the configuration of a server that is elected at once, and makes a checkpoint after a few commands.
fn config(folder: &Path) -> anyhow::Result<HostConfig> {
    Ok(HostConfig {
        folder: folder.to_owned(),
        server_id: SERVER,
        data_name: "storage".to_owned(),
        configured_addresses: BTreeMap::new(),
        peer_token: PeerToken::new("unused")?,
        role: Role::RegionNode,
        timing: Timing { heartbeat_ms: 10, election_min_ms: 30, election_max_ms: 60 },
        checkpoints: CheckpointPolicy {
            group_dirty_bytes: 512,
            look_every_ms: 2,
            ..CheckpointPolicy::default()
        },
        disk_space: DiskSpace::new(Some(100)),
        substitutes: Substitutes::default(),
    })
}
