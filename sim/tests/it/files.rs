//! The program `gossip-sim` with scenario files of users.

use std::path::{Path, PathBuf};
use std::process::{Command, Output};
use std::sync::atomic::{AtomicUsize, Ordering};

use gossip_sim::scenario::catalogue::{self, PLAIN_NAMES};
use gossip_sim::scenario::kinds::KINDS;
use gossip_sim::scenario::plan::Profile;

/// Runs `gossip-sim` in a directory. Returns exit code, standard output and standard error.
pub(crate) fn sim(dir: &Path, arguments: &[&str]) -> (i32, String, String) {
    let mut program = Command::new(env!("CARGO_BIN_EXE_gossip-sim"));
    let Output { status, stdout, stderr } = program.args(arguments).current_dir(dir).output().unwrap();
    let [stdout, stderr] = [stdout, stderr].map(|text| String::from_utf8(text).unwrap());
    (status.code().unwrap(), stdout, stderr)
}

/// A file in the test's own directory.
pub(crate) struct File(PathBuf);

impl File {
    pub(crate) fn new(name: &str, text: &str) -> Self {
        Self::below(&std::env::temp_dir(), name, text)
    }

    pub(crate) fn below(parent: &Path, name: &str, text: &str) -> Self {
        // Tests that run at the same time may choose the same name.
        static FILES: AtomicUsize = AtomicUsize::new(0);
        let number = FILES.fetch_add(1, Ordering::Relaxed);
        let dir = parent.join(format!("gossip-sim-{}-{number}-{name}", std::process::id()));
        std::fs::create_dir_all(&dir).unwrap();
        let file = Self(dir.join("mine.toml"));
        if !text.is_empty() {
            std::fs::write(&file.0, text).unwrap();
        }
        file
    }

    /// Runs `gossip-sim COMMAND mine.toml ARGUMENTS` in the directory of the file.
    pub(crate) fn sim(&self, command: &str, arguments: &[&str]) -> (i32, String, String) {
        sim(self.dir(), &[&[command, "mine.toml"], arguments].concat())
    }

    pub(crate) fn dir(&self) -> &Path {
        self.0.parent().unwrap()
    }
}

impl Drop for File {
    fn drop(&mut self) {
        let _ = std::fs::remove_dir_all(self.0.parent().unwrap());
    }
}

#[test]
#[ignore = "long"]
fn new_file_runs_and_its_report_names_the_regions() {
    let file = File::new("new", "");
    assert_eq!(file.sim("new", &[]).0, 0);
    let (code, _, stderr) = file.sim("new", &[]);
    assert!(code == 2 && stderr.contains("cannot create mine.toml"), "{stderr}");
    let (code, text, _) = file.sim("run", &[]);
    assert_eq!(code, 0, "{text}");
    for part in [
        "cut dublin",
        "drain frankfurt-3",
        "clients in dublin:",
        "dublin, by all other regions",
        "run mine.toml --seed 1",
    ] {
        assert!(text.contains(part), "{part} in:\n{text}");
    }
    assert_eq!(file.sim("report", &["--html", "page.html"]).0, 0);
    let page = std::fs::read_to_string(file.0.with_file_name("page.html")).unwrap();
    for part in ["clients in frankfurt", "frankfurt-3: drained", "dublin, by all other regions"] {
        assert!(page.contains(part), "{part}");
    }
}

/// Most members are out of reach, and with them most of those that could confirm it.
#[test]
#[ignore = "long"]
fn clients_of_a_region_that_is_cut_off_soon_ask_only_nodes_that_they_reach() {
    let file = File::new(
        "cut-off",
        "[[region]]\nname = 'frankfurt'\nnodes = 14\nrtt_ms = { ashburn = 90, singapore = 160, dublin = 25 }\n\
         [[region]]\nname = 'ashburn'\nnodes = 14\nrtt_ms = { singapore = 220, dublin = 75 }\n[[region]]\n\
         name = 'singapore'\nnodes = 14\nrtt_ms = { dublin = 180 }\n[[region]]\nname = 'dublin'\nnodes = 8\nmanagers = 1\n\
         [[event]]\nkind = 'cut'\nhosts = 'dublin'\nat_ms = 20_000\nfor_ms = 20_000\n\
         [expect]\nrequests_disturbed_us = 1_500_000\n",
    );
    let (code, text, _) = file.sim("sweep", &["--seeds", "1..3"]);
    assert_eq!(code, 0, "{text}");
}

#[test]
#[ignore = "long"]
fn failing_file_is_reduced_to_a_plan_that_fails_in_the_same_way() {
    let file = File::new(
        "shrink",
        "[[region]]\nname = 'a'\nnodes = 4\n[[event]]\nkind = 'pause'\nhosts = 'a-2'\nat_ms = 6_000\nfor_ms = 50\n\
         [[event]]\nkind = 'crash'\nhosts = 'a-4'\nat_ms = 8_000\nfor_ms = 4_000\n[expect]\nrequests_disturbed_us = 0\n",
    );
    let (code, text, _) = file.sim("sweep", &["--seeds", "1..3"]);
    assert!(code == 1 && text.contains("requests_disturbed_us") && text.contains("2 failed"), "{text}");
    assert_eq!(file.sim("shrink", &["--out", "small.toml"]).0, 0);
    let small = std::fs::read_to_string(file.0.with_file_name("small.toml")).unwrap();
    assert!(small.contains("\"crash\"") && !small.contains("\"pause\""), "{small}");
    std::fs::write(&file.0, small).unwrap();
    assert_eq!(file.sim("run", &[]).0, 1);
}

#[test]
fn mistake_is_reported_with_its_line_and_the_nearest_word() {
    const FILE: &str = "[[region]]\nname = 'paris'\nnodes = 3\n\n[[region]]\nname = 'lyon'\nnodes = 3\n\n[[event]]\n\
                        kind = 'crash'\nhosts = 'lyon'\nat_ms = 9_000\nfor_ms = 2_000\n";
    let cases = [
        (
            "nodes = 3\n\n[[region]]",
            "nods = 3\n\n[[region]]",
            "mine.toml:3: unknown field `nods`; did you mean `nodes`?",
        ),
        ("kind = 'crash'", "kind = 'crsh'", "mine.toml:10: there is no kind `crsh`; did you mean `crash`?"),
        (
            "hosts = 'lyon'",
            "hosts = 'lyom'",
            "mine.toml:11: there is no region, group or host `lyom`; did you mean `lyon`?",
        ),
        ("hosts = 'lyon'", "hosts = ['lyon-1', 'lyon-9']", "mine.toml:11: there is no region, group or host `lyon-9`"),
        (
            "hosts = 'lyon'",
            "host = 'lyon'",
            "mine.toml:11: an event of kind `crash` has no `host`; did you mean `hosts`?",
        ),
        ("kind = 'crash'", "kind = 'drain'", "mine.toml:10: there is no kind `drain`: `set-spec` with `availability"),
        ("kind = 'crash'", "kind = 'loss'", "mine.toml:9: `ppm` is a share in parts per million"),
        ("name = 'lyon'", "name = 'paris-2'", "mine.toml:6: `paris-2` is the name of a node in region `paris`"),
        (
            "[[event]]",
            "[expect]\nheal_us = '3s'\n[[event]]",
            "mine.toml:10: \"3s\" is no bound: expected a whole number",
        ),
        ("for_ms = 2_000", "ppm = 2_000", "mine.toml:13: an event of kind `crash` has no `ppm`; its fields are kind, "),
        ("at_ms = 9_000", "at_ms = 900", "mine.toml:12: events begin at 5_000 milliseconds"),
        ("at_ms = 9_000", "at_ms = '9s'", "mine.toml:12: invalid type: string \"9s\", expected a whole number"),
        ("name = 'lyon'", "name = 'lyon'\nzones = 4", "mine.toml:7: region `lyon` can have 1 to 3 zones"),
        ("hosts = 'lyon'\n", "", "mine.toml:9: `hosts` is missing"),
        (
            "name = 'lyon'",
            "name = 'lyon'\nrtt_ms = { pariss = 5 }",
            "mine.toml:7: there is no region `pariss`; did you mean `paris`?",
        ),
        (
            "[[event]]",
            "[expect]\nheal_ms = 5\n[[event]]",
            "mine.toml:10: there is no figure `heal_ms`; did you mean `heal_us`?",
        ),
        (
            "[[region]]\nname = 'paris'",
            "seconds = 12\n[[region]]\nname = 'paris'",
            "mine.toml:1: the run must last 16 seconds",
        ),
        (
            "[[region]]\nname = 'paris'",
            "seconds = 100_000_000\n[[region]]\nname = 'paris'",
            "mine.toml:1: a run lasts 604800 seconds at most",
        ),
        (
            "nodes = 3\n\n[[event]]",
            "nodes = 9_999\n\n[[event]]",
            "mine.toml:7: 10002 nodes are too many: a scenario has at most 10000",
        ),
        ("name = 'lyon'", "name = \"ly\\u202eon\"", "mine.toml: the character U+202E in a text or name is invisible"),
        ("nodes = 3\n\n[[region]]", "nodes = = 3\n\n[[region]]", "mine.toml: TOML parse error at line 3"),
    ];
    for (n, (from, to, expected)) in cases.into_iter().enumerate() {
        assert!(FILE.contains(from), "{from}");
        let file = File::new(&format!("mistake{n}"), &FILE.replacen(from, to, 1));
        let (code, _, stderr) = file.sim("run", &[]);
        assert!(code == 2 && stderr.contains(expected), "expected {expected:?}: {stderr}");
    }
    let (code, _, stderr) = File::new("missing", "").sim("run", &[]);
    assert!(code == 2 && stderr.contains("`gossip-sim new mine.toml` writes an example"), "{stderr}");
}

#[test]
fn documented_file_is_valid_and_documented_kinds_exist() {
    let text = include_str!("../../../docs/simulator.md");
    let example = text.split("```toml\n").nth(1).and_then(|rest| rest.split("```").next()).unwrap();
    let (code, shown, stderr) = File::new("documented", example).sim("show", &[]);
    assert!(code == 0 && shown.contains("20 nodes"), "{shown}{stderr}");
    let table = text.split("### Events").nth(1).and_then(|rest| rest.split("###").next()).unwrap();
    let kinds: Vec<_> =
        table.lines().filter_map(|line| line.strip_prefix("| `")).filter_map(|rest| rest.split('`').next()).collect();
    assert!(kinds.len() >= 12);
    for kind in kinds {
        assert!(KINDS.iter().any(|(known, ..)| *known == kind), "{kind}");
    }
}

#[test]
#[ignore = "long"]
fn clients_that_prefer_their_region_notice_nothing_when_it_is_cut_off() {
    let regions = "[[region]]\nname = \"frankfurt\"\nnodes = 4\n[[region]]\nname = \"dublin\"\nnodes = 4\n";
    let cut = "[[event]]\nkind = \"cut\"\nhosts = \"dublin\"\nat_ms = 10_000\nfor_ms = 10_000\n";
    let run = |name: &str, first: &str| File::new(name, &format!("{first}{regions}{cut}")).sim("run", &[]);
    let (code, alike, _) = run("alike", "");
    assert!(code == 0 && alike.contains("clients in dublin:     50.0 % successful at worst"), "{alike}");
    let (code, near, _) = run("near", "prefer = \"region\"\n");
    assert!(code == 0 && near.contains("clients in dublin:     all successful"), "{near}");
}

#[test]
#[ignore = "long"]
fn clients_that_prefer_their_zone_notice_nothing_when_another_zone_fails_and_the_headline_says_what_they_saw() {
    let file = "[[region]]\nname = 'paris'\nnodes = 9\nzones = 3\n\
                [[event]]\nkind = 'crash'\nhosts = 'paris-b'\nat_ms = 8_000\n";
    let headline = |name: &str, first: &str, last: &str| {
        let (code, text, stderr) = File::new(name, &format!("{first}\n{file}{last}")).sim("run", &[]);
        assert!(code == 0 && text.contains("paris-2, paris-5, paris-8"), "{text}{stderr}");
        text.lines().next().unwrap().to_owned()
    };
    let zone = headline("zone", "prefer = 'zone'", "");
    assert_eq!(zone, "✓ mine.toml: all nodes agree in the end, and all requests succeeded");
    let region = headline("region", "prefer = 'region'", "");
    assert!(region.starts_with("! mine.toml: up to 33.3 % of a region's requests failed, for "), "{region}");
    let bounded = headline("bounded", "", "[expect]\nrequests_disturbed_us = 1_000_000\n");
    assert!(bounded.starts_with("✓ mine.toml: passed; up to 33.3 % of a region's requests failed"), "{bounded}");
}

/// Else `healthy_downs` could not count the nodes behind the link.
#[test]
fn cut_of_a_link_beside_a_third_region_leaves_all_nodes_healthy() {
    let faulty = |name| catalogue::plan(name, 1).unwrap().faults[0].hosts.len();
    assert_eq!(["S2e@cut", "S2e@after-partition", "S2d@pair", "S2d@own-region"].map(faulty), [0, 6, 0, 1]);
}

#[test]
fn documented_variants_give_their_parameter_to_the_event() {
    let mut blocks =
        include_str!("../../../docs/simulator.md").split("```").filter_map(|part| part.strip_prefix("toml\n"));
    let file = File::new("variants", blocks.find(|block| block.contains("[params]")).unwrap());
    for (variant, end) in [("mine.toml@brief", "to 7.000 s"), ("mine.toml@long", "to 11.000 s")] {
        let (code, shown, stderr) = sim(file.dir(), &["show", variant]);
        assert!(code == 0 && shown.contains(end), "{shown}{stderr}");
    }
}

#[test]
fn plain_name_is_listed_has_the_default_profile_and_hides_no_scenario() {
    let (_, list, _) = sim(Path::new("."), &["list"]);
    let scenarios = catalogue::all().unwrap();
    for plain in PLAIN_NAMES {
        let numbered = format!("{}@{}", plain.number, plain.variant);
        let plan = catalogue::plan(plain.name, 1).unwrap();
        assert_eq!(plan, catalogue::plan(&numbered, 1).unwrap());
        assert_eq!(plan.profile, Profile::Patient);
        assert!(list.lines().any(|line| line.contains(plain.name) && line.contains(&numbered)), "{list}");
        assert!(scenarios.iter().all(|scenario| scenario.name() != plain.name));
    }
}

#[test]
fn plain_name_with_a_slip_or_a_variant_is_refused_with_advice() {
    assert!(catalogue::plan("partiton", 1).unwrap_err().contains("did you mean partition?"));
    assert!(catalogue::plan("crash@100", 1).unwrap_err().contains("S2@VARIANT"));
}

#[test]
fn plain_name_yields_to_a_file_and_not_to_a_folder() {
    let file = File::new("plain", "");
    std::fs::write(file.dir().join("kill"), "nodes = 2").unwrap();
    std::fs::create_dir(file.dir().join("crash")).unwrap();
    assert!(sim(file.dir(), &["show", "kill"]).1.contains("\n2 nodes"));
    assert!(sim(file.dir(), &["show", "crash"]).1.contains("\n25 nodes"));
}

#[test]
#[ignore = "long"]
fn run_by_a_plain_name_passes_and_fits_on_a_screen_unless_it_is_verbose() {
    for plain in PLAIN_NAMES {
        let (code, text, _) = sim(Path::new("."), &["run", plain.name]);
        assert!(code == 0 && text.lines().count() <= 25, "{text}");
    }
    assert!(sim(Path::new("."), &["run", "kill", "--verbose"]).1.contains("\nfigures\n"));
}

#[test]
fn documented_services_are_valid() {
    let mut blocks =
        include_str!("../../../docs/simulator.md").split("```").filter_map(|part| part.strip_prefix("toml\n"));
    let file = File::new("documented-services", blocks.find(|block| block.contains("[[service]]")).unwrap());
    let (code, shown, stderr) = file.sim("show", &[]);
    assert!(code == 0 && shown.contains("reboot db1"), "{shown}{stderr}");
}

#[test]
fn endless_file_is_refused_and_a_pipe_is_read() {
    let file = File::new("pipe", "");
    for command in ["run", "sweep"] {
        let (code, _, error) = sim(file.dir(), &[command, "/dev/zero"]);
        assert!(code != 0 && error.contains("/dev/zero: it is larger than 64 MiB"), "{error}");
    }

    file.sim("new", &[]);
    let plan = file.sim("plan", &["--seed", "3"]).1;
    for source in ["cat mine.toml", "$0 plan mine.toml --seed 3"] {
        let script = format!("{source} | $0 plan /dev/stdin --seed 3");
        let mut shell = Command::new("sh");
        let output = shell.args(["-c", &script, env!("CARGO_BIN_EXE_gossip-sim")]).current_dir(file.dir()).output();
        assert_eq!(String::from_utf8(output.unwrap().stdout).unwrap().replace("/dev/stdin", "mine.toml"), plan);
    }
}
