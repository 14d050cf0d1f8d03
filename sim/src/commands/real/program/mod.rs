//! `run` and `sweep` of a file with `[program]`: the user's program runs on each host, beside its real daemon.
//!
//! * `host`, `supervisor`, `user`: where the program runs, and as which user;
//! * `trial`: one run; `tasks`, `bounds`, `probes`: the checker, which reads no output of the program; `verdict`, `timeline`: the result.

mod bounds;
pub(super) mod host;
mod probes;
pub(crate) mod supervisor;
mod tasks;
mod timeline;
mod trial;
mod user;
mod verdict;

use std::io::{self, Write};
use std::path::{Path, PathBuf};
use std::sync::Arc;

use anyhow::{Context as _, bail};
use gossip_sim::Plan;
use gossip_sim::scenario::program::ProgramPlan;
use rayon::prelude::*;

use self::host::Setup;
use self::supervisor::Job;
use self::timeline::Output;
use self::user::{User, make_folder};
use self::verdict::{Trial, Verdict};
use super::{note, prepare};
use crate::write_json;

fn program_of(plan: &Plan) -> anyhow::Result<&ProgramPlan> {
    plan.program
        .as_ref()
        .with_context(|| format!("{0} has no [program]; use: gossip-sim run {0} --real", plan.scenario))
}

fn job(program: &ProgramPlan) -> anyhow::Result<Job> {
    let mut folder = std::path::absolute(&program.file)?;
    folder.pop();
    Ok(Job { program: program.run.clone(), folder, user: User::calling().filter(|_| !program.run.root) })
}

/// `split.out` for `split.toml`, and `split@big.out` for its variant, in the working directory.
fn output_folder(plan: &Plan) -> PathBuf {
    let name = Path::new(&plan.scenario).file_name().unwrap_or_default().to_string_lossy();
    format!("{}.out", name.replacen(".toml", "", 1)).into()
}

/// Says what a file would run. If the user allows that, makes the output folder.
fn admit(plan: &Plan, is_allowed: bool) -> anyhow::Result<()> {
    let Job { program, user, .. } = job(program_of(plan)?)?;
    let further = [&program.probe, &program.check].into_iter().filter(|words| !words.is_empty());
    let check: String = further.map(|words| format!(" and {words:?}")).collect();
    let user = user.map_or_else(|| "root".to_owned(), |user| user.name);
    let what = format!("{} runs {:?}{check} as {user}, on {} hosts", plan.scenario, program.command, plan.hosts.len());
    if !is_allowed {
        bail!("{what}. They share this machine's files. If you trust the file, add --allow-program");
    }
    prepare(plan)?;
    note(&what);
    make_folder(&output_folder(plan))
}

fn trial(plan: &Plan, out: PathBuf) -> anyhow::Result<Trial> {
    let program = program_of(plan)?;
    // The program of an earlier seed may have put a link there.
    make_folder(&output_folder(plan))?;
    make_folder(&out)?;
    trial::trial(
        plan,
        program,
        &Setup { job: job(program)?, out, reports: Arc::default(), probes: Arc::default(), output: Output::default() },
    )
}

/// A reader that hangs up, such as `head`, must not turn a failed run into the exit code 0.
fn print(out: &mut impl Write, text: &str) -> io::Result<()> {
    writeln!(out, "{text}").or_else(|error| if error.kind() == io::ErrorKind::BrokenPipe { Ok(()) } else { Err(error) })
}

pub(crate) fn run(plan: &Plan, is_allowed: bool, json: Option<&Path>, out: &mut impl Write) -> anyhow::Result<u8> {
    admit(plan, is_allowed)?;
    note(&format!("the run takes about {} s", plan.span_us / 1_000_000));
    let trial = trial(plan, output_folder(plan))?;
    print(out, &trial.text())?;
    write_json(json, &trial)?;
    Ok(trial.verdict.exit_code())
}

/// Runs the plans. Those of a scenario follow each other.
pub(crate) fn sweep(
    plans: &[Plan],
    pool: &rayon::ThreadPool,
    is_allowed: bool,
    json: Option<&Path>,
    out: &mut impl Write,
) -> anyhow::Result<u8> {
    let mut scenarios = plans.chunk_by(|plan, next| plan.scenario == next.scenario).filter_map(<[Plan]>::first);
    scenarios.try_for_each(|plan| admit(plan, is_allowed))?;
    let name = |trial: &Trial| format!("{} --seed {}", trial.scenario, trial.seed);
    let run = |plan: &Plan| {
        let trial = trial(plan, output_folder(plan).join(format!("seed-{}", plan.seed)));
        trial.inspect(|trial| note(&trial.headline(&name(trial))))
    };
    let trials = pool.install(|| plans.par_iter().with_max_len(1).map(run).collect::<anyhow::Result<Vec<_>>>())?;
    let worst = trials.iter().map(|trial| trial.verdict).max().unwrap_or(Verdict::Passed);
    let with = |verdict| trials.iter().filter(move |trial| trial.verdict == verdict);
    if let Some(first) = with(worst).next().filter(|_| worst != Verdict::Passed) {
        let again = format!("gossip-sim run {} --real --allow-program", name(first));
        print(out, &format!("\n{}\n  the same faults again, which may pass: {again}", first.text()))?;
    }
    let [passed, failed, open] =
        [Verdict::Passed, Verdict::Failed, Verdict::NotJudged].map(|verdict| with(verdict).count());
    print(out, &format!("\n{passed} passed, {failed} failed, {open} not judged"))?;
    let idle = trials.iter().filter(|trial| trial.is_idle()).count();
    if idle > 0 {
        print(out, &format!("! in {idle} of the passed runs, no task started or ended"))?;
    }
    let warned = trials.iter().filter(|trial| trial.warning().is_some()).count();
    if warned > 0 {
        print(out, &format!("! in {warned} of the passed runs, surplus tasks started without a fault"))?;
    }
    write_json(json, &trials)?;
    Ok(worst.exit_code())
}
