//! Compares the API's description with that of the last release.
//!
//! A request that was accepted is accepted: no route, method, parameter, field or word is gone, and none is newly
//! required. An answer has the fields that it had, of the same type. Clients ignore fields that they do not know, and read
//! unknown words as `other`, except those of [`CLOSED`].

use std::collections::BTreeSet;

use serde_json::{Value, json};

use super::recorded::{latest, read};
use crate::harness::Node;

/// Enums of answers that released clients know in full: one more word, and they cannot read the answer.
const CLOSED: [&str; 9] = [
    "Status",
    "Availability",
    "Role",
    "ManagerStatus",
    "EndpointState",
    "Protocol",
    "PublishMode",
    "ClusterState",
    "CaPhase",
];
/// Texts of answers that a later version may extend.
const OPEN_TEXTS: [&str; 2] = ["SpecField", "ProblemType"];

/// Who writes a value.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Writer {
    /// It is part of a request. The present daemon reads what the old client writes.
    Client,
    /// It is part of an answer. The old client reads what the present daemon writes.
    Daemon,
}

/// One of the forms that a value can have. A form of an `allOf` has several parts.
struct Form<'a> {
    /// Of the schema that it belongs to; empty: the schema has no name.
    name: String,
    parts: Vec<&'a Value>,
}

fn list(value: &Value) -> &[Value] {
    value.as_array().map_or(&[], Vec::as_slice)
}

/// The forms of a schema.
fn forms<'a>(document: &'a Value, schema: &'a Value) -> Vec<Form<'a>> {
    if let Some(name) = schema["$ref"].as_str().and_then(|path| path.rsplit('/').next()) {
        let forms = forms(document, &document["components"]["schemas"][name]);
        return forms.into_iter().map(|form| Form { name: name.to_owned(), ..form }).collect();
    }
    if !schema["oneOf"].is_null() {
        return list(&schema["oneOf"]).iter().flat_map(|variant| forms(document, variant)).collect();
    }
    if !schema["allOf"].is_null() {
        let mut all = vec![Vec::new()];
        for part in list(&schema["allOf"]) {
            let more = forms(document, part);
            all = all
                .iter()
                .flat_map(|base| more.iter().map(move |form| [base.as_slice(), &form.parts].concat()))
                .collect();
        }
        return all.into_iter().map(|parts| Form { name: String::new(), parts }).collect();
    }
    vec![Form { name: String::new(), parts: vec![schema] }]
}

impl<'a> Form<'a> {
    /// `string`, `null`, …
    fn types(&self) -> BTreeSet<&'a str> {
        let of_part = |part: &&'a Value| {
            let one = part["type"].as_str();
            one.into_iter().chain(list(&part["type"]).iter().filter_map(Value::as_str))
        };
        self.parts.iter().flat_map(of_part).collect()
    }

    fn fields(&self) -> impl Iterator<Item = (&'a String, &'a Value)> {
        self.parts.iter().filter_map(|part| part["properties"].as_object()).flatten()
    }

    /// The fields that have to be there.
    fn required(&self) -> BTreeSet<&'a str> {
        self.parts.iter().flat_map(|part| list(&part["required"])).filter_map(Value::as_str).collect()
    }

    /// The words of an enum.
    fn words(&self) -> BTreeSet<&'a str> {
        self.parts.iter().flat_map(|part| list(&part["enum"])).filter_map(Value::as_str).collect()
    }

    fn get(&self, key: &str) -> Option<&'a Value> {
        self.parts.iter().map(|part| &part[key]).find(|value| !value.is_null())
    }

    /// The words that tell the forms apart: `{"type": "item", "topic": "members", …}`.
    fn tag(&self) -> Vec<&'a str> {
        let tags = self.fields().filter(|(key, _)| ["type", "topic"].contains(&key.as_str()));
        tags.filter_map(|(_, field)| list(&field["enum"]).first()?.as_str()).collect()
    }

    /// Whether a reader takes the other form for this one.
    fn fits(&self, other: &Form<'_>) -> bool {
        self.tag() == other.tag() && !self.types().is_disjoint(&other.types())
    }
}

struct Comparison<'a> {
    old: &'a Value,
    new: &'a Value,
    lost: Vec<String>,
    /// Compared forms of schemas with a name.
    seen: BTreeSet<(Writer, String, String)>,
}

impl Comparison<'_> {
    fn lose(&mut self, what: impl Into<String>) {
        self.lost.push(what.into());
    }

    fn schema(&mut self, writer: Writer, path: &str, old: &Value, new: &Value) {
        let (old_document, new_document) = (self.old, self.new);
        let (old, new) = (forms(old_document, old), forms(new_document, new));
        for one in &old {
            let name = [&[one.name.as_str()], one.tag().as_slice()].concat().join(" ");
            let path = if one.name.is_empty() { path.to_owned() } else { name };
            match new.iter().find(|other| one.fits(other)) {
                Some(other) if one.name.is_empty() || self.seen.insert((writer, path.clone(), other.name.clone())) => {
                    self.form(writer, &path, one, other);
                }
                Some(_) => {}
                None => self.lose(format!("{path}: {:?} is gone", one.types())),
            }
        }
        // Clients ignore unknown variants, but not an unknown type.
        let is_unknown = |other: &&Form<'_>| other.tag().is_empty() && !old.iter().any(|form| form.fits(other));
        for other in new.iter().filter(is_unknown).filter(|_| writer == Writer::Daemon) {
            self.lose(format!("{path}: may be {:?} now", other.types()));
        }
    }

    fn form(&mut self, writer: Writer, path: &str, old: &Form<'_>, new: &Form<'_>) {
        let is_request = writer == Writer::Client;
        let in_order = |old, new| if is_request { (old, new) } else { (new, old) };
        let (written, read) = in_order(old.types(), new.types());
        written.difference(&read).for_each(|kind| self.lose(format!("{path}: {kind} is not expected there")));

        for (key, old) in old.fields() {
            let path = format!("{path}.{key}");
            match new.fields().find(|(name, _)| *name == key) {
                Some((_, new)) => self.schema(writer, &path, old, new),
                None => self.lose(format!("{path} is gone")),
            }
        }
        let (written, read) = in_order(old.required(), new.required());
        let word = if is_request { "is required now" } else { "may be missing now" };
        for key in read.difference(&written) {
            self.lose(format!("{path}.{key} {word}"));
        }

        let (written, read) = in_order(old.words(), new.words());
        let is_closed = |words: &BTreeSet<&str>| {
            CLOSED.iter().any(|name| forms(self.old, &self.old["components"]["schemas"][name])[0].words() == *words)
        };
        if !read.is_empty() && (is_request || is_closed(&read)) {
            written.difference(&read).for_each(|word| self.lose(format!("{path}: {word} is not understood")));
        }

        for key in ["items", "additionalProperties"] {
            match (old.get(key), new.get(key)) {
                (Some(old), Some(new)) if old.is_object() && new.is_object() => {
                    self.schema(writer, &format!("{path}[]"), old, new);
                }
                (old, new) if old == new => {}
                _ => self.lose(format!("{path}: {key} has changed")),
            }
        }
        // Limits of requests may grow. Of answers, clients know the format.
        for (key, sign) in [("minimum", 1.0), ("minItems", 1.0), ("maximum", -1.0), ("maxItems", -1.0)] {
            let limit =
                |form: &Form<'_>| form.get(key).and_then(Value::as_f64).map_or(f64::NEG_INFINITY, |limit| sign * limit);
            if is_request && limit(new) > limit(old) {
                self.lose(format!("{path}: {key} is narrower"));
            }
        }
        for key in ["pattern", "format"] {
            let (old, new) = (old.get(key), new.get(key));
            let may_change = if is_request { new.is_none() } else { OPEN_TEXTS.contains(&path) };
            if old != new && !may_change {
                self.lose(format!("{path}: {key} was {old:?}, is {new:?}"));
            }
        }
    }

    fn content(&mut self, writer: Writer, path: &str, old: &Value, new: &Value) {
        for (kind, old) in old["content"].as_object().into_iter().flatten() {
            match new["content"].get(kind) {
                Some(new) => self.schema(writer, path, &old["schema"], &new["schema"]),
                None => self.lose(format!("{path}: {kind} is gone")),
            }
        }
    }

    fn operation(&mut self, path: &str, old: &Value, new: &Value) {
        let same = |left: &Value, right: &Value| left["name"] == right["name"] && left["in"] == right["in"];
        let (old_parameters, new_parameters) = (list(&old["parameters"]), list(&new["parameters"]));
        for one in old_parameters {
            let path = format!("{path} {}", one["name"]);
            match new_parameters.iter().find(|other| same(one, other)) {
                Some(other) => self.schema(Writer::Client, &path, &one["schema"], &other["schema"]),
                None => self.lose(format!("{path} is gone")),
            }
        }
        for other in new_parameters.iter().filter(|other| other["required"] == true) {
            if !old_parameters.iter().any(|parameter| same(parameter, other) && parameter["required"] == true) {
                self.lose(format!("{path} {} is required now", other["name"]));
            }
        }
        let is_required = |operation: &Value| operation["requestBody"]["required"] == true;
        if is_required(new) && !is_required(old) {
            self.lose(format!("{path}: the body is required now"));
        }
        self.content(Writer::Client, &format!("{path} body"), &old["requestBody"], &new["requestBody"]);
        for (status, old) in old["responses"].as_object().into_iter().flatten() {
            match new["responses"].get(status) {
                // All problems have one type.
                Some(new) if status.starts_with('2') => {
                    self.content(Writer::Daemon, &format!("{path} {status}"), old, new)
                }
                None if status.starts_with('2') => self.lose(format!("{path}: {status} is gone")),
                _ => {}
            }
        }
    }
}

/// What the API has lost.
fn lost(old: &Value, new: &Value) -> Vec<String> {
    let mut comparison = Comparison { old, new, lost: Vec::new(), seen: BTreeSet::new() };
    for (path, operations) in old["paths"].as_object().unwrap() {
        for (method, old) in operations.as_object().unwrap() {
            match new["paths"][path].get(method) {
                Some(new) => comparison.operation(&format!("{method} {path}"), old, new),
                None => comparison.lose(format!("{method} {path} is gone")),
            }
        }
    }
    let problem = json!({ "$ref": "#/components/schemas/Problem" });
    comparison.schema(Writer::Daemon, "Problem", &problem, &problem);
    comparison.lost
}

fn released() -> Value {
    serde_json::from_str(&read(&latest(), "openapi.json")).unwrap()
}

#[test]
fn released_requests_are_accepted_and_answers_have_their_fields() {
    let present = Node::started("a").get("/openapi.json").json();
    assert_eq!(lost(&released(), &present), [""; 0]);
}

#[test]
fn only_words_that_never_grow_are_listed_as_an_enum() {
    let present = Node::started("a").get("/openapi.json").json();
    let schemas = present["components"]["schemas"].as_object().unwrap();
    let listed = schemas.iter().filter(|(_, schema)| schema["enum"].is_array()).map(|(name, _)| name.as_str());
    // Only requests have these two.
    assert_eq!(listed.collect::<BTreeSet<_>>(), CLOSED.into_iter().chain(["MaintenanceAction", "Topic"]).collect());
    assert!(list(&schemas["FindingCode"]["examples"]).contains(&json!("isolated")));
}

#[test]
fn each_change_that_breaks_a_released_client_is_found() {
    let old = released();
    for name in CLOSED {
        assert!(old["components"]["schemas"][name]["enum"].is_array(), "{name}");
    }
    let with = |pointer: &str, value: Value| {
        let mut new = old.clone();
        *new.pointer_mut(pointer).unwrap_or_else(|| panic!("{pointer}")) = value;
        lost(&old, &new)
    };
    let without = |pointer: &str, key: &str| {
        let mut new = old.clone();
        assert!(new.pointer_mut(pointer).unwrap().as_object_mut().unwrap().remove(key).is_some(), "{pointer} {key}");
        lost(&old, &new)
    };
    assert_eq!(lost(&old, &old), [""; 0]);
    let (schemas, members) = ("/components/schemas", "/paths/~1v1~1members/get");
    assert_eq!(without("/paths", "/v1/ca"), ["get /v1/ca is gone"]);
    assert_eq!(with(&format!("{members}/parameters/0/name"), json!("state")), ["get /v1/members \"status\" is gone"]);
    assert_eq!(
        with(&format!("{members}/parameters/0/required"), json!(true)),
        ["get /v1/members \"status\" is required now"]
    );
    assert_eq!(without(&format!("{schemas}/Member/properties"), "labels"), ["Member.labels is gone"]);
    assert_eq!(
        without(&format!("{schemas}/InitRequest/properties"), "cert_expiry"),
        ["InitRequest.cert_expiry is gone"]
    );
    assert_eq!(
        with(&format!("{schemas}/JoinRequest/required"), json!(["remotes", "node"])),
        ["JoinRequest.node is required now"]
    );
    assert_eq!(
        with(&format!("{schemas}/Members/required"), json!(["revision", "members"])),
        ["Members.isolated_ms may be missing now"]
    );
    let words = json!(["ready", "suspect", "down", "left", "paused"]);
    assert_eq!(with(&format!("{schemas}/Status/enum"), words), ["Status: paused is not understood"]);
    assert_eq!(
        with(&format!("{schemas}/Availability/enum"), json!(["active", "drain"])),
        ["Availability: pause is not understood"]
    );
    assert_eq!(with(&format!("{schemas}/Member/properties/generation/format"), json!("uint32")).len(), 1);
    assert_eq!(with(&format!("{schemas}/Member/properties/hostname"), json!({ "type": "integer" })).len(), 3);
    assert_eq!(
        with(&format!("{schemas}/Progress/properties/revision/type"), json!(["integer", "null"])),
        ["Line heartbeat.revision: null is not expected there"]
    );
    assert_eq!(with(&format!("{schemas}/JoinTokenText/pattern"), json!("^GDTKN-2-")).len(), 2);
    let lines = &old["components"]["schemas"]["Line"]["oneOf"].as_array().unwrap()[1..];
    assert_eq!(with(&format!("{schemas}/Line/oneOf"), json!(lines)), ["Line hello: {\"object\"} is gone"]);

    // What a later version may add.
    for (pointer, key, value) in [
        ("/paths", "/v1/new", json!({ "get": {} })),
        ("/components/schemas/Member/properties", "new", json!({ "type": "string" })),
        ("/components/schemas/InitRequest/properties", "new", json!({ "type": "string" })),
    ] {
        let mut new = old.clone();
        new.pointer_mut(pointer).unwrap()[key] = value;
        assert_eq!(lost(&old, &new), [""; 0], "{pointer}");
    }
}
