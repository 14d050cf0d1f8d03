//! One side of a partition, and whether it may start tasks that share data.

/// How many of all members, and of all managers, are on one side.
#[derive(Debug, Clone, Copy, Default)]
pub(crate) struct Side {
    members: usize,
    all_members: usize,
    managers: usize,
    all_managers: usize,
}

impl Side {
    /// Takes for each member whether it is on this side, and whether it is a manager.
    pub(crate) fn of(members: impl Iterator<Item = (bool, bool)>) -> Self {
        let mut side = Self::default();
        for (is_here, is_manager) in members {
            side.members += usize::from(is_here);
            side.all_members += 1;
            side.managers += usize::from(is_here && is_manager);
            side.all_managers += usize::from(is_manager);
        }
        side
    }

    pub(crate) const fn has_half(self) -> bool {
        2 * self.members >= self.all_members
    }

    /// Whether it has most members or most managers. Of two halves, only one can.
    pub(crate) const fn has_majority(self) -> bool {
        2 * self.members > self.all_members || 2 * self.managers > self.all_managers
    }
}
