//! Programs of users beside real daemons (`[program]`).

use std::collections::BTreeSet;
use std::fs;
use std::os::unix::fs::{MetadataExt as _, PermissionsExt as _};
use std::process::{Child, Command, Stdio};
use std::time::{Duration, Instant};

use gossip_sim::Plan;
use gossip_sim::scenario::Scenario;
use gossip_sim::scenario::plan::What;
use serde_json::Value;
use testkit::turn::Turn;

use super::is_skipped;
use crate::files::{File, sim};
use crate::skip::skip;

const TWO: &str = "region = [{ name = 'a', nodes = 2 }]\nrecovery = { within_ms = 1_000 }\n";
const EXAMPLES: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/../examples/python");

fn command(file: &File, verb: &str) -> Command {
    let mut command = Command::new(env!("CARGO_BIN_EXE_gossip-sim"));
    command.args([verb, "mine.toml", "--real", "--allow-program"]).current_dir(file.dir()).env_remove("SUDO_UID");
    // See `processes`.
    command.env("TEST_FOLDER", file.dir());
    command
}

/// The exit code and all output. None: this machine cannot run real daemons.
fn run(command: &mut Command) -> Option<(i32, String)> {
    let _turn = Turn::take();
    let output = command.output().unwrap();
    let text = String::from_utf8([output.stdout, output.stderr].concat()).unwrap();
    (!is_skipped(&text)).then(|| (output.status.code().unwrap(), text))
}

fn log(file: &File, host: &str) -> String {
    fs::read_to_string(file.dir().join(format!("mine.out/{host}.log"))).unwrap_or_default()
}

/// None: the test is skipped.
fn needs(tool: &str) -> Option<()> {
    Command::new(tool).arg("--version").output().map(drop).inspect_err(|_| skip(&format!("not installed: {tool}"))).ok()
}

/// Runs a scenario of the examples, with bounds that suit a busy machine. Returns the result and the output.
fn example(scenario: &str) -> Option<(Value, String)> {
    changed_example(scenario, "START_S = 1.0", "START_S = 5.0")
}

/// The same, with one text replaced in all files.
fn changed_example(scenario: &str, old: &str, new: &str) -> Option<(Value, String)> {
    needs("python3")?;
    let file = File::new(scenario, "");
    for entry in fs::read_dir(EXAMPLES).unwrap().flatten().filter(|entry| entry.path().is_file()) {
        let text = fs::read_to_string(entry.path()).unwrap().replace(old, new);
        fs::write(file.dir().join(entry.file_name()), text).unwrap();
    }
    let text = fs::read_to_string(file.dir().join(scenario)).unwrap();
    let text = text.replace("missing_ms = 8_", "missing_ms = 15_").replace("heal_ms = 5_", "heal_ms = 15_");
    // With a task on each host, any cut hides tasks.
    let text = text.replace("shop=3", "shop=5").replace("replicas = 3", "replicas = 5");
    fs::write(file.dir().join("mine.toml"), text.replace("[program]", "[program]\nstart_ms = 120_000")).unwrap();
    let (_, text) = run(command(&file, "run").args(["--json", "result.json"]))?;
    let result = fs::read_to_string(file.dir().join("result.json")).expect(&text);
    Some((serde_json::from_str(&result).unwrap(), text + &log(&file, "paris-1")))
}

#[test]
#[ignore = "needs root and tools"]
fn example_scheduler_has_its_replicas_after_a_partition() {
    let Some((result, text)) = example("split.toml") else { return };
    // A busy machine may break the bounds on time, but the cut has its effect and heals.
    let shop = &result["services"]["shop"];
    assert!(result["verdict"] != "failed" && shop["worst"]["surplus"] != 0, "{text}");
    assert_eq!(shop["counts"].as_array().unwrap().last().unwrap()["all"], 5, "{text}");
}

#[test]
#[ignore = "needs root and tools"]
fn example_network_agent_passes_its_check_also_after_a_slow_start() {
    let (quick, slow) = ("REPORT_S = 20", "REPORT_S = 20\ntime.sleep(5)");
    let Some((result, text)) = changed_example("network.toml", quick, slow) else { return };
    assert!(result["verdict"] != "failed" && !text.contains("PUT /v1/self/applied"), "{text}");
}

#[test]
#[ignore = "needs root and tools"]
fn example_vxlan_agent_loses_no_ping_and_no_address() {
    let Some((result, text)) = example("vxlan.toml") else { return };
    assert!(result["verdict"] != "failed", "{text}");
}

#[test]
#[ignore = "needs root and tools"]
fn vxlan_agent_that_drops_the_entries_of_a_node_that_is_down_fails() {
    let (keeps, drops) = (
        r#"elif owner and owner["mac"]:"#,
        "elif owner and owner['owner_down_since']:\n            wanted.pop(address, None)\n        elif owner:",
    );
    let Some((result, text)) = changed_example("vxlan.toml", keeps, drops) else { return };
    assert!(result["verdict"] != "passed" && text.contains("the probe on"), "{text}");
}

#[test]
#[ignore = "needs root and tools"]
fn program_that_does_not_start_or_ends_or_has_no_tasks_fails_the_run() {
    for (program, words) in [
        ("command = ['./absent']\nrestart = true", "cannot start: ./absent"),
        ("command = ['sh', '-c', 'absent']\nrestart = true", "ended by itself (exit status: 127)"),
        ("command = ['true']", "ended by itself (exit status: 0)"),
        ("command = ['sleep', '600']\nstart_ms = 500", "shop had 0 of 1 tasks 500 ms after the start"),
    ] {
        let file = File::new("fails", &format!("{TWO}[program]\n{program}\n[expect.service.shop]\nreplicas = 1"));
        let Some((code, text)) = run(command(&file, "sweep").args(["--seeds", "1..2"])) else { return };
        assert!([1, 5].contains(&code) && text.contains(words) && text.contains("\n0 passed"), "{text}");
    }
}

#[test]
#[ignore = "needs root and tools"]
fn failed_run_keeps_its_exit_code_if_its_output_is_closed() {
    let file = File::new("closed", &format!("{TWO}[program]\ncommand = ['true']\ncheck = ['true']"));
    let (_, closed) = std::io::pipe().unwrap();
    let Some((code, text)) = run(command(&file, "run").stdout(closed)) else { return };
    assert_eq!(code, 1, "{text}");
}

/// A file in a folder that each user can enter.
fn public_file(name: &str, text: &str) -> File {
    let file = File::below("/tmp".as_ref(), name, text);
    fs::set_permissions(file.dir(), fs::Permissions::from_mode(0o755)).unwrap();
    file
}

#[test]
#[ignore = "needs root and tools"]
fn task_of_a_crashed_host_is_missing_although_other_nodes_list_it() {
    let text = r#"event = [{ kind = 'crash', hosts = 'a-2', at_ms = 5_000 }]
        expect.service.shop = { replicas = 2, missing_ms = 100 }
        [program]
        start_ms = 120_000
        command = ['sh', '-c', 'curl -sSN --unix-socket "$GOSSIPD_SOCKET" http://gossipd/v1/lease -d "$0"; sleep 600',
          '{"network": "host", "endpoints": [{"task": "shop.1", "service": {"name": "shop"}}]}']"#;
    let Some(()) = needs("curl") else { return };
    let file = public_file("missing", &format!("{TWO}{text}"));
    let Some((code, text)) = run(command(&file, "run").env("SUDO_UID", "65534")) else { return };
    assert!([1, 5].contains(&code) && text.contains("shop had 1 of 2 tasks for"), "{text}");
}

#[test]
#[ignore = "needs root and tools"]
fn under_sudo_the_caller_runs_program_and_check_and_owns_the_output() {
    let program = r#"[program]
        command = ['sh', '-c', 'test -e /run/once && touch /run/twice && exec sleep 600; id -u; touch /run/once']
        check = ['sh', '-c', 'until test -e /run/twice; do sleep 0.1; done; test -w "$GOSSIPD_SOCKET" -a $(hostname) = a-1']
        restart = true"#;
    let file = public_file("sudo", &format!("{TWO}{program}"));
    let Some((code, text)) = run(command(&file, "run").env("SUDO_UID", "65534").env("SUDO_USER", "caller")) else {
        return;
    };
    assert!(code != 0 && text.contains("as caller") && text.contains("the check on a-2 failed"), "{text}");
    assert!(!text.contains("on a-1") && log(&file, "a-1").starts_with("65534\n"), "{text}");
    assert_eq!(fs::metadata(file.dir().join("mine.out/a-1.ndjson")).unwrap().uid(), 65534);
}

/// The states of the processes that a run of a file has started, such as `S` or `T`.
fn processes(file: &File) -> Vec<String> {
    let mark = format!("TEST_FOLDER={}\0", file.dir().display());
    let all = fs::read_dir("/proc").unwrap().flatten().map(|entry| entry.path());
    let here = all.filter(|process| fs::read_to_string(process.join("environ")).is_ok_and(|all| all.contains(&mark)));
    here.filter_map(|process| Some(fs::read_to_string(process.join("stat")).ok()?.rsplit_once(") ")?.1[..1].to_owned()))
        .collect()
}

/// A simulator that gets `kill -9` when it is dropped.
struct Running(Child);

impl Drop for Running {
    fn drop(&mut self) {
        let _ = self.0.kill().and_then(|()| self.0.wait());
    }
}

fn wait_until(what: &str, mut holds: impl FnMut() -> bool) {
    let end = Instant::now() + Duration::from_secs(120);
    while !holds() {
        assert!(Instant::now() < end, "{what}");
        std::thread::sleep(Duration::from_millis(200));
    }
}

#[test]
#[ignore = "needs root and tools"]
fn children_outlive_a_kill_of_the_program_but_no_crash_and_no_kill_of_the_simulator() {
    let text = r#"event = [
          { kind = 'kill', target = 'program', hosts = 'a-1', at_ms = 9_000, for_ms = 200 },
          { kind = 'crash', hosts = 'a-2', at_ms = 9_000, for_ms = 400 },
          { kind = 'kill', hosts = 'a-2', at_ms = 9_100, for_ms = 100 },
          { kind = 'pause', target = 'program', hosts = 'a-3', at_ms = 10_000, for_ms = 200_000 },
        ]
        [program]
        command = ['sh', '-c', 'setsid flock -n /run/child sh -c "echo new; exec sleep 600" || echo old & exec sleep 600']
        check = ['true']"#;
    let probe = File::new("possible", &format!("{TWO}[program]\ncommand = ['true']\ncheck = ['true']"));
    if run(&mut command(&probe, "run")).is_none() {
        return;
    }
    let file = File::new("children", &(TWO.replace("nodes = 2", "nodes = 3") + text));
    let _turn = Turn::take();
    let simulator = Running(command(&file, "run").stdout(Stdio::null()).stderr(Stdio::null()).spawn().unwrap());
    wait_until("the child is still there", || log(&file, "a-1") == "new\nold\n");
    wait_until("a new child runs", || log(&file, "a-2") == "new\ngossip-sim: the host has lost power\nnew\n");
    wait_until("the program is paused", || processes(&file).contains(&"T".to_owned()));
    drop(simulator);
    wait_until("all processes have ended", || processes(&file).is_empty());
}

#[test]
#[ignore = "needs root and tools"]
fn children_of_a_program_stand_still_while_their_machine_is_frozen() {
    // The child prints a line when it is continued.
    let text = r#"event = [{ kind = 'freeze', hosts = 'a-2', at_ms = 6_000, for_ms = 500 },
          { kind = 'pause', target = 'program', hosts = 'a-1', at_ms = 6_000, for_ms = 500 }]
        [program]
        command = ['sh', '-c', 'setsid sh -c "$0" & exec sleep 600', 'trap "echo continued" CONT; while :; do sleep 0.1; done']
        check = ['sh', '-c', 'while grep -qs "^State:.T" /proc/[0-9]*/status; do sleep 0.1; done']"#;
    let file = File::new("frozen", &format!("{TWO}{text}"));
    let Some((code, text)) = run(&mut command(&file, "run")) else { return };
    assert_eq!(code, 0, "{text}");
    assert_eq!([log(&file, "a-1"), log(&file, "a-2")], ["", "continued\n"]);
}

#[test]
fn program_runs_only_with_both_options() {
    let file = File::new("consent", &format!("{TWO}[program]\ncommand = ['touch', 'ran']\ncheck = ['true']"));
    let simulated: [&[&str]; 4] = [&["run"], &["sweep"], &["shrink"], &["report", "--real", "--html", "page"]];
    for words in simulated {
        let (code, _, error) = sim(file.dir(), &[words, &["mine.toml"]].concat());
        assert!(code == 2 && error.contains("run mine.toml --real --allow-program"), "{error}");
    }
    for verb in ["run", "sweep"] {
        let (code, _, error) = sim(file.dir(), &[verb, "mine.toml", "--real"]);
        assert!(code == 2 && error.contains(r#"runs ["touch", "ran"] and ["true"] as "#), "{error}");
    }
    assert_eq!(fs::read_dir(file.dir()).unwrap().count(), 1);
}

#[test]
fn mistakes_in_the_sections_of_a_program_name_their_line() {
    for (text, words) in [
        ("[program]\ncommand = []", ":3: `command` is empty"),
        ("[program]\ncommand = 'python3 x.py'", ":4: invalid type: string \"python3 x.py\", expected a list"),
        ("[program]\ncommand = ['x']", ":3: any program would pass"),
        ("[expect.service.shop]\nreplicas = 1", ":3: this needs a section [program]"),
        ("[expect.service.shop]\nreplica = 1", ":4: unknown field `replica`; did you mean `replicas`?"),
        ("[[event]]\nkind = 'kill'\nhosts = { with_task = 'shop' }\nat_ms = 5_000", ":5: this needs a [program], and"),
        ("[[event]]\nkind = 'kill'\nhosts = [{ with_task = 'shop' }]\nat_ms = 5_000", ":5: `with_task` can only be"),
        (
            "[[event]]\nkind = 'cut'\nfrom = { with_task = 'shop' }\nto = 'a'\nat_ms = 5_000",
            ":5: `with_task` can only be",
        ),
        ("[[event]]\nkind = 'kill'\ntarget = 'program'\nhosts = 'a'\nat_ms = 5_000", ":5: this needs a section"),
    ] {
        let error = Scenario::of_user("mine.toml", &format!("{TWO}{text}")).unwrap().plan("", 1).unwrap_err();
        assert!(error.contains(words), "{error}");
    }
}

#[test]
fn file_whose_cut_would_not_be_judged_is_refused() {
    let file = "region = [{ name = 'a', nodes = 2 }]\nprogram = { command = ['x'], check = ['x'] }\n[[event]]\nkind = 'cut'\nhosts = 'a-1'\nat_ms = 5_000";
    let plan = |more| Scenario::of_user("mine.toml", &format!("{file}\n{more}")).unwrap().plan("", 1);
    assert!(plan("").unwrap_err().contains("add `for_ms`"));
    assert!(plan("for_ms = 9_000\n[recovery]\nat_ms = 6_000").unwrap_err().contains("remove `at_ms`"));
    plan("for_ms = 9_000").unwrap();
}

#[test]
#[ignore = "needs root and tools"]
fn drain_that_no_manager_takes_fails_the_run() {
    let text = "program = { command = ['sleep', '600'], check = ['true'] }
        event = [{ kind = 'kill', hosts = 'a-1', at_ms = 5_000 },
          { kind = 'set-spec', availability = 'drain', hosts = 'a-2', at_ms = 5_100 }]";
    let file = File::new("unmanaged", &format!("{TWO}{text}"));
    let Some((code, text)) = run(&mut command(&file, "run")) else { return };
    assert!([1, 5].contains(&code) && text.contains("no manager took the event"), "{text}");
}

#[test]
fn seeds_vary_the_times_of_the_example_and_its_plan_keeps_the_program() {
    let scenario = Scenario::read(format!("{EXAMPLES}/chaos.toml").as_ref()).unwrap();
    let times: BTreeSet<_> = (0..10).map(|seed| scenario.plan("", seed).unwrap().faults[0].at_us).collect();
    assert!(times.len() > 5 && times.iter().all(|at_us| (5_000_000..=8_000_000).contains(at_us)), "{times:?}");
    let plan = scenario.plan("", 1).unwrap();
    assert_eq!(Plan::from_toml(&plan.to_toml().unwrap()).unwrap(), plan);
}

#[test]
fn tasks_may_be_missing_for_longer_with_the_patient_profile() {
    let within_s = |first: &str, bound: &str| {
        let text = format!("{first}\n{TWO}program.command = ['x']\n[expect.service.shop]\nreplicas = 1\n{bound}");
        Scenario::of_user("mine.toml", &text).unwrap().plan("", 1).unwrap().recovery.within_us / 1_000_000
    };
    let patient = "profile = 'patient'";
    // A run outlasts its longest bound by 3 s.
    assert_eq!([within_s("", ""), within_s(patient, ""), within_s(patient, "missing_ms = 6_000")], [8, 11, 9]);
}

/// Runs a shell script on two hosts, for one task of `shop`. In the script, `api PATH BODY` sends a `POST`, and `add` and `remove`
/// write the task. `bounds` are further keys of the service.
fn script(name: &str, events: &str, bounds: &str, script: &str) -> Option<(i32, String, File)> {
    needs("curl")?;
    let text = format!(
        "{TWO}event = [{events}]\nprogram = {{ command = ['sh', 'program.sh'], start_ms = 120_000 }}\n\
         [expect.service.shop]\nreplicas = 1\nsurplus_after_heal_ms = 4_000\n{bounds}"
    );
    let functions = r#"api() { curl -sS --unix-socket "$GOSSIPD_SOCKET" "http://gossipd$1" ${2:+-d "$2"}; }
        add() { api /v1/networks/host/endpoints '{"set": [{"task": "shop.1", "service": {"name": "shop"}}]}' >/dev/null; }
        remove() { api /v1/endpoints/shop.1/remove '{}' >/dev/null; }
        await() { until api "$1" | grep -q "$2"; do sleep 0.2; done; }"#;
    let file = File::new(name, &text);
    fs::write(file.dir().join("program.sh"), format!("{functions}\n{script}\nexec sleep 600")).unwrap();
    let (code, text) = run(&mut command(&file, "run"))?;
    Some((code, text, file))
}

#[test]
#[ignore = "needs root"]
fn program_that_ends_its_task_without_a_fault_fails_unless_the_file_allows_it() {
    let event = "{ kind = 'set-spec', hosts = 'a-2', label = 'rack=7', at_ms = 5_000 }";
    let flaps = "if [ $(hostname) = a-1 ]; then add; await /v1/specs rack; remove; add; fi";
    let Some((code, text, _)) = script("flaps", event, "", flaps) else { return };
    assert!([1, 5].contains(&code) && text.contains("shop fell to 0 of 1 tasks at"), "{text}");

    let key = text.split('`').nth(1).unwrap();
    let (code, text, _) = script("flaps", event, &format!("{key} = true"), flaps).unwrap();
    assert!(code == 0 && text.starts_with('✓'), "{text}");
}

#[test]
#[ignore = "needs root"]
fn surplus_task_without_a_fault_marks_the_run_and_fails_it_if_the_file_forbids_it() {
    let event = "{ kind = 'set-spec', hosts = 'a-2', label = 'rack=7', at_ms = 5_000 }";
    let doubles = "if [ $(hostname) = a-1 ]; then add; else await /v1/specs rack; add; remove; fi";
    let Some((code, text, _)) = script("surplus", event, "", doubles) else { return };
    assert!(code == 0 && text.starts_with("! mine.toml: passed, but shop rose to 2 of 1 tasks at"), "{text}");

    let key = text.split('`').nth(1).unwrap();
    let (code, text, _) = script("surplus", event, &format!("{key} = false"), doubles).unwrap();
    assert!([1, 5].contains(&code) && text.contains("a task on a-2 started"), "{text}");
}

#[test]
#[ignore = "needs root"]
fn task_that_starts_on_a_paused_node_fails_unless_the_file_allows_it() {
    let event = "{ kind = 'set-spec', hosts = 'a-2', availability = 'pause', at_ms = 5_000 }";
    let moves = "case $(hostname) in
        a-1) add; await '/v1/endpoints?node=a-2' shop; remove;;
        a-2) await /v1/specs '\"pause\"'; sleep 1.5; add;;
    esac";
    let Some((code, text, _)) = script("paused", event, "", moves) else { return };
    assert!([1, 5].contains(&code) && text.contains("on a-2, which had been paused for"), "{text}");

    let key = text.split('`').nth(1).unwrap();
    let (code, text, _) = script("paused", event, &format!("{key} = true"), moves).unwrap();
    assert!(code == 0 && text.starts_with('✓'), "{text}");
}

#[test]
#[ignore = "needs root"]
fn task_that_only_returns_with_its_daemon_is_not_new_and_no_reaction() {
    let events = "{ kind = 'set-spec', hosts = 'a-1', availability = 'pause', at_ms = 5_000 },
        { kind = 'kill', hosts = 'a-1', at_ms = 6_500, for_ms = 200 }";
    let asleep = "if [ $(hostname) = a-1 ]; then add; fi";
    let Some((code, text, _)) = script("asleep", events, "", asleep) else { return };
    assert!(code == 0 && text.starts_with("! mine.toml: passed, but") && text.contains("`allow_idle`"), "{text}");

    let (code, text, _) = script("asleep", events, "allow_idle = true", asleep).unwrap();
    assert!(code == 0 && text.starts_with('✓'), "{text}");
}

#[test]
fn events_with_a_task_hit_only_hosts_that_have_one() {
    let text = "region = [{ name = 'a', nodes = 5 }]\nprogram.command = ['x']\nexpect.service.shop.replicas = 2
        event = [
          { kind = 'set-spec', label = 'a=b', hosts = 'a', each_ms = 10, at_ms = 5_000 },
          { kind = 'set-spec', availability = 'drain', hosts = { with_task = 'shop' }, at_ms = 6_000 },
          { kind = 'cut', hosts = { with_task = 'shop' }, at_ms = 7_000, for_ms = 1_000 },
        ]";
    let mut hit = BTreeSet::new();
    for seed in 0..20 {
        let mut plan = Scenario::of_user("mine.toml", text).unwrap().plan("", seed).unwrap();
        assert_eq!(Plan::from_toml(&plan.to_toml().unwrap()).unwrap(), plan);
        for task_host in plan.program.clone().unwrap().task_hosts {
            plan = task_host.choose(&plan, &[1, 3]);
        }
        let (cut, drain) = (&plan.faults[0], &plan.operator_actions[5]);
        let What::Net { path, .. } = &cut.what else { panic!("{cut:?}") };
        assert!((0..5).all(|other| path.affects(cut.hosts[0], other) == (other != cut.hosts[0])), "{cut:?}");
        hit.extend([cut.hosts.clone(), drain.subjects.clone()]);
    }
    assert_eq!(hit, [vec![1], vec![3]].into());
}

#[test]
#[ignore = "needs root"]
fn file_of_the_manual_fails_a_program_that_never_reads_the_stream() {
    let manual = include_str!("../../../../docs/own-program.md");
    assert!(manual.contains(&fs::read_to_string(format!("{EXAMPLES}/crash.toml")).unwrap()));
    let event = "{ kind = 'crash', hosts = { with_task = 'shop' }, at_ms = 5_000 }";
    for host in ["a-1", "a-2"] {
        let asleep = format!("if [ $(hostname) = {host} ]; then add; fi");
        let Some((code, text, _)) = script("with-task", event, "missing_ms = 500", &asleep) else { return };
        assert!([1, 5].contains(&code) && text.contains(&format!("crash: {host}")), "{text}");
    }
}

#[test]
#[ignore = "needs root and Python"]
fn example_scheduler_keeps_its_replacement_when_a_crashed_host_returns() {
    let Some((result, text)) = example("crash.toml") else { return };
    assert!(result["verdict"] != "failed" && result["services"]["shop"]["is_idle"] == false, "{text}");
}

#[test]
#[ignore = "needs root"]
fn result_has_causes_before_effects_and_the_last_lines_of_a_program_that_ends() {
    let events = "{ kind = 'crash', hosts = 'a-2', at_ms = 5_000, for_ms = 500 }";
    let ends = r#"if [ $(hostname) = a-2 ]; then
        if [ -e /run/booted ]; then echo "lost $(api /v1/self | grep -oE '[0-9a-z]{25}' | head -n 1)" >/dev/stderr; exit 3; fi
        touch /run/booted; add
    fi"#;
    let Some((code, text, file)) = script("output", events, "", ends) else { return };
    assert!(code == 1 && text.contains("the last lines of a-2.log:\n    lost "), "{text}");

    let timeline = fs::read_to_string(file.dir().join("mine.out/timeline.txt")).unwrap();
    let mut rest = timeline.as_str();
    for row in [
        "a-1 lists shop.1 on a-2 as enabled",
        "crash: a-2",
        "a-2 has no task",
        "end of the crash",
        "a-2 begins a new stream",
    ] {
        rest = rest.split_once(row).unwrap_or_else(|| panic!("{row} in:\n{timeline}")).1;
    }
    assert!(rest.contains("a-2 prints: lost a-2\n"), "{timeline}");
}

#[test]
#[ignore = "needs root and tools"]
fn host_has_its_own_sys_and_a_crash_frees_its_namespaces_and_may_clear_the_rest() {
    let text = r#"event = [{ kind = 'crash', hosts = 'a-1', at_ms = 7_000, for_ms = 500 },
          { kind = 'crash', hosts = 'a-2', at_ms = 7_000, for_ms = 500, clear = true }]
        [program]
        root = true
        command = ['sh', '-c', """
          echo $(ls /sys/class/net | grep -x -e eth1 -e mine) $(ls /run | grep -x mine) $(ip route show proto 201 | wc -l) $(ip netns list)
          { ip netns add box; ip link add mine type bridge; touch /run/mine; ip route add 10.9.0.0/24 dev eth1 proto 201; } 2>/dev/null
          touch /run/ready; exec sleep 600"""]
        check = ['sh', '-c', 'until ip netns exec box test -e /run/ready 2>/dev/null; do sleep 0.1; done']"#;
    let file = File::new("cleared", &format!("{TWO}{text}"));
    let Some((code, text)) = run(&mut command(&file, "run")) else { return };
    assert!([0, 5].contains(&code), "{text}");
    let lost = "gossip-sim: the host has lost power";
    assert_eq!(log(&file, "a-1"), format!("eth1 0\n{lost}\neth1 mine mine 1\n"));
    assert_eq!(log(&file, "a-2"), format!("eth1 0\n{lost}\neth1 0\n"));
}

#[test]
#[ignore = "needs root and tools"]
fn probe_that_fails_during_a_fault_fails_the_run_unless_the_bound_covers_the_fault() {
    for (probe_ms, codes) in [(0, [1, 5]), (4_000, [0, 5])] {
        let text = format!(
            r#"event = [{{ kind = 'kill', target = 'program', hosts = 'a-2', at_ms = 5_000, for_ms = 3_000, probe_ms = {probe_ms} }}]
            [program]
            command = ['sh', '-c', 'echo $$ >/run/pid; exec sleep 600']
            probe = ['sh', '-c', 'kill -0 $(cat /run/pid)']"#
        );
        let file = File::new("probed", &format!("{TWO}{text}"));
        let Some((code, text)) = run(&mut command(&file, "run")) else { return };
        assert!(codes.contains(&code) && text.contains("the probe on a-2 failed") == (probe_ms == 0), "{text}");
    }
}
