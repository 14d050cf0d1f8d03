//! Programs that follow the daemon: their versions, their confirmations, and their failures.

use serde_json::{Value, json};

use crate::harness::{Node, problem};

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
