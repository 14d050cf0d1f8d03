//! Programs that follow the daemon: their versions, their confirmations, and their failures.

use std::fs;
use std::process::Stdio;

use nix::sys::signal::{Signal, kill};
use nix::unistd::Pid;
use serde_json::{Value, json};

use crate::harness::{Node, Running, disable, problem, wait_for, wait_for_output};

fn manager() -> Node {
    let node = Node::started("one");
    node.init();
    node
}

#[test]
fn if_version_takes_the_string_and_explains_a_rounded_number() {
    let node = manager();
    let write =
        |version: Value| node.put("/v1/registers/n", &json!({ "value": "x", "if_version": version }).to_string());
    let first = write(json!("0")).json()["register"].take();
    let rounded = first["version"].as_u64().unwrap() + 1;
    assert!(problem(&write(json!(rounded)), 409, "conflict").contains("send version_string"));
    assert!(!problem(&write(json!(7)), 409, "conflict").contains("rounded"));
    assert_eq!(write(first["version_string"].clone()).status, 200);
    assert_eq!(write(first["version_string"].clone()).status, 409);
    for bad in [json!(""), json!("+1"), json!("9".repeat(20)), json!(1.2e17), json!(-1)] {
        assert!(problem(&write(bad), 400, "bad-request").contains("version_string"));
    }
}

/// Counts the numbers that a double cannot hold, and fails if such a number has no string beside it.
fn large_numbers(value: &Value) -> usize {
    let of_field = |(key, field): (&String, &Value)| match field.as_u64().filter(|number| *number >= 1 << 53) {
        Some(number) => {
            assert_eq!(value[format!("{key}_string")], number.to_string(), "{key} in {value}");
            1
        }
        None => large_numbers(field),
    };
    match value {
        Value::Object(fields) => fields.iter().map(of_field).sum(),
        Value::Array(items) => items.iter().map(large_numbers).sum(),
        _ => 0,
    }
}

#[test]
fn each_number_above_2_to_the_53_also_comes_as_a_string() {
    let node = manager();
    node.get("/v1/history");
    for line in ["register set n 1", "node update --label-add a=b self", "endpoint add web --port 80"] {
        node.ctl(&Vec::from_iter(line.split(' '))).ok();
    }
    let (document, mut found) = (node.get("/openapi.json").json(), 0);
    for (path, methods) in document["paths"].as_object().unwrap() {
        if methods["get"].is_object()
            && !["{", "watch", "backup", "metrics", "openapi"].iter().any(|part| path.contains(part))
        {
            let body = node.get(path).body;
            // The history comes in chunks, with their sizes on lines of their own.
            let values = body.lines().filter(|line| line.starts_with(['{', '['])).map(serde_json::from_str);
            found += values.map(|value| large_numbers(&value.unwrap())).sum::<usize>();
        }
    }
    assert!(found >= 3, "{found}");
}

/// Disables `web`. Returns whether the programs have confirmed that within a time.
fn is_confirmed(node: &Node, within: &str) -> bool {
    node.ctl(&["endpoint", "disable", "web", &format!("--wait={within}")]).code == 0
}

#[test]
#[ignore = "slow"]
fn change_is_confirmed_when_the_slowest_program_has_applied_it_also_after_a_restart() {
    let mut node = manager();
    let programs = [("", Some("proxy")), ("", None), ("?services_agent=5", None)];
    let report = |node: &Node, (query, name): (&str, Option<&str>)| {
        let body = json!({ "revision": node.self_info().cluster.unwrap().revision, "name": name });
        node.put(&format!("/v1/self/applied{query}"), &body.to_string())
    };
    programs.iter().for_each(|program| assert_eq!(report(&node, *program).status, 200));
    for (slow, restarts) in programs.into_iter().flat_map(|slow| [(slow, false), (slow, true)]) {
        node.ctl(&["endpoint", "add", "web", "--port", "80"]).ok();
        if restarts {
            node.kill_and_restart();
        }
        assert!(!is_confirmed(&node, "10ms"));
        programs.iter().filter(|program| **program != slow).for_each(|program| drop(report(&node, *program)));
        assert!(!is_confirmed(&node, "100ms"), "{slow:?}");
        report(&node, slow);
        assert!(is_confirmed(&node, "30s"), "{slow:?}");
    }
    assert!(problem(&report(&node, ("", Some("a\nb"))), 400, "bad-request").contains("printable"));
    let accepted = (0..40).filter(|number| report(&node, ("", Some(&number.to_string()))).status == 200);
    assert_eq!(accepted.count(), 30);
}

/// Starts `render` in the node's folder, with the file `out`.
fn render(node: &Node, options: &[&str]) -> Running {
    let mut render = node.ctl_command(&["render", "--service", "web", "--output", "out"]);
    Running(render.args(options).current_dir(node.dir()).stdin(Stdio::null()).stderr(Stdio::null()).spawn().unwrap())
}

#[track_caller]
fn wait_for_file(node: &Node, name: &str, text: &str) {
    wait_for(text, || {
        let found = fs::read_to_string(node.dir().join(name)).unwrap_or_default();
        if found.contains(text) { Ok(()) } else { Err(found) }
    });
}

#[test]
fn template_that_fails_after_a_success_is_a_finding_until_it_works_again() {
    let node = manager();
    fs::write(node.dir().join("first.j2"), "port {{ services[0].endpoints[0].port }}").unwrap();
    assert_eq!(render(&node, &["--template", "first.j2"]).0.wait().unwrap().code(), Some(2));
    node.ctl(&["endpoint", "add", "web", "--port", "80"]).ok();
    let running = render(&node, &["--template", "first.j2"]);
    wait_for_file(&node, "out", "port 80");
    disable(&node, &["--detach", "web"]);
    wait_for_output(&node, &["status"], "the template of 'gossipctl render");
    node.ctl(&["endpoint", "add", "web", "--task", "web-2", "--port", "81"]).ok();
    wait_for_file(&node, "out", "port 81");
    wait_for_output(&node, &["status"], "Findings: none");

    // The remedy of the finding.
    disable(&node, &["--detach", "web-2"]);
    wait_for_output(&node, &["status"], "program-report");
    drop(running);
    let _running = render(&node, &["--template", "nginx"]);
    wait_for_output(&node, &["status"], "Findings: none");
}

#[test]
fn render_that_cannot_start_is_a_finding_with_its_error_until_it_starts() {
    let node = manager();
    fs::write(node.dir().join("typo.j2"), "{% for s in services %}{{ s.nmae }}{% endfor %}").unwrap();
    for (options, error) in [
        (&["--template", "typo.j2"][..], "typo.j2"),
        (&["--template", "absent.j2"], "absent.j2"),
        (&["--template", "nginx", "--servcie", "web"], "--servcie"),
    ] {
        assert!(!render(&node, options).0.wait().unwrap().success());
        wait_for_output(&node, &["status"], "'gossipctl render --output out' cannot run");
        wait_for_output(&node, &["status"], error);

        let _running = render(&node, &["--template", "nginx"]);
        wait_for_output(&node, &["status"], "Findings: none");
    }
}

#[test]
#[ignore = "slow"]
fn failed_write_of_render_is_a_finding_and_is_retried_except_with_once() {
    for exec in ["", "true"] {
        let node = manager();
        node.ctl(&["endpoint", "add", "web", "--port", "8001"]).ok();
        let (folder, away) = (node.dir().join("proxy"), node.dir().join("away"));
        let out = folder.join("out");
        let args = ["render", "--template", "nginx", "--confirm", "--exec", exec, "--output", out.to_str().unwrap()];
        let once = args.map(|word| if word == "--confirm" { "--once" } else { word });
        node.ctl(&once).fails(1, &["cannot write", "proxy/out"]);

        // The first write fails.
        let _running = Running::start(&mut node.ctl_command(&args));
        wait_for_output(&node, &["status"], "cannot write its file");
        fs::create_dir(&folder).unwrap();
        wait_for_file(&node, "proxy/out", ":8001");
        wait_for_output(&node, &["status"], "Findings: none");

        // A later write fails, and no further change follows.
        fs::rename(&folder, &away).unwrap();
        assert!(!is_confirmed(&node, "500ms"));
        wait_for_output(&node, &["status"], "cannot write its file");
        fs::rename(&away, &folder).unwrap();
        wait_for_output(&node, &["status"], "Findings: none");
        assert!(!fs::read_to_string(&out).unwrap().contains(":8001"));
        assert!(is_confirmed(&node, "50s"));
    }
}

#[test]
fn former_text_returns_after_a_failed_command_although_the_first_attempt_to_write_it_fails() {
    let node = manager();
    let folder = node.dir().join("proxy");
    fs::create_dir(&folder).unwrap();
    fs::write(folder.join("out"), "accepted").unwrap();
    let exec = "test -e moved || { mv proxy away; touch moved; }; false";
    let mut render = node.ctl_command(&["render", "--template", "hosts", "--exec", exec, "--output", "proxy/out"]);
    let _running = Running::start(render.current_dir(node.dir()));

    wait_for_output(&node, &["status"], "cannot write its file");
    fs::rename(node.dir().join("away"), &folder).unwrap();
    wait_for_file(&node, "proxy/out", "accepted");
}

#[test]
fn render_exits_when_the_reader_of_its_pipe_has_exited() {
    let node = manager();
    let (reader, writer) = std::io::pipe().unwrap();
    drop(reader);
    let mut render = node.ctl_command(&["render", "--template", "hosts", "--output", "/dev/stdout"]);
    let mut running = Running(render.stdout(writer).stderr(Stdio::null()).spawn().unwrap());
    let status = wait_for("render to exit", || running.0.try_wait().unwrap().ok_or_else(|| "it runs".to_owned()));
    assert_eq!(status.code(), Some(1));
}

#[test]
fn disable_waits_until_the_command_of_render_with_confirm_has_succeeded() {
    let node = manager();
    node.ctl(&["endpoint", "add", "web", "--port", "8123"]).ok();
    let mut running =
        render(&node, &["--template", "nginx", "--confirm", "--exec", "test ! -e broken && cp out loaded"]);
    wait_for_file(&node, "loaded", ":8123");
    fs::write(node.dir().join("broken"), "").unwrap();
    assert!(!is_confirmed(&node, "500ms"));
    fs::remove_file(node.dir().join("broken")).unwrap();
    assert!(is_confirmed(&node, "50s"));
    assert!(!fs::read_to_string(node.dir().join("loaded")).unwrap().contains(":8123"));

    kill(Pid::from_raw(running.0.id().cast_signed()), Signal::SIGTERM).unwrap();
    running.0.wait().unwrap();
    node.ctl(&["endpoint", "enable", "web", "--wait=30s"]).ok();
}
