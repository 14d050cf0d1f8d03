//! The program `gossip-sim`: arguments and exit codes.
#![forbid(unsafe_code)]

mod commands;

use std::io::{ErrorKind, Write};
use std::path::{Path, PathBuf};
use std::process::ExitCode;

use anyhow::{Context, anyhow, bail};
use clap::{Parser, Subcommand, ValueEnum};
use gossip_sim::results::outcome::{Outcome, Protocol, Verdict};
use gossip_sim::run::run_logged;
use gossip_sim::scenario::catalogue::{self, PLAIN_NAMES, PlainName};
use gossip_sim::scenario::{FILE_MIB_MAX, Scenario, read_limited};
use gossip_sim::shrink::shrink;
use gossip_sim::world::Logs;
use gossip_sim::{Plan, report};
use gossipd::record::decode_text;

const EXIT_CODES: &str = "\
Exit codes, the worst of all runs:
  0  passed
  1  a figure is out of bounds, or your program has failed
  2  wrong arguments, or a file cannot be read or written
  3  the nodes did not agree after the faults
  4  a check was violated, or two runs with the same seed differ
  5  your program was not judged, because the machine was too busy";

/// The argument of most commands.
pub(crate) const SCENARIO: &str = "Your file (mine.toml), a plan, or a scenario of the catalogue by number or name (partition, S10, one-way-deaf); @VARIANT selects a \
     variant (S10@64)";
pub(crate) const REAL: &str =
    "Afterwards run the same events on real daemons, each in its own network namespace (Linux, root)";
pub(crate) const ALLOW_PROGRAM: &str = "Let --real run the commands in the section [program] of the file";
/// What `gossip-sim new` writes.
const EXAMPLE: &str = include_str!("../scenarios/example.toml");

#[derive(Parser)]
#[command(name = "gossip-sim", version, about = "Runs gossipd nodes in a simulated network, in virtual time")]
#[command(after_help = EXIT_CODES)]
struct Cli {
    #[command(subcommand)]
    command: Command,
}

/// What can run instead of gossipd.
#[derive(Debug, Clone, Copy, PartialEq, Eq, ValueEnum)]
pub(crate) enum Baseline {
    /// Plain foca with its default settings
    Foca,
}

/// The selected protocol.
pub(crate) const fn protocol(baseline: Option<Baseline>) -> Protocol {
    match baseline {
        Some(Baseline::Foca) => Protocol::Foca,
        None => Protocol::Gossipd,
    }
}

#[derive(Subcommand)]
enum Command {
    /// Write your running cluster as a scenario file
    Export(commands::export::Flags),
    /// Try each single failure of a cluster, and show which services it takes down
    #[command(after_help = commands::what_if::EXIT_CODES)]
    WhatIf(commands::what_if::Flags),
    /// List all scenarios and their variants
    List,
    /// Write an example of a scenario file, to start from
    New {
        /// The new file, such as `mine.toml`
        file: PathBuf,
    },
    /// Show what a scenario does and expects
    Show {
        #[arg(help = SCENARIO)]
        scenario: String,
    },
    /// Run one scenario
    #[command(after_help = EXIT_CODES)]
    Run {
        #[arg(help = SCENARIO)]
        scenario: String,
        /// Seed of all random choices [default: 1, or that of the plan]
        #[arg(long)]
        seed: Option<u64>,
        #[arg(long, help = REAL)]
        real: bool,
        #[arg(long, help = ALLOW_PROGRAM, requires = "real", conflicts_with_all = ["baseline", "logs", "verbose"])]
        allow_program: bool,
        #[command(flatten)]
        how: How,
    },
    /// Run many scenarios with many seeds
    #[command(after_help = EXIT_CODES)]
    Sweep(commands::sweep::Flags),
    /// Print the plan of a scenario and a seed
    Plan {
        #[arg(help = SCENARIO)]
        scenario: String,
        /// Seed of all random choices
        #[arg(long, default_value_t = 1)]
        seed: u64,
        /// Run this instead of gossipd
        #[arg(long)]
        baseline: Option<Baseline>,
    },
    /// Run scenarios with gossipd and with plain foca, and write an HTML report
    #[command(after_help = EXIT_CODES)]
    Report(commands::report::ReportFlags),
    /// Compare the figures of two result files, or real runs with simulated ones
    Compare(commands::report::CompareFlags),
    /// Reduce a plan that fails, and print the smallest one that fails in the same way
    Shrink {
        #[arg(help = SCENARIO)]
        scenario: String,
        /// Seed of all random choices [default: 1, or that of the plan]
        #[arg(long)]
        seed: Option<u64>,
        /// Write the plan to this file
        #[arg(long, value_name = "FILE")]
        out: Option<PathBuf>,
    },
    /// Run each scenario three times in different ways, and compare the results
    #[command(after_help = EXIT_CODES)]
    Verify(commands::sweep::VerifyFlags),
    /// Measure the speed of the simulator
    Bench(commands::bench::Flags),
    /// Run the program of a file on one host of `--real`
    #[command(hide = true)]
    Supervise { job: String },
    /// Stand in for a service on one host of `--real`
    #[command(hide = true)]
    Listen { port: u16 },
    /// Fill the link of one host of `--real`
    #[command(hide = true)]
    Download { host: u8, kilobits_per_s: u32, queue_us: u32 },
    /// Run mutants, nodes with a mistake on purpose, and show which check detects each
    #[cfg(feature = "mutants")]
    Mutants(commands::mutants::Flags),
}

#[derive(clap::Args)]
struct How {
    /// Run this instead of gossipd
    #[arg(long)]
    baseline: Option<Baseline>,
    /// Write the result to this file, as JSON
    #[arg(long, value_name = "FILE")]
    json: Option<PathBuf>,
    /// Log each event to standard error
    #[arg(long)]
    logs: bool,
    /// List the checks that were never made, and all figures for a plain name such as `partition`
    #[arg(long)]
    verbose: bool,
}

/// The exit code of a verdict.
const fn code(verdict: Verdict) -> u8 {
    match verdict {
        Verdict::Passed => 0,
        Verdict::OutOfBounds => 1,
        Verdict::NotConverged => 3,
        Verdict::Violated => 4,
    }
}

/// The plan of a scenario, or the plan in a file. A plan in a file keeps its seed and protocol, unless others are given.
fn plan_of(scenario: &str, seed: Option<u64>, baseline: Option<Baseline>) -> anyhow::Result<Plan> {
    let plan = match plan_file(Path::new(scenario), seed.unwrap_or(1))? {
        Some(plan) => Plan { seed: seed.unwrap_or(plan.seed), ..plan },
        None => catalogue::plan(scenario, seed.unwrap_or(1)).map_err(|error| anyhow!(error))?,
    };
    Ok(Plan { protocol: baseline.map_or(plan.protocol, |baseline| protocol(Some(baseline))), ..plan })
}

/// The plan in a file that `plan` or `shrink` has written, or in a pipe; none: there is no such file, or it is a scenario.
fn plan_file(path: &Path, seed: u64) -> anyhow::Result<Option<Plan>> {
    let shown = path.display().to_string();
    let bytes = match read_limited(path, FILE_MIB_MAX) {
        Ok(bytes) => bytes,
        Err(error) if error.kind() == ErrorKind::FileTooLarge => bail!("cannot read {shown}: {error}"),
        Err(_) => return Ok(None),
    };
    let text = decode_text(&bytes).map_err(|error| anyhow!("cannot read {shown}: {error}"))?;
    if text.lines().any(|line| line.starts_with("span_us = ")) {
        return Plan::from_toml(&text).map(Some).map_err(|error| anyhow!("{shown}: {error}"));
    }
    if path.is_file() {
        return Ok(None);
    }
    // A pipe cannot be read again.
    let plan = Scenario::of_user(&shown, &text).and_then(|scenario| scenario.plan(&scenario.default_variant(), seed));
    plan.map(Some).map_err(|error| anyhow!(error))
}

fn write_example(path: &Path, out: &mut impl Write) -> anyhow::Result<u8> {
    let shown = path.display();
    let mut file = std::fs::File::create_new(path).with_context(|| format!("cannot create {shown}"))?;
    file.write_all(EXAMPLE.replace("FILE", &shown.to_string()).as_bytes())
        .with_context(|| format!("cannot write {shown}"))?;
    writeln!(out, "{shown} written. Run it: gossip-sim run {shown}")?;
    Ok(0)
}

fn write_json<T: serde::Serialize>(path: Option<&Path>, what: &T) -> anyhow::Result<()> {
    let Some(path) = path else { return Ok(()) };
    let text = serde_json::to_string(what).context("cannot write the results as JSON")?;
    std::fs::write(path, text).with_context(|| format!("cannot write {}", path.display()))
}

fn run(plan: &Plan, real: bool, how: &How, text: fn(&Outcome) -> String, out: &mut impl Write) -> anyhow::Result<u8> {
    if real {
        commands::real::prepare(plan)?;
    }
    let outcome = run_logged(plan, if how.logs { Logs::Stderr } else { Logs::Off });
    write!(out, "{}", text(&outcome))?;
    if real {
        let of_daemons = commands::real::run(plan)?;
        write!(out, "\n{}", text(&of_daemons))?;
        write_json(how.json.as_deref(), &[&outcome, &of_daemons])?;
        return Ok(code(outcome.verdict.max(of_daemons.verdict)));
    }
    write_json(how.json.as_deref(), &outcome)?;
    if how.verbose {
        writeln!(out, "checks that were never made: {}", report::idle_checks([&outcome]).join(" "))?;
    }
    Ok(code(outcome.verdict))
}

fn list(out: &mut impl Write) -> anyhow::Result<u8> {
    for scenario in catalogue::all().map_err(|error| anyhow!(error))? {
        let variants = scenario.written_variants();
        let shown = if variants.len() > 16 { format!("{} variants", variants.len()) } else { variants.join(" ") };
        writeln!(out, "{:<4} {:<22} {}", scenario.number(), scenario.name(), scenario.about())?;
        if !shown.is_empty() {
            writeln!(out, "{:<27} {shown}", "")?;
        }
    }

    writeln!(out, "\nMost of these have the profile lan. For the daemon's default: S10@16-patient, or S9b@patient")?;

    // At the end, where they stay on the screen.
    writeln!(out, "\nTo begin with: gossip-sim run NAME")?;
    for PlainName { name, number, variant, about } in PLAIN_NAMES {
        writeln!(out, "     {name:<22} {about} ({number}@{variant})")?;
    }
    Ok(0)
}

fn shrink_plan(scenario: &str, seed: Option<u64>, file: Option<&Path>, out: &mut impl Write) -> anyhow::Result<u8> {
    let plan = plan_of(scenario, seed, None)?.simulated().map_err(|error| anyhow!(error))?;
    let mut progress = |plan: &Plan, runs: usize| {
        let (hosts, faults) = (plan.hosts.len(), plan.faults.len());
        // A broken standard error must not end the run.
        let _ =
            writeln!(std::io::stderr(), "{runs} runs: {hosts} nodes, {faults} faults, {} s", plan.span_us / 1_000_000);
    };
    let Some((plan, runs)) = shrink(&plan, &mut progress) else {
        writeln!(out, "the plan does not fail")?;
        return Ok(0);
    };
    let text = plan.to_toml().context("cannot write the plan as TOML")?;
    match file {
        Some(file) => {
            std::fs::write(file, text).with_context(|| format!("cannot write {}", file.display()))?;
            writeln!(out, "{runs} runs; to repeat: gossip-sim run {}", file.display())?;
        }
        None => write!(out, "{text}")?,
    }
    Ok(0)
}

fn main_inner(cli: Cli, out: &mut impl Write) -> anyhow::Result<u8> {
    match cli.command {
        Command::Export(flags) => commands::export::export(&flags, out),
        Command::WhatIf(flags) => commands::what_if::what_if(&flags, out),
        Command::List => list(out),
        Command::New { file } => write_example(&file, out),
        Command::Show { scenario } => {
            write!(out, "{}", commands::plan_text::plan(&plan_of(&scenario, None, None)?))?;
            Ok(0)
        }
        Command::Run { scenario, seed, real, allow_program, how } => {
            let plan = plan_of(&scenario, seed, how.baseline)?;
            if real && plan.program.is_some() {
                return commands::real::program::run(&plan, allow_program, how.json.as_deref(), out);
            }
            let is_brief = catalogue::plain_name(&scenario).is_some() && !how.verbose;
            let text = if is_brief { report::brief_text } else { report::text };
            run(&plan.simulated().map_err(|error| anyhow!(error))?, real, &how, text, out)
        }
        Command::Supervise { job } => commands::real::program::supervisor::supervise(&job, out),
        Command::Listen { port } => commands::real::instances::listen(port),
        Command::Download { host, kilobits_per_s, queue_us } => {
            commands::real::links::download(host, kilobits_per_s, queue_us)
        }
        Command::Sweep(flags) => commands::sweep::sweep(&flags, out),
        Command::Plan { scenario, seed, baseline } => {
            let plan = plan_of(&scenario, Some(seed), baseline)?;
            write!(out, "{}", plan.to_toml().context("cannot write the plan as TOML")?)?;
            Ok(0)
        }
        Command::Report(flags) => commands::report::report(&flags, out),
        Command::Compare(flags) => commands::report::compare_files(&flags, out),
        #[cfg(feature = "mutants")]
        Command::Mutants(flags) => commands::mutants::mutants(&flags, out),
        Command::Shrink { scenario, seed, out: file } => shrink_plan(&scenario, seed, file.as_deref(), out),
        Command::Verify(flags) => commands::sweep::verify(&flags, out),
        Command::Bench(flags) => commands::bench::bench(&flags, out),
    }
}

fn is_broken_pipe(error: &anyhow::Error) -> bool {
    error.downcast_ref::<std::io::Error>().is_some_and(|error| error.kind() == ErrorKind::BrokenPipe)
}

fn main() -> ExitCode {
    match main_inner(Cli::parse(), &mut std::io::stdout().lock()) {
        Ok(code) => ExitCode::from(code),
        Err(error) if is_broken_pipe(&error) => ExitCode::SUCCESS,
        Err(error) => {
            // There is no other place to report the error.
            let _ = writeln!(std::io::stderr(), "gossip-sim: {error:#}");
            ExitCode::from(2)
        }
    }
}
