//! Rules of the code base that no lint checks: dependencies between modules, purity of the protocol core, and documents
//! and deployment files that must match the code.
#![allow(clippy::unwrap_used, clippy::panic, clippy::indexing_slicing, reason = "a panic fails the test")]

mod imports;
mod manual;
mod records;
mod rooms;

use std::collections::BTreeMap;
use std::fs;
use std::path::{Path, PathBuf};

use gossipd::api::FindingCode;

fn root() -> &'static Path {
    Path::new(env!("CARGO_MANIFEST_DIR"))
}

fn read(path: impl AsRef<Path>) -> String {
    let path = root().join(path);
    fs::read_to_string(&path).unwrap_or_else(|error| panic!("{}: {error}", path.display()))
}

fn rust_files(under: &str) -> Vec<PathBuf> {
    fn walk(dir: &Path, out: &mut Vec<PathBuf>) {
        for entry in fs::read_dir(dir).unwrap() {
            let path = entry.unwrap().path();
            if path.is_dir() {
                walk(&path, out);
            } else if path.extension().is_some_and(|extension| extension == "rs") {
                out.push(path);
            }
        }
    }
    let mut out = Vec::new();
    walk(&root().join(under), &mut out);
    out.sort();
    assert!(!out.is_empty(), "no file below {under}");
    out
}

fn name(path: &Path) -> String {
    path.strip_prefix(root()).unwrap_or(path).display().to_string()
}

/// The text of a file before its unit tests.
fn code_without_tests(path: &Path) -> String {
    let text = fs::read_to_string(path).unwrap();
    let starts =
        ["#[cfg(test)]\nmod tests {", "#[cfg(test)]\npub(crate) mod tests {", "#[cfg(test)]\npub(super) mod tests {"];
    let end = starts.iter().filter_map(|start| text.find(start)).min();
    text[..end.unwrap_or(text.len())].to_owned()
}

fn without_comments(text: &str) -> String {
    let code: Vec<_> = text.lines().filter(|line| !line.trim_start().starts_with("//")).collect();
    code.join("\n")
}

/// Each module and the modules that it may use, as in ARCHITECTURE.md.
const ALLOWED_DEPENDENCIES: &[(&str, &[&str])] = &[
    ("record", &[]),
    ("wire", &["record"]),
    ("node", &["record", "wire"]),
    ("ca", &["record", "wire"]),
    ("driver", &["node", "record", "wire"]),
    ("api", &["record"]),
    ("client", &["api", "record"]),
    ("cli", &["agent", "api", "client", "record"]),
    ("session", &["api", "node", "record", "wire"]),
    ("agent", &["api", "ca", "driver", "node", "record", "session", "wire"]),
];

/// Whether a line of code names a module, by the path in its own package or in another one.
fn uses(line: &str, module: &str) -> bool {
    let packages = ["crate", "gossipd_core", "gossipd_client"];
    let is_named = packages.iter().any(|package| line.contains(&format!("{package}::{module}::")));
    is_named && !line.trim_start().starts_with("//")
}

#[test]
fn import_of_a_module_is_found_in_each_package() {
    for line in ["use crate::node::Node;", "use gossipd_core::node::Node;", "let a = gossipd_core::node::new();"] {
        assert!(uses(line, "node"), "{line}");
    }
    for line in ["use crate::node_meta::A;", "use gossipd_core::record::node::A;", "    // gossipd_core::node::Node"] {
        assert!(!uses(line, "node"), "{line}");
    }
}

#[test]
fn modules_use_only_their_allowed_dependencies() {
    let modules: Vec<_> = ALLOWED_DEPENDENCIES.iter().map(|(module, _)| *module).collect();
    for (module, allowed) in ALLOWED_DEPENDENCIES {
        let files = match *module {
            "ca" => vec![root().join("src/core/ca.rs")],
            "record" | "wire" | "node" | "driver" => rust_files(&format!("src/core/{module}")),
            "api" | "client" => rust_files(&format!("src/client/{module}")),
            // Its modules are in the program `gossipctl`, too.
            "cli" => [rust_files("src/cli"), rust_files("src/bin/gossipctl")].concat(),
            _ => rust_files(&format!("src/{module}")),
        };
        let is_test =
            |file: &Path| file.ends_with("tests.rs") || file.components().any(|part| part.as_os_str() == "tests");
        for file in files.into_iter().filter(|file| !is_test(file)) {
            for (number, line) in code_without_tests(&file).lines().enumerate() {
                for other in &modules {
                    let uses = uses(line, other);
                    let is_allowed = other == module || allowed.contains(other);
                    assert!(!uses || is_allowed, "{}:{}: {module} must not use {other}", name(&file), number + 1);
                }
            }
        }
    }
}

/// Membership tells the other parts of the protocol core what has changed. They know the member list, and not membership.
#[test]
fn parts_of_the_protocol_core_do_not_import_membership() {
    let may = ["membership/", "mod.rs", "simulation.rs", "tests"].map(|file| format!("src/core/node/{file}"));
    let files = rust_files("src/core/node");
    let below: Vec<_> =
        files.iter().filter(|file| !may.iter().any(|allowed| name(file).starts_with(allowed))).collect();
    assert!(below.len() > 20, "{below:?}");
    for file in below {
        let text = fs::read_to_string(file).unwrap();
        let line = text.lines().find(|line| line.contains("membership::") && !line.trim_start().starts_with("//"));
        assert_eq!(line, None, "{} imports membership", name(file));
    }
}

/// Files that may import each other in a circle, at most.
const CIRCLE_FILES_MAX: usize = 4;

/// The files below a folder, but for tests and the doors of folders.
fn sources(folder: &str) -> BTreeMap<String, String> {
    let files = rust_files(folder).into_iter().filter(|file| !file.ends_with("mod.rs") && !file.ends_with("tests.rs"));
    let place = |file: &Path| file.strip_prefix(root().join(folder)).unwrap().with_extension("").display().to_string();
    files.map(|file| (place(&file), code_without_tests(&file))).collect()
}

#[test]
fn few_files_import_each_other() {
    for folder in ["src/core", "src/client", "src", "src/bin/gossipctl", "services/src", "sim/src"] {
        let sources = sources(folder);
        let circles = imports::circles(&sources);
        let large: Vec<_> = circles.iter().filter(|circle| circle.len() > CIRCLE_FILES_MAX).collect();
        assert!(large.is_empty(), "these files of {folder} import each other: {large:#?}");
    }
}

#[test]
fn files_that_import_each_other_through_a_third_one_are_found() {
    let files = [
        ("a", "use crate::{b::C, other};"),
        ("b", "use super::c::{d, E};\nfn f() { let a = 1; }"),
        ("c/d", "pub(crate) fn g() { crate::a::h(); }"),
        ("e", "use super::a::X;"),
    ];
    let mut files: BTreeMap<_, _> = files.map(|(name, text)| (name.to_owned(), text.to_owned())).into();
    assert_eq!(imports::circles(&files).into_iter().collect::<Vec<_>>(), [["a", "b", "c/d"]]);
    files.insert("b".to_owned(), "// use super::c::d;".to_owned());
    assert!(imports::circles(&files).is_empty());
}

/// Which modules of `src/agent` each one may use, in the order of the table in `agent/mod.rs`. Modules use only earlier
/// ones.
const AGENT_EDGES: &[(&str, &[&str])] = &[
    ("mutex", &[]),
    ("blocking", &[]),
    ("time", &[]),
    ("logging", &["mutex"]),
    ("net", &["mutex", "time"]),
    ("config", &["logging", "net"]),
    ("metrics", &[]),
    ("storage", &["blocking", "metrics", "mutex", "net"]),
    ("convert", &["time"]),
    ("hiding", &[]),
    ("event_log", &["hiding", "metrics", "mutex"]),
    ("directory", &[]),
    ("symptoms", &["storage", "time"]),
    ("protocol_task", &["convert", "directory", "event_log", "metrics", "mutex", "net", "storage", "symptoms", "time"]),
    ("security", &["metrics", "mutex", "net", "protocol_task", "storage", "time"]),
    ("own_endpoints", &["protocol_task"]),
    ("port_watch", &["blocking", "mutex", "net", "own_endpoints", "protocol_task", "storage"]),
    ("health_checks", &["net"]),
    ("checker", &["health_checks", "own_endpoints", "protocol_task"]),
    ("membership", &["checker", "convert", "event_log", "mutex", "net", "port_watch", "protocol_task", "security"]),
    (
        "endpoints",
        &[
            "checker",
            "convert",
            "directory",
            "event_log",
            "health_checks",
            "membership",
            "mutex",
            "own_endpoints",
            "port_watch",
            "protocol_task",
        ],
    ),
    ("programs", &["membership", "mutex", "net", "protocol_task", "security", "storage"]),
    (
        "member_tasks",
        &["config", "metrics", "mutex", "net", "programs", "protocol_task", "security", "storage", "time"],
    ),
    ("history", &["mutex", "storage", "time"]),
    ("machine", &["storage"]),
    (
        "daemon",
        &[
            "blocking",
            "checker",
            "config",
            "endpoints",
            "event_log",
            "history",
            "machine",
            "member_tasks",
            "membership",
            "metrics",
            "mutex",
            "net",
            "port_watch",
            "programs",
            "protocol_task",
            "security",
            "storage",
            "time",
        ],
    ),
    (
        "findings",
        &[
            "convert",
            "daemon",
            "member_tasks",
            "membership",
            "metrics",
            "mutex",
            "net",
            "programs",
            "protocol_task",
            "security",
            "symptoms",
            "time",
        ],
    ),
    (
        "http",
        &[
            "config",
            "convert",
            "daemon",
            "directory",
            "endpoints",
            "event_log",
            "findings",
            "hiding",
            "history",
            "logging",
            "membership",
            "metrics",
            "mutex",
            "net",
            "programs",
            "protocol_task",
            "security",
            "storage",
            "time",
        ],
    ),
    (
        "daemon_tasks",
        &["convert", "daemon", "findings", "hiding", "history", "membership", "mutex", "net", "protocol_task", "time"],
    ),
    ("dns", &["convert", "daemon", "directory", "endpoints", "metrics", "mutex"]),
    ("services_dir", &["blocking", "config", "convert", "daemon", "endpoints", "health_checks", "membership"]),
    ("obstacles", &["config", "daemon", "dns", "http", "member_tasks", "net", "storage"]),
    ("fuzzing", &["config", "dns", "history", "machine", "net", "security", "services_dir", "storage"]),
];

/// The first path segments after each `prefix` in `text`: `super::{a, b::C}` has `a` and `b`.
fn segments<'a>(text: &'a str, prefix: &str) -> Vec<&'a str> {
    let first = |path: &'a str| path.trim_start().split(|c: char| !c.is_alphanumeric() && c != '_').next().unwrap();
    let mut found = Vec::new();
    for rest in text.split(prefix).skip(1) {
        let Some(group) = rest.strip_prefix('{') else {
            found.push(first(rest));
            continue;
        };
        let (mut depth, mut start) = (0, 0);
        for (at, character) in group.char_indices() {
            match character {
                '{' => depth += 1,
                '}' if depth > 0 => depth -= 1,
                ',' | '}' if depth == 0 => {
                    found.push(first(&group[start..at]));
                    start = at + 1;
                    if character == '}' {
                        break;
                    }
                }
                _ => {}
            }
        }
    }
    found
}

#[test]
fn agent_modules_depend_one_way() {
    let order: Vec<_> = AGENT_EDGES.iter().map(|(module, _)| *module).collect();
    for (at, (module, allowed)) in AGENT_EDGES.iter().enumerate() {
        assert!(allowed.iter().all(|other| order[..at].contains(other)), "{module} may use earlier modules only");
    }
    for file in rust_files("src/agent") {
        let path = name(&file);
        let parts: Vec<_> = path.trim_start_matches("src/agent/").trim_end_matches(".rs").split('/').collect();
        let module = parts[0];
        if module == "mod" {
            continue;
        }
        let allowed = AGENT_EDGES.iter().find(|(known, _)| *known == module);
        let (_, allowed) = allowed.unwrap_or_else(|| panic!("{module} is missing in AGENT_EDGES"));
        let text = without_comments(&code_without_tests(&file));
        let mut used = segments(&text, "crate::agent::");
        // Here `super` is `agent`. In other files it is a module of the folder.
        if parts.len() == 1 || parts[1..] == ["mod"] {
            used.extend(segments(&text, " super::"));
        }
        for other in used {
            assert!(other == module || allowed.contains(&other), "{path}: {module} must not use {other}");
        }
    }
}

#[test]
fn protocol_core_uses_no_clock_randomness_or_environment() {
    for module in ["src/core/node", "src/core/wire", "src/session"] {
        let top = read(format!("{module}/mod.rs"));
        assert!(
            top.contains("#![deny(clippy::disallowed_types, clippy::disallowed_methods)]"),
            "{module}/mod.rs must deny the types and methods that clippy.toml lists"
        );
        for file in rust_files(module) {
            let text = code_without_tests(&file);
            for word in
                ["tokio", "HashMap", "HashSet", "Instant::now", "SystemTime", "std::env", "thread_rng", "rand::rng("]
            {
                let found = text.lines().find(|line| line.contains(word) && !line.trim_start().starts_with("//"));
                assert!(found.is_none(), "{}: {word} in {found:?}", name(&file));
            }
        }
    }
    let simulator = read("sim/Cargo.toml");
    assert!(simulator.contains("default-features = false, features = [\"ca\"]"));
}

#[test]
fn every_module_has_a_header() {
    for file in rust_files("src").into_iter().chain(rust_files("sim/src")) {
        let text = fs::read_to_string(&file).unwrap();
        assert!(text.starts_with("//! "), "{} has no header", name(&file));
    }
}

#[test]
fn firewall_profile_opens_the_default_port() {
    let profile = read("deploy/ufw/gossipd");
    let port = gossipd::api::DEFAULT_PORT;
    assert!(profile.contains(&format!("ports={port}/tcp|{port}/udp")), "{profile}");
}

#[test]
fn systemd_unit_uses_the_default_paths() {
    let unit = read("deploy/systemd/gossipd.service");
    let line = |key: &str| unit.lines().find_map(|line| line.strip_prefix(key)).unwrap_or_else(|| panic!("no {key}"));
    assert_eq!(format!("/var/lib/{}", line("StateDirectory=")), gossipd::agent::config::DEFAULT_STATE_DIR);
    assert_eq!(format!("/run/{}/gossipd.sock", line("RuntimeDirectory=")), gossipd::api::DEFAULT_SOCKET);
    // The exit codes for which `gossipd --help` says that a restart does not help.
    assert_eq!(line("RestartPreventExitStatus="), "2 65 78");
}

#[test]
fn units_that_restart_have_no_start_limit() {
    // By default, systemd gives a unit up after five starts within 10 s.
    for folder in ["deploy/systemd", "services/deploy"] {
        let files = fs::read_dir(format!("{}/{folder}", env!("CARGO_MANIFEST_DIR"))).unwrap();
        let names = files.map(|file| file.unwrap().file_name().into_string().unwrap());
        for name in names.filter(|name| name.ends_with(".service")) {
            let unit = read(format!("{folder}/{name}"));
            assert!(!unit.contains("\nRestart=") || unit.contains("\nStartLimitIntervalSec=0\n"), "{name}");
        }
    }
}

#[test]
fn documents_list_every_metric_and_configuration_key() {
    let (monitoring, configuration) = (read("docs/monitoring.md"), read("docs/configuration.md"));
    for metric in gossipd::agent::metrics::ALL {
        let labels = if metric.labels.is_empty() { "–".to_owned() } else { metric.labels.join(", ") };
        let row = format!("| `{}` | {labels} | {} |", metric.name, metric.meaning);
        assert!(monitoring.contains(&row), "docs/monitoring.md lacks: {row}");
    }
    for line in read("deploy/gossipd.toml").lines() {
        let line = line.trim_start_matches(['#', ' ']);
        if let Some((key, _)) = line.split_once(" = ").filter(|(key, _)| !key.contains([' ', '`', '"'])) {
            assert!(configuration.contains(&format!("`{key}`")), "docs/configuration.md does not explain {key}");
        }
    }
}

#[test]
fn documents_explain_every_finding() {
    let manual = ["docs/monitoring.md", "docs/operations.md"].map(read).concat();
    for code in FindingCode::ALL {
        let word = code.word();
        assert!(manual.contains(&format!("`{word}`")), "neither monitoring.md nor operations.md explains {word}");
    }
}

#[test]
fn dashboard_and_alerts_use_existing_metrics() {
    for file in ["deploy/monitoring/alerts.yml", "deploy/monitoring/grafana-dashboard.json"] {
        let text = read(file);
        let words = text.split(|c: char| !c.is_ascii_alphanumeric() && c != '_');
        let used: Vec<_> = words.filter(|word| word.starts_with("gossipd_")).collect();
        // A test of the services agent checks its metrics.
        let used: Vec<_> = used.into_iter().filter(|name| !name.starts_with("gossipd_services_")).collect();
        assert!(used.len() > 5, "{file}");
        for name in used.into_iter().map(|name| name.trim_end_matches("_bucket")) {
            assert!(gossipd::agent::metrics::ALL.iter().any(|metric| metric.name == name), "{file}: no metric {name}");
        }
    }
}

#[test]
fn each_alert_has_a_test_with_two_clusters() {
    let (rules, tests) = (read("deploy/monitoring/alerts.yml"), read("tests/it/alerts_test.yml"));
    let names = Vec::from_iter(rules.lines().filter_map(|line| line.trim().strip_prefix("- alert: ")));
    assert!(names.len() > 10);
    for name in names {
        assert!(tests.contains(&format!("alertname=\"{name}\",job=\"ill\"")), "tests/it/alerts_test.yml lacks {name}");
    }
}

/// Prometheus scrapes once a minute by default. With four samples, a rate has a value also after a failed scrape.
#[test]
fn each_range_of_the_dashboard_has_four_samples_at_the_default_interval() {
    let dashboard = read("deploy/monitoring/grafana-dashboard.json");
    let queries = dashboard.lines().filter(|line| line.contains("\"expr\""));
    let ranges =
        Vec::from_iter(queries.flat_map(|query| query.split('[').skip(1)).filter_map(|rest| rest.split(']').next()));
    let is_long = |range: &&str| range.strip_suffix('m').and_then(|minutes| minutes.parse().ok()) >= Some(4_u32);
    assert!(ranges.len() > 10 && ranges.iter().all(is_long), "{ranges:?}");
}

#[test]
fn required_documents_exist() {
    for file in ["README.md", "ARCHITECTURE.md", "CHANGELOG.md", "LICENSE-MIT", "LICENSE-APACHE", "LICENSES.md"] {
        assert!(read(file).len() > 100, "{file}");
    }
    assert!(read("CHANGELOG.md").contains("## Unreleased"));
}
