//! `gossip-sim sweep` and `verify`: many runs in parallel, and runs that are repeated and compared.

use std::io::Write;
use std::path::PathBuf;
use std::str::FromStr;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};

use anyhow::{Context, anyhow};
use clap::Args;
use gossip_sim::results::aggregate::{self, SweepBound};
use gossip_sim::results::known_faults::KnownFaults;
use gossip_sim::results::outcome::{Outcome, Protocol, Verdict};
use gossip_sim::run::{run_logged, run_plan};
use gossip_sim::scenario::{Scenario, catalogue};
use gossip_sim::world::Logs;
use gossip_sim::{Plan, report};
use indicatif::{ProgressBar, ProgressDrawTarget};
use rayon::prelude::*;

use super::real::program;
use crate::{ALLOW_PROGRAM, Baseline, code, plan_file, protocol, write_json};

/// Failed runs that are printed in full. For the others only the command to repeat them is printed.
const PRINTED_MAX: usize = 6;
/// Larger scenarios run only if they are named.
const HOSTS_MAX: usize = 1_000;

/// A range of seeds, without the last one.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Seeds {
    from: u64,
    to: u64,
}

impl FromStr for Seeds {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        let wrong = || format!("invalid seeds {text:?}: expected A..B with A < B");
        let (from, to) = text.split_once("..").ok_or_else(wrong)?;
        match (from.trim().parse(), to.trim().parse()) {
            (Ok(from), Ok(to)) if from < to => Ok(Self { from, to }),
            _ => Err(wrong()),
        }
    }
}

fn time(text: &str) -> Result<Duration, String> {
    let wrong = || format!("invalid time {text:?}: expected for example 90s, 10m or 2h");
    let (number, unit) = text.split_at(text.len().saturating_sub(1));
    let factor = match unit {
        "s" => 1,
        "m" => 60,
        "h" => 3_600,
        _ => return Err(wrong()),
    };
    number.parse::<u64>().map(|number| Duration::from_secs(number.saturating_mul(factor))).map_err(|_| wrong())
}

#[derive(Args)]
pub(crate) struct Flags {
    /// Scenarios of the catalogue, or your files (`mine.toml`); default: the whole catalogue
    names: Vec<String>,
    /// Range of seeds, without the last one
    #[arg(long, value_name = "A..B", default_value = "1..2")]
    seeds: Seeds,
    /// Continue with further seeds for this time
    #[arg(long, value_name = "TIME", value_parser = time)]
    time: Option<Duration>,
    /// Parallel runs; 0: one per processor, or one with --real
    #[arg(long, default_value_t = 0)]
    jobs: usize,
    /// Run only the quick variants
    #[arg(long)]
    quick: bool,
    /// Write all results to this file, as JSON
    #[arg(long, value_name = "FILE")]
    json: Option<PathBuf>,
    /// Write the table of bounded figures to this file, as JSON
    #[arg(long, value_name = "FILE")]
    summary: Option<PathBuf>,
    /// Run this instead of gossipd
    #[arg(long)]
    baseline: Option<Baseline>,
    /// List the checks that were never made
    #[arg(long)]
    verbose: bool,
    /// Fail if no run of `hunt` reaches one of its rare states
    #[arg(long)]
    all_states: bool,
    /// Plans of known faults: list the runs that fail like them, and pass if these are at most 1 in 100
    #[arg(long, value_name = "PLAN", num_args = 0..)]
    known: Vec<PathBuf>,
    /// Run files that have a program, on real daemons (Linux, root)
    #[arg(long, requires = "names", conflicts_with_all = ["time", "quick", "summary", "baseline", "verbose", "all_states", "known"])]
    real: bool,
    #[arg(long, help = ALLOW_PROGRAM, requires = "real")]
    allow_program: bool,
}

#[derive(Args)]
pub(crate) struct VerifyFlags {
    /// Numbers or names, with optional variants; default: all quick variants
    names: Vec<String>,
    /// Seed of all random choices
    #[arg(long, default_value_t = 1)]
    seed: u64,
}

struct Job {
    scenario: Scenario,
    variant: String,
}

impl Job {
    fn name(&self) -> String {
        self.scenario.argument(&self.variant)
    }
}

impl Job {
    fn plan(&self, seed: u64, protocol: Protocol) -> Result<Plan, String> {
        Plan { protocol, ..self.scenario.plan(&self.variant, seed)? }.simulated()
    }
}

/// The jobs for these names. A scenario without a variant stands for all its variants, or for all quick ones.
fn jobs(names: &[String], quick: bool) -> anyhow::Result<Vec<Job>> {
    let found = if names.is_empty() {
        catalogue::all().map(|all| all.into_iter().map(|scenario| (scenario, None)).collect())
    } else {
        names.iter().map(|name| catalogue::find(name)).collect::<Result<Vec<_>, _>>()
    };
    let found = found.map_err(|error| anyhow!(error))?;
    let all = found.into_iter().flat_map(|(scenario, variant)| {
        let variants = match variant {
            Some(variant) => vec![variant],
            None if quick => scenario.quick(),
            None => scenario.variants(),
        };
        variants.into_iter().map(move |variant| Job { scenario: scenario.clone(), variant })
    });
    Ok(all.collect())
}

/// Separates jobs that were not named and may need more memory than the machine has: 1.3 KB for each pair of nodes.
fn separate_huge(jobs: Vec<Job>, names: &[String], seed: u64) -> (Vec<Job>, Vec<String>) {
    let is_named = |job: &Job| names.contains(&job.name());
    let is_huge = |job: &Job| job.scenario.plan(&job.variant, seed).is_ok_and(|plan| plan.hosts.len() > HOSTS_MAX);
    let (huge, rest): (Vec<_>, Vec<_>) = jobs.into_iter().partition(|job| !is_named(job) && is_huge(job));
    (rest, huge.iter().map(Job::name).collect())
}

pub(super) fn pool(jobs: usize) -> anyhow::Result<rayon::ThreadPool> {
    rayon::ThreadPoolBuilder::new().num_threads(jobs).build().context("cannot start threads")
}

/// Runs all jobs.
pub(crate) fn sweep(flags: &Flags, out: &mut impl Write) -> anyhow::Result<u8> {
    let (jobs, huge) = separate_huge(jobs(&flags.names, flags.quick)?, &flags.names, flags.seeds.from);
    if !huge.is_empty() {
        writeln!(out, "skipped, as they need much memory; name them to run them: {}", huge.join(" "))?;
    }
    let began = Instant::now();
    let Seeds { from, to } = flags.seeds;
    if flags.real {
        let plans = jobs.iter().flat_map(|job| (from..to).map(|seed| job.scenario.plan(&job.variant, seed)));
        let plans = plans.collect::<Result<Vec<_>, _>>().map_err(|error| anyhow!(error))?;
        for job in &jobs {
            for SweepBound { name, .. } in job.scenario.sweep_bounds(&job.variant).unwrap_or_default() {
                writeln!(out, "not judged on real daemons: {name} in [expect_sweep] of {}", job.name())?;
            }
        }
        return program::sweep(&plans, &pool(flags.jobs.max(1))?, flags.allow_program, flags.json.as_deref(), out);
    }
    let known = known_faults(&flags.known)?;
    let (mut outcomes, mut seeds) = (Vec::new(), from..to);
    let pool = pool(flags.jobs)?;
    loop {
        let runs: Vec<_> = seeds.clone().flat_map(|seed| jobs.iter().map(move |job| (job, seed))).collect();
        let bar = ProgressBar::with_draw_target(Some(runs.len() as u64), ProgressDrawTarget::stderr());
        let late = AtomicBool::new(false);
        let made: Vec<_> = pool.install(|| {
            // Runs differ much in length, so no thread takes several at once.
            runs.par_iter()
                .with_max_len(1)
                .filter_map(|(job, seed)| {
                    late.fetch_or(flags.time.is_some_and(|time| began.elapsed() > time), Ordering::Relaxed);
                    if late.load(Ordering::Relaxed) {
                        return None;
                    }
                    let outcome = job.plan(*seed, protocol(flags.baseline)).map(|plan| run_plan(&plan));
                    let outcome = outcome.map(|outcome| if flags.json.is_none() { slim(outcome) } else { outcome });
                    bar.inc(1);
                    Some((job.name(), *seed, outcome))
                })
                .collect()
        });
        bar.finish_and_clear();
        outcomes.extend(made);
        if flags.time.is_none_or(|time| began.elapsed() > time) {
            break;
        }
        seeds = seeds.end..seeds.end + (to - from);
    }
    print_results(flags, &jobs, &known, outcomes, out)
}

/// Runs the plans of known faults.
fn known_faults(paths: &[PathBuf]) -> anyhow::Result<KnownFaults> {
    let mut known = KnownFaults::default();
    for path in paths {
        let name = path.display().to_string();
        let plan = plan_file(path, 1)?
            .with_context(|| format!("{name} is no plan: --known takes files that 'gossip-sim shrink' has written"))?;
        known.add(&name, &run_plan(&plan));
    }
    Ok(known)
}

/// Drops what only the report of a failed run shows, so that the runs of a night fit into memory.
fn slim(outcome: Outcome) -> Outcome {
    if outcome.verdict != Verdict::Passed {
        return outcome;
    }
    Outcome { changes: Vec::new(), convergence: Vec::new(), seconds: Vec::new(), faults: Vec::new(), ..outcome }
}

fn print_results(
    flags: &Flags,
    jobs: &[Job],
    known: &KnownFaults,
    made: Vec<(String, u64, Result<Outcome, String>)>,
    out: &mut impl Write,
) -> anyhow::Result<u8> {
    let (mut outcomes, mut failed, mut like_known) = (Vec::new(), 0, 0);
    for (name, seed, outcome) in made {
        let outcome = outcome.map_err(|error| anyhow!(error))?;
        if let Some(fault) = known.like(&outcome) {
            like_known += 1;
            writeln!(out, "failed like {fault}: gossip-sim run {name} --seed {seed}")?;
        } else if outcome.verdict != Verdict::Passed {
            failed += 1;
            if failed <= PRINTED_MAX {
                writeln!(out, "{}", report::text(&outcome))?;
            } else {
                let foca = if outcome.protocol == Protocol::Foca { " --baseline foca" } else { "" };
                writeln!(out, "also failed: gossip-sim run {name} --seed {seed}{foca}")?;
            }
        }
        outcomes.push(outcome);
    }
    let over_all = |scenario: &str| -> Vec<SweepBound> {
        let job = jobs.iter().find(|job| report::argument(scenario) == job.name());
        job.and_then(|job| job.scenario.sweep_bounds(&job.variant).ok()).unwrap_or_default()
    };
    let aggregates = aggregate::aggregate(&outcomes, over_all);
    write_json(flags.json.as_deref(), &outcomes)?;
    write_json(flags.summary.as_deref(), &aggregates)?;
    writeln!(out, "{}", aggregate::table(&aggregates))?;
    let idle = report::idle_checks(&outcomes);
    if flags.verbose && !idle.is_empty() {
        writeln!(out, "checks that were never made: {}", idle.join(" "))?;
    }
    let new = outcomes.iter().filter(|outcome| known.like(outcome).is_none());
    let mut worst = new.map(|outcome| outcome.verdict).max().unwrap_or(Verdict::Passed);
    if like_known > KnownFaults::most_of(outcomes.len()) {
        writeln!(out, "{like_known} runs have failed like known faults: so many show a new cause")?;
        worst = Verdict::Violated;
    }
    // A check that is never made in the whole catalogue is useless.
    if flags.names.is_empty() && flags.baseline.is_none() && !idle.is_empty() {
        writeln!(out, "checks that no scenario makes: {}", idle.join(" "))?;
        worst = worst.max(Verdict::OutOfBounds);
    }
    if aggregates.iter().any(|aggregate| !aggregate.holds) {
        worst = worst.max(Verdict::OutOfBounds);
    }
    let (states, unreached) = report::rare_states(&outcomes);
    write!(out, "{}{states}", report::judged(&outcomes))?;
    if flags.all_states && !unreached.is_empty() {
        writeln!(out, "states that no run has reached: {}; run more seeds of hunt", unreached.join(" "))?;
        worst = worst.max(Verdict::OutOfBounds);
    }
    // The summary comes last.
    write!(out, "{}", report::table(&outcomes))?;
    Ok(code(worst))
}

/// Runs each scenario in parallel with others, then alone with a discarded log, then from its plan as a file. All
/// results must be equal.
pub(crate) fn verify(flags: &VerifyFlags, out: &mut impl Write) -> anyhow::Result<u8> {
    let jobs = jobs(&flags.names, true)?;
    let plans = jobs.iter().map(|job| job.plan(flags.seed, Protocol::Gossipd)).collect::<Result<Vec<_>, _>>();
    let plans = plans.map_err(|error| anyhow!(error))?;
    let many: Vec<_> = pool(0)?.install(|| plans.par_iter().map(run_plan).collect());
    let (mut passed, mut failed) = (0, 0);
    for ((job, plan), first) in jobs.iter().zip(&plans).zip(many) {
        let text = plan.to_toml().context("cannot write the plan as TOML")?;
        let read = Plan::from_toml(&text).map_err(|error| anyhow!(error))?;
        let same = run_logged(plan, Logs::Discarded) == first && run_plan(&read) == first;
        if same {
            passed += 1
        } else {
            failed += 1
        }
        writeln!(out, "{} {} {}", if same { "same  " } else { "DIFFER" }, job.name(), first.trace)?;
    }
    writeln!(out, "{passed} passed, {failed} failed")?;
    Ok(if failed == 0 { 0 } else { code(Verdict::Violated) })
}
