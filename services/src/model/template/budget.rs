//! How much the templates of one object may compute. All nodes read each spec, so one costly spec would hold up all agents at once.

/// What each step counts, beside the bytes of its value.
pub(super) const STEP_BYTES: usize = 100;
/// The budget of a spec, and that of the configs and secrets of a task.
const OBJECT_BYTES: usize = 36 << 20;
/// The steps of a name: the planner expands the name of a volume for each slot and machine.
pub(super) const NAME_STEPS: usize = 500;
/// The bytes that a name computes. Its steps may copy the labels of the service.
const NAME_BYTES: usize = 512 << 10;
/// The longest text of a name with templates.
pub(super) const NAME_TEXT_BYTES: usize = 4_096;

#[cfg(test)]
thread_local! {
    /// What all templates of this thread have spent, in bytes.
    pub(crate) static SPENT: std::cell::Cell<usize> = const { std::cell::Cell::new(0) };
}

/// What is left to compute.
#[derive(Debug)]
pub(super) struct Budget {
    bytes: usize,
    steps: usize,
    pub(super) is_spent: bool,
}

impl Budget {
    pub(super) const fn of_object() -> Self {
        Self { bytes: OBJECT_BYTES, steps: usize::MAX, is_spent: false }
    }

    /// For a host name, or the source of a mount.
    pub(super) const fn of_name() -> Self {
        Self { bytes: NAME_BYTES, steps: NAME_STEPS, is_spent: false }
    }

    /// Counts a step, and the bytes that it has computed.
    pub(super) fn spend(&mut self, bytes: usize) -> Result<(), String> {
        let bytes = bytes.saturating_add(STEP_BYTES);
        #[cfg(test)]
        SPENT.set(SPENT.get().saturating_add(bytes.min(self.bytes)));
        match self.bytes.checked_sub(bytes).zip(self.steps.checked_sub(1)) {
            Some(left) => (self.bytes, self.steps) = left,
            None => (self.bytes, self.is_spent) = (0, true),
        }
        if self.is_spent { Err(self.refusal()) } else { Ok(()) }
    }

    /// The same text for each object: an update may keep a problem that the stored spec has.
    pub(super) fn refusal(&self) -> String {
        if self.steps > NAME_STEPS {
            let steps = OBJECT_BYTES / STEP_BYTES / 10_000 * 10_000;
            format!(
                "the templates compute too much: together they have up to {steps} steps; use fewer or shorter loops"
            )
        } else {
            format!(
                "the templates of a host name or of the source of a mount compute too much: they have up to {NAME_STEPS} steps and {NAME_TEXT_BYTES} bytes"
            )
        }
    }
}
