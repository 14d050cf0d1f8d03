//! What this machine tells about itself: its place at a provider ([`instance_data`]).

pub(super) mod instance_data;
