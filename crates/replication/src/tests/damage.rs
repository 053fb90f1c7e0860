//! Whole groups on real files, with a server whose files are damaged or lost while it is down. The server
//! then starts with the same rows as its peers, or does not start.

use super::{
    group::{DOWN, GROUP, Group, LIMIT, Server, copy},
    server::{command, id, peer_service},
};
use crate::{
    Position, RowStore, codec,
    peers::GroupHandler,
    raft_types::StoredMembership,
    row_store::{CheckpointStore, MemoryStore},
    wal::{Wal, WalOptions},
};
use afdg_proto::{
    pb::internal::{InstallSnapshotRequest, PeerKind},
    peer_auth::PeerToken,
};
use afdg_runtime::{Audience, Http2Limits, Net, RealDisk, Tasks, TcpNet, serve};
use afdg_types::Role;
use bytes::Bytes;
use futures::{FutureExt, future::BoxFuture};
use rand::{RngExt, SeedableRng, rngs::StdRng, seq::IndexedRandom};
use std::{
    collections::BTreeMap,
    fs,
    path::{Path, PathBuf},
    sync::Arc,
};

fn files(folder: &Path) -> Vec<PathBuf> {
    let mut found = Vec::new();
    for entry in fs::read_dir(folder).unwrap() {
        let path = entry.unwrap().path();
        if path.is_dir() { found.extend(files(&path)) } else { found.push(path) }
    }
    found.sort();
    found
}

#[tokio::test(flavor = "multi_thread")]
async fn rows_that_are_lost_are_a_peers_and_a_log_that_is_lost_is_not() {
    let group = Group::start().await;
    let without_rows = group.folder_of(DOWN);
    fs::remove_dir_all(without_rows.join("rows")).unwrap();
    group.bring_back(&without_rows).await.unwrap();
    group.bring_back(&without_rows).await.unwrap();

    // The log contained the server's vote.
    let without_log = group.folder.path().join("without-log");
    copy(&without_rows, &without_log);
    fs::remove_dir_all(without_log.join("wal")).unwrap();
    let why = group.bring_back(&without_log).await.unwrap_err();
    assert!(why.contains("the log does not know the group"), "{why}");
}

#[tokio::test(flavor = "multi_thread")]
async fn an_old_copy_of_a_folder_is_refused_and_an_empty_one_is_filled() {
    let group = Group::start().await;
    let (folder, old_copy) = (group.folder_of(DOWN), group.folder.path().join("old-copy"));
    copy(&folder, &old_copy);
    let leader = || group.up[0].replica.lead().borrow().term;
    for number in 0.. {
        let term = leader();
        group.bring_back(&folder).await.unwrap();
        let copied = group.folder.path().join(format!("old-copy-{number}"));
        copy(&old_copy, &copied);
        match group.bring_back(&copied).await {
            Err(why) => {
                assert!(why.contains("its data folder is an old copy"), "{why}");
                break;
            }
            // Only the leader that has received the acknowledgements can recognize the old copy.
            Ok(()) => {
                let now = leader();
                assert!(number < 10 && now != term, "old copy {number} was taken in term {now} after {term}");
            }
        }
    }
    group.bring_back(&folder).await.unwrap();
    // A server with an empty folder starts as a new replica and receives everything from its peers.
    group.bring_back(&group.folder.path().join("empty")).await.unwrap();
}

/// The log contains entries that were never committed, because another leader wrote others in their place.
/// The fetched rows are the result of those others.
#[tokio::test(flavor = "multi_thread")]
async fn a_log_that_contradicts_the_fetched_rows_is_cut() {
    let folder = tempfile::tempdir().unwrap();
    let wal_folder = folder.path().join("wal");
    let (wal, _) = Wal::open(Arc::new(RealDisk), wal_folder.clone(), WalOptions::default()).await.unwrap();
    let entry = |term, index| (index, codec::encode_entry(&command(term, index, "old=1")));
    let (done, appended) = tokio::sync::oneshot::channel();
    wal.append(
        GROUP,
        (0..=9).map(|index| entry(1, index)).collect(),
        Box::new(|result| done.send(result).unwrap()),
    );
    appended.await.unwrap().unwrap();
    wal.purge(GROUP, 5, codec::encode_log_id(Some(&id(1, 5))));
    wal.close().await;

    let rows = Arc::new(RowStore::open(MemoryStore::default().tree(GROUP).unwrap()).unwrap());
    let mark = codec::encode_mark(Some(&id(2, 7)), &StoredMembership::default());
    rows.write(vec![("new".into(), Some("2".into()))], mark);
    let peers = peer_service();
    peers.add(GROUP, Arc::new(OnlyRows(rows)));
    let listener = TcpNet.bind("127.0.0.1:0", Audience::Servers).await.unwrap();
    let addresses =
        BTreeMap::from([(1, listener.local_address().unwrap().to_string()), (2, "127.0.0.1:0".to_owned())]);
    let token = PeerToken::new("secret").unwrap();
    let router = Http2Limits::PEERS.server().add_service(peers.endpoint(
        &Default::default(),
        1,
        "test 1",
        Role::RegionNode,
        token,
    ));
    let tasks = Tasks::new();
    let draining = tasks.draining();
    tokio::spawn(async move { serve(router, listener, draining).await.unwrap() });

    let server = Server::start(folder.path(), 2, &addresses).await.unwrap();
    assert_eq!(server.rows(), [("new".into(), "2".into())]);
    // Published a moment after the start.
    server.applied(Position { term: 2, index: 7 }).await.unwrap();
    server.stop().await;
    tasks.drain(LIMIT).await;
    let (wal, found) = Wal::open(Arc::new(RealDisk), wal_folder, WalOptions::default()).await.unwrap();
    let found = &found[&GROUP];
    assert!(found.entries.iter().all(|(index, _)| *index < 7), "{found:?}");
    wal.close().await;
}

/// A peer that returns its rows and refuses everything else.
struct OnlyRows(Arc<RowStore>);

impl GroupHandler for OnlyRows {
    fn handle(
        &self,
        _: PeerKind,
        _: Bytes,
        _: Option<u64>,
    ) -> BoxFuture<'static, Result<Bytes, crate::peers::Refusal>> {
        futures::future::ready(Err("only rows".into())).boxed()
    }

    fn install_snapshot(
        &self,
        _: InstallSnapshotRequest,
    ) -> BoxFuture<'static, Result<Bytes, crate::peers::Refusal>> {
        futures::future::ready(Err("only rows".into())).boxed()
    }

    fn rows(&self) -> Arc<RowStore> {
        Arc::clone(&self.0)
    }
}

/// No other server has the rows, so nothing may be deleted.
#[tokio::test(flavor = "multi_thread")]
async fn the_only_replica_does_not_start_without_its_rows() {
    let folder = tempfile::tempdir().unwrap();
    let addresses = BTreeMap::from([(1, afdg_test_waiting::reserved_address().unwrap())]);
    let server = Server::start(folder.path(), 1, &addresses).await.unwrap();
    server.replica.initialize(addresses.keys().copied().collect()).await.unwrap();
    let group = Group { folder, addresses, up: vec![server] };
    group.write(0..2_000).await;
    let Group { folder, addresses, mut up } = group;
    up.pop().unwrap().stop().await;

    let file = folder.path().join("rows/db");
    // sled writes until it releases its lock.
    rustix::fs::flock(fs::File::open(&file).unwrap(), rustix::fs::FlockOperation::LockExclusive).unwrap();
    let mut content = fs::read(&file).unwrap();
    content.iter_mut().for_each(|byte| *byte ^= 0x55);
    fs::write(&file, &content).unwrap();
    let Err(error) = Server::start(folder.path(), 1, &addresses).await else { panic!("it has started") };
    let why = error.to_string();
    assert!(why.contains("no peer to get them from; the damaged rows were moved to"), "{why}");
    assert!(fs::read(folder.path().join("rows.damaged-0/db")).unwrap() == content);
}

/// More than the size of the log's last append, whose damage looks like the end of the log.
const LAST_APPEND_BYTES: usize = 400;

/// Returns a random file and its kind. Each kind has its turn.
fn some_file(folder: &Path, turn: usize, chance: &mut StdRng) -> (String, PathBuf) {
    let mut kinds: BTreeMap<String, Vec<PathBuf>> = BTreeMap::new();
    for file in files(folder).into_iter().filter(|file| fs::metadata(file).unwrap().len() > 0) {
        let name = file.file_name().unwrap_or_default().to_string_lossy().into_owned();
        let kind = name.split(['-', '.']).next().unwrap_or_default().to_owned();
        kinds.entry(kind).or_default().push(file);
    }
    let (kind, files) = kinds.iter().nth(turn % kinds.len()).unwrap();
    (kind.clone(), files.choose(chance).unwrap().clone())
}

/// `AFDG_FLIPS` sets the number of flipped bits, and `AFDG_SEED` the seed.
#[tokio::test(flavor = "multi_thread")]
async fn a_flipped_bit_in_any_file_is_refused_or_mended() {
    let number = |name: &str, otherwise: u64| {
        std::env::var(name).map_or(otherwise, |text| text.parse().unwrap_or_else(|_| panic!("{name}={text}")))
    };
    let (flips, seed) = (number("AFDG_FLIPS", 30), number("AFDG_SEED", 1));
    let group = Group::start().await;
    let folder = group.folder_of(DOWN);
    let mut chance = StdRng::seed_from_u64(seed);
    let mut ends: BTreeMap<String, [u32; 3]> = BTreeMap::new();
    for flip in 0..flips {
        let (kind, file) = some_file(&folder, flip as usize, &mut chance);
        let whole = fs::read(&file).unwrap();
        // Reserved space is not checked, and a damaged last append looks like a torn one: see
        // wal/recovery.rs.
        let used = whole.iter().rposition(|&byte| byte != 0).map_or(1, |last| last + 1);
        let bits = if kind == "wal" { used - LAST_APPEND_BYTES } else { used } * 8;
        let bit = chance.random_range(0..bits);
        let mut damaged = whole.clone();
        damaged[bit / 8] ^= 1 << (bit % 8);
        fs::write(&file, damaged).unwrap();

        let mut end = group.bring_back(&folder).await;
        if kind != "wal" && end.is_err() {
            // The server found the damage only when it read the damaged part, after the start.
            end = group.bring_back(&folder).await;
        }
        let rebuilt = fs::remove_dir_all(folder.join("rows.damaged-0")).is_ok();
        eprintln!("seed {seed}, flip {flip}: {}, bit {bit}: {end:?}, rebuilt: {rebuilt}", file.display());
        let counts = ends.entry(kind).or_default();
        match (&end, rebuilt) {
            (Err(why), _) => {
                assert!(why.contains("damaged at byte"), "{why}");
                fs::write(&file, whole).unwrap();
                group.bring_back(&folder).await.unwrap();
                counts[0] += 1;
            }
            (Ok(()), true) => counts[1] += 1,
            (Ok(()), false) => counts[2] += 1,
        }
        let from = 3_000 + 100 * flip;
        group.write(from..from + chance.random_range(0..50)).await;
    }
    eprintln!("refused, rebuilt, without harm: {ends:?}");
    let all = |which: usize| ends.values().map(|counts| counts[which]).sum::<u32>();
    assert!(all(0) > 0 && all(1) > 0, "{ends:?}");
}
