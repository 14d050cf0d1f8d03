//! Which writers of one program may work at the same time.

use std::sync::Arc;

use tokio::sync::{Mutex, RwLock};

use crate::model::ids::fnv1a;

/// Names share so many locks.
const NAME_LOCKS: u64 = 256;

/// A lock, until it is dropped.
type Guard = Box<dyn Send + Sync>;

/// What a write may conflict with.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Scope<'a> {
    /// The name of the service that it writes.
    pub(crate) service: Option<&'a str>,
    /// It does not depend on other services. gossipd stores such writes together, in one sync. A write with a published port is not
    /// independent, as two services must not get the same port.
    pub(crate) is_independent: bool,
}

impl Scope<'_> {
    /// Any write.
    pub(crate) const ALL: Self = Self { service: None, is_independent: false };
}

/// The locks of one writer.
pub(crate) struct Held {
    /// Keeps out the writers of other objects, until this node has the write.
    pub(super) turn: Option<Guard>,
    /// Kept until the other nodes have the write. If the next write of the service overtook it, gossipd would report it as lost.
    pub(super) rest: Vec<Guard>,
}

#[derive(Debug, Clone)]
pub(crate) struct Locks {
    all: Arc<RwLock<()>>,
    names: Arc<[Arc<Mutex<()>>]>,
}

impl Default for Locks {
    fn default() -> Self {
        Self { all: Arc::default(), names: (0..NAME_LOCKS).map(|_| Arc::default()).collect() }
    }
}

impl Locks {
    /// Waits for the earlier writers that may conflict.
    pub(crate) async fn take(&self, Scope { service, is_independent }: Scope<'_>) -> Held {
        let place = service.and_then(|name| usize::try_from(fnv1a(name.bytes()) % NAME_LOCKS).ok());
        let mut rest = Vec::<Guard>::new();
        if let Some(lock) = place.and_then(|place| self.names.get(place)) {
            rest.push(Box::new(Arc::clone(lock).lock_owned().await));
        }

        let all = Arc::clone(&self.all);
        let turn: Guard = if is_independent && service.is_some() {
            Box::new(all.read_owned().await)
        } else {
            Box::new(all.write_owned().await)
        };
        Held { turn: Some(turn), rest }
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use tokio::time::timeout;

    use super::*;

    #[tokio::test(start_paused = true)]
    async fn independent_writes_overlap_and_writes_of_one_service_never_do() {
        let locks = Locks::default();
        let [web, db] = ["web", "db"].map(|name| Scope { service: Some(name), is_independent: true });
        let with_port = Scope { is_independent: false, ..web };
        for (first, second, overlaps, overlaps_once_stored) in [
            (web, db, true, true),
            (web, web, false, false),
            (with_port, db, false, true),
            (with_port, web, false, false),
            (web, Scope::ALL, false, true),
            (Scope::ALL, web, false, true),
        ] {
            let mut held = locks.take(first).await;
            for expected in [overlaps, overlaps_once_stored] {
                let next = timeout(Duration::from_secs(1), locks.take(second)).await;
                assert_eq!(next.is_ok(), expected, "{second:?} after {first:?}");
                held.turn = None;
            }
        }
    }
}
