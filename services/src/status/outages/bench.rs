//! What the benchmark `planner` needs of the judge.

use gossipd::client::{Standing, Update};

use super::Judge;
use crate::cluster::SharedTables;
use crate::cluster::stamps::Stamp;

/// The judge of a manager.
#[derive(Debug)]
pub struct Judging(Judge, SharedTables);

impl Judging {
    /// A judge with these tables.
    pub fn new(snapshot: &Update) -> Self {
        let tables = SharedTables::new();
        tables.apply(snapshot);
        tables.set_standing(Standing::Current);
        Self(Judge::default(), tables)
    }

    /// What the judge does every two seconds. `is_changed`: all services have changed.
    pub fn look(&self, is_changed: bool) {
        self.0.memory().read = Stamp::default();
        self.0.look(self.1.snapshot(), is_changed, 0);
    }

    /// The metrics of the services.
    pub fn scrape(&self) -> String {
        self.0.metrics()
    }
}
