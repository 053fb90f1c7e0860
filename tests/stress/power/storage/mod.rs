//! Enumerates the crash points of one server's storage. There are no peers, so any damage is a violation.
//!
//! A workload runs under the recorder. Just before the end of each sync, and at some points in between, each
//! [loss](Loss) gives an *image* of the disk. The storage must open it with everything that was acknowledged. It then
//! gets more writes and a second crash, which may also hit its recovery.
//!
//! ```text
//! cargo run --release -p afdg-tests --bin afdg-stress -- storage rows --images 5000
//! ```

mod damage;
mod history;
mod lab;
mod log;
mod rows;
mod segments;

use super::{
    EXIT_NO_RESULT, EXIT_VIOLATION,
    disk::{self, Disk, Loss, Losses},
};
use crate::planted::BugOption;
use anyhow::Context;
use clap::{Args, ValueEnum};
use history::{History, Value};
use lab::Lab;
use rand::{
    RngExt, SeedableRng,
    rngs::StdRng,
    seq::{IndexedRandom, IteratorRandom},
};
use std::{collections::BTreeMap, io::Write, path::Path, process::ExitCode};

/// One in this many records that end no sync is a crash point too.
const SAMPLED_RECORDS: u32 = 10;

/// Opens the disks that power failures can leave of one server's storage, and checks that nothing acknowledged is lost.
/// Exits with 0 only without a violation.
#[derive(Debug, Args)]
pub struct Arguments {
    part: Part,
    /// Number of images. If a recording has more, they are chosen at random. If it has fewer, another one is made.
    #[arg(long, default_value_t = 100)]
    images: usize,
    /// Size of the rows in MiB. A checkpoint changes about a quarter of them.
    #[arg(long, default_value_t = 30, value_parser = clap::value_parser!(u8).range(1..))]
    rows_mib: u8,
    /// Seed of all random choices. The timing of threads still differs between runs.
    #[arg(long, default_value_t = 1)]
    seed: u64,
    #[command(flatten)]
    bug: BugOption,
}

#[derive(Clone, Copy, Debug, ValueEnum)]
enum Part {
    /// Checkpoints, replaced and dropped trees, and compactions.
    Rows,
    /// The write-ahead log, with small segments.
    Log,
    /// The files of topics, with the log and the rows of their replica.
    Segments,
    /// Rows that are damaged after the crash. They must open whole, or be refused and stay as they are.
    Damage,
}

/// A kind of storage, with its workload.
trait Storage: Sized {
    type Value: Value;

    async fn open(folder: &Path) -> anyhow::Result<Self>;
    async fn read(&self) -> anyhow::Result<BTreeMap<u64, Self::Value>>;
    /// Makes changes, and notes them in `history`.
    async fn work(
        &self,
        amount: Amount,
        history: &History<Self::Value>,
        random: &mut StdRng,
    ) -> anyhow::Result<()>;
    async fn close(self) {}
}

#[derive(Clone, Copy)]
enum Amount {
    /// The whole workload.
    All { rows_bytes: usize },
    /// Some changes after a crash.
    Little,
}

/// A crash at one point of a recording.
struct Crash<'a, V> {
    disk: &'a Disk,
    loss: Loss,
    history: History<V>,
}

struct Run {
    lab: Lab,
    random: StdRng,
    losses: Losses,
}

pub async fn main(arguments: Arguments) -> ExitCode {
    let say = |line: String| drop(writeln!(std::io::stdout(), "{line}"));
    let Some(lab) = Lab::of_this_process() else {
        match Lab::run_again() {
            Ok(status) if status.success() => return ExitCode::SUCCESS,
            Ok(status) if status.code() == Some(EXIT_VIOLATION.into()) => return EXIT_VIOLATION.into(),
            Ok(status) => say(format!("error: the check of seed {} has ended with {status}", arguments.seed)),
            Err(error) => say(format!("error: {error:#}")),
        }
        return EXIT_NO_RESULT.into();
    };
    arguments.bug.plant();
    let mut run = Run { lab, random: StdRng::seed_from_u64(arguments.seed), losses: Losses::default() };
    let checked = match arguments.part {
        Part::Rows => run.explore::<rows::Rows>(&arguments, Run::crash_twice::<rows::Rows>).await,
        Part::Log => run.explore::<log::Log>(&arguments, Run::crash_twice::<log::Log>).await,
        Part::Segments => {
            run.explore::<segments::Segments>(&arguments, Run::crash_twice::<segments::Segments>).await
        }
        Part::Damage => {
            let _hidden = damage::HiddenPanics::of_sled();
            run.explore::<rows::Rows>(&arguments, damage::check).await
        }
    };
    arguments.bug.report(checked.with_context(|| format!("seed {}", arguments.seed)))
}

impl Run {
    /// Records the workload, and passes crashes within it to `check`. Returns a summary.
    async fn explore<S: Storage>(
        &mut self,
        arguments: &Arguments,
        check: impl AsyncFn(&mut Self, Crash<'_, S::Value>) -> anyhow::Result<()>,
    ) -> anyhow::Result<String> {
        let empty = self.lab.disk()?;
        let (mut checked, mut possible) = (0, 0);
        while checked < arguments.images {
            self.lab.install(&empty, Loss::Nothing)?;
            let (mut disk, history) = (self.lab.disk()?, History::new(&self.lab.recording()));
            // After a restart, sled has a snapshot, and erased segments that it uses again.
            let all = Amount::All { rows_bytes: usize::from(arguments.rows_mib) << 20 };
            for amount in [all, Amount::Little] {
                as_one_process(async {
                    let storage = S::open(&self.lab.data()).await?;
                    storage.work(amount, &history, &mut self.random).await?;
                    storage.close().await;
                    Ok(())
                })?;
            }
            let recorded = self.lab.read_recording()?;
            let crashes = self.list_crashes(disk.clone(), &recorded)?;
            possible += crashes.len();
            let mut chosen = crashes.into_iter().sample(&mut self.random, arguments.images - checked);
            chosen.sort_by_key(|(point, _)| *point);
            let mut replayed = 0;
            for (point, loss) in chosen {
                disk.replay(&recorded[replayed..point])?;
                replayed = point;
                checked += 1;
                let crash = Crash { disk: &disk, loss, history: history.after_crash(point) };
                let place =
                    || format!("image {checked}, {loss:?} lost at byte {point} of {}", recorded.len());
                check(self, crash).await.with_context(place)?;
            }
        }
        let Losses { writes_lost, writes_torn, names_lost } = self.losses;
        Ok(format!(
            "{checked} of {possible} images: {writes_lost} writes lost, {writes_torn} torn, {names_lost} names lost; no violation"
        ))
    }

    /// Returns the crash points of the current recording, each with every loss.
    fn list_crashes(&mut self, mut disk: Disk, recorded: &[u8]) -> anyhow::Result<Vec<(usize, Loss)>> {
        let (mut crashes, mut replayed) = (Vec::new(), 0);
        for point in self.points(recorded) {
            disk.replay(&recorded[replayed..point])?;
            replayed = point;
            crashes.extend(disk.possible_losses(self.random.random()).into_iter().map(|loss| (point, loss)));
        }
        disk.check_complete(&self.lab.root()).context("the recording is wrong")?;
        Ok(crashes)
    }

    fn points(&mut self, recorded: &[u8]) -> Vec<usize> {
        let points = disk::records(recorded)
            .filter(|record| record.ends_sync || self.random.random_ratio(1, SAMPLED_RECORDS));
        points.map(|record| record.start).chain([recorded.len()]).collect()
    }

    async fn crash_twice<S: Storage>(&mut self, crash: Crash<'_, S::Value>) -> anyhow::Result<()> {
        let Crash { disk, loss, history } = crash;
        self.losses.add(self.lab.install(disk, loss)?);
        // A loss of nothing is a kill. The second crash can still take what the killed process has not synced.
        let mut disk = if loss == Loss::Nothing { disk.clone() } else { self.lab.disk()? };
        disk.continue_in(&self.lab.root())?;
        let opened = as_one_process(async {
            let storage = self.open::<S>(&history).await?;
            let opened = history.now()?;
            storage.work(Amount::Little, &history, &mut self.random).await?;
            storage.close().await;
            Ok(opened)
        })?;

        let recorded = self.lab.read_recording()?;
        let end = if self.random.random() { opened } else { recorded.len() };
        let point = self.points(&recorded[..end]).choose(&mut self.random).copied().unwrap_or(end);
        disk.replay(&recorded[..point])?;
        let mut losses = disk.possible_losses(self.random.random());
        losses.retain(|loss| *loss != Loss::Nothing);
        let loss = losses.choose(&mut self.random).copied().unwrap_or(Loss::Nothing);
        self.losses.add(self.lab.install(&disk, loss)?);
        let place =
            || format!("second crash, {loss:?} lost at byte {point}; the recovery had ended at {opened}");
        as_one_process(async {
            self.open::<S>(&history.after_crash(point)).await.with_context(place)?.close().await;
            Ok(())
        })
    }

    async fn open<S: Storage>(&self, history: &History<S::Value>) -> anyhow::Result<S> {
        let storage = S::open(&self.lab.data()).await?;
        history.check(storage.read().await?)?;
        Ok(storage)
    }
}

/// Runs `work` on its own runtime, and waits for the blocking file operations of its cancelled tasks. These
/// operations would end with a real process, but here they could change the next crash image.
fn as_one_process<T>(work: impl Future<Output = anyhow::Result<T>>) -> anyhow::Result<T> {
    tokio::task::block_in_place(|| tokio::runtime::Runtime::new()?.block_on(work))
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::{sync::mpsc, time::Duration};

    #[tokio::test(flavor = "multi_thread")]
    async fn no_blocking_call_outlives_its_process() {
        let (steps, taken) = mpsc::channel();
        as_one_process(async {
            tokio::task::spawn_blocking(move || {
                steps.send("began").unwrap();
                std::thread::sleep(Duration::from_millis(100));
                steps.send("ended").unwrap();
            });
            assert_eq!(taken.recv()?, "began");
            Ok(())
        })
        .unwrap();
        assert_eq!(taken.try_recv(), Ok("ended"));
    }
}
