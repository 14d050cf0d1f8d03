//! Time of `gossipctl history` on a daemon whose history has its full default size.
//!
//! ```console
//! $ cargo bench --bench history
//! ```
//! A daemon records a few changes of each part of the history. Copies of those entries then fill the files, one entry every 20 s.
#![allow(clippy::unwrap_used, clippy::indexing_slicing, clippy::print_stdout, reason = "benchmark")]

use std::fs;
use std::time::{Duration, Instant, SystemTime};

use gossipd::api::{HistoryEntry, Member, SelfInfo};
use testkit::daemons::{self, Build, form_cluster, wait_for, with_fixed_port};

/// gossipd as cargo has built it.
struct Built;

impl Build for Built {
    const GOSSIPD: &'static str = env!("CARGO_BIN_EXE_gossipd");
    type SelfInfo = SelfInfo;
    type Member = Member;
}

type Node = daemons::Node<Built>;

const ROUNDS: usize = 11;
/// Each part, with the size of each of its two files.
const PARTS: [(&str, usize); 3] = [("settings", 2 << 20), ("nodes", 2 << 20), ("endpoints", 4 << 20)];
const OBJECTS: u64 = 100;
const PAUSE: Duration = Duration::from_secs(20);

fn wait_for_entry(node: &Node, text: &str) {
    wait_for(text, || {
        let shown = node.ctl(&["history", "--all"]).ok().split_whitespace().collect::<Vec<_>>().join(" ");
        if shown.contains(text) { Ok(()) } else { Err(shown) }
    });
}

/// Returns the number of entries.
fn fill(node: &Node) -> usize {
    let (mut count, mut seq) = (0, 1_000);
    for (part, bytes) in PARTS {
        let file = |ending| node.state_dir().join("history").join(part).with_extension(ending);
        let recorded = fs::read_to_string(file("new")).unwrap();
        let recorded: Vec<HistoryEntry> = recorded.lines().map(|line| serde_json::from_str(line).unwrap()).collect();
        let lines = 2 * bytes * recorded.len() / usize::try_from(fs::metadata(file("new")).unwrap().len()).unwrap();
        let mut time = SystemTime::now() - PAUSE * u32::try_from(lines).unwrap();
        let mut copies = (0..).flat_map(|round| recorded.iter().map(move |entry| (round % OBJECTS, entry.clone())));
        for ending in ["old", "new"] {
            let mut text = String::new();
            while text.len() < bytes - 10_000 {
                let (object, mut entry) = copies.next().unwrap();
                (count, seq, time) = (count + 1, seq + 1, time + PAUSE);
                (entry.id, entry.seq) = (format!("{}{object}", entry.id), seq);
                entry.time = humantime::format_rfc3339_millis(time).to_string();
                text += &(serde_json::to_string(&entry).unwrap() + "\n");
            }
            fs::write(file(ending), text).unwrap();
        }
    }
    count
}

fn main() {
    let mut nodes = ["one", "two"].map(|name| with_fixed_port(Node::new(name)));
    nodes.iter_mut().for_each(Node::start);
    form_cluster(&nodes);
    wait_for_entry(&nodes[0], "history begins");
    nodes[1].ctl(&["endpoint", "add", "web", "--port", "80"]).ok();
    wait_for_entry(&nodes[0], "endpoint web, two enabled");
    nodes[0].ctl(&["node", "update", "--availability", "drain", "--reason", "kernel update", "two"]).ok();
    nodes[1].kill();
    wait_for_entry(&nodes[0], "node two down");
    let node = &mut nodes[0];
    node.terminate();
    let count = fill(node);
    node.start();
    println!("| {count} entries, medians of {ROUNDS} | lines | seconds |\n|---|---|---|");
    for options in [&["--since", "12h"][..], &["--service", "web"], &[], &["--format", "ndjson"]] {
        let run = |_| {
            let begun = Instant::now();
            let shown = node.ctl(&[&["history"], options].concat()).ok();
            (begun.elapsed(), shown.lines().count())
        };
        let mut runs: Vec<_> = (0..ROUNDS).map(run).collect();
        runs.sort();
        let (time, lines) = runs[ROUNDS / 2];
        println!(
            "| `{}` | {lines} | {:.2} |",
            [&["gossipctl history"], options].concat().join(" "),
            time.as_secs_f64()
        );
    }
}
