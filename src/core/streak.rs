//! When the results of a health check change the health of its endpoint: for checks of the daemon, and for those of programs.

/// Counts results in a row.
#[derive(Debug, Clone, Copy)]
pub struct Streak {
    passes: u32,
    failures: u32,
    fall: u32,
    rise: u32,
}

impl Streak {
    /// Before the first check. One pass is enough then.
    pub const fn new(fall: u32, rise: u32) -> Self {
        Self { passes: rise.saturating_sub(1), failures: 0, fall, rise }
    }

    /// Adds a result. Returns the health if enough results in a row agree.
    pub fn add(&mut self, passes: bool) -> Option<bool> {
        (self.passes, self.failures) =
            if passes { (self.passes.saturating_add(1), 0) } else { (0, self.failures.saturating_add(1)) };
        match passes {
            true => (self.passes >= self.rise).then_some(true),
            false => (self.failures >= self.fall).then_some(false),
        }
    }
}
