//! The order in which turns get spare workers. These workers have no processes.

use super::*;
use crate::worker::Run;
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
    let shared = Shared::new(options, None);
    Pool::new(PathBuf::new(), api, Arc::new(shared))
}

/// Lets a turn begin to wait for a spare worker.
async fn waiting(pool: &Arc<Pool>) -> JoinHandle<Option<Seat>> {
    waiting_in(pool, "Add").await
}

async fn waiting_in(pool: &Arc<Pool>, method: &str) -> JoinHandle<Option<Seat>> {
    let (suspect, pool) = (pool.suspects.add(("t.T", method)), Arc::clone(pool));
    let turn = tokio::spawn(async move { pool.spare_seat(&suspect, None).await });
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
    let later = pool.suspects.add(("t.T", "Add"));
    assert!(pool.spare_seat(&later, None).now_or_never().is_none(), "a later turn has taken the spare");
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

#[tokio::test(start_paused = true)]
async fn the_turns_of_a_faulty_method_let_the_others_pass() {
    let pool = pool();
    let faulty = [waiting_in(&pool, "Loop").await, waiting_in(&pool, "Loop").await];
    let innocent = [waiting(&pool).await, waiting(&pool).await];
    let looping = pool.suspects.add(("t.T", "Loop"));
    looping.set_faulty(true);
    pool.admit(true);
    for turn in innocent.into_iter().chain(faulty) {
        assert!(seat_of(turn).await.is_some());
    }
}

#[tokio::test(start_paused = true)]
async fn a_spare_gets_no_further_turn_after_one_was_abandoned_there() {
    let pool = pool();
    let spare = pool.admit(true);
    let mut run = Run::open_alone(spare.try_seat().unwrap(), pool.suspects.add(("t.T", "Loop")), false);
    assert!(run.ask(None, &|_, _| {}).now_or_never().is_none());
    assert!(spare.is_usable());
    drop(run);
    assert!(!spare.is_usable());
}

#[tokio::test(start_paused = true)]
async fn the_newest_silent_worker_makes_room_for_a_usable_one() {
    let pool = pool();
    let silent: Vec<_> =
        (0..2 * pool.shared.options.count + UNUSABLE_MAX).map(|_| pool.admit(false)).collect();
    silent.iter().for_each(|worker| worker.link.stall());
    assert_eq!(pool.missing([0, 0]), None);
    let draining = silent.iter().position(|worker| worker.draining_for().is_some());
    assert_eq!(draining, Some(silent.len() - 1));
}
