use super::{
    pool::{SWEEP_EVERY, TRANSFER_TIME_MAX},
    *,
};
use crate::config::HTTP_JSON_BYTES_MAX;
use afdg_types::limits::{FRAME_BYTES_MAX, MESSAGE_BYTES_MAX};
use bytes::Bytes;
use std::sync::Arc;
use tokio::time::sleep;
use tokio_util::sync::CancellationToken;

const MIB: usize = 1024 * 1024;
const OPTIONAL: [PoolName; 3] = [PoolName::Http, PoolName::Kafka, PoolName::Console];

struct Client {
    account: Arc<Account>,
    closing: CancellationToken,
    cut: CancellationToken,
}

fn connect(pool: &Arc<Pool>) -> Client {
    let (closing, cut) = (CancellationToken::new(), CancellationToken::new());
    Client { account: pool.open_account(closing.clone(), cut.clone()), closing, cut }
}

fn swept_pool(bytes_max: usize) -> Arc<Pool> {
    let pool = Pool::new(PoolName::Grpc, bytes_max);
    tokio::spawn(Arc::clone(&pool).evict_slow_connections());
    pool
}

#[test]
fn the_pools_of_the_open_ports_get_half_of_the_memory() {
    assert!(Sizes::new(MEMORY_BYTES_MIN - 1, []).is_none());
    assert!(Sizes::new(u64::MAX, OPTIONAL).unwrap().kafka().outgoing > 0);
    for memory_bytes in [MEMORY_BYTES_MIN, MEMORY_BYTES_DEFAULT, 64 * MEMORY_BYTES_DEFAULT] {
        for chosen in 0..8 {
            let open = || (0..3).filter(|index| chosen >> index & 1 == 1).map(|index| OPTIONAL[index]);
            let sizes = Sizes::new(memory_bytes, open()).unwrap();
            let pools = open().chain([PoolName::Grpc, PoolName::Streams]);
            let total: usize = pools.map(|name| sizes.pool(name)).sum();
            assert!(
                (0..16).contains(&(memory_bytes as usize / 2 - total)),
                "{memory_bytes} {chosen}: {total}"
            );
        }
    }
}

#[tokio::test]
async fn the_largest_messages_fit_into_the_smallest_pools() {
    let sizes = Sizes::new(MEMORY_BYTES_MIN, OPTIONAL).unwrap();
    let json = crate::response_json::JSON_BYTES_MAX;
    // The HTTP port holds a compressed request together with its content.
    let largest = [
        (PoolName::Grpc, FRAME_BYTES_MAX, FRAME_BYTES_MAX),
        (PoolName::Http, 2 * HTTP_JSON_BYTES_MAX, json),
        (PoolName::Console, MESSAGE_BYTES_MAX, MESSAGE_BYTES_MAX + json),
    ];
    for (name, request, response) in largest {
        let account = Account::new(Pool::new(name, sizes.pool(name)));
        assert!(account.reserve(Purpose::Receiving, request + MIB).is_some(), "{name:?}");
        assert!(account.reserve(Purpose::Unread, response + MIB).is_some(), "{name:?}");
    }
    assert!(sizes.streams().requests >= MESSAGE_BYTES_MAX && sizes.streams().pages > MESSAGE_BYTES_MAX);
    crate::kafka::assert_largest_requests_fit(&sizes.kafka());
}

#[tokio::test]
async fn requests_are_refused_before_responses_and_large_messages_before_small_ones() {
    let pool = Pool::new(PoolName::Grpc, 8 * MIB);
    let mut held = Vec::new();
    let mut fill = |purpose, bytes| {
        held.extend(std::iter::from_fn(|| connect(&pool).account.reserve(purpose, bytes)));
        pool.budget().used() / MIB
    };
    let steps = [
        (Purpose::Running, MIB),
        (Purpose::Unread, MIB),
        (Purpose::Receiving, 1_024),
        (Purpose::Unread, 1_024),
    ];
    assert_eq!(steps.map(|(purpose, bytes)| fill(purpose, bytes)), [4, 6, 7, 8]);
    drop(held);
    assert_eq!(pool.budget().used(), 0);
}

#[tokio::test]
async fn one_connection_can_not_take_the_room_for_small_messages() {
    let pool = Pool::new(PoolName::Grpc, 8 * MIB);
    let greedy = connect(&pool).account;
    let _held: Vec<_> = std::iter::from_fn(|| greedy.reserve(Purpose::Unread, 1_024)).collect();
    assert_eq!(pool.budget().used(), 6 * MIB);
    assert!(connect(&pool).account.reserve(Purpose::Receiving, 1_024).is_some());
}

#[tokio::test]
async fn a_shared_buffer_counts_once() {
    let (pool, buffer) = (Pool::new(PoolName::Http, 8 * MIB), Bytes::from(vec![7; 4 * MIB]));
    let mut held: Vec<_> =
        (0..100).map(|_| connect(&pool).account.hold_shared(buffer.clone()).unwrap()).collect();
    assert!(connect(&pool).account.hold_shared(vec![7; 4 * MIB].into()).is_none());
    held.truncate(1);
    assert_eq!(pool.budget().used(), 4 * MIB);
    drop(held);
    assert_eq!(pool.budget().used(), 0);
}

#[tokio::test(start_paused = true)]
async fn slow_connections_are_evicted_only_when_memory_is_short_and_the_largest_first() {
    let pool = swept_pool(64 * MIB);
    let [reader, writer, little, patient] = [(); 4].map(|()| connect(&pool));
    let _unread =
        [(&reader, 12), (&little, 1)].map(|(one, mib)| one.account.reserve(Purpose::Unread, mib * MIB));
    let _incomplete = writer.account.reserve(Purpose::Receiving, 8 * MIB).unwrap();
    let mut running = patient.account.reserve(Purpose::Receiving, 10 * MIB).unwrap();
    running.start_running();
    let all = [&reader, &writer, &little, &patient];
    sleep(10 * TRANSFER_TIME_MAX + SWEEP_EVERY / 2).await;
    assert_eq!(all.map(|one| one.closing.is_cancelled()), [false; 4]);

    assert!(connect(&pool).account.reserve(Purpose::Receiving, 4 * MIB).is_none());
    sleep(SWEEP_EVERY).await;
    assert_eq!(all.map(|one| one.closing.is_cancelled()), [true, true, false, false]);
    assert_eq!(all.map(|one| one.cut.is_cancelled()), [false; 4]);
    sleep(SWEEP_EVERY).await;
    assert_eq!(all.map(|one| one.cut.is_cancelled()), [true, true, false, false]);
}

#[tokio::test(start_paused = true)]
async fn a_connection_that_keeps_up_stays_but_one_that_trickles_is_evicted() {
    let pool = swept_pool(64 * MIB);
    let (busy, trickling) = (connect(&pool), connect(&pool));
    let _unread = trickling.account.reserve(Purpose::Unread, 9 * MIB).unwrap();
    for _ in 0..10 {
        let _large = busy.account.reserve(Purpose::Unread, 32 * MIB).unwrap();
        let _small = trickling.account.reserve(Purpose::Unread, 1_024).unwrap();
        sleep(TRANSFER_TIME_MAX / 2).await;
    }
    assert!(trickling.cut.is_cancelled() && !busy.closing.is_cancelled());
}

#[test]
fn one_client_leaves_room_for_the_large_requests_of_others() {
    let pool = Pool::new(PoolName::Http, 64 * MIB);
    let [eve, ann] = ["jwt:eve", "jwt:ann"].map(crate::who::Holder::from);
    let on_new_connection = |holder| connect(&pool).account.of(Some(holder));
    let held: Vec<_> =
        std::iter::from_fn(|| on_new_connection(&eve).reserve(Purpose::Running, 4_096)).collect();
    assert_eq!(pool.budget().used(), 24 * MIB);
    assert!(on_new_connection(&eve).full().message.starts_with("'jwt:eve' has used up its share"));
    assert!(on_new_connection(&ann).reserve(Purpose::Running, 8 * MIB).is_some());
    let unread: Vec<_> =
        std::iter::from_fn(|| on_new_connection(&eve).reserve(Purpose::Unread, 4_096)).collect();
    assert!(!unread.is_empty() && on_new_connection(&ann).reserve(Purpose::Running, 4 * MIB).is_some());
    drop((held, unread));
    assert!(on_new_connection(&eve).reserve(Purpose::Running, 8 * MIB).is_some());
}
