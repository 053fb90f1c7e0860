//! Current addresses of the servers of a group.
//!
//! The catalog's state is the only authoritative source of addresses. Each version of that state must be
//! passed to [`Addresses::follow`]. Links to peers then change to the new addresses immediately. Raft's
//! membership contains only ids.
//!
//! The last version is stored in the server's folder, so that replicas find each other after a restart even
//! if the catalog is down. The stored addresses may be outdated, for example if most catalog servers move at
//! the same time. So links also try the addresses that servers have announced themselves, and the configured
//! ones.

use afdg_runtime::{Disk, seal, unseal};
use afdg_types::planted::{Bug, planted};
use parking_lot::Mutex;
use std::{
    collections::BTreeMap,
    fmt::Write,
    io,
    path::{Path, PathBuf},
    sync::Arc,
};
use tokio::sync::watch;

pub(crate) const FILE: &str = "ADDRESSES";

/// Addresses of the other servers. Cheap to clone.
#[derive(Clone)]
pub struct Addresses {
    shared: Arc<Shared>,
}

struct Shared {
    known: watch::Sender<Known>,
    /// Addresses that servers have announced themselves since this server started.
    heard: Mutex<BTreeMap<u64, String>>,
    configured: BTreeMap<u64, String>,
    /// File that stores the known addresses. `None` if they are kept in memory only.
    file: Option<(Arc<dyn Disk>, PathBuf)>,
    /// The addresses that the file contains.
    written: Mutex<BTreeMap<u64, String>>,
}

#[derive(Clone, Debug, Default, PartialEq, Eq)]
struct Known {
    /// Version of the catalog's state.
    version: u64,
    servers: BTreeMap<u64, String>,
}

impl Addresses {
    /// Reads the addresses stored in `folder`. `configured` contains further addresses to try.
    pub async fn open(
        disk: Arc<dyn Disk>,
        folder: &Path,
        configured: BTreeMap<u64, String>,
    ) -> io::Result<Self> {
        let file = folder.join(FILE);
        let known = match disk.read(&file).await {
            Ok(content) => parse(&content).unwrap_or_else(|| {
                // Nothing is lost: the catalog will provide the addresses again.
                tracing::warn!(file = %file.display(), "the file of addresses is damaged, and is not used");
                Known::default()
            }),
            Err(error) if error.kind() == io::ErrorKind::NotFound => Known::default(),
            Err(error) => return Err(error),
        };
        let written = Mutex::new(known.servers.clone());
        let known = watch::Sender::new(known);
        Ok(Self {
            shared: Arc::new(Shared {
                known,
                heard: Mutex::default(),
                configured,
                file: Some((disk, file)),
                written,
            }),
        })
    }

    /// Creates addresses that are not stored on disk.
    pub fn in_memory(configured: BTreeMap<u64, String>) -> Self {
        let (known, heard, written) = (watch::Sender::default(), Mutex::default(), Mutex::default());
        Self { shared: Arc::new(Shared { known, heard, configured, file: None, written }) }
    }

    /// Adopts the addresses of `version` of the catalog's state, unless a later version is known. Links to
    /// servers with a new address reconnect immediately.
    ///
    /// Returns an error if the addresses can't be stored in the folder.
    pub async fn follow(&self, version: u64, servers: BTreeMap<u64, String>) -> io::Result<()> {
        self.shared.known.send_if_modified(|known| {
            if known.version > version {
                return false;
            }
            known.version = version;
            let mut servers = servers;
            if planted(Bug::AddressNotFollowed) {
                servers.extend(known.servers.clone());
            }
            let changed = known.servers != servers;
            known.servers = servers;
            changed
        });
        let known = self.shared.known.borrow().clone();
        if *self.shared.written.lock() == known.servers {
            return Ok(());
        }
        if let Some((disk, file)) = &self.shared.file {
            disk.write(file, seal(&render(&known))).await?;
        }
        *self.shared.written.lock() = known.servers;
        Ok(())
    }

    /// Records an address that a server has announced itself. It is tried only after the catalog's address.
    ///
    /// The caller must pass known servers only, which bounds the number of addresses.
    pub fn hear(&self, server: u64, address: String) {
        self.shared.heard.lock().insert(server, address);
    }

    /// Returns the first of the server's [`Self::candidates`].
    pub fn of(&self, server: u64) -> Option<String> {
        self.candidates(server).into_iter().next()
    }

    /// Returns all addresses at which the server may be found, the most likely one first.
    pub fn candidates(&self, server: u64) -> Vec<String> {
        let known = self.shared.known.borrow().servers.get(&server).cloned();
        let heard = self.shared.heard.lock().get(&server).cloned();
        let configured = self.shared.configured.get(&server).cloned();
        let mut candidates: Vec<String> = Vec::new();
        for address in known.into_iter().chain(heard).chain(configured) {
            if !candidates.contains(&address) {
                candidates.push(address);
            }
        }
        candidates
    }

    /// Waits until the catalog gives the server an address that differs from `before`, the first candidate
    /// when the link was created, and from `used`, the link's address.
    pub(crate) async fn moved(&self, server: u64, before: Option<&str>, used: &str) {
        let mut known = self.shared.known.subscribe();
        let is_other = |known: &Known| {
            let now = known.servers.get(&server).map(String::as_str);
            now.is_some() && now != before && now != Some(used)
        };
        if known.wait_for(is_other).await.is_err() {
            // The sender lives as long as `self`.
            std::future::pending().await
        }
    }
}

fn render(known: &Known) -> String {
    known.servers.iter().fold(format!("version = {}\n", known.version), |mut text, (server, address)| {
        // Writing to a string can't fail.
        let _ = writeln!(text, "{server} = {address}");
        text
    })
}

fn parse(content: &[u8]) -> Option<Known> {
    let (text, true) = unseal(content).ok()? else { return None };
    let mut lines = text.lines().map(|line| line.split_once(" = "));
    let ("version", version) = lines.next()?? else { return None };
    let servers = lines.map(|line| line.and_then(|(id, at)| Some((id.parse().ok()?, at.to_owned()))));
    Some(Known { version: version.parse().ok()?, servers: servers.collect::<Option<_>>()? })
}

#[cfg(test)]
mod tests {
    use super::*;
    use afdg_runtime::RealDisk;

    fn servers(addresses: &[(u64, &str)]) -> BTreeMap<u64, String> {
        addresses.iter().map(|(id, address)| (*id, (*address).to_owned())).collect()
    }

    async fn open(folder: &Path) -> Addresses {
        Addresses::open(Arc::new(RealDisk), folder, servers(&[(1, "a:1"), (3, "c:1")])).await.unwrap()
    }

    #[tokio::test]
    async fn the_catalogs_word_counts_and_outlives_a_restart() {
        let folder = tempfile::tempdir().unwrap();
        let addresses = open(folder.path()).await;
        assert_eq!(addresses.of(1).as_deref(), Some("a:1"));
        addresses.follow(7, servers(&[(1, "a:2"), (2, "b:2")])).await.unwrap();
        addresses.follow(6, servers(&[(1, "a:0")])).await.unwrap();
        assert_eq!(addresses.candidates(1), ["a:2", "a:1"]);
        assert_eq!(addresses.candidates(3), ["c:1"]);

        let again = open(folder.path()).await;
        assert_eq!(again.candidates(1), ["a:2", "a:1"]);
        assert_eq!(again.of(2).as_deref(), Some("b:2"));
        again.follow(6, servers(&[(1, "a:0")])).await.unwrap();
        assert_eq!(again.of(1).as_deref(), Some("a:2"), "rows that were restored may be older than the file");

        std::fs::write(folder.path().join(FILE), b"version = 9\n1 = x:1\ncrc32c = 00000000\n").unwrap();
        assert_eq!(open(folder.path()).await.candidates(1), ["a:1"]);
    }

    #[tokio::test]
    async fn whoever_uses_an_address_hears_that_it_changed() {
        let folder = tempfile::tempdir().unwrap();
        let addresses = open(folder.path()).await;
        addresses.follow(1, servers(&[(1, "a:1")])).await.unwrap();
        let waiting = tokio::spawn({
            let addresses = addresses.clone();
            async move { addresses.moved(1, Some("a:1"), "a:1").await }
        });
        addresses.follow(2, servers(&[(1, "a:1"), (2, "b:1")])).await.unwrap();
        tokio::task::yield_now().await;
        assert!(!waiting.is_finished());
        addresses.follow(3, servers(&[(1, "a:9")])).await.unwrap();
        waiting.await.unwrap();
    }
}
