//! The main routing table for IPv4, without a program.

use std::collections::BTreeSet;
use std::fs;
use std::net::Ipv4Addr;

/// The first addresses of the subnets that have a route through a link.
pub(crate) fn destinations(link: &str) -> BTreeSet<Ipv4Addr> {
    let destination = |line: &str| {
        let digits = line.strip_prefix(link)?.strip_prefix('\t')?.get(..8)?;
        Some(u32::from_str_radix(digits, 16).ok()?.to_ne_bytes().into())
    };
    fs::read_to_string("/proc/net/route").unwrap_or_default().lines().filter_map(destination).collect()
}
