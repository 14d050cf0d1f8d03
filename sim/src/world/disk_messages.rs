//! What passes between a driver and its disk (`disks`).

use gossipd::driver::Batch;

/// What a driver has asked its disk for.
pub(super) enum DiskWrite {
    Batch(Batch),
    Generation(u64),
    Boot,
}

/// What a disk tells a driver.
pub(crate) enum Confirmation {
    Batch(Result<(), String>),
    Generation { is_stored: bool },
}
