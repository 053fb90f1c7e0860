//! Waiting for a set of futures without waking another thread.

use futures::{Stream, StreamExt};
use std::task::{Context, Poll, Waker};

/// Like [`StreamExt::next`], for a `FuturesUnordered` or `FuturesOrdered` on the path of every message.
pub async fn next_of<S: Stream + Unpin>(set: &mut S) -> Option<S::Item> {
    std::future::poll_fn(|context| poll_next_of(set, context)).await
}

/// Polls a set of futures, without letting it wake the current task.
///
/// A set wakes its task whenever it has polled all its futures, so on an idle server for each new one. tokio takes that
/// for a yield, and wakes another thread. Here, the first poll runs the futures, and the second only registers the task.
pub fn poll_next_of<S: Stream + Unpin>(set: &mut S, context: &mut Context<'_>) -> Poll<Option<S::Item>> {
    match set.poll_next_unpin(&mut Context::from_waker(Waker::noop())) {
        Poll::Pending => set.poll_next_unpin(context),
        ready => ready,
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use futures::{channel::oneshot, stream::FuturesUnordered};
    use std::{
        sync::{
            Arc,
            atomic::{AtomicUsize, Ordering::SeqCst},
        },
        task::Wake,
    };

    #[derive(Default)]
    struct Wakes(AtomicUsize);

    impl Wake for Wakes {
        fn wake(self: Arc<Self>) {
            self.0.fetch_add(1, SeqCst);
        }
    }

    #[test]
    fn the_task_is_woken_only_when_a_future_can_go_on() {
        let wakes = Arc::<Wakes>::default();
        let waker = Waker::from(Arc::clone(&wakes));
        let mut context = Context::from_waker(&waker);
        let (sender, receiver) = oneshot::channel();
        let mut set = FuturesUnordered::from_iter([receiver]);
        assert!(poll_next_of(&mut set, &mut context).is_pending());
        assert_eq!(wakes.0.load(SeqCst), 0);
        sender.send(7).unwrap();
        assert_eq!(wakes.0.load(SeqCst), 1);
        assert_eq!(poll_next_of(&mut set, &mut context), Poll::Ready(Some(Ok(7))));
    }
}
