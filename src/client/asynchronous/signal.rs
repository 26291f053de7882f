//! A value that threads change and futures wait for.

use std::collections::BTreeMap;
use std::future::poll_fn;
use std::mem;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::task::{Context, Poll, Waker};

/// Clones share the value.
#[derive(Debug, Default)]
pub(super) struct Signal<T>(Arc<Mutex<Inner<T>>>);

#[derive(Debug, Default)]
struct Inner<T> {
    value: T,
    /// The tasks that have waited since the last update, by the number of their wait.
    wakers: BTreeMap<u64, Waker>,
    last_wait: u64,
}

/// The number of every [`Signal::poll`].
const POLLED: u64 = 0;

/// One [`Signal::wait`]. Its waker goes with it, since a lock may outlive millions of tasks that waited for its loss.
struct Wait<'s, T> {
    signal: &'s Signal<T>,
    number: u64,
}

impl<T> Drop for Wait<'_, T> {
    fn drop(&mut self) {
        // Dropped after the mutex is released: the waker may own other waits for this signal.
        let waker = lock(&self.signal.0).wakers.remove(&self.number);
        drop(waker);
    }
}

impl<T> Clone for Signal<T> {
    fn clone(&self) -> Signal<T> {
        Signal(self.0.clone())
    }
}

impl<T> Signal<T> {
    pub(super) fn new(value: T) -> Signal<T> {
        let wakers = BTreeMap::new();
        let last_wait = POLLED;
        Signal(Arc::new(Mutex::new(Inner { value, wakers, last_wait })))
    }

    /// Uses the value without waking anybody.
    pub(super) fn with<R>(&self, use_it: impl FnOnce(&mut T) -> R) -> R {
        use_it(&mut lock(&self.0).value)
    }

    /// Changes the value, and wakes the tasks that wait.
    pub(super) fn update<R>(&self, change: impl FnOnce(&mut T) -> R) -> R {
        let mut inner = lock(&self.0);
        let result = change(&mut inner.value);
        let wakers = mem::take(&mut inner.wakers);
        drop(inner); // a waker may poll its task at once

        for waker in wakers.into_values() {
            waker.wake();
        }
        result
    }

    /// Ready if `check` finds something. Otherwise the next update wakes the task that has polled last.
    pub(super) fn poll<R>(&self, context: &Context<'_>, check: impl FnOnce(&mut T) -> Option<R>) -> Poll<R> {
        self.poll_as(POLLED, context, check)
    }

    fn poll_as<R>(&self, number: u64, context: &Context<'_>, check: impl FnOnce(&mut T) -> Option<R>) -> Poll<R> {
        let mut inner = lock(&self.0);
        if let Some(found) = check(&mut inner.value) {
            return Poll::Ready(found);
        }
        let replaced = inner.wakers.insert(number, context.waker().clone());
        drop(inner);
        drop(replaced);
        Poll::Pending
    }

    /// Waits until `check` finds something. Any number of tasks may do so.
    pub(super) async fn wait<R>(&self, mut check: impl FnMut(&mut T) -> Option<R>) -> R {
        let wait = self.begin_wait();
        poll_fn(|context| self.poll_as(wait.number, context, &mut check)).await
    }

    fn begin_wait(&self) -> Wait<'_, T> {
        let mut inner = lock(&self.0);
        inner.last_wait += 1;
        let number = inner.last_wait;
        Wait { signal: self, number }
    }
}

/// No change of the client's shared state can panic halfway, so a poisoned lock is still usable.
pub(super) fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::sync::atomic::{AtomicUsize, Ordering};
    use std::task::Wake;

    #[derive(Default)]
    struct Task(AtomicUsize);

    impl Wake for Task {
        fn wake(self: Arc<Task>) {
            self.0.fetch_add(1, Ordering::SeqCst);
        }
    }

    #[test]
    fn a_dropped_wait_lets_go_of_its_task_and_the_others_are_woken() {
        let signal: Signal<Option<u8>> = Signal::new(None);
        let tasks: [Arc<Task>; 3] = Default::default();
        let mut waits = Vec::new();
        for task in &tasks {
            let waker = Waker::from(Arc::clone(task));
            let mut wait = Box::pin(signal.wait(|value| *value));
            assert!(wait.as_mut().poll(&mut Context::from_waker(&waker)).is_pending());
            waits.push(wait);
        }
        drop(waits.pop());
        assert_eq!(Arc::strong_count(&tasks[2]), 1);
        signal.update(|value| *value = Some(7));
        assert_eq!(tasks.map(|task| task.0.load(Ordering::SeqCst)), [1, 1, 0]);
    }
}
