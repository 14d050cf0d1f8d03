//! `gossip-sim report` and `compare`: an HTML report of several scenarios, and comparisons of result files.

use std::io::Write;
use std::path::{Path, PathBuf};

use anyhow::{Context, anyhow};
use clap::Args;
use gossip_sim::results::compare::compare;
use gossip_sim::results::outcome::{Outcome, Protocol, Verdict};
use gossip_sim::scenario::read_limited;
use gossip_sim::{Plan, report, run_plan};
use rayon::prelude::*;

use super::real;
use crate::{REAL, SCENARIO, code, plan_of, write_json};

/// Largest file with results, in MiB. A sweep has an outcome for each seed.
const RESULTS_MIB_MAX: u64 = 1024;

#[derive(Args)]
pub(crate) struct ReportFlags {
    #[arg(help = SCENARIO, default_values = ["S2", "S4@64", "S10@64"])]
    scenarios: Vec<String>,
    /// Seed of all random choices
    #[arg(long)]
    seed: Option<u64>,
    /// Write the report to this file
    #[arg(long, value_name = "FILE")]
    html: PathBuf,
    /// Write all results to this file, as JSON
    #[arg(long, value_name = "FILE")]
    json: Option<PathBuf>,
    /// Do not run plain foca, with which scenarios of the catalogue are compared
    #[arg(long)]
    no_baseline: bool,
    #[arg(long, help = REAL)]
    real: bool,
    /// Title of the report
    #[arg(long, default_value = "gossipd, simulated")]
    title: String,
}

/// Runs the scenarios with both protocols, and writes the report.
pub(crate) fn report(flags: &ReportFlags, out: &mut impl Write) -> anyhow::Result<u8> {
    let mut plans = Vec::new();
    for scenario in &flags.scenarios {
        let plan = plan_of(scenario, flags.seed, None)?.simulated().map_err(|error| anyhow!(error))?;
        plans.push(plan.clone());
        let has_baseline = !flags.no_baseline && !flags.real && plan.regions.is_empty();
        plans.extend(has_baseline.then_some(Plan { protocol: Protocol::Foca, ..plan }));
    }
    // Errors come before long runs. Until these have ended, an earlier report stays.
    if flags.real {
        plans.iter().try_for_each(real::prepare)?;
    }
    let file = std::fs::File::options().append(true).create(true).open(&flags.html);
    file.with_context(|| format!("cannot write {}", flags.html.display()))?;
    let mut outcomes: Vec<Outcome> = plans.par_iter().map(run_plan).collect();
    if flags.real {
        outcomes.extend(plans.iter().map(real::run).collect::<anyhow::Result<Vec<_>>>()?);
    }
    let (ours, before): (Vec<_>, Vec<_>) =
        outcomes.iter().cloned().partition(|outcome| outcome.protocol == Protocol::Gossipd && !outcome.is_real);
    std::fs::write(&flags.html, report::html(&flags.title, &ours, &before))
        .with_context(|| format!("cannot write {}", flags.html.display()))?;
    write_json(flags.json.as_deref(), &outcomes)?;
    write!(out, "{}", report::table(&outcomes))?;
    writeln!(out, "report written to {}", flags.html.display())?;
    // Plain foca is there for comparison only.
    let counts = outcomes.iter().filter(|outcome| outcome.protocol == Protocol::Gossipd);
    Ok(code(counts.map(|outcome| outcome.verdict).max().unwrap_or(Verdict::Passed)))
}

/// Reads one or several outcomes from a file.
fn outcomes_of(path: &Path) -> anyhow::Result<Vec<Outcome>> {
    let bytes = read_limited(path, RESULTS_MIB_MAX).with_context(|| format!("cannot read {}", path.display()))?;
    let many = serde_json::from_slice::<Vec<Outcome>>(&bytes);
    many.or_else(|_| serde_json::from_slice::<Outcome>(&bytes).map(|outcome| vec![outcome]))
        .map_err(|error| anyhow!("{} is no result file: {error}", path.display()))
}

#[derive(Args)]
pub(crate) struct CompareFlags {
    /// Output of `run`, `sweep` or `report` with `--json`
    before: PathBuf,
    /// The file to compare with
    after: PathBuf,
}

/// Prints the figures of two files side by side.
pub(crate) fn compare_files(flags: &CompareFlags, out: &mut impl Write) -> anyhow::Result<u8> {
    write!(out, "{}", compare(&outcomes_of(&flags.before)?, &outcomes_of(&flags.after)?))?;
    Ok(0)
}
