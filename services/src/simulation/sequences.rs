//! Sequences of commands have the effects that they had on a Docker Swarm, but for the differences that the manual names.
//!
//! `tests/sequences` has the recorded sequences, their format, and the script that plays them on real engines. The commands here are those of
//! that script. With `GOSSIPD_SEQUENCES=FILE`, the test plays another recording, and writes what it sees to `FILE.simulated`.
//! A global service has three machines, and a [client](super::client) waits after each of its writes.

use std::collections::BTreeMap;
use std::fs;
use std::future::pending;

use serde_json::{Value, json};

use super::Shared;
use super::engine::{BROKEN_IMAGE, LOCAL_IMAGE};
use super::operator::Operator;
use super::story::{tell, wait};
use crate::blobs::Kind;

const RECORDED: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/tests/sequences/recorded.txt");
const MANUAL: &str = include_str!("../../../docs/swarm-differences.md");
const NAME: &str = "sequence";
const SECOND: u64 = 1_000_000_000;
/// How long nothing may change until a command has had its effect, and how long that may take, in seconds.
const QUIET_S: u32 = 7;
const SETTLE_MAX_S: u32 = 70;

struct Player<'a> {
    world: &'a Shared,
    operator: Operator,
    /// 0: the service is global.
    replicas: u32,
    action: &'a str,
    order: &'a str,
    /// What was deployed last.
    release: String,
    /// The release of each running container after the last command.
    running: BTreeMap<String, String>,
}

impl Player<'_> {
    /// The spec of the last release, as `docker stack deploy` sends it.
    fn stack_file(&self) -> Value {
        let (image, delay_s) = match self.release.trim_end_matches(char::is_numeric) {
            "good" => ("life:1", 1),
            "crash" => (BROKEN_IMAGE, 3_600),
            _ => (LOCAL_IMAGE, 3_600),
        };
        let update = |action| json!({ "Parallelism": 1, "Delay": 4 * SECOND, "Monitor": 5 * SECOND, "Order": self.order, "FailureAction": action });
        let mode = if self.replicas > 0 {
            json!({ "Replicated": { "Replicas": self.replicas } })
        } else {
            json!({ "Global": {} })
        };
        let task = json!({ "ContainerSpec": { "Image": image, "Env": [format!("RELEASE={}", self.release)] },
            "RestartPolicy": { "Condition": "any", "Delay": delay_s * SECOND } });
        json!({ "Name": NAME, "Mode": mode, "TaskTemplate": task, "UpdateConfig": update(self.action), "RollbackConfig": update("pause") })
    }

    async fn next_spec(&mut self, command: &str, step: usize) -> Value {
        let mut spec = self.operator.inspect(NAME).await["Spec"].take();
        let forced = spec["TaskTemplate"]["ForceUpdate"].as_u64().unwrap_or(0);
        match command {
            "good" | "crash" | "missing" | "again" => {
                if command != "again" {
                    self.release = format!("{command}{step}");
                }
                spec = self.stack_file();
                spec["TaskTemplate"]["ForceUpdate"] = forced.into();
            }
            "force" => spec["TaskTemplate"]["ForceUpdate"] = (forced + 1).into(),
            "scale" => {
                let replicas = &mut spec["Mode"]["Replicated"]["Replicas"];
                *replicas = (replicas.as_u64().unwrap() % 3 + 1).into();
            }
            "config" => {
                let body = json!({ "Name": format!("config{step}"), "Data": "eAo=" });
                let created = self.operator.api.create_file(Kind::Config, &body).await.ok().unwrap();
                spec["TaskTemplate"]["ContainerSpec"]["Configs"] =
                    json!([{ "ConfigID": created["ID"], "ConfigName": body["Name"], "File": { "Name": "/config" } }]);
            }
            "constraint" => {
                spec["TaskTemplate"]["Placement"] = json!({ "Constraints": [format!("node.hostname!=other{step}")] })
            }
            "update" => {}
            _ => panic!("unknown command {command}"),
        }
        spec
    }

    /// Returns whether the command was accepted.
    async fn run(&mut self, command: &str, step: usize) -> bool {
        match command {
            "create" => self.operator.deploy(&self.stack_file()).await.unwrap(),
            "rollback" => return self.operator.roll_back(NAME).await.is_ok(),
            "kill" => {
                let is_alike = |(_, release): &(&String, &String)| self.running.values().all(|other| other == *release);
                if let Some((victim, _)) = self.running.first_key_value().filter(is_alike) {
                    for machine in &mut self.world.lock().machines {
                        machine.dockerd.end(137, |program| program.name == *victim);
                    }
                }
            }
            _ => {
                let spec = self.next_spec(command, step).await;
                self.operator.deploy(&spec).await.unwrap();
            }
        }
        true
    }

    async fn look(&self) -> (String, BTreeMap<String, String>) {
        let state = self.operator.inspect(NAME).await["UpdateStatus"]["State"].as_str().unwrap_or("none").to_owned();
        let world = self.world.lock();
        let running =
            world.programs(NAME).map(|(_, program)| (program.name.clone(), release(&program.spec.env[0]).to_owned()));
        (state, running.collect())
    }

    async fn wait_for_quiet(&self) -> (String, BTreeMap<String, String>) {
        let mut seen = self.look().await;
        let mut quiet_s = 0;
        for _ in 0..SETTLE_MAX_S {
            wait(1).await;
            let now = self.look().await;
            quiet_s = if now == seen { quiet_s + 1 } else { 0 };
            seen = now;
            if quiet_s >= QUIET_S && !["updating", "rollback_started"].contains(&seen.0.as_str()) {
                break;
            }
        }
        seen
    }

    /// What a user sees when nothing changes any more. `has_written`: the command has written the service.
    async fn settle(&mut self, has_written: bool) -> String {
        let mut returned = None;
        let client = async {
            returned = Some((self.operator.wait_as_client(NAME).await, self.look().await.1));
            pending().await
        };
        let (state, running) = tokio::select! {
            biased;
            never = client, if has_written && self.replicas == 0 => never,
            seen = self.wait_for_quiet() => seen,
        };
        let client = match returned {
            _ if self.replicas > 0 => "",
            None if has_written => " client=waits",
            None => " client=none",
            Some((0, left)) if left != running => " client=early",
            Some((0, _)) => " client=0",
            Some(_) => " client=1",
        };
        // Also where the results of the Swarm vary.
        assert_ne!(client, " client=early");
        assert!(!state.ends_with("paused") || ["", " client=none", " client=1"].contains(&client), "{state}{client}");

        let kept = running.keys().filter(|name| self.running.contains_key(*name)).count();
        let mut releases = Vec::from_iter(running.values().cloned());
        releases.sort();
        let releases = if releases.is_empty() { "none".to_owned() } else { releases.join(",") };
        self.running = running;

        let service = self.operator.inspect(NAME).await;
        let [spec, previous] = ["Spec", "PreviousSpec"]
            .map(|key| service[key]["TaskTemplate"]["ContainerSpec"]["Env"][0].as_str().map_or("none", release));
        format!("state={state} spec={spec} previous={previous} running={releases} kept={kept}{client}")
    }
}

fn release(variable: &str) -> &str {
    variable.trim_start_matches("RELEASE=")
}

/// Plays a recorded sequence. Returns its lines with what was seen here.
fn play(sequence: &str) -> String {
    let (head, steps) = sequence.split_once('\n').unwrap();
    let ["##", _, replicas, action, order] = Vec::from_iter(head.split(' '))[..] else { panic!("{head}") };
    let mut lines = vec![head.to_owned()];
    tell([if replicas == "0" { 3 } else { 1 }, 1], async |world, operator| {
        let replicas = replicas.parse().unwrap();
        let mut player =
            Player { world, operator, replicas, action, order, release: "good0".to_owned(), running: BTreeMap::new() };
        for (step, command) in steps.lines().filter_map(|line| line.split(' ').next()).enumerate() {
            let is_accepted = player.run(command, step).await;
            let refused = if is_accepted { "no" } else { "yes" };
            lines
                .push(format!("{command} refused={refused} {}", player.settle(is_accepted && command != "kill").await));
        }
    });
    lines.join("\n")
}

/// Whether a word is as recorded: `KEY=VALUE`, `KEY=?`, or `KEY=VALUE>OTHER:DIFFERENCE` if gossipd has another value.
fn fits((recorded, seen): (&str, &str)) -> bool {
    let Some((key, value)) = recorded.split_once('=') else { return recorded == seen };
    let expected = value.split_once('>').map_or(value, |(_, other)| other.split(':').next().unwrap());
    expected == "?" || seen == format!("{key}={expected}")
}

fn sequences(text: &str) -> Vec<&str> {
    text.split("\n\n").filter(|part| part.starts_with("## ")).collect()
}

#[test]
#[ignore = "long"]
fn recorded_sequences_have_the_effects_that_they_had_on_a_swarm() {
    if let Ok(file) = std::env::var("GOSSIPD_SEQUENCES") {
        let played = Vec::from_iter(sequences(&fs::read_to_string(&file).unwrap()).into_iter().map(play));
        return fs::write(format!("{file}.simulated"), played.join("\n\n") + "\n").unwrap();
    }
    let text = fs::read_to_string(RECORDED).unwrap();
    assert!(sequences(&text).len() >= 50);
    let mut wrong = Vec::new();
    for recorded in sequences(&text) {
        let seen = play(recorded);
        if !recorded.split_whitespace().zip(seen.split_whitespace()).all(fits) {
            wrong.push(format!("{recorded}\nseen:\n{seen}"));
        }
    }
    assert!(wrong.is_empty(), "{}", wrong.join("\n\n"));
}

#[test]
fn manual_names_each_difference_of_the_recorded_sequences() {
    let text = fs::read_to_string(RECORDED).unwrap();
    let known = BTreeMap::from_iter(text.lines().filter_map(|line| line.strip_prefix("# ")?.split_once(": ")));
    let words = sequences(&text).into_iter().flat_map(str::split_whitespace);
    for (_, difference) in words.filter_map(|word| word.split_once(':')) {
        assert!(MANUAL.contains(known[difference]), "docs/swarm-differences.md does not say {:?}", known[difference]);
    }
}
