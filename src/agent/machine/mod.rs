//! What this machine tells about itself: its [`boot`], and its place at a provider ([`instance_data`]).

pub(super) mod boot;
pub(super) mod instance_data;
