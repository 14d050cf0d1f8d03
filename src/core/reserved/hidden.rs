//! What users without write access do not see: the parts of specs in which stack files keep passwords, and the hashes from which they could
//! be guessed. The daemon hides them in registers and labels, and the services agent on its read-only socket.
//!
//! A *document* is a spec in registers: a head such as `services/web`, and pieces such as `services/web/WRITER/a/0`. The head names the place
//! of its text and of the previous text, each with an FNV-1a sum. For a reader, the first piece has the whole text without the hidden values,
//! and the head has the sum of that text. So a reader assembles a document as the agents do.

use std::collections::BTreeMap;

use serde_json::{Map, Value};

use super::{CONFIGS, HASHES_LABEL, SERVICES, TASK_LABEL, fnv1a};

/// What stands in the place of a value.
pub const HIDDEN: &str = "(hidden)";

/// The values of a volume's option `type` that stay visible. They decide where its tasks run.
const FILE_SYSTEMS: [&str; 5] = ["none", "tmpfs", "nfs", "nfs4", "cifs"];
/// What the number of a task's spec follows in its record.
const RUNS: &str = "\"runs\":";

/// Whether the rest of a register's name, after that of a document, is that of a piece. Other registers there are those of users.
pub fn is_piece(rest: &str) -> bool {
    let ["", writer, "a" | "b" | "c", number] = rest.split('/').collect::<Vec<_>>()[..] else { return false };
    writer.len() == 8 && number.parse::<usize>().is_ok()
}

/// Whether the option `o` of a volume binds a path of the host.
pub fn is_bind(options: &str) -> bool {
    options.split(',').any(|option| matches!(option, "bind" | "rbind"))
}

/// Hides the values in all specs of services, tasks and configs within some JSON. Returns the texts that it has hidden.
///
/// Names of fields count in any case, as earlier versions have stored specs as they came.
pub fn hide_values(json: &mut Value) -> Vec<String> {
    let mut hidden = Vec::new();
    hide_below(json, &mut hidden);
    hidden
}

fn hide_below(json: &mut Value, hidden: &mut Vec<String>) {
    let fields = match json {
        Value::Array(values) => return values.iter_mut().for_each(|value| hide_below(value, hidden)),
        Value::Object(fields) => fields,
        _ => return,
    };
    for (name, value) in fields.iter_mut().filter(|(_, value)| !value.is_null()) {
        match name.to_ascii_lowercase().as_str() {
            "labels" => {}
            "env" => hide_variables(value, hidden),
            "command" | "args" => hide_words(value, 0, hidden),
            "test" => {
                let has_kind = matches!(value.get(0).and_then(Value::as_str), Some("NONE" | "CMD" | "CMD-SHELL"));
                hide_words(value, has_kind.into(), hidden);
            }
            "driverconfig" | "logdriver" => hide_driver(value, hidden),
            "data" => *value = "".into(),
            _ => hide_below(value, hidden),
        }
    }
}

/// The names stay.
fn hide_variables(variables: &mut Value, hidden: &mut Vec<String>) {
    let shown = |variable: &Value| {
        let text = variable.as_str()?;
        let Some((name, _)) = text.split_once('=') else { return Some(text.to_owned()) };
        hidden.push(text.to_owned());
        Some(format!("{name}={HIDDEN}"))
    };
    *variables = variables.as_array().into_iter().flatten().filter_map(shown).collect();
}

/// Replaces all words after the first `kept` ones with one word.
fn hide_words(words: &mut Value, kept: usize, hidden: &mut Vec<String>) {
    let mut shown = words.as_array().cloned().unwrap_or_default();
    if shown.len() > kept {
        hidden.extend(shown.drain(kept..).filter_map(|word| word.as_str().map(str::to_owned)));
        shown.push(HIDDEN.into());
    }
    *words = shown.into();
}

fn hide_driver(driver: &mut Value, hidden: &mut Vec<String>) {
    let fields = driver.as_object_mut().into_iter().flatten();
    for (_, options) in fields.filter(|(name, _)| name.eq_ignore_ascii_case("options")) {
        *options = options.as_object().map_or(Value::Null, |options| public_options(options, hidden).into());
    }
}

/// The path that a volume binds stays visible, as that of a bind mount does.
fn public_options(options: &Map<String, Value>, hidden: &mut Vec<String>) -> Map<String, Value> {
    let binds = options.get("o").and_then(Value::as_str).is_some_and(is_bind);
    let mut shown = Map::new();
    for (key, value) in options {
        let text = value.as_str().unwrap_or(HIDDEN);
        let public = match key.as_str() {
            _ if text.is_empty() => text,
            "type" if FILE_SYSTEMS.contains(&text) => text,
            "device" if binds => text,
            "o" if binds => "bind",
            _ => HIDDEN,
        };
        if public != text {
            hidden.push(text.to_owned());
        }
        shown.insert(key.clone(), public.into());
    }
    shown
}

/// What the names of all registers of a register's document begin with. None: the register hides nothing.
pub fn document_of(register: &str) -> Option<&str> {
    let prefix = [SERVICES, CONFIGS].into_iter().find(|prefix| register.starts_with(prefix))?;
    let name = register.get(prefix.len()..)?.split('/').next()?;
    register.get(..prefix.len() + name.len())
}

/// The values that readers get instead of those of these registers, by name. Other registers stay as they are.
///
/// A piece is empty, and a head has the sum 0, unless the whole text is among these registers.
pub fn public_registers<'a>(registers: impl Iterator<Item = (&'a str, &'a str)>) -> BTreeMap<String, String> {
    let registers: BTreeMap<_, _> = registers.filter(|(name, _)| document_of(name).is_some()).collect();
    let mut public = BTreeMap::new();
    // A head comes before its pieces.
    for (name, value) in &registers {
        let rest = document_of(name).and_then(|document| name.strip_prefix(document)).unwrap_or_default();
        if is_piece(rest) {
            public.entry((*name).to_owned()).or_default();
        } else if rest.is_empty() {
            public.extend(public_document(name, value, &registers).into_iter().flatten());
        }
    }
    public
}

/// The head, and the first piece of each whole text. None: the register is no head.
fn public_document(name: &str, value: &str, registers: &BTreeMap<&str, &str>) -> Option<Vec<(String, String)>> {
    let mut head: Value = serde_json::from_str(value).ok()?;
    head.get("text")?.get("at")?;
    let (kind, _) = name.split_once('/')?;

    let mut public = Vec::new();
    for key in ["text", "previous"] {
        let Some(location) = head.get_mut(key).and_then(Value::as_object_mut) else { continue };
        let place = format!("{kind}/{}", location.get("at").and_then(Value::as_str).unwrap_or_default());
        let text = public_text(&place, location, registers);
        location.insert("sum".to_owned(), text.as_ref().map_or(0, |text| fnv1a(text.bytes())).into());
        public.extend(text.map(|text| (format!("{place}/0"), text)));
    }
    public.push((name.to_owned(), head.to_string()));
    Some(public)
}

fn public_text(place: &str, location: &Map<String, Value>, registers: &BTreeMap<&str, &str>) -> Option<String> {
    let piece = |number| registers.get(format!("{place}/{number}").as_str()).copied();
    let text: String = (0..location.get("pieces")?.as_u64()?).map(piece).collect::<Option<_>>()?;
    if location.get("sum")?.as_u64()? != fnv1a(text.bytes()) {
        return None;
    }
    let mut spec: Value = serde_json::from_str(&text).ok()?;
    hide_values(&mut spec);
    Some(spec.to_string())
}

/// Whether the labels of an endpoint have something to hide.
pub fn has_hashes(labels: &BTreeMap<String, String>) -> bool {
    labels.contains_key(TASK_LABEL) || labels.contains_key(HASHES_LABEL)
}

/// Hides the hashes of specs and of configs in the labels of an endpoint. `disguise` is a hash with a secret key: readers still see which
/// tasks run the same spec.
pub fn hide_hashes(labels: &mut BTreeMap<String, String>, disguise: impl Fn(&str) -> u64) {
    if let Some(hashes) = labels.get_mut(HASHES_LABEL) {
        HIDDEN.clone_into(hashes);
    }
    if let Some(record) = labels.get_mut(TASK_LABEL) {
        let mut parts = record.split(RUNS);
        let mut public = parts.next().unwrap_or_default().to_owned();
        for part in parts {
            let rest = part.trim_start_matches(|letter: char| letter.is_ascii_digit());
            let digits = part.strip_suffix(rest).filter(|digits| !digits.is_empty());
            let number = digits.map(|digits| disguise(digits).to_string()).unwrap_or_default();
            public.extend([RUNS, number.as_str(), rest]);
        }
        *record = public;
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    type Registers = BTreeMap<String, String>;

    fn spec(password: &str) -> Value {
        let mount =
            |options: Value| json!({ "Type": "volume", "VolumeOptions": { "DriverConfig": { "Options": options } } });
        json!({ "Name": "db", "Labels": { "env": "production" }, "TaskTemplate": {
            "ContainerSpec": {
                "env": [format!("PASSWORD={password}"), "PLAIN"], "Command": [password], "Args": ["-p", password],
                "Healthcheck": { "Test": ["CMD-SHELL", password] },
                "Mounts": [
                    mount(json!({ "type": "cifs", "device": password, "o": format!("password={password}") })),
                    mount(json!({ "type": "none", "device": "/srv", "o": format!("rbind,key={password}") })),
                ],
            },
            "LogDriver": { "Name": "splunk", "Options": { "splunk-token": password } },
        } })
    }

    /// A head and its pieces of 40 bytes, after an update.
    fn registers(present: &str, previous: &str) -> BTreeMap<String, String> {
        let mut all = BTreeMap::new();
        let [text, previous] = [("a", present), ("b", previous)].map(|(place, password)| {
            let text = spec(password).to_string();
            let pieces: Vec<_> = text.as_bytes().chunks(40).map(String::from_utf8_lossy).collect();
            for (number, piece) in pieces.iter().enumerate() {
                all.insert(format!("services/db/12345678/{place}/{number}"), piece.to_string());
            }
            json!({ "at": format!("db/12345678/{place}"), "pieces": pieces.len(), "sum": fnv1a(text.bytes()) })
        });
        all.insert("services/db".to_owned(), json!({ "id": "s1", "text": text, "previous": previous }).to_string());
        all.insert("services/db/12345678/c/3".to_owned(), format!("left: {present}"));
        all
    }

    fn public(registers: &BTreeMap<String, String>) -> BTreeMap<String, String> {
        let mut all = registers.clone();
        all.extend(public_registers(registers.iter().map(|(name, value)| (name.as_str(), value.as_str()))));
        all
    }

    #[test]
    fn reader_gets_a_whole_document_that_does_not_depend_on_its_passwords() {
        let shown = public(&registers("horse-71", "staple-9"));
        assert_eq!(shown, public(&registers("other-12", "third-34")));

        let head: Value = serde_json::from_str(&shown["services/db"]).unwrap();
        let text = &shown["services/db/12345678/a/0"];
        assert_eq!(head["text"]["sum"], fnv1a(text.bytes()));
        for kept in
            ["production", "PASSWORD=(hidden)", "PLAIN", "CMD-SHELL", "cifs", "/srv", "\"bind\"", "splunk-token"]
        {
            assert!(text.contains(kept), "{kept}: {text}");
        }
    }

    #[test]
    fn any_part_of_a_document_and_any_damage_reveal_nothing() {
        let [one, other] = [registers("horse-71", "staple-9"), registers("other-12", "third-34")];
        for name in one.keys() {
            let change = |all: &Registers, change: &dyn Fn(&mut Registers)| {
                let mut all = all.clone();
                change(&mut all);
                public(&all)
            };
            let changes: [&dyn Fn(&mut Registers); 3] =
                [&|all| all.retain(|own, _| own == name), &|all| all.retain(|own, _| own != name), &|all| {
                    _ = all.insert(name.clone(), "\"}]".to_owned())
                }];
            for damage in changes {
                assert_eq!(change(&one, damage), change(&other, damage), "{name}");
            }
        }
    }

    #[test]
    fn registers_of_users_stay_as_they_are() {
        let own = [("services/note", r#"{"env":["A=b"],"sum":7}"#), ("services/db/owner", "ann"), ("release", "v8")];
        assert_eq!(public_registers(own.into_iter()), BTreeMap::new());
    }

    #[test]
    fn only_the_number_of_the_spec_changes_in_a_record() {
        let record = |runs| format!(r#"{{"networks":{{"runs":["a"]}},"runs":{runs},"error":"\"runs\":5"}}"#);
        let mut labels =
            BTreeMap::from([(TASK_LABEL.to_owned(), record(1234)), (HASHES_LABEL.to_owned(), "ab".to_owned())]);
        hide_hashes(&mut labels, |digits| digits.len() as u64);
        assert_eq!([labels[TASK_LABEL].as_str(), labels[HASHES_LABEL].as_str()], [record(4).as_str(), HIDDEN]);
    }
}
