//! The order in which turns get spare workers. These workers have no processes.

use super::*;
use afdg_worker_api::{Hello, Protos, Strictness, hello::PROTOCOL};
use futures::FutureExt;
use std::path::Path;
use tokio::{task::JoinHandle, time::sleep};

const MOMENT: Duration = Duration::from_millis(1);

fn pool() -> Arc<Pool> {
    let protos = Protos::load_with(Path::new(""), &[]).unwrap();
    let hello = Hello { protocol: PROTOCOL, ..Hello::default() };
    let api = Api::bind(hello, &protos, Strictness::Test).unwrap();
    let options = WorkerOptions::new(Vec::new());
    let shared = Shared { options, counters: Arc::default(), failure: watch::Sender::new(None) };
    Pool::new(PathBuf::new(), api, Arc::new(shared))
}

/// Lets a turn begin to wait for a spare worker.
async fn waiting(pool: &Arc<Pool>) -> JoinHandle<Option<Seat>> {
    let pool = Arc::clone(pool);
    let turn = tokio::spawn(async move { pool.seat(true, None).await });
    sleep(MOMENT).await;
    turn
}

async fn seat_of(turn: JoinHandle<Option<Seat>>) -> Option<Seat> {
    tokio::time::timeout(MOMENT, turn).await.expect("the turn still waits").unwrap()
}

#[tokio::test(start_paused = true)]
async fn a_new_spare_goes_to_the_turn_that_has_waited_longest() {
    let pool = pool();
    let (first, second) = (waiting(&pool).await, waiting(&pool).await);
    pool.admit(true);
    assert!(pool.seat(true, None).now_or_never().is_none(), "a later turn has taken the spare");
    let _seat = seat_of(first).await.unwrap();

    sleep(SPARE_PATIENCE + MOMENT).await;
    assert!(pool.state().wants_spare);
    pool.admit(true);
    assert!(seat_of(second).await.is_some());
}

#[tokio::test(start_paused = true)]
async fn a_turn_keeps_its_place_while_the_spares_are_occupied() {
    let pool = pool();
    let mut seats = [(); 2].map(|()| pool.admit(true).try_seat());
    let first = waiting(&pool).await;
    sleep(SPARE_PATIENCE / 2).await;
    let second = waiting(&pool).await;
    sleep(SPARE_PATIENCE / 2).await;

    seats[1] = None;
    let _seat = seat_of(first).await.unwrap();
    seats[0] = None;
    assert!(seat_of(second).await.is_some());
}

#[tokio::test(start_paused = true)]
async fn the_waiting_turns_go_on_after_a_cancellation_and_a_reload() {
    let pool = pool();
    let [first, second] = [waiting(&pool).await, waiting(&pool).await];
    let others = [waiting(&pool).await, waiting(&pool).await];
    first.abort();
    pool.admit(true);
    let _seat = seat_of(second).await.unwrap();
    pool.retire();
    for turn in others {
        assert!(seat_of(turn).await.is_none());
    }
}
