//! What templates give, and which are refused.

#![allow(clippy::unwrap_used, clippy::indexing_slicing, reason = "tests")]

use serde_json::json;

use super::*;
use crate::random::numbers;

fn names() -> Value {
    json!({
        "Service": { "ID": "s1", "Name": "my.web", "Labels": { "team": "blue", "a.b": "{{.Task.ID}}" } },
        "Node": { "Hostname": "swarm1" }, "Task": { "ID": "k94o", "Slot": "2" },
    })
}

fn expand(text: &str, names: &Value) -> Result<String, String> {
    expansion::expand(text, names, &mut Budget::of_object())
}

#[test]
fn template_gives_the_values_of_its_names() {
    for (text, expected) in [
        ("plain } {", "plain } {"),
        ("{{.Service.Name}}-{{.Task.Slot}}-data", "my.web-2-data"),
        ("{{ .Node.Hostname }} {{.Task.ID}}", "swarm1 k94o"),
        (r#"{{ index .Service.Labels "team"}}{{index .Service.Labels `none`}}"#, "blue"),
        (r#"{{index .Service.Labels "a.b"}}"#, "{{.Task.ID}}"),
        ("{{.Service.Labels.team}}", "blue"),
        (r#"{{join "-" .Task.Slot "}}" .Node.Hostname}}"#, "2-}}-swarm1"),
        (r#"{{printf "%s%%\t%v" .Task.Slot (join "" "a" (join "" "b"))}}"#, "2%\tab"),
        (r#"{{.Task.Slot | printf "r%s" | join "x" "a"}}"#, "axr2"),
        ("a  {{- .Task.Slot -}}  b {{.Task.Slot}} c", "a2b 2 c"),
    ] {
        assert_eq!(expand(text, &names()).as_deref(), Ok(expected), "{text}");
    }
}

/// Go gives the same results.
#[test]
fn blocks_variables_and_functions_work_as_in_go() {
    for (text, expected) in [
        (r#"{{if eq .Task.Slot "1"}}a{{else if eq .Task.Slot "3" "2"}}b{{else}}c{{end}}"#, "b"),
        (r#"{{if ""}}a{{else if 0}}b{{else if not true}}c{{else}}d{{end}}"#, "d"),
        ("{{with .Node}}{{.Hostname}}{{$.Task.Slot}}{{end}}{{with $x := 0}}a{{else}}{{$x}}{{end}}", "swarm120"),
        ("{{range $key, $value := .Service.Labels}}{{$key}}={{len $value}},{{end}}", "a.b=12,team=4,"),
        (r#"{{range .Service.Labels}}{{if ne . "blue"}}{{continue}}{{end}}{{.}}{{break}}!{{end}}"#, "blue"),
        ("{{range $n := 3}}{{$n}}{{end}}{{range 0}}a{{else}}b{{end}}", "012b"),
        ("{{$x := 1}}{{if true}}{{$x = 2}}{{$x := 3}}{{$x}}{{end}}{{$x}}", "32"),
        (r#"{{or "" 0 "a" .None}}{{and "a" "" .None}}{{"b" | or ""}}"#, "ab"),
        (r#"{{lt 9 10}} {{lt "9" "10"}} {{le 1 1}} {{gt -1 1}} {{ge "b" "a"}}"#, "true false true false true"),
        (r#"{{print 1 2 "a" 3}}{{println "b" 4}}"#, "1 2a3b 4\n"),
        (r#"{{printf "%03s|%-3s|%3d|%03d|%q|%t" .Task.Slot "a" 7 -7 "b\"" true}}"#, r#"002|a  |  7|-07|"b\""|true"#),
        (r#"{{printf "%.2s|%5.3v|%.1q|%.3d|%05.2d" .Task.ID .Task.ID "ab" -7 7}}"#, r#"k9|  k94|"a"|-007|   07"#),
        ("a\n{{- /* }} */ -}}\n {{if 1 -}}\n b\n{{- end}}{{/**/}}", "ab"),
    ] {
        assert_eq!(expand(text, &names()).as_deref(), Ok(expected), "{text}");
    }
}

#[test]
fn endless_template_is_refused() {
    for text in [
        "{{range 9999999999}}{{range 9999999999}}{{end}}{{end}}",
        "{{range 9999999}}0123456789{{end}}",
        r#"{{$x := "ab"}}{{range 99}}{{$x = print $x $x}}{{end}}"#,
    ] {
        assert!(expand(text, &names()).is_err());
    }
}

#[test]
fn texts_of_a_spec_share_one_budget_and_names_have_a_small_one() {
    let (long, short) = ("{{range 300000}}{{end}}x", "{{range 100}}{{end}}x");
    let volumes = |source: &str, count| json!({ "Mounts": vec![json!({ "Type": "volume", "Source": source }); count] });
    for (mut container, replicas, problem) in [
        (json!({ "Env": [format!("A={long}")] }), 1, ""),
        (json!({ "Env": [format!("A={long}"), format!("B={long}")] }), 1, "together they have up to 370000 steps"),
        (json!({ "Hostname": short }), 1, ""),
        (json!({ "Hostname": long }), 1, "up to 500 steps"),
        (volumes(long, 1), 1, "up to 500 steps"),
        (volumes("data", 4), 10_000, ""),
        (volumes("data-{{.Task.Slot}}", 1), 10_000, ""),
        (volumes("data", 5), 10_000, "up to 8000 replicas"),
        (volumes(short, 1), 41, "up to 40 replicas"),
    ] {
        container["Image"] = "nginx".into();
        let spec = json!({ "Name": "web", "TaskTemplate": { "ContainerSpec": container }, "Mode": { "Replicated": { "Replicas": replicas } } });
        let found = ServiceSpec::parse(&spec).problem.unwrap_or_default();
        assert!(found.contains(problem) && found.is_empty() == problem.is_empty(), "{spec}: {found}");
    }
    let expand_files = |count| {
        let texts = std::iter::repeat_n(("config a", long.as_bytes()), count);
        Names(names()).expand_files(&ServiceSpec::parse(&Value::Null), &Default::default(), texts)
    };
    assert_eq!([expand_files(1).is_ok(), expand_files(2).is_ok()], [true, false]);
}

#[test]
fn only_a_loop_in_the_name_of_a_volume_limits_the_replicas() {
    for (source, is_taken) in [
        ("{{.Task.Slot}}-orange", true),
        (r#"{{index .Service.Labels "range"}}"#, true),
        ("{{range 2}}v{{end}}", false),
        ("{{if false}}{{else}}{{ range 2 }}v{{end}}{{end}}", false),
    ] {
        assert_eq!(check_volumes(std::iter::once(source), 1_000).is_ok(), is_taken, "{source}");
    }
}

#[test]
fn config_is_refused_only_if_no_task_could_expand_it() {
    for (text, reason) in [
        (r#"{{printf "%.12s" .Task.ID}}{{.Service.Labels.team}}{{secret "pw" | len | printf "%d"}}"#, ""),
        (r#"{{if env "DEBUG"}}{{.Nothing}}{{end}}{{or .Task.ID .Nothing}}{{printf (env "F") 1 2}}"#, ""),
        (r#"{{$x := .Node}}{{$x.Hostname}}{{range .Service.Labels}}{{.}}{{end}}"#, ""),
        (r#"{{printf "%x" .Task.ID}}"#, "printf knows"),
        (r#"{{secret "a"}}{{printf "%s %s" (env "A")}}"#, "fewer values"),
        ("{{.Node.Name}}", "there are: Hostname"),
        ("{{.Node}}", "name one of them"),
        (r#"{{if eq (env "N") 1}}{{end}}"#, "two types"),
        (r#"{{range env "N"}}{{end}}"#, "range needs"),
        ("{{secret}}", "secret"),
        ("{{range 400000}}{{end}}", "compute too much"),
    ] {
        let found = check_text(text).err().unwrap_or_default();
        assert!(found.contains(reason) && found.is_empty() == reason.is_empty(), "{text}: {found}");
    }
}

#[test]
fn secret_keeps_each_of_its_bytes_in_a_template() {
    let (mut random, spec) = (numbers(1), ServiceSpec::parse(&Value::Null));
    let parts: [&[u8]; 7] = [b"a", b"\0", b"\xff", b"\xc3", b"\xa4", b"\xf4\x8f", "\u{10ffc3}".as_bytes()];
    for _ in 0..500 {
        let secret: Vec<u8> = (0..random(12)).flat_map(|_| parts[random(7) as usize]).copied().collect();
        let files = [BTreeMap::new(), [("pw".to_owned(), secret.clone())].into()];
        let texts = [("config a", r#"{{secret "pw" | len}} {{secret "pw" | printf "%s"}}"#.as_bytes())];
        let expanded = Names(names()).expand_files(&spec, &files, texts.into_iter());
        assert_eq!(expanded, Ok(vec![[format!("{} ", secret.len()).into_bytes(), secret].concat()]));
    }
}

#[test]
fn text_of_a_config_can_name_variables_and_other_files() {
    let mut names = names();
    names[OF_FILES] = json!({ "env": { "HOST": "a" }, "secret": { "pw": "{{.x}}" } });
    assert_eq!(expand(r#"{{env "HOST"}}{{env "none"}}:{{secret "pw"}}"#, &names).as_deref(), Ok("a:{{.x}}"));
    assert!(expand(r#"{{secret "none"}}"#, &names).unwrap_err().contains("the task has no secret \"none\""));
    assert!(expand(r#"{{config "none"}}"#, &names).unwrap_err().contains("is for configs and secrets only"));
}

#[test]
fn invalid_template_is_refused_with_the_reason() {
    for (text, reason) in [
        ("a {{.Node.Hostnam}}", "has no \"Hostnam\"; there are: Hostname"),
        ("{{.Node.Hostname", "}} is missing"),
        ("{{if .Node.Hostname}}x{{.Task.ID}}", "{{if .Node.Hostname}}\" is invalid: its {{end}} is missing"),
        ("{{if 1}}{{else}}{{else}}{{end}}", "{{end}} is missing"),
        ("x{{end}}", "no if, range or with is open"),
        ("{{if false}}{{upper 1}}{{end}}", "upper is not supported; the functions are and, or"),
        (r#"{{define "a"}}{{end}}"#, "define is not supported"),
        ("{{if 1}}{{$x := 1}}{{end}}{{$x}}", "$x is not declared"),
        ("{{break}}", "no range is open"),
        ("{{eq .Task.Slot 2}}", "compares values of two types"),
        ("{{range .Task.Slot}}{{end}}", "needs labels or a number"),
        (&"{{if 1}}".repeat(100), "more than 32"),
        (&format!("{{{{1{}}}}}", "|print".repeat(100)), "more than 32"),
        (&"{{$x := 1}}".repeat(2_000), "up to 1000 variables"),
        ("{{}}", "says nothing"),
        ("{{.Service.Labels}}", "name one of them"),
        ("{{(.Task.Slot}}", "parenthesis"),
        ("{{.Task.Slot)}}", "parenthesis"),
        (r#"{{printf "%d" .Task.Slot}}"#, "%d for numbers"),
        (r#"{{printf "%s"}}"#, "fewer"),
        (r#"{{"a}}"#, "closing"),
    ] {
        let error = expand(text, &names()).unwrap_err();
        assert!(error.contains(reason) && error.starts_with("the template \"{{"), "{error}");
    }
}

#[test]
fn any_text_is_expanded_or_refused_and_what_stands_outside_of_templates_stays() {
    const PARTS: [&str; 30] = [
        "{{if .Task.Slot}}",
        "{{range 2}}",
        "{{with $x := .Node}}",
        "{{else}}",
        "{{end}}",
        "{{end}}",
        "{{break}}",
        "$x",
        "/*",
        "{{.Task.Slot}}",
        "{{",
        "{{",
        "}}",
        "}}",
        " -}}",
        "{{- ",
        ".Task.Slot",
        ".Node",
        ".",
        "(",
        ")",
        "|",
        "\"",
        "`",
        "\\",
        "join",
        "printf",
        "%s",
        " ",
        "ä",
    ];
    let (mut random, mut expanded) = (numbers(1), 0);
    for _ in 0..20_000 {
        let text: String = (0..random(12)).map(|_| PARTS[random(30) as usize]).collect();
        if let Ok(out) = expand(&format!("<{text}>"), &names()) {
            assert!(out.starts_with('<') && out.ends_with('>'), "{text}: {out}");
            assert!(text.contains("{{") || out == format!("<{text}>"), "{text}: {out}");
            expanded += usize::from(text.contains("{{"));
        }
    }
    assert!(expanded > 100, "{expanded}");
}

#[test]
fn only_texts_of_the_container_are_expanded() {
    let member = serde_json::from_value(
        json!({ "id": NodeId::from_bytes([1; 16]), "address": "10.130.0.1:7946", "status": "ready", "since": "",
        "incarnation": 0, "self": false, "generation": 0, "labels": {}, "degraded": [], "hostname": "swarm1",
        "platform": { "os": "linux", "arch": "x86_64" } }),
    );
    let container = json!({
        "Env": ["NODE={{.Node.Hostname}}/{{.Node.Platform.OS}}", "{{.Node.ID}}", "A=b=c"], "hostname": "h{{.Task.Slot}}",
        "Args": ["{{.Task.Slot}}"],
        "Mounts": [{ "Source": "{{.Service.Name}}-{{.Task.Slot}}", "Target": "/data",
            "VolumeOptions": { "Labels": { "l": "{{.Task.ID}}" }, "DriverConfig": { "Options": { "o": "{{.Node.Hostname}}" } } } }],
    });
    let spec = json!({ "Name": "my.web", "TaskTemplate": { "ContainerSpec": container } });
    assert!(is_used(&spec) && check(&spec, &Labels::new()).is_ok());
    let names = Names::new(&ServiceSpec::parse(&spec), "s1", &member.unwrap(), "my.web.2.k94o");
    let expanded = expand_spec(&spec, &names).unwrap();
    let expected = json!({
        "Env": ["NODE=swarm1/linux", "{{.Node.ID}}", "A=b=c"], "hostname": "h2", "Args": ["{{.Task.Slot}}"],
        "Mounts": [{ "Source": "my.web-2", "Target": "/data",
            "VolumeOptions": { "Labels": { "l": "k94o" }, "DriverConfig": { "Options": { "o": "swarm1" } } } }],
    });
    assert_eq!(path(&expanded, "TaskTemplate.ContainerSpec"), &expected);
}

#[test]
fn template_that_can_reach_labels_or_the_node_is_known_as_such() {
    for (text, labels, node) in [
        ("{{.Service.Name}}-{{.Task.Slot}}", false, false),
        ("{{.Node.Hostname}}", false, true),
        ("{{.Service.Labels.tier}}", true, false),
        ("{{with .Service}}{{len .Labels}}{{end}}", true, false),
        ("{{$s := .Service}}{{print $s}}", true, false),
        (r#"{{index . "Service" "Labels" "tier"}}"#, true, true),
        ("{{print $}}", true, true),
    ] {
        assert_eq!((reads_labels(text), reads_node(text)), (labels, node), "{text}");
    }
}
