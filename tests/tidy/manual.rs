//! Rules of the manual: its links lead somewhere, its promises name their tests, and its references are complete.

use std::collections::BTreeSet;
use std::fs;
use std::path::{Path, PathBuf};

use gossipd_core::reserved::{Carrier, NAMES, Name};

use crate::{code_without_tests, name, read, root, rust_files, without_comments};

/// A paragraph, a list item or a row with one of these is a promise.
const PROMISES: [&str; 4] = [" never ", " always ", " no request fails ", " no request to "];
/// They describe the code, past versions, or measurements.
const WITHOUT_PROMISES: [&str; 5] =
    ["ARCHITECTURE.md", "CHANGELOG.md", "CHANGELOG-earlier.md", "contributing/design.md", "docs/benchmarks.md"];

fn pages() -> Vec<PathBuf> {
    let folders = ["docs", "contributing"].map(|folder| fs::read_dir(root().join(folder)).unwrap());
    let docs = folders.into_iter().flatten().map(|entry| entry.unwrap().path());
    let others = ["README.md", "ARCHITECTURE.md", "CONTRIBUTING.md", "SECURITY.md", "deploy/README.md"];
    let others = others.into_iter().chain(["CHANGELOG.md", "CHANGELOG-earlier.md"]).map(|page| root().join(page));
    docs.filter(|path| path.extension().is_some_and(|kind| kind == "md")).chain(others).collect()
}

/// A page without its blocks of code.
fn prose(page: &Path) -> String {
    read(page).split("```").step_by(2).collect()
}

fn anchors(page: &Path) -> BTreeSet<String> {
    let anchor = |heading: &str| {
        let kept = heading.chars().filter(|letter| letter.is_alphanumeric() || " -_".contains(*letter));
        kept.collect::<String>().trim().to_lowercase().replace(' ', "-")
    };
    prose(page).lines().filter(|line| line.starts_with('#')).map(anchor).collect()
}

#[test]
fn links_lead_to_files_and_headings() {
    let mut broken = Vec::new();
    for page in pages() {
        let text = prose(&page);
        for link in
            text.split("](").skip(1).filter_map(|rest| rest.split(')').next()).filter(|link| !link.contains("://"))
        {
            let (file, anchor) = link.split_once('#').unwrap_or((link, ""));
            let target = if file.is_empty() { page.clone() } else { page.parent().unwrap().join(file) };
            if !target.exists() || !anchor.is_empty() && !anchors(&target).contains(anchor) {
                broken.push(format!("{}: {link}", name(&page)));
            }
        }
    }
    assert!(broken.is_empty(), "{broken:#?}");
}

#[test]
fn promise_names_a_test_that_exists() {
    let folders = ["src", "services/src", "services/tests", "sim/src", "sim/tests", "tests"];
    let code: String = folders.into_iter().flat_map(rust_files).map(read).collect();
    let mut faults = Vec::new();
    for page in pages().into_iter().filter(|page| !WITHOUT_PROMISES.contains(&name(page).as_str())) {
        let text = prose(&page).replace("\n- ", "\n\n").replace("\n|", "\n\n");
        for part in text.split("\n\n") {
            let words = format!(" {} ", part.to_lowercase().replace(['\n', '.', ',', ':'], " "));
            if PROMISES.iter().any(|promise| words.contains(promise)) && !part.contains("<!-- test: ") {
                faults.push(format!("{}: no <!-- test: NAME --> in: {part}", name(&page)));
            }
        }
        let named = text.split("<!-- test: ").skip(1).flat_map(|rest| rest.split(" -->").next().unwrap().split(", "));
        let missing = named.filter(|test| !code.contains(&format!("fn {test}(")));
        faults.extend(missing.map(|test| format!("{}: there is no test {test}", name(&page))));
    }
    assert!(faults.is_empty(), "{faults:#?}");
}

#[test]
fn references_have_the_labels_and_registers_of_the_table_and_no_others() {
    let internal = read("contributing/internal-names.md");
    let (internal_labels, internal_registers) = internal.split_once("\n## Registers of ").unwrap();
    let labels = read("docs/labels.md") + internal_labels;
    let registers = read("docs/registers.md") + internal_registers;
    for Name { text, carrier, .. } in NAMES {
        let reference = match carrier {
            Carrier::Label | Carrier::Task => &labels,
            Carrier::Register => &registers,
        };
        assert!(reference.contains(&format!("`{text}")), "the manual lacks {text}");
    }
    let rows = labels.lines().chain(registers.lines()).filter_map(|row| row.strip_prefix("| `")?.split(" | ").next());
    let names = rows.flat_map(|cell| cell.split('`').step_by(2));
    for name in names.filter(|name| !name.is_empty()) {
        let is_meant = |own: &Name| name == own.text || own.text.ends_with(['/', '.']) && name.starts_with(own.text);
        assert!(NAMES.iter().any(is_meant), "the code lacks {name}");
    }
}

#[test]
fn names_of_gossipd_are_spelled_in_the_table_only() {
    // The word of a role, and names of files.
    let others = ["Worker = \"worker\"", "\"gossipd.toml", "\"gossipd.sock", "\"gossipd.log"];
    for file in ["src", "services/src"].into_iter().flat_map(rust_files) {
        let path = name(&file);
        if ["/reserved/", "test", "/simulation", "/released/", "fake.rs"].iter().any(|word| path.contains(word)) {
            continue;
        }
        for line in without_comments(&code_without_tests(&file)).lines() {
            let has = |words: &[&str]| words.iter().any(|word| line.contains(word));
            let has_name = has(&["\"gossipd.", "\"worker\"", "\"secrets/", "\"configs/", "\"services/"]);
            assert!(!has_name || has(&others), "{path} has to use gossipd_core::reserved: {line}");
        }
    }
}

#[test]
fn notes_on_earlier_versions_are_on_the_page_about_upgrading() {
    let others = [&WITHOUT_PROMISES[..], &["docs/upgrading.md"]].concat();
    let minor: u32 = env!("CARGO_PKG_VERSION_MINOR").parse().unwrap();
    for page in pages().into_iter().filter(|page| !others.contains(&name(page).as_str())) {
        let text = prose(&page);
        let found = (1..minor).map(|minor| format!(" 0.{minor}.0")).find(|version| text.contains(version));
        assert_eq!(found, None, "{}", name(&page));
    }
}

/// Without comments, and without marks such as the bars of a table.
fn words(text: &str) -> usize {
    let visible = text.split("<!--").map(|part| part.split_once("-->").map_or(part, |(_, rest)| rest));
    visible.flat_map(str::split_whitespace).filter(|word| word.contains(char::is_alphanumeric)).count()
}

#[test]
fn no_table_cell_has_over_40_words() {
    for page in pages() {
        let text = prose(&page);
        let cells = text.lines().filter(|line| line.starts_with('|')).flat_map(|row| row.split(" | "));
        let long: Vec<_> = cells.filter(|cell| words(cell) > 40).collect();
        assert!(long.is_empty(), "{}: explain these below their table: {long:#?}", name(&page));
    }
}

#[test]
fn readme_has_under_900_words_outside_its_blocks_of_code() {
    let readme = words(&prose(Path::new("README.md")));
    assert!(readme < 900, "the README has {readme} words");
}
