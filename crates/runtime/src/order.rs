//! The order in which one task polls its futures.

use std::future::Future;

/// Exempts a future from tokio's cooperative budget, so that the futures of a set (`FuturesUnordered`,
/// `FuturesOrdered`) start in the order in which they were added.
///
/// A task can take only a limited number of steps at a time, its cooperative budget. Futures that are polled
/// after the budget is spent have to wait for the task's next turn, and tokio wakes them last in, first out
/// (`tokio/src/runtime/scheduler/defer.rs`). So messages that they put into a queue would be in reverse
/// order.
///
/// The budget still applies to the rest of the task. The task's loop has to await something else between
/// these futures, or it never yields.
pub fn in_order<F: Future>(future: F) -> impl Future<Output = F::Output> {
    tokio::task::unconstrained(future)
}

#[cfg(test)]
mod tests {
    use super::*;
    use futures::{StreamExt, stream::FuturesUnordered};
    use tokio::sync::mpsc;

    #[tokio::test(flavor = "multi_thread", worker_threads = 1)]
    async fn more_futures_than_a_task_has_steps_keep_their_order() {
        const FUTURES: usize = 1_000;
        let (sender, mut sent) = mpsc::channel(FUTURES);
        let polled = tokio::spawn(async move {
            let mut futures = FuturesUnordered::new();
            for number in 0..FUTURES {
                let sender = sender.clone();
                futures.push(in_order(async move { sender.send(number).await }));
            }
            while let Some(result) = futures.next().await {
                result.unwrap();
            }
        });
        polled.await.unwrap();
        let mut order = Vec::new();
        sent.recv_many(&mut order, FUTURES).await;
        let first_wrong = order.windows(2).find(|pair| pair[1] != pair[0] + 1);
        assert_eq!((order.len(), first_wrong), (FUTURES, None));
    }
}
