//! When gossipd is told that this node has applied a revision. Other nodes then stop a task, or let clients in. So the rules are not enough:
//! the [workers](super::worker) have to have done what that revision has ordered, such as moving the UDP flows of that task.

use super::worker::Progress;

#[derive(Debug)]
struct Revision {
    number: u64,
    /// That of each worker when the rules were written.
    workers: Vec<Progress>,
}

/// Later revisions replace each other, but not the oldest: constant changes would then hold back each confirmation.
#[derive(Debug, Default)]
pub(super) struct Confirmations {
    oldest: Option<Revision>,
    latest: Option<Revision>,
}

impl Confirmations {
    /// The rules follow a revision.
    pub(super) fn add(&mut self, number: u64, workers: Vec<Progress>) {
        let place = if self.oldest.is_none() { &mut self.oldest } else { &mut self.latest };
        *place = Some(Revision { number, workers });
    }

    /// The latest revision whose work is done, once.
    pub(super) fn take_due(&mut self, workers: &[Progress]) -> Option<u64> {
        let is_done = |revision: &mut Revision| {
            revision.workers.iter().zip(workers).all(|(then, now)| then.ordered <= now.finished)
        };
        let mut due = None;
        while let Some(revision) = self.oldest.take_if(is_done) {
            due = Some(revision.number);
            self.oldest = self.latest.take();
        }
        due
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn revision_is_due_after_its_own_orders_whatever_is_ordered_later() {
        let worker = |finished, ordered| vec![Progress { finished, ordered }];
        let mut confirmations = Confirmations::default();
        confirmations.add(10, worker(0, 0));
        assert_eq!([(); 2].map(|()| confirmations.take_due(&worker(0, 0))), [Some(10), None]);

        for (number, ordered) in [(11, 1), (12, 2), (13, 2)] {
            confirmations.add(number, worker(0, ordered));
        }
        let due = [0, 1, 1, 2].map(|finished| confirmations.take_due(&worker(finished, 3)));
        assert_eq!(due, [None, Some(11), None, Some(13)]);
    }
}
