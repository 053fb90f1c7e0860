//! Writes the files that a power failure leaves of a [`Disk`].

use super::{Change, Disk, File, Folder, Id, Node, ROOT, set_names};
use rand::{RngExt, SeedableRng, rngs::StdRng};
use std::{collections::BTreeSet, fs, path::Path};

const SECTOR_BYTES: usize = 512;

/// What becomes of the changes that are not durable.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Loss {
    Nothing,
    Everything,
    /// Only the change with this record's number is lost. In a folder, the later changes are lost too.
    Record(u64),
    /// Files have all their writes, but their durable length.
    Growth,
    /// Any changes are lost or torn, according to this seed.
    Random(u64),
}

/// The effects of a power failure.
#[derive(Clone, Copy, Debug, Default)]
pub struct Losses {
    pub writes_lost: usize,
    pub writes_torn: usize,
    pub names_lost: usize,
}

impl Losses {
    pub fn add(&mut self, more: Losses) {
        self.writes_lost += more.writes_lost;
        self.writes_torn += more.writes_torn;
        self.names_lost += more.names_lost;
    }
}

struct Image {
    loss: Loss,
    random: StdRng,
    losses: Losses,
}

impl Disk {
    /// Returns the losses that are worth trying now. `seed` is that of the random one.
    pub fn possible_losses(&self, seed: u64) -> Vec<Loss> {
        let (mut records, mut has_grown) = (BTreeSet::new(), false);
        let (mut left, mut visited) = (vec![ROOT], BTreeSet::new());
        while let Some(id) = left.pop() {
            match &self.nodes[id] {
                _ if !visited.insert(id) => {}
                Node::File(file) => {
                    records.extend(file.unsynced.iter().map(|(record, _)| *record));
                    has_grown |= file.unsynced.iter().any(|(_, change)| change.end() > file.durable.len());
                }
                Node::Folder(folder) => {
                    records.extend(folder.unsynced.iter().map(|(record, _)| *record));
                    left.extend(folder.now.values().chain(folder.durable.values()));
                }
            }
        }
        let mut losses = vec![Loss::Nothing];
        if !records.is_empty() {
            losses.extend([Loss::Everything, Loss::Random(seed)]);
        }
        if records.len() > 1 {
            losses.extend(has_grown.then_some(Loss::Growth));
            losses.extend(records.into_iter().map(Loss::Record));
        }
        losses
    }

    /// Writes the content of the disk after a power failure to `folder`, which must be empty.
    pub fn write_image(&self, folder: &Path, loss: Loss) -> anyhow::Result<Losses> {
        let seed = if let Loss::Random(seed) = loss { seed } else { 0 };
        let mut image = Image { loss, random: StdRng::seed_from_u64(seed), losses: Losses::default() };
        self.write_node(ROOT, folder, &mut image)?;
        Ok(image.losses)
    }

    fn write_node(&self, id: Id, path: &Path, image: &mut Image) -> anyhow::Result<()> {
        match &self.nodes[id] {
            Node::File(file) if file.unsynced.is_empty() => fs::write(path, &*file.durable)?,
            Node::File(file) => fs::write(path, image.content(file))?,
            Node::Folder(folder) => {
                fs::create_dir_all(path)?;
                let mut names = folder.durable.clone();
                let kept = image.kept_changes(folder);
                folder.unsynced[..kept].iter().for_each(|(_, change)| set_names(&mut names, change));
                image.losses.names_lost += folder.unsynced.len() - kept;
                for (name, id) in names {
                    self.write_node(id, &path.join(name), image)?;
                }
            }
        }
        Ok(())
    }
}

impl Change {
    fn end(&self) -> usize {
        match self {
            Self::Write { at, bytes } => at + bytes.len(),
            Self::Cut { length } => *length,
        }
    }
}

impl Image {
    fn kept_changes(&mut self, folder: &Folder) -> usize {
        let all = folder.unsynced.len();
        match self.loss {
            Loss::Nothing | Loss::Growth => all,
            Loss::Everything => 0,
            Loss::Record(lost) => {
                folder.unsynced.iter().position(|(record, _)| *record == lost).unwrap_or(all)
            }
            Loss::Random(_) => self.random.random_range(0..=all),
        }
    }

    fn content(&mut self, file: &File) -> Vec<u8> {
        let mut content = file.durable.to_vec();
        // Some files keep all their writes, and most keep a part.
        let kept_percent = [0, 100, 50, 90][self.random.random_range(0..4)];
        for (record, change) in &file.unsynced {
            let is_kept = match self.loss {
                Loss::Nothing | Loss::Growth => true,
                Loss::Everything => false,
                Loss::Record(lost) => *record != lost,
                Loss::Random(_) => self.random.random_range(0..100) < kept_percent,
            };
            match (change, self.loss) {
                _ if is_kept => change.apply(&mut content),
                (Change::Write { at, bytes }, Loss::Random(_)) if self.random.random_ratio(2, 3) => {
                    self.tear(*at, bytes, &mut content);
                }
                _ => self.losses.writes_lost += 1,
            }
        }
        if self.loss == Loss::Growth && content.len() > file.durable.len() {
            content.truncate(file.durable.len());
            self.losses.writes_lost += 1;
        }
        content
    }

    /// Applies some sectors of a write. A lost sector has its old content, or zeros if the file has grown.
    fn tear(&mut self, at: usize, bytes: &[u8], content: &mut Vec<u8>) {
        self.losses.writes_torn += 1;
        let end = at + bytes.len();
        content.resize(content.len().max(end), 0);
        let lost_percent = [2, 50][self.random.random_range(0..2)];
        for sector in at / SECTOR_BYTES..end.div_ceil(SECTOR_BYTES) {
            let (from, to) = (at.max(sector * SECTOR_BYTES), end.min((sector + 1) * SECTOR_BYTES));
            if self.random.random_range(0..100) >= lost_percent {
                content[from..to].copy_from_slice(&bytes[from - at..to - at]);
            }
        }
    }
}
