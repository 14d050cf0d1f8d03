//! The ids of pending tasks. A task gets its id from the node that takes its slot, but scripts list tasks at once, and then poll an id. So
//! the id of a slot without a task leads to the next task there, on each manager and without stored state.
//!
//! An id has the place and a part of the service's id. If the place has had tasks, it ends with the time at which the last one was created.

use gossipd::record::NodeId;

use super::Listing;
use crate::cluster::ListedTask;
use crate::model::attached::SHORT_ID_CHARS;
use crate::model::document::Document;
use crate::model::service::Mode;
use crate::model::task::{State, TaskName};

/// A slot, and for a global service its node.
pub(super) type Place = (u32, Option<NodeId>);

const PLACE_CHARS: usize = 5;
/// Characters before the time.
const STEM_CHARS: usize = 14;
const TIME_CHARS: usize = 11;

/// The id of a place that has had no task.
fn first_id(document: &Document, (slot, node): Place) -> String {
    let place = node
        .map_or_else(|| format!("{slot:0PLACE_CHARS$}"), |node| node.to_string().chars().take(PLACE_CHARS).collect());
    place.chars().chain(document.id.chars().rev().take(STEM_CHARS + TIME_CHARS - PLACE_CHARS)).collect()
}

fn place_of(document: &Document, task: &ListedTask) -> Place {
    (task.record.slot, (document.spec.mode == Mode::Global).then_some(task.node))
}

impl Listing {
    /// The tasks that have taken a place. A claim that has given way has not.
    fn takers(&self, document: &Document, place: Place) -> impl Iterator<Item = &ListedTask> {
        let own = self.recorded(document).filter(move |task| place_of(document, task) == place);
        own.filter(|task| task.record.state != State::Shutdown || task.record.container.is_some())
    }

    pub(super) fn pending_id(&self, document: &Document, place: Place) -> String {
        let first = first_id(document, place);
        match self.takers(document, place).map(|task| task.record.created_ms).max() {
            Some(last_ms) => format!("{first:.STEM_CHARS$}{last_ms:0TIME_CHARS$x}"),
            None => first,
        }
    }

    /// The task that has taken the place of a pending task. A short id lacks the time, and leads to the latest task there.
    pub(crate) fn successor(&self, document: &Document, id: &str) -> Option<&ListedTask> {
        let (stem, time) = id.split_at_checked(STEM_CHARS).unwrap_or((id, ""));
        // An id begins with the number of its slot, so shorter beginnings are not unique.
        let mut places =
            self.recorded(document).filter(|_| id.len() >= SHORT_ID_CHARS).map(|task| place_of(document, task));
        let place = places.find(|place| first_id(document, *place).starts_with(stem))?;
        if self.unrecorded(document).iter().any(|waiting| waiting.id.starts_with(id)) {
            return None;
        }
        let after_ms = match time.len() {
            _ if id == first_id(document, place) => 0,
            TIME_CHARS => u64::from_str_radix(time, 16).ok()?,
            _ => u64::MAX,
        };
        let later = self.takers(document, place).filter(|task| task.record.created_ms > after_ms);
        // Also if the clock of the next task's node is behind.
        let latest =
            || self.takers(document, place).max_by_key(|task| (task.record.state.is_live(), task.record.created_ms));
        later.min_by_key(|task| task.record.created_ms).or_else(latest)
    }

    /// A task with a record: by the beginning of its id, or by the id that it had while it was pending.
    pub(crate) fn find_task(&self, id: &str) -> Option<&ListedTask> {
        let own = self.tables.tasks().iter().find(|task| TaskName::parse(&task.name).id.starts_with(id));
        own.or_else(|| self.tables.services.all().find_map(|document| self.successor(document, id)))
    }
}
