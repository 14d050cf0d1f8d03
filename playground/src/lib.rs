//! The simulator for the page in `page/`. A [`Session`] is a scenario file, a seed, and their run up to a time.
//!
//! The file is the only state: each change goes into its text, and the plan is made from that text again.

mod edit;
mod spread;
mod view;

use gossip_sim::Plan;
use gossip_sim::results::outcome::Protocol;
use gossip_sim::scenario::Scenario;
use gossip_sim::scenario::plan::What;
use gossip_sim::stepped::SteppedRun;
use serde_json::json;
use wasm_bindgen::prelude::wasm_bindgen;

/// The name of the download. Errors and reports have it.
const FILE_NAME: &str = "mine.toml";
const FILE_BYTES_MAX: usize = 64 * 1024;
const NODES_MAX: usize = 200;
const SECONDS_MAX: u64 = 3_600;
/// A click takes effect at the next multiple of this time.
const CLICK_MS: u64 = 10;

/// The version of gossipd. A run depends on it.
#[wasm_bindgen]
pub fn version() -> String {
    gossip_sim::VERSION.to_owned()
}

#[wasm_bindgen]
pub struct Session {
    text: String,
    variant: String,
    ours: SteppedRun,
    /// The same faults with plain foca.
    foca: Option<SteppedRun>,
}

/// The plan of a file, if a browser can run it, and the variant that it is of.
fn plan_of(text: &str, variant: &str, seed: u64) -> Result<(Plan, String), String> {
    let too_large = |what: String| format!("{what}. 'gossip-sim run {FILE_NAME}' runs larger files.");
    if text.len() > FILE_BYTES_MAX {
        return Err(too_large(format!("The file has {} bytes, and this page takes {FILE_BYTES_MAX}", text.len())));
    }
    let scenario = Scenario::of_user(FILE_NAME, text)?;
    let variant = if variant.is_empty() { scenario.default_variant() } else { variant.to_owned() };
    let plan = scenario.plan(&variant, seed)?.simulated()?;
    let (nodes, seconds) = (plan.hosts.len(), plan.span_us / 1_000_000);
    if nodes > NODES_MAX {
        return Err(too_large(format!("The file has {nodes} nodes, and this page runs {NODES_MAX}")));
    }
    if seconds > SECONDS_MAX {
        return Err(too_large(format!("The run lasts {seconds} s, and this page runs {SECONDS_MAX} s")));
    }
    Ok((plan, variant))
}

/// The plan for plain foca, if it has a counterpart of each fault.
fn for_foca(plan: &Plan) -> Option<Plan> {
    let is_ours =
        |what: &What| matches!(what, What::Lies { .. } | What::ForgedSpecs { .. } | What::HostilePackets { .. });
    let has_counterpart = !plan.regions.is_empty() && !plan.faults.iter().any(|fault| is_ours(&fault.what));
    has_counterpart.then(|| Plan { protocol: Protocol::Foca, ..plan.clone() })
}

#[wasm_bindgen]
impl Session {
    /// A run at time 0. An empty variant is the file's default.
    #[wasm_bindgen(constructor)]
    pub fn new(text: String, variant: &str, seed: &str, with_foca: bool) -> Result<Self, String> {
        let seed = seed.parse().map_err(|_| "The seed has to be a whole number, such as 1.")?;
        let (plan, variant) = plan_of(&text, variant, seed)?;
        let foca = for_foca(&plan).filter(|_| with_foca).map(SteppedRun::new);
        Ok(Self { text, variant, ours: SteppedRun::new(plan), foca })
    }

    /// Virtual time, of the run that is behind.
    pub fn now_ms(&self) -> u32 {
        let now_us = self.foca.iter().chain([&self.ours]).map(SteppedRun::now_us).min().unwrap_or_default();
        u32::try_from(now_us / 1_000).unwrap_or(u32::MAX)
    }

    pub fn span_ms(&self) -> u32 {
        u32::try_from(self.ours.plan().span_us / 1_000).unwrap_or(u32::MAX)
    }

    pub fn run_to(&mut self, ms: u32) {
        self.foca.iter_mut().chain([&mut self.ours]).for_each(|run| run.run_to(u64::from(ms) * 1_000));
    }

    /// Goes back to time 0.
    pub fn rewind(&mut self) {
        self.foca.iter_mut().chain([&mut self.ours]).for_each(|run| *run = SteppedRun::new(run.plan().clone()));
    }

    /// Adds an event with these lines of TOML. Returns its time.
    pub fn add_event(&mut self, fields: &str) -> Result<u32, String> {
        let at_ms = self.click_ms()?;
        self.change(edit::add(&self.text, fields, at_ms)?)?;
        Ok(at_ms)
    }

    /// Lets a fault end now. Returns that time.
    pub fn end_event(&mut self, number: usize) -> Result<u32, String> {
        let at_ms = self.click_ms()?;
        self.change(edit::end(&self.text, number, at_ms)?)?;
        Ok(at_ms)
    }

    pub fn remove_event(&mut self, number: usize) -> Result<(), String> {
        self.change(edit::remove(&self.text, number)?)
    }

    /// The cluster as it is and as one node lists it, as JSON.
    pub fn picture(&self, observer: usize) -> String {
        let observer = self.ours.world().hosts().nth(observer);
        observer.map(|observer| view::picture(&self.ours, observer)).unwrap_or_default().to_string()
    }

    /// The messages since the last call, from a time on, as JSON.
    pub fn messages(&mut self, from_ms: u32) -> String {
        let mut messages = self.ours.take_messages();
        messages.retain(|message| message.at_us >= u64::from(from_ms) * 1_000);
        serde_json::to_string(&messages).unwrap_or_default()
    }

    /// When each node listed all `subjects` with a status, in both runs, as JSON.
    pub fn spread(&self, subjects: &[usize], status: &str, from_ms: u32, until_ms: u32) -> String {
        let during = u64::from(from_ms) * 1_000..u64::from(until_ms) * 1_000;
        let of = |run| spread::spread(run, subjects, status, &during);
        json!({"ours": of(&self.ours), "foca": self.foca.as_ref().map(of)}).to_string()
    }

    /// The file and its events, as JSON.
    pub fn file(&self) -> String {
        view::file(&self.text, &self.variant, self.ours.plan()).to_string()
    }

    /// What `gossip-sim run` prints about the time up to now, as JSON.
    pub fn report(&self) -> String {
        view::report(&self.ours, self.foca.as_ref()).to_string()
    }
}

impl Session {
    fn click_ms(&self) -> Result<u32, String> {
        let plan = self.ours.plan();
        let at_ms = (self.ours.now_us() / 1_000 / CLICK_MS + 1) * CLICK_MS;
        // The checks take faults after the recovery for faults of the protocol.
        if edit::has_fixed_end(&self.text) && at_ms * 1_000 >= plan.recovery.at_us {
            let seconds = plan.recovery.at_us / 1_000_000;
            return Err(format!(
                "All faults of this file end at {seconds} s. Go back in time, or raise `seconds` and the `at_ms` of [recovery]."
            ));
        }
        Ok(u32::try_from(at_ms).unwrap_or(u32::MAX))
    }

    /// Takes a new text. After an error, the session is as before.
    fn change(&mut self, text: String) -> Result<(), String> {
        if !self.variant.is_empty() {
            return Err("This file has variants, which can replace its events. Change its text below.".to_owned());
        }
        let (plan, _) = plan_of(&text, "", self.ours.plan().seed)?;
        self.foca = self.foca.take().zip(for_foca(&plan)).map(|(mut run, plan)| {
            run.replace_plan(plan);
            run
        });
        self.ours.replace_plan(plan);
        self.text = text;
        Ok(())
    }
}
