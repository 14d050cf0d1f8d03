//! A tree of files as a stream, with owners, modes, times, links, extended attributes and holes.
//!
//! | module | part |
//! |---|---|
//! | [`entry`] | the format |
//! | [`pack`] | reads a tree |
//! | [`unpack`] | writes a tree, and nothing outside of it |
//!
//! Unlike tar, the format has no paths: an entry has one name, and is in the folder that was entered last.

pub(crate) mod entry;
pub(crate) mod pack;
#[cfg(test)]
mod tests;
pub(crate) mod unpack;

/// Folders within each other, at most.
const DEPTH_MAX: usize = 256;
