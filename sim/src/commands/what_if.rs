//! `gossip-sim what-if`: tries each single failure of a cluster.

use std::cmp::Reverse;
use std::io::{IsTerminal as _, Write};
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicUsize, Ordering};

use anyhow::{anyhow, bail};
use clap::Args;
use gossip_sim::report;
use gossip_sim::results::outcome::Verdict;
use gossip_sim::results::services::Question;
use gossip_sim::what_if::{Failure, Finding, WhatIf};
use indicatif::{ProgressBar, ProgressDrawTarget};
use rayon::prelude::*;
use serde_json::json;

use super::note;
use super::sweep::pool;
use crate::{code, plan_of, write_json};

pub(crate) const EXIT_CODES: &str = "\
Exit codes:
  0  all failures were tried
  1  with --fail-if-down: a single failure takes a service down
  2  wrong arguments, or a file cannot be read or written
  4  a run has violated a check of the protocol";

/// Without a terminal, a line tells the progress after so many failures.
const PROGRESS_EVERY: usize = 20;

#[derive(Args)]
pub(crate) struct Flags {
    /// A file with your cluster, as `gossip-sim export` writes it. Its events are left out
    file: String,
    /// How long each failure lasts. Within the default, all nodes have reacted to it
    #[arg(long, default_value_t = 20, value_parser = clap::value_parser!(u64).range(5..=3_600))]
    seconds: u64,
    /// Exit with status 1 if a single failure takes a service down, or all endpoints of a container service
    #[arg(long)]
    fail_if_down: bool,
    /// A service that may go down, with its tags; or one tag, as TAG.SERVICE
    #[arg(long, value_name = "NAME", requires = "fail_if_down", value_delimiter = ',')]
    except: Vec<String>,
    /// Write the result of each failure to this file, as JSON; `-` prints it instead of the table
    #[arg(long, value_name = "FILE")]
    json: Option<PathBuf>,
    /// Seed of all random choices [default: 1]
    #[arg(long)]
    seed: Option<u64>,
    /// Runs at the same time; 0: one for each processor
    #[arg(long, default_value_t = 0)]
    jobs: usize,
}

pub(crate) fn what_if(flags: &Flags, out: &mut impl Write) -> anyhow::Result<u8> {
    let plan = plan_of(&flags.file, flags.seed, None)?;
    let cluster = WhatIf::new(plan, flags.seconds * 1_000_000).map_err(|error| anyhow!(error))?;
    let plan = cluster.plan();
    let questions = Question::all(&plan.instances);
    if let Some(unknown) = flags.except.iter().find(|name| questions.iter().all(|question| question.name != **name)) {
        bail!("--except: {} has no service or tag `{unknown}`", flags.file);
    }
    if flags.fail_if_down && questions.is_empty() {
        bail!("{} has no [[service]], so --fail-if-down would check nothing", flags.file);
    }

    for question @ Question { name, min_usable, .. } in &questions {
        if let Some(needed) = min_usable.filter(|needed| usize::from(*needed) > question.hosts(&plan.instances).len()) {
            note(&format!(
                "gossip-sim: {name} is down before any failure: its `min_usable` is {needed}, and it has fewer nodes"
            ));
        }
    }

    let mut findings = pool(flags.jobs)?.install(|| try_all(&cluster));
    findings.sort_by_key(|finding| Reverse(finding.severity()));

    let result =
        json!({ "file": flags.file, "seed": plan.seed, "failure_seconds": flags.seconds, "failures": findings });
    if flags.json.as_deref() == Some(Path::new("-")) {
        writeln!(out, "{result}")?;
    } else {
        let services = questions.iter().filter(|question| !question.is_tag()).count();
        let (nodes, profile) = (report::counted(plan.hosts.len() as u64, "node"), plan.profile.word());
        let services = report::counted(services as u64, "service");
        writeln!(
            out,
            "{}: {nodes}, {services}, profile {profile}. Each failure lasts {} s.\n",
            flags.file, flags.seconds
        )?;
        write!(out, "{}", report::single_failures(&findings))?;
        write_json(flags.json.as_deref(), &result)?;
    }

    if findings.iter().any(|finding| !finding.violated.is_empty()) {
        return Ok(code(Verdict::Violated));
    }
    let is_excepted =
        |question: &Question| flags.except.iter().any(|name| *name == question.name || *name == question.service);
    let is_down =
        |question: &Question| findings.iter().flat_map(Finding::down).any(|impact| impact.name == question.name);
    let down = questions.iter().filter(|question| is_down(question) && !is_excepted(question));
    let down: Vec<_> = down.map(|question| question.name.as_str()).collect();
    if flags.fail_if_down && !down.is_empty() {
        note(&format!("gossip-sim: a single failure takes down: {}", down.join(", ")));
        return Ok(code(Verdict::OutOfBounds));
    }
    Ok(0)
}

fn try_all(cluster: &WhatIf) -> Vec<Finding> {
    let series = cluster.series();
    let count: usize = series.iter().flatten().map(Failure::count).sum();
    let bar = ProgressBar::with_draw_target(Some(count as u64), ProgressDrawTarget::stderr());
    bar.tick();
    let done = AtomicUsize::new(0);
    let findings = series.par_iter().with_max_len(1).flat_map_iter(|failures| {
        let findings = cluster.try_series(failures);
        bar.inc(findings.len() as u64);
        let before = done.fetch_add(findings.len(), Ordering::Relaxed);
        let now = before + findings.len();
        if now / PROGRESS_EVERY > before / PROGRESS_EVERY && !std::io::stderr().is_terminal() {
            note(&format!("{now} of {count} failures tried"));
        }
        findings
    });
    let findings = findings.collect();
    bar.finish_and_clear();
    findings
}
