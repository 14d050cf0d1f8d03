//! Which writers of one program may work at the same time.

use std::sync::Arc;

use tokio::sync::{Mutex, RwLock};

use crate::model::ids::fnv1a;

/// Names share so many locks.
const NAME_LOCKS: u64 = 64;

/// A lock, until it is dropped.
pub(crate) type Held<'a> = Box<dyn Send + Sync + 'a>;

/// What a write may conflict with.
#[derive(Debug, Clone, Copy)]
pub(crate) enum Scope<'a> {
    /// Any write. For example, two services must not get the same port.
    All,
    /// The writes of the service with this name, and those with the scope `All`. gossipd stores such writes together, in one sync.
    Service(&'a str),
}

#[derive(Debug, Clone)]
pub(crate) struct Locks {
    all: Arc<RwLock<()>>,
    names: Vec<Arc<Mutex<()>>>,
}

impl Default for Locks {
    fn default() -> Self {
        Self { all: Arc::default(), names: (0..NAME_LOCKS).map(|_| Arc::default()).collect() }
    }
}

impl Locks {
    /// Waits for the earlier writers that may conflict.
    pub(crate) async fn take(&self, scope: Scope<'_>) -> Held<'static> {
        let of_name = match scope {
            Scope::All => None,
            Scope::Service(name) => {
                usize::try_from(fnv1a(name.bytes()) % NAME_LOCKS).ok().and_then(|place| self.names.get(place))
            }
        };
        match of_name {
            Some(lock) => Box::new((Arc::clone(lock).lock_owned().await, Arc::clone(&self.all).read_owned().await)),
            None => Box::new(Arc::clone(&self.all).write_owned().await),
        }
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use tokio::time::timeout;

    use super::*;

    #[tokio::test(start_paused = true)]
    async fn only_writes_of_different_services_overlap() {
        let (locks, web, db) = (Locks::default(), Scope::Service("web"), Scope::Service("db"));
        for (first, second, overlaps) in
            [(web, db, true), (web, web, false), (web, Scope::All, false), (Scope::All, web, false)]
        {
            let _held = locks.take(first).await;
            let next = timeout(Duration::from_secs(1), locks.take(second)).await;
            assert_eq!(next.is_ok(), overlaps, "{second:?} after {first:?}");
        }
    }
}
