//! Work whose time grows with the connections, containers or rules of a busy machine. It runs on another thread, so the rules do not wait.

use std::sync::{Arc, Mutex, PoisonError};

use tokio::task::JoinSet;

/// Carries out one order at a time, and keeps one further order.
pub(super) struct Worker<Order, Done> {
    work: Arc<Mutex<dyn FnMut(Order) -> Done + Send>>,
    /// The order that has not begun. The next order replaces it, unless its caller takes it first, and merges both.
    pub(super) waiting: Option<Order>,
    running: JoinSet<Done>,
    /// The orders whose results were taken.
    finished: usize,
}

/// How far a worker is, in orders.
#[derive(Debug, Clone, Copy)]
pub(super) struct Progress {
    pub(super) finished: usize,
    pub(super) ordered: usize,
}

impl<Order: Send + 'static, Done: Send + 'static> Worker<Order, Done> {
    pub(super) fn new(work: impl FnMut(Order) -> Done + Send + 'static) -> Self {
        Self { work: Arc::new(Mutex::new(work)), waiting: None, running: JoinSet::new(), finished: 0 }
    }

    pub(super) fn order(&mut self, order: Order) {
        self.waiting = Some(order);
        self.begin();
    }

    /// The next result, and never while there is no order. The future may be dropped.
    pub(super) async fn next(&mut self) -> Done {
        loop {
            let Some(joined) = self.running.join_next().await else { return std::future::pending().await };
            self.finished += 1;
            self.begin();
            if let Ok(done) = joined {
                return done;
            }
        }
    }

    /// Waits for all orders. Returns the last result.
    pub(super) async fn finish(&mut self) -> Option<Done> {
        let mut last = None;
        while let Some(joined) = self.running.join_next().await {
            self.finished += 1;
            self.begin();
            last = joined.ok();
        }
        last
    }

    pub(super) fn progress(&self) -> Progress {
        let open = self.running.len() + usize::from(self.waiting.is_some());
        Progress { finished: self.finished, ordered: self.finished + open }
    }

    fn begin(&mut self) {
        if self.running.is_empty()
            && let Some(order) = self.waiting.take()
        {
            let work = Arc::clone(&self.work);
            self.running.spawn_blocking(move || work.lock().unwrap_or_else(PoisonError::into_inner)(order));
        }
    }
}

#[cfg(test)]
mod tests {
    use futures_util::FutureExt as _;

    use super::*;

    #[tokio::test]
    async fn of_the_orders_that_come_during_the_work_only_the_last_is_carried_out() {
        let mut worker = Worker::new(|order: u8| order);
        (1..=3).for_each(|order| worker.order(order));
        assert_eq!(worker.progress().ordered, 2);
        assert_eq!([worker.next().await, worker.next().await], [1, 3]);
        assert_eq!((worker.progress().finished, worker.next().now_or_never()), (2, None));
    }
}
