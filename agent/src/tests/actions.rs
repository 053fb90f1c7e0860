//! Retries, time limits and parallel runs of [`Action`]s. Tokio's clock is paused.

use super::outside::{call, grid_of};
use crate::{
    Action, AgentError, Attempt, Context, RetryPolicy,
    host::TurnFailure,
    native::{Handlers, Reply, decode, encode},
};
use bytes::Bytes;
use futures::FutureExt;
use parking_lot::Mutex;
use std::{collections::BTreeSet, future::pending, sync::Arc, time::Duration};
use tokio::time::{Instant, sleep};

const MINUTE: Duration = Duration::from_secs(60);

/// The request selects the behaviour. The list has the idempotency keys of all attempts.
#[derive(Clone, Default)]
struct Provider(Arc<Mutex<Vec<String>>>);

#[async_trait::async_trait]
impl Handlers for Provider {
    async fn handle(&self, ctx: &mut Context, _: &str, request: Bytes) -> Result<Reply, TurnFailure> {
        Ok(encode(self.run(ctx, &decode::<String>(request, "case")?).await))
    }
}

impl Provider {
    async fn run(&self, ctx: &mut Context, case: &str) -> Result<String, AgentError> {
        let charge = Action::new("charge", |attempt| self.charge(attempt, case));
        let charge = match case {
            "parallel" => return self.run_parallel(ctx, charge).await,
            "dropped" => {
                drop(ctx.run_action(charge).now_or_never());
                return Ok(String::new());
            }
            "hangs" => charge,
            "endless" => charge.retry(RetryPolicy::attempts(u32::MAX).backoff(7 * MINUTE, 7 * MINUTE)),
            "hangs long" => charge.retry(RetryPolicy::attempts(3)).timeout(Duration::MAX),
            _ => charge.retry(RetryPolicy::attempts(3)).timeout(2 * MINUTE),
        };
        Ok(ctx.run_action(charge).await?.to_string())
    }

    async fn run_parallel(&self, ctx: &mut Context, charge: Action<'_, u32>) -> Result<String, AgentError> {
        let slow = Action::new("slow", |attempt| async move {
            sleep(MINUTE / 2).await;
            self.charge(attempt, "down").await
        });
        let other = Action::new("other", |_| async {
            sleep(MINUTE / 2).await;
            Ok(7)
        });
        let results = ctx.run_all(vec![slow, other, charge]).await;
        ctx.sleep(MINUTE).await?;
        let results: Vec<_> =
            results.into_iter().map(|result| result.map_err(|error| error.reason)).collect();
        Ok(format!("{results:?}"))
    }

    async fn charge(&self, attempt: Attempt, case: &str) -> Result<u32, AgentError> {
        self.0.lock().push(attempt.idempotency_key().to_owned());
        match (case, attempt.number()) {
            ("flaky", 1) | ("down" | "endless", _) => Err(AgentError::refused("DOWN", "down")),
            ("flaky", 2) | ("hangs" | "hangs long" | "dropped", _) => pending().await,
            ("declined", _) => Err(AgentError::refused("DECLINED", "declined").into_final()),
            (_, number) => Ok(number),
        }
    }

    fn attempts(&self) -> Vec<String> {
        self.0.lock().clone()
    }
}

#[tokio::test(start_paused = true)]
async fn attempts_share_one_key_and_end_at_a_success_a_final_error_or_a_limit() {
    for (case, result, attempts, minutes) in [
        ("flaky", "3", 3, 2),
        ("down", "DOWN", 3, 0),
        ("declined", "DECLINED", 1, 0),
        ("hangs", "ACTION_TIMED_OUT", 1, 1),
        ("hangs long", "ACTION_TIMED_OUT", 1, 60),
        // The pauses are skipped, but eight of them count as 56 minutes.
        ("endless", "DOWN", 9, 0),
    ] {
        let (provider, began) = (Provider::default(), Instant::now());
        let got = grid_of(provider.clone(), false).call(call("a", case)).await;
        assert_eq!(got.unwrap_or_else(|error| error.reason().to_owned()), result, "{case}");
        assert_eq!(began.elapsed().as_secs() / 60, minutes, "{case}");
        assert_eq!(provider.attempts().len(), attempts, "{case}");
        assert_eq!(BTreeSet::from_iter(provider.attempts()).len(), 1, "{case}");
    }
}

#[tokio::test(start_paused = true)]
async fn actions_run_in_parallel_and_a_replay_runs_none_again() {
    let (provider, began) = (Provider::default(), Instant::now());
    let grid = grid_of(provider.clone(), true);
    let started = grid.start(call("a", "parallel")).await;
    grid.advance(MINUTE).await;
    assert_eq!(started.result().unwrap(), r#"[Err("DOWN"), Ok(7), Ok(1)]"#);
    assert_eq!(began.elapsed().as_secs(), 30);
    let keys = provider.attempts();
    assert!(keys.len() == 2 && keys[0] != keys[1], "{keys:?}");
}

#[tokio::test(start_paused = true)]
async fn a_dropped_action_fails_the_turn() {
    let error = grid_of(Provider::default(), false).call(call("a", "dropped")).await.unwrap_err().to_string();
    assert!(error.contains("the action 'charge'") && error.contains("Action::timeout"), "{error}");
}
