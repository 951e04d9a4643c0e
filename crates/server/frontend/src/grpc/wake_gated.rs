//! Future adapter that skips spurious polls.

use std::future::Future;
use std::pin::Pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::task::{Context, Poll, Wake, Waker};

use futures_util::task::AtomicWaker;

/// Polls the inner future only after its own waker has fired, not whenever its task is woken.
pub(super) struct WakeGated<F> {
    future: F,
    signal: Arc<WakeSignal>,
}

struct WakeSignal {
    woken: AtomicBool,
    task: AtomicWaker,
}

impl Wake for WakeSignal {
    fn wake(self: Arc<Self>) {
        self.wake_by_ref();
    }

    fn wake_by_ref(self: &Arc<Self>) {
        self.woken.store(true, Ordering::Release);
        self.task.wake();
    }
}

impl<F: Future + Unpin> WakeGated<F> {
    pub fn new(future: F) -> Self {
        let signal = WakeSignal {
            // The first poll is not preceded by a wake-up.
            woken: AtomicBool::new(true),
            task: AtomicWaker::new(),
        };
        Self {
            future,
            signal: Arc::new(signal),
        }
    }
}

impl<F: Future + Unpin> Future for WakeGated<F> {
    type Output = F::Output;

    fn poll(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<F::Output> {
        let this = self.get_mut();
        this.signal.task.register(cx.waker());
        if !this.signal.woken.swap(false, Ordering::AcqRel) {
            return Poll::Pending;
        }
        let waker = Waker::from(Arc::clone(&this.signal));
        Pin::new(&mut this.future).poll(&mut Context::from_waker(&waker))
    }
}

#[cfg(test)]
mod tests {
    use std::future::poll_fn;
    use std::pin::pin;

    use futures_util::FutureExt as _;

    use super::*;

    #[test]
    fn polls_inner_future_once_per_wake() {
        let mut polls = 0;
        let mut seen = None;
        {
            let mut future = pin!(poll_fn(|cx| {
                polls += 1;
                seen = Some(cx.waker().clone());
                if polls < 3 {
                    Poll::Pending
                } else {
                    Poll::Ready(polls)
                }
            }));
            let mut gated = WakeGated::new(future.as_mut());
            let waker = |gated: &WakeGated<_>| Waker::from(Arc::clone(&gated.signal));
            for _ in 0..2 {
                for _ in 0..5 {
                    assert_eq!((&mut gated).now_or_never(), None);
                }
                waker(&gated).wake();
            }
            assert_eq!((&mut gated).now_or_never(), Some(3));
        }
        assert!(seen.is_some());
    }
}
