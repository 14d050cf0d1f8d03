//! The scenario files that are built into the program, and how arguments name a scenario.

use std::path::Path;

use super::Scenario;
use super::mistake::nearest;
use super::plan::Plan;

macro_rules! files {
    ($($name:literal,)*) => { &[$(include_str!(concat!("../../scenarios/", $name, ".toml")),)*] };
}

const FILES: &[&str] = files![
    "S01-steady-state",
    "S02-crash-one",
    "S02b-regions",
    "S02c-sudden-delay",
    "S02d-partial-paths",
    "S02e-broken-link",
    "S03-graceful-leave",
    "S04-split-50-50",
    "S04b-split-specs",
    "S04c-split-tables",
    "S05-split-minority",
    "S06-split-three-way",
    "S07-bridge",
    "S08-majorities-ring",
    "S09-partial-pair",
    "S09b-udp-blocked",
    "S09c-pair-without-udp",
    "S10-one-way-deaf",
    "S11-one-way-mute",
    "S12-deaf-forever",
    "S13-flapping-link",
    "S14-lossy-1pc-ingress",
    "S15-lossy-1pc-egress",
    "S16-flip-flop-1pc",
    "S17-uniform-loss",
    "S18-slow-cpu",
    "S19-lifeguard-grid",
    "S20-pause",
    "S21-paused-writer",
    "S22-mass-crash",
    "S22b-few-survivors",
    "S23-rack-failure",
    "S23b-rack-tables",
    "S24-power-cycle-all",
    "S24b-power-cycle-specs",
    "S24c-power-cycle-tables",
    "S25-rolling-restart",
    "S26-wiped-disk",
    "S27-generation-behind",
    "S27b-generation-lost",
    "S28-clock-skew",
    "S28b-specs-under-skew",
    "S29-address-reuse",
    "S30-cloned-id",
    "S31-address-change",
    "S32-herd-join",
    "S33-join-during-partition",
    "S34-seeds-dead",
    "S35-beyond-retention",
    "S35b-deletes-beyond-retention",
    "S37-removed-node",
    "S39-corrupt",
    "S40-mtu-hole",
    "S41-endpoint-churn",
    "S41b-endpoint-spread",
    "S43-missed-spec",
    "S43b-forged-specs",
    "S43c-missed-attachment",
    "S44-slow-subscriber",
    "S45-spec-races",
    "S45b-spec-spread",
    "S46-random-faults",
    "S47-exhaustive-partitions",
    "S48-lying-member",
    "S50-replay-across-restart",
    "S51-hunt",
];

/// A name for a variant that a newcomer wants to see first: a small cluster with the daemon's default profile.
#[derive(Debug, Clone, Copy)]
pub struct PlainName {
    /// The name, such as `partition`.
    pub name: &'static str,
    /// The number of its scenario.
    pub number: &'static str,
    /// The variant.
    pub variant: &'static str,
    /// What happens.
    pub about: &'static str,
}

/// All plain names.
pub const PLAIN_NAMES: &[PlainName] = &[
    PlainName { name: "partition", number: "S4", variant: "16-patient", about: "The network splits in halves" },
    PlainName { name: "crash", number: "S2", variant: "machine-25-patient", about: "A machine vanishes" },
    PlainName { name: "kill", number: "S2", variant: "25-patient", about: "A daemon is killed" },
    PlainName { name: "leave", number: "S3", variant: "25-patient", about: "A node leaves the cluster" },
    PlainName { name: "loss", number: "S17", variant: "8-patient", about: "All links lose 20 % of their packets" },
];

/// The entry of [`PLAIN_NAMES`] with this name.
pub fn plain_name(name: &str) -> Option<&'static PlainName> {
    PLAIN_NAMES.iter().find(|plain| plain.name.eq_ignore_ascii_case(name))
}

/// All scenarios, in order.
///
/// # Errors
/// A file is no TOML.
pub fn all() -> Result<Vec<Scenario>, String> {
    FILES.iter().map(|text| Scenario::parse(text)).collect()
}

/// Finds a scenario and a variant: `S10`, `s10@64`, `one-way-deaf@64`, `partition`, or a file such as `mine.toml`.
///
/// # Errors
/// There is no such scenario or variant.
pub fn find(argument: &str) -> Result<(Scenario, Option<String>), String> {
    let (name, variant) = match argument.rsplit_once('@') {
        Some((name, variant)) if !Path::new(argument).exists() => (name, Some(variant.to_owned())),
        _ => (argument, None),
    };
    // A file comes before a plain name, but a folder such as /var/crash does not.
    if let Some(plain) = plain_name(name)
        && !Path::new(name).is_file()
    {
        let PlainName { name, number, .. } = plain;
        if variant.is_some() {
            // Another variant can have another fault or profile than the name promises.
            return Err(format!(
                "{name} is one variant of {number}; `gossip-sim list` shows the others, for {number}@VARIANT"
            ));
        }
        return Ok((in_catalogue(number)?, Some(plain.variant.to_owned())));
    }

    let found = if is_file(name) { Scenario::read(Path::new(name))? } else { in_catalogue(name)? };
    if let Some(variant) = &variant
        && !found.variants().contains(variant)
    {
        let all = found.variants().join(", ");
        let all = if all.is_empty() { "it has none".to_owned() } else { all };
        return Err(format!("{} has no variant {variant}: {all}", found.argument("")));
    }
    Ok((found, variant))
}

fn is_file(name: &str) -> bool {
    let path = Path::new(name);
    path.extension().is_some_and(|extension| extension.eq_ignore_ascii_case("toml"))
        || name.contains('/')
        || path.exists()
}

fn in_catalogue(name: &str) -> Result<Scenario, String> {
    let all = all()?;
    let names = |scenario: &Scenario| [scenario.number().to_owned(), scenario.name().to_owned()];
    if let Some(found) =
        all.iter().find(|scenario| names(scenario).iter().any(|known| known.eq_ignore_ascii_case(name)))
    {
        return Ok(found.clone());
    }
    let known: Vec<_> =
        all.iter().flat_map(names).chain(PLAIN_NAMES.iter().map(|plain| plain.name.to_owned())).collect();
    let near = nearest(name, known.iter().map(String::as_str)).map(|near| format!("did you mean {near}? "));
    let near = near.unwrap_or_default();
    Err(format!("there is no scenario {name}; {near}`gossip-sim list` shows all, and a file is named with its .toml"))
}

/// The plan of a scenario that [`find`] finds. Without a variant in the name, it is the default one.
///
/// # Errors
/// There is no such scenario or variant, or the scenario is invalid.
pub fn plan(name: &str, seed: u64) -> Result<Plan, String> {
    let (scenario, variant) = find(name)?;
    scenario.plan(&variant.unwrap_or_else(|| scenario.default_variant()), seed)
}
