//! The files in `tests/released`, and what later answers have lost.

use std::fs;
use std::path::{Path, PathBuf};

use serde_json::Value;

/// The folders of all released versions, the oldest first.
pub fn versions() -> Vec<PathBuf> {
    let folder = Path::new(env!("CARGO_MANIFEST_DIR")).with_file_name("released");
    let entries = fs::read_dir(folder).unwrap().map(|entry| entry.unwrap().path());
    let mut versions: Vec<_> = entries.filter(|path| path.is_dir()).collect();
    versions.sort_by_key(|version| numbers(version.file_name().unwrap().to_str().unwrap()));
    assert!(!versions.is_empty());
    versions
}

/// The folder of the last release. Only it has help texts, metrics, an OpenAPI document and lines of streams.
pub fn latest() -> PathBuf {
    versions().pop().unwrap()
}

/// As text, 0.10.0 would come before 0.9.0.
fn numbers(version: &str) -> Vec<u32> {
    version.split('.').map(|number| number.parse().unwrap()).collect()
}

/// Whether the folder is that of an earlier version than `release`, such as "0.3.0".
pub fn is_before(version: &Path, release: &str) -> bool {
    numbers(version.file_name().unwrap().to_str().unwrap()) < numbers(release)
}

/// The folders `group` of the released versions, with their second cluster.
pub fn groups() -> Vec<PathBuf> {
    versions().iter().filter(|version| !is_before(version, "0.4.0")).map(|version| version.join("group")).collect()
}

/// Copies a recorded folder, so that a program can change it.
pub fn copy_folder(from: &Path, to: &Path) {
    fs::create_dir_all(to).unwrap();
    for entry in fs::read_dir(from).unwrap().map(Result::unwrap) {
        let (from, to) = (entry.path(), to.join(entry.file_name()));
        if from.is_dir() { copy_folder(&from, &to) } else { _ = fs::copy(from, to).unwrap() }
    }
}

/// Where the agent of each version has stored the config of 900 KB, below its state directory. The records lack that file.
pub const LARGE_CONFIG: &str = "configs/d6fa31be955383319dfdb3536917579381801b2f2ce5510b04b1a63c9dbf2c5a";

/// The text of [`LARGE_CONFIG`]. It repeats one line, so it is stored once, as `uniq -c` prints it.
pub fn large_config() -> String {
    let stored = include_str!("../../../released/large-config.uniq");
    let (count, line) = stored.trim_start().split_once(' ').unwrap();
    line.repeat(count.parse().unwrap())
}

/// Copies the whole state directory of a version's services agent.
pub fn copy_agent_state(version: &Path, to: &Path) {
    copy_folder(&version.join("agent"), to);
    fs::write(to.join(LARGE_CONFIG), large_config()).unwrap();
}

/// The text of a file.
pub fn read(version: &Path, file: &str) -> String {
    let path = version.join(file);
    fs::read_to_string(&path).unwrap_or_else(|error| panic!("{}: {error}", path.display()))
}

/// The JSON documents of a file, one in each line.
pub fn lines(version: &Path, file: &str) -> Vec<Value> {
    read(version, file).lines().map(|line| serde_json::from_str(line).unwrap()).collect()
}

/// The last answer in `api.ndjson` to a `GET` of this path.
pub fn answer(version: &Path, path: &str) -> Value {
    let line = lines(version, "api.ndjson").into_iter().rfind(|line| line["request"] == format!("GET {path}"));
    line.unwrap_or_else(|| panic!("no answer to {path} is recorded"))["answer"].take()
}

/// What `new` has lost of `old`: fields that are missing or have another value. `new` may have more fields. Fields that
/// are named in `changing` may have any value.
pub fn lost(old: &Value, new: &Value, changing: &[&str]) -> Vec<String> {
    fn compare(old: &Value, new: &Value, changing: &[&str], path: &str, lost: &mut Vec<String>) {
        match (old, new) {
            (Value::Object(old), Value::Object(new)) => {
                for (key, old) in old {
                    let path = format!("{path}.{key}");
                    match new.get(key) {
                        None => lost.push(format!("{path} is missing")),
                        Some(_) if changing.contains(&key.as_str()) => {}
                        Some(new) => compare(old, new, changing, &path, lost),
                    }
                }
            }
            (Value::Array(old), Value::Array(new)) if old.len() == new.len() => {
                for (at, (old, new)) in old.iter().zip(new).enumerate() {
                    compare(old, new, changing, &format!("{path}[{at}]"), lost);
                }
            }
            _ if old == new => {}
            _ => lost.push(format!("{path} is {new}, not {old}")),
        }
    }
    let mut found = Vec::new();
    compare(old, new, changing, "", &mut found);
    found
}

#[test]
fn lost_field_word_or_element_is_found() {
    use serde_json::json;

    let old = json!({ "a": 1, "b": [{ "c": "x" }], "d": null });
    let lost = |new: Value| lost(&old, &new, &["d"]);
    assert_eq!(lost(json!({ "a": 1, "b": [{ "c": "x", "new": 1 }], "d": 5, "e": 2 })), [""; 0]);
    assert_eq!(lost(json!({ "a": 1, "b": [{ "c": "y" }] })), [".b[0].c is \"y\", not \"x\"", ".d is missing"]);
    assert_eq!(lost(json!({ "a": 1, "b": [], "d": 1 })), [".b is [], not [{\"c\":\"x\"}]"]);
}
