//! Damage that no power failure causes on a disk that keeps its promises.

use super::{
    Crash, Run, Storage,
    lab::files,
    rows::{Rows, Tree},
};
use afdg_replication::row_store::StoreError;
use anyhow::{Context, ensure};
use rand::{
    RngExt,
    rngs::StdRng,
    seq::{IndexedRandom, IteratorRandom},
};
use std::{
    backtrace::Backtrace,
    fs, panic,
    path::{Path, PathBuf},
    sync::mpsc,
};

const SLED_SEGMENT_BYTES: usize = 512 << 10;
/// The first byte of the keys of a tree's blocks.
const BLOCK: u8 = 2;

#[derive(Clone, Copy, Debug, PartialEq)]
enum Damage {
    FileCut,
    SegmentZeroed,
    BitFlipped,
    /// sled's checksums are right, so only the sum of the blocks reveals it, after sled has opened the files.
    BlockLost,
}

/// Damages the rows after a crash. They must open with everything that was acknowledged, or be refused and not changed.
pub async fn check(run: &mut Run, crash: Crash<'_, Tree>) -> anyhow::Result<()> {
    run.losses.add(run.lab.install(crash.disk, crash.loss)?);
    let folder = run.lab.data();
    let kinds = [Damage::FileCut, Damage::SegmentZeroed, Damage::BitFlipped, Damage::BlockLost];
    // Few crash points are within a checkpoint, where a lost block is hardest to notice.
    let interrupted = interrupted_tree(&folder)?;
    let damage = match interrupted.is_some() && run.random.random() {
        true => Damage::BlockLost,
        false => kinds.choose(&mut run.random).copied().context("there is no damage")?,
    };
    for main_file in files(&folder)?.iter().filter(|path| path.ends_with("db")) {
        damage.inflict(main_file, interrupted.as_deref(), &mut run.random)?;
    }
    let before = checksums(&folder)?;
    match Rows::open(&folder).await {
        Ok(rows) => {
            crash.history.check(rows.read().await?).with_context(|| format!("{damage:?} went unnoticed"))
        }
        Err(error) if matches!(error.downcast_ref(), Some(StoreError::Unreadable { .. })) => {
            let is_unchanged = damage == Damage::BlockLost || checksums(&folder)? == before;
            ensure!(is_unchanged, "after {damage:?}, the files were changed before this refusal: {error}");
            Ok(())
        }
        Err(error) => Err(error.context(format!("{damage:?} was not reported as damage"))),
    }
}

impl Damage {
    fn inflict(self, main_file: &Path, tree: Option<&str>, random: &mut StdRng) -> anyhow::Result<()> {
        let mut content = fs::read(main_file)?;
        let Some(at) = (0..content.len()).choose(random) else { return Ok(()) };
        match self {
            Self::FileCut => content.truncate(at),
            Self::SegmentZeroed => {
                content
                    .chunks_mut(SLED_SEGMENT_BYTES)
                    .nth(at / SLED_SEGMENT_BYTES)
                    .unwrap_or_default()
                    .fill(0);
            }
            Self::BitFlipped => content[at] ^= 1 << random.random_range(0..8),
            Self::BlockLost => {
                let folder = main_file.parent().context("a file has no folder")?;
                // Without the store's own preparation, sled damages some images, and then panics.
                let remove = panic::AssertUnwindSafe(|| remove_block(folder, tree, random));
                return panic::catch_unwind(remove).unwrap_or(Ok(()));
            }
        }
        Ok(fs::write(main_file, content)?)
    }
}

/// Returns the name of a tree that has a redo file.
fn interrupted_tree(folder: &Path) -> anyhow::Result<Option<String>> {
    let mut names =
        files(folder)?.into_iter().filter_map(|path| Some(path.file_name()?.to_str()?.to_owned()));
    Ok(names.find(|name| name.starts_with("group-")))
}

/// Removes a block of the `wanted` tree, or of any one.
fn remove_block(folder: &Path, wanted: Option<&str>, random: &mut StdRng) -> anyhow::Result<()> {
    // Without the store's own preparation, sled can't open all images.
    let Ok(db) = sled::Config::new().path(folder).flush_every_ms(None).open() else { return Ok(()) };
    // Only in one tree, because the damage of any other would cause the refusal.
    let mut blocks = Vec::new();
    for name in
        db.tree_names().into_iter().filter(|name| wanted.is_none_or(|wanted| &name[..] == wanted.as_bytes()))
    {
        let tree = db.open_tree(name)?;
        blocks.extend(tree.scan_prefix([BLOCK]).keys().choose(random).map(|key| (tree.clone(), key)));
    }
    if let Some((tree, key)) = blocks.into_iter().choose(random) {
        tree.remove(key?)?;
    }
    db.flush()?;
    Ok(())
}

fn checksums(folder: &Path) -> anyhow::Result<Vec<(PathBuf, u32)>> {
    // A copy for a trial may be left over, or new.
    let stored = files(folder)?.into_iter().filter(|path| path.starts_with(folder.join("rows")));
    stored.map(|path| Ok((path.clone(), crc32c::crc32c(&fs::read(path)?)))).collect()
}

/// sled panics at some damage, which the store reports as an error. So its panic is printed only if it ends the check.
pub(super) struct HiddenPanics(mpsc::Receiver<(String, Backtrace)>);

impl HiddenPanics {
    pub fn of_sled() -> Self {
        let (hidden, panics) = mpsc::channel();
        let print = panic::take_hook();
        panic::set_hook(Box::new(move |panic| {
            if panic.location().is_some_and(|location| location.file().contains("/sled-")) {
                let _ = hidden.send((panic.to_string(), Backtrace::force_capture()));
            } else {
                print(panic);
            }
        }));
        Self(panics)
    }
}

impl Drop for HiddenPanics {
    fn drop(&mut self) {
        if let Some((panic, stack)) = self.0.try_iter().last().filter(|_| std::thread::panicking()) {
            eprintln!("sled has {panic:.300}\n{stack}");
        }
    }
}
