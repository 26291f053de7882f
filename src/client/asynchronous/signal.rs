//! A value that threads change and futures wait for.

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
    /// The tasks that have waited since the last update.
    wakers: Vec<Waker>,
}

impl<T> Clone for Signal<T> {
    fn clone(&self) -> Signal<T> {
        Signal(self.0.clone())
    }
}

impl<T> Signal<T> {
    pub(super) fn new(value: T) -> Signal<T> {
        let wakers = Vec::new();
        Signal(Arc::new(Mutex::new(Inner { value, wakers })))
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
        wakers.into_iter().for_each(Waker::wake);
        result
    }

    /// Ready if `check` finds something. Otherwise the next update wakes the task.
    pub(super) fn poll<R>(&self, context: &Context<'_>, check: impl FnOnce(&mut T) -> Option<R>) -> Poll<R> {
        let mut inner = lock(&self.0);
        if let Some(found) = check(&mut inner.value) {
            return Poll::Ready(found);
        }
        if !inner.wakers.iter().any(|waker| waker.will_wake(context.waker())) {
            inner.wakers.push(context.waker().clone());
        }
        Poll::Pending
    }

    /// Waits until `check` finds something.
    pub(super) async fn wait<R>(&self, mut check: impl FnMut(&mut T) -> Option<R>) -> R {
        poll_fn(|context| self.poll(context, &mut check)).await
    }
}

/// No change of the client's shared state can panic halfway, so a poisoned lock is still usable.
pub(super) fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}
