//! The write-ahead log of several groups.

use super::{
    Amount, Storage,
    history::{History, Value},
};
use afdg_replication::wal::{Done, RecoveredGroup, Wal, WalOptions};
use afdg_runtime::World;
use bytes::Bytes;
use rand::{Rng, RngExt, rngs::StdRng};
use std::{collections::BTreeMap, io, path::Path};
use tokio::sync::oneshot;

const SEGMENT_BYTES: u64 = 16 << 10;
const GROUPS: u64 = 3;

pub struct Log {
    wal: Wal,
    recovered: BTreeMap<u64, RecoveredGroup>,
}

impl Value for RecoveredGroup {
    fn describe(&self) -> String {
        let indexes = [self.entries.first(), self.entries.last()].map(|entry| entry.map(|(index, _)| index));
        format!("the vote {:?}, the purge {:?} and the entries {indexes:?}", self.vote, self.purged)
    }
}

impl Storage for Log {
    type Value = RecoveredGroup;

    async fn open(folder: &Path) -> anyhow::Result<Self> {
        let (disk, folder) = (World::real().disk, folder.join("wal"));
        disk.create_folder(&folder).await?;
        let options = WalOptions { segment_bytes: SEGMENT_BYTES, ..WalOptions::default() };
        let (wal, recovered) = Wal::open(disk, folder, options).await?;
        Ok(Self { wal, recovered })
    }

    async fn read(&self) -> anyhow::Result<BTreeMap<u64, RecoveredGroup>> {
        Ok(self.recovered.clone())
    }

    async fn work(
        &self,
        amount: Amount,
        history: &History<RecoveredGroup>,
        random: &mut StdRng,
    ) -> anyhow::Result<()> {
        let bursts = if let Amount::Little = amount { 8 } else { 100 };
        for _ in 0..bursts {
            let mut waiting = Vec::new();
            for _ in 0..random.random_range(0..4) {
                waiting.extend(self.queue_any(history, random)?);
            }
            // Operations take effect in order, so the last one's answer covers those that get none.
            waiting.push(self.queue_append(random.random_range(0..GROUPS), history, random)?);
            for done in waiting {
                done.await??;
            }
            (0..GROUPS).try_for_each(|group| history.acknowledge(group))?;
        }
        Ok(())
    }

    async fn close(self) {
        self.wal.close().await;
    }
}

type Answer = oneshot::Receiver<io::Result<()>>;

impl Log {
    fn queue_any(
        &self,
        history: &History<RecoveredGroup>,
        random: &mut StdRng,
    ) -> anyhow::Result<Option<Answer>> {
        let group = random.random_range(0..GROUPS);
        let mut state = history.newest().remove(&group).unwrap_or_default();
        let (text, count) = (Bytes::from(random.next_u32().to_string()), state.entries.len());
        let (done, answer) = callback();
        match random.random_range(0..20) {
            0..3 => {
                state.vote = Some(text.clone());
                history.begin(group, state)?;
                self.wal.save_vote(group, text, done);
                return Ok(Some(answer));
            }
            3..6 if count > 1 => {
                let from = state.entries.split_off(random.random_range(1..count))[0].0;
                history.begin(group, state)?;
                self.wal.truncate_from(group, from, done);
                return Ok(Some(answer));
            }
            6..12 if count > 0 => {
                let last = random.random_range(count / 2..count);
                let upto = state.entries[last].0;
                state.entries.drain(..=last);
                state.purged = Some((upto, text.clone()));
                history.begin(group, state)?;
                self.wal.purge(group, upto, text);
            }
            12 => {
                history.begin(group, RecoveredGroup::default())?;
                self.wal.remove_group(group);
            }
            13 => self.wal.end_segment(),
            _ => return self.queue_append(group, history, random).map(Some),
        }
        Ok(None)
    }

    fn queue_append(
        &self,
        group: u64,
        history: &History<RecoveredGroup>,
        random: &mut StdRng,
    ) -> anyhow::Result<Answer> {
        let mut state = history.newest().remove(&group).unwrap_or_default();
        let first = state.entries.last().or(state.purged.as_ref()).map_or(0, |(index, _)| index + 1);
        let mut entries = Vec::new();
        for index in first..first + random.random_range(1..4) {
            // Entries of zeros look like the unused end of a segment.
            let byte = if random.random_ratio(1, 4) { 0 } else { random.random() };
            let entry = (index, Bytes::from(vec![byte; random.random_range(1..2_000)]));
            entries.push(entry.clone());
            state.entries.push(entry);
            history.begin(group, state.clone())?;
        }
        let (done, answer) = callback();
        self.wal.append(group, entries, done);
        Ok(answer)
    }
}

fn callback() -> (Done, Answer) {
    let (sender, answer) = oneshot::channel();
    (Box::new(|result| drop(sender.send(result))), answer)
}
