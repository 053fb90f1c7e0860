#![allow(clippy::disallowed_types, reason = "an example needs no crate for one mutex")]

use crate::{booking::booking, provider::Provider, show::show, v1::*};
use afdg_agent::{AgentError, Call, CallError, Reason, async_trait, testing::TestGrid};
use serde_json::{Value, json};
use std::{
    sync::{Arc, Mutex, OnceLock},
    time::Duration,
};

const MINUTE: Duration = Duration::from_secs(60);

/// A provider whose first requests fail.
struct Fake {
    failures: usize,
    /// The idempotency key of each request.
    keys: Arc<Mutex<Vec<String>>>,
}

#[async_trait]
impl Provider for Fake {
    async fn charge(&self, idempotency_key: &str, _: u64, _: &str) -> Result<(), AgentError> {
        let mut keys = self.keys.lock().unwrap();
        keys.push(idempotency_key.to_owned());
        if keys.len() > self.failures { Ok(()) } else { Err(AgentError::refused("BUSY", "try again")) }
    }
}

fn theatre(failures: usize) -> (TestGrid, Arc<Mutex<Vec<String>>>) {
    let keys = Arc::default();
    let provider = Fake { failures, keys: Arc::clone(&keys) };
    (TestGrid::new([show(), booking(Box::new(provider))]), keys)
}

fn request(seat: u32) -> BookRequest {
    BookRequest { show: "hamlet".to_owned(), seat, ..Default::default() }
}

fn book(key: &str, seat: u32) -> Call<Status> {
    BookingCalls::book(key, request(seat))
}

fn cancel(key: &str) -> Call<()> {
    BookingCalls::cancel(key, CancelRequest { reason: "ill".to_owned(), ..Default::default() })
}

fn payment() -> Value {
    json!({"id": "payment-1"})
}

/// Returns the only open promise of a payment.
fn promise(grid: &TestGrid) -> String {
    let [promise] = <[String; 1]>::try_from(grid.open_promises_labelled("payment")).unwrap();
    promise
}

fn ended(state: &str, detail: &str) -> Status {
    Status { state: state.to_owned(), seat: 7, detail: detail.to_owned(), ..Default::default() }
}

async fn changes(grid: &TestGrid) -> Vec<String> {
    let changes = grid.follow(ShowCalls::watch("hamlet", WatchRequest::default())).fetch().await.unwrap();
    changes.iter().map(|change| format!("{} {}", change.seat, change.state)).collect()
}

#[tokio::test]
async fn a_paid_seat_is_sold() {
    let (grid, keys) = theatre(0);
    let mut statuses = grid.follow(BookingCalls::watch("ann", BookingRequest::default()));
    assert_eq!(statuses.fetch().await.unwrap(), []);

    let booked = grid.start(book("ann", 7)).await;
    assert_eq!(statuses.fetch().await.unwrap()[0].webhook, format!("/promises/{}", promise(&grid)));
    grid.complete(&promise(&grid), &payment()).await.unwrap();

    assert_eq!(booked.result().unwrap(), ended("paid", "payment-1"));
    assert_eq!(statuses.fetch().await.unwrap(), [ended("paid", "payment-1")]);
    assert!(statuses.has_ended());
    assert_eq!(changes(&grid).await, ["7 held", "7 sold"]);
    assert_eq!(keys.lock().unwrap().len(), 1);
    assert_eq!(grid.schedules(&"tickets.v1.Booking/ann".parse().unwrap()), []);
    assert_eq!(grid.call(cancel("ann")).await.unwrap_err().reason(), "NOT_WAITING");
}

#[tokio::test]
async fn a_cancellation_ends_the_wait_and_frees_the_seat() {
    let (grid, _) = theatre(0);
    let booked = grid.start(book("ann", 7)).await;
    let late = promise(&grid);
    grid.call(cancel("ann")).await.unwrap();

    assert_eq!(booked.result().unwrap(), ended("cancelled", "ill"));
    assert_eq!(grid.complete(&late, &payment()).await.unwrap_err().reason, Reason::NotFound);
    assert!(grid.start(book("bob", 7)).await.is_waiting());
    assert_eq!(changes(&grid).await, ["7 held", "7 free", "7 held"]);
}

#[tokio::test]
async fn an_unpaid_booking_gets_a_reminder_and_expires() {
    let (grid, _) = theatre(0);
    let mut statuses = grid.follow(BookingCalls::watch("ann", BookingRequest::default()));
    let booked = grid.start(book("ann", 7)).await;
    let late = promise(&grid);
    assert!(!statuses.fetch().await.unwrap()[0].is_reminded);

    grid.advance(MINUTE).await;
    assert!(statuses.fetch().await.unwrap()[0].is_reminded && booked.is_waiting());
    grid.advance(MINUTE).await;
    assert_eq!(booked.result().unwrap(), Status { is_reminded: true, ..ended("expired", "") });
    assert_eq!(grid.complete(&late, &payment()).await.unwrap_err().reason, Reason::NotFound);
    assert_eq!(changes(&grid).await, ["7 held", "7 free"]);
}

#[tokio::test]
async fn the_request_sets_the_times_up_to_an_hour() {
    for (hold_ms, time) in [(500, Duration::from_millis(500)), (u32::MAX, 60 * MINUTE)] {
        let (grid, moment) = (theatre(0).0, Duration::from_millis(1));
        let request = BookRequest { hold_ms, reminder_ms: 7_200_000, ..request(7) };
        let booked = grid.start(BookingCalls::book("ann", request)).await;
        grid.advance(time - moment).await;
        assert!(booked.is_waiting());
        grid.advance(moment).await;
        assert_eq!(booked.result().unwrap(), ended("expired", ""));
    }
}

#[tokio::test]
async fn impossible_bookings_are_refused_for_good() {
    let (grid, keys) = theatre(0);
    assert!(grid.start(book("ann", 7)).await.is_waiting());
    for (call, reason) in [
        (book("bob", 7), "TAKEN"),
        (book("bob", 61), "SEAT_UNKNOWN"),
        (book("ann", 8), "BOOKED"),
        (BookingCalls::book("bob", BookRequest::default()), "SHOW_INVALID"),
    ] {
        let Err(CallError::Agent(refusal)) = grid.call(call).await else { panic!("not refused: {reason}") };
        assert_eq!((refusal.reason.as_str(), refusal.is_final()), (reason, true));
    }
    let other = SeatRequest { seat: 7, booking: "bob".to_owned(), ..Default::default() };
    assert_eq!(grid.call(ShowCalls::release("hamlet", other)).await.unwrap_err().reason(), "NOT_HELD");
    assert_eq!(changes(&grid).await, ["7 held"]);
    assert_eq!(keys.lock().unwrap().len(), 1);
}

#[tokio::test]
async fn a_webhook_of_the_wrong_shape_leaves_the_booking_waiting() {
    let (grid, _) = theatre(0);
    let booked = grid.start(book("ann", 7)).await;
    let refusal = grid.complete(&promise(&grid), &json!({"paid": true})).await.unwrap_err();
    assert_eq!(refusal.reason, Reason::RequestMalformed);

    grid.complete(&promise(&grid), &payment()).await.unwrap();
    assert_eq!(booked.result().unwrap(), ended("paid", "payment-1"));
}

#[tokio::test]
async fn a_rejected_payment_frees_the_seat() {
    let (grid, _) = theatre(0);
    let booked = grid.start(book("ann", 7)).await;
    grid.reject(&promise(&grid), "no funds").await.unwrap();

    let status = booked.result().unwrap();
    assert!(status.state == "failed" && status.detail.contains("no funds"), "{status:?}");
    assert_eq!(changes(&grid).await, ["7 held", "7 free"]);
}

#[tokio::test]
async fn a_failed_charge_is_repeated_with_the_same_key() {
    let (grid, keys) = theatre(2);
    let booked = grid.start(book("ann", 7)).await;
    grid.complete(&promise(&grid), &payment()).await.unwrap();

    assert_eq!(booked.result().unwrap(), ended("paid", "payment-1"));
    let keys = keys.lock().unwrap();
    assert_eq!(*keys, vec![keys[0].clone(); 3]);
}

#[tokio::test]
async fn a_provider_that_keeps_failing_frees_the_seat() {
    let (grid, keys) = theatre(usize::MAX);
    assert_eq!(grid.call(book("ann", 7)).await.unwrap(), ended("failed", "try again"));
    assert_eq!(changes(&grid).await, ["7 held", "7 free"]);
    assert_eq!(keys.lock().unwrap().len(), 5);
}

#[tokio::test]
async fn a_payment_wins_although_the_booking_has_given_up() {
    /// Calls the webhook, but then fails.
    struct Unreliable(Arc<OnceLock<TestGrid>>);

    #[async_trait]
    impl Provider for Unreliable {
        async fn charge(&self, _: &str, _: u64, webhook: &str) -> Result<(), AgentError> {
            let (grid, promise) = (self.0.get().unwrap(), webhook.trim_start_matches("/promises/"));
            // The grid stores the value at once. The rest of `complete` would wait for this turn.
            let _ = tokio::time::timeout(Duration::ZERO, grid.complete(promise, &payment())).await;
            Err(AgentError::refused("LOST", "the response is lost").into_final())
        }
    }

    let cell = Arc::new(OnceLock::new());
    let provider = Box::new(Unreliable(Arc::clone(&cell)));
    let grid = cell.get_or_init(|| TestGrid::new([show(), booking(provider)]));
    assert_eq!(grid.call(book("ann", 7)).await.unwrap(), ended("paid", "payment-1"));
    assert_eq!(changes(grid).await, ["7 held", "7 sold"]);
}

#[tokio::test]
async fn a_watcher_continues_at_its_cursor() {
    let (grid, _) = theatre(0);
    assert!(grid.start(book("ann", 7)).await.is_waiting());
    let first = grid.follow(ShowCalls::watch("hamlet", WatchRequest::default())).fetch().await.unwrap();
    assert!(grid.start(book("bob", 8)).await.is_waiting());

    let request = WatchRequest { cursor: first[0].cursor.clone(), ..Default::default() };
    let rest = grid.follow(ShowCalls::watch("hamlet", request)).fetch().await.unwrap();
    assert_eq!(rest, [Change { seat: 8, state: "held".to_owned(), cursor: "1".to_owned() }]);
}
