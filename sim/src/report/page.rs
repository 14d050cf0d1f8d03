//! The HTML report: a list of all runs, then a section for each.
//!
//! All tags are closed, so the page is also well-formed XML.

use super::charts::{self, Timeline};
use super::style::STYLE;
use super::units::{self, escape};
use super::{Pair, figures, history, matrix, outage, services, spreads};
use crate::results::compare::ratio;
use crate::results::outcome::{CHANGES_MAX, CheckResult, Expectation, Outcome, Protocol, Verdict};

/// Status matrices shown of one run.
const MATRICES_MAX: usize = 6;

/// A page about `outcomes`. Each is compared with its counterpart in `baseline`: the same scenario, and the same seed
/// if there is one.
pub fn html(title: &str, outcomes: &[Outcome], baseline: &[Outcome]) -> String {
    let pairs: Vec<_> =
        outcomes.iter().map(|ours| Pair { ours, before: figures::counterpart(ours, baseline) }).collect();
    let title = escape(title);
    let mut out = format!(
        "<!DOCTYPE html>\n<html lang=\"en\">\n<head>\n<meta charset=\"utf-8\"/>\n\
         <meta name=\"viewport\" content=\"width=device-width, initial-scale=1\"/>\n\
         <meta name=\"color-scheme\" content=\"light dark\"/>\n<title>{title}</title>\n\
         <style>{STYLE}</style>\n</head>\n<body>\n{PATTERNS}\n<main>\n<header id=\"top\">\n<h1>{title}</h1>\n"
    );
    out.push_str(&summary(outcomes, &pairs));
    out.push_str("</header>\n");
    if pairs.len() != 1 {
        out.push_str(&index(&pairs));
    }
    for (n, pair) in pairs.iter().enumerate() {
        out.push_str(&section(n, pair));
    }
    out.push_str("</main>\n</body>\n</html>\n");
    out
}

/// Fill patterns that the style sheet refers to.
const PATTERNS: &str = r#"<svg class="patterns" width="0" height="0" aria-hidden="true"><defs><pattern id="p-suspect" width="4" height="4" patternUnits="userSpaceOnUse" patternTransform="rotate(45)"><rect class="p-suspect-back" width="4" height="4"/><rect class="p-suspect-line" width="1.4" height="4"/></pattern><pattern id="p-off" width="5" height="5" patternUnits="userSpaceOnUse" patternTransform="rotate(-45)"><rect class="p-off-back" width="5" height="5"/><rect class="p-off-line" width="1" height="5"/></pattern></defs></svg>"#;

// ---- building blocks -----------------------------------------------------------------------------------------------

/// A table. The columns in `right` are aligned to the right. Cells are HTML.
fn table(head: &[&str], rows: &[Vec<String>], right: &[usize]) -> String {
    let class = |column: usize| if right.contains(&column) { " class=\"num\"" } else { "" };
    let cells = |tag: &str, cells: &mut dyn Iterator<Item = String>| -> String {
        cells.enumerate().map(|(n, cell)| format!("<{tag}{}>{cell}</{tag}>", class(n))).collect()
    };
    let head = cells("th", &mut head.iter().map(|cell| escape(cell)));
    let body: String = rows.iter().map(|row| format!("<tr>{}</tr>\n", cells("td", &mut row.iter().cloned()))).collect();
    format!("<div class=\"scroll\"><table>\n<thead><tr>{head}</tr></thead>\n<tbody>\n{body}</tbody>\n</table></div>\n")
}

fn escaped(rows: Vec<Vec<String>>) -> Vec<Vec<String>> {
    rows.into_iter().map(|row| row.iter().map(|cell| escape(cell)).collect()).collect()
}

fn badge(outcome: &Outcome) -> String {
    let (mark, word) = figures::verdict(outcome);
    let class = if outcome.verdict == Verdict::Passed && mark != figures::WARNING { "pass" } else { "fail" };
    format!("<span class=\"badge {class}\">{mark} {word}</span>")
}

fn mark(holds: bool) -> &'static str {
    if holds { "<span class=\"pass\">✓ holds</span>" } else { "<span class=\"fail\">✗ violated</span>" }
}

/// A legend of coloured areas: width, class and meaning of each.
fn areas(areas: &[(u8, &str, &str)]) -> String {
    let key = |(width, class, word): &(u8, &str, &str)| {
        let area = format!("<rect class=\"{class}\" width=\"{width}\" height=\"8\"/>");
        format!("<span><svg class=\"key\" viewBox=\"0 0 {width} 8\">{area}</svg>{word}</span>")
    };
    areas.iter().map(key).collect()
}

/// The lines of all series.
fn series(pair: &Pair<'_>) -> String {
    let key = |(n, name, _): (usize, &str, &Outcome)| {
        let line = format!("<svg class=\"key\" viewBox=\"0 0 28 8\"><path class=\"line s{n}\" d=\"M1 4L27 4\"/></svg>");
        format!("<span>{line}{}</span>", escape(name))
    };
    pair.each().map(key).collect()
}

fn legend(keys: &str) -> String {
    format!("<p class=\"legend\">{keys}</p>")
}

fn figure(title: &str, legend: &str, drawing: &str, note: &str) -> String {
    let note = if note.is_empty() { String::new() } else { format!("<p class=\"note\">{note}</p>") };
    format!(
        "<figure>\n<figcaption><h3>{}</h3>{legend}</figcaption>\n<div class=\"drawing\">{drawing}</div>{note}\n</figure>\n",
        escape(title)
    )
}

// ---- the top -------------------------------------------------------------------------------------------------------

fn summary(outcomes: &[Outcome], pairs: &[Pair<'_>]) -> String {
    if matches!(outcomes, [one] if !one.regions.is_empty()) {
        return String::new();
    }
    let passed = figures::passed(outcomes);
    let all = outcomes.len();
    let word = if passed == all { "pass" } else { "fail" };
    let before: Vec<_> = pairs.iter().filter_map(|pair| pair.before).collect();
    let beside = if before.is_empty() {
        String::new()
    } else {
        format!(" Of the runs to compare with, {} of {} passed.", figures::passed(before.iter().copied()), before.len())
    };
    let runs = if all == 1 { "run" } else { "runs" };
    format!(
        "<p class=\"lead\"><span class=\"{word}\">{passed} of {all} {runs} passed.</span>{beside} All times are virtual. \
         A seed and a commit reproduce a run, which its hash proves.</p>\n"
    )
}

fn index(pairs: &[Pair<'_>]) -> String {
    let has_before = pairs.iter().any(|pair| pair.before.is_some());
    let row = |(n, pair): (usize, &Pair<'_>)| {
        let Outcome { scenario, seed, nodes, span_us, .. } = pair.ours;
        let ((kept, bounds), (_, failed)) = (figures::kept(pair.ours), figures::checked(pair.ours));
        let mut row = vec![
            badge(pair.ours),
            format!("<a href=\"#run-{n}\">{}</a>", escape(scenario)),
            units::thousands(*nodes as u64),
            seed.to_string(),
            units::round_span(*span_us),
            format!("{kept} of {bounds}"),
            units::thousands(failed),
        ];
        if has_before {
            row.push(pair.before.map_or_else(|| "–".to_owned(), badge));
        }
        row
    };
    let rows: Vec<_> = pairs.iter().enumerate().map(row).collect();
    let mut head = vec!["verdict", "scenario", "nodes", "seed", "virtual time", "bounds that hold", "violations"];
    if has_before {
        head.push("counterpart");
    }
    format!("<nav aria-label=\"runs\">\n{}</nav>\n", table(&head, &rows, &[2, 3, 4, 5, 6]))
}

/// The result, and that of the real daemons if there is one.
fn badges(pair: &Pair<'_>) -> String {
    match pair.before.filter(|before| before.is_real) {
        Some(real) => format!("{} <small>real daemons:</small> {}", badge(pair.ours), badge(real)),
        None => badge(pair.ours),
    }
}

// ---- one run -------------------------------------------------------------------------------------------------------

fn section(n: usize, pair: &Pair<'_>) -> String {
    let Outcome { scenario, about, seed, protocol, nodes, span_us, .. } = pair.ours;
    let timeline = Timeline::new(pair);
    let mut out = format!(
        "<section id=\"run-{n}\">\n<h2>{} {}</h2>\n<p class=\"about\">{}</p>\n<p class=\"facts\">{} nodes · {} of virtual \
         time · seed {seed} · {}{}</p>\n",
        escape(scenario),
        badges(pair),
        escape(about),
        units::thousands(*nodes as u64),
        units::round_span(*span_us),
        escape(units::protocol(*protocol)),
        figures::profile(pair.ours).map(|profile| format!(" · {}", escape(&profile))).unwrap_or_default()
    );
    if pair.ours.regions.is_empty() {
        out.push_str(&expected(pair));
        out.push_str(&faults(&timeline, pair));
        out.push_str(&over_time(&timeline, pair));
        out.push_str(&distributions(pair));
        out.push_str(&matrices(pair));
    } else {
        out.push_str(&for_users(&timeline, pair));
        out.push_str(&expected(pair));
        let protocol = over_time(&timeline, pair) + &distributions(pair);
        out.push_str(&format!(
            "<details>\n<summary>Protocol: convergence, false alarms, traffic</summary>\n{protocol}</details>\n"
        ));
    }
    out.push_str(&checks(pair));
    out.push_str(&before_violation(pair));
    out.push_str(&all_figures(pair));
    out.push_str(&reproduce(pair));
    out.push_str("<p class=\"up\"><a href=\"#top\">↑ all runs</a></p>\n</section>\n");
    out
}

fn expected(pair: &Pair<'_>) -> String {
    if pair.ours.expectations.is_empty() {
        return String::new();
    }
    let names: Vec<_> = pair.each().map(|(_, name, _)| name).collect();
    let row = |expectation: &Expectation| {
        let mut row = vec![escape(&units::name(&expectation.name)), escape(&units::bound(expectation))];
        for (_, _, outcome) in pair.each() {
            let found = outcome.expectations.iter().find(|other| other.name == expectation.name);
            match found {
                Some(other) => {
                    row.push(escape(&units::maybe(&other.unit, other.actual)));
                    row.push(mark(other.holds).to_owned());
                }
                None if outcome.not_judged.contains(&expectation.name) => {
                    row.extend(["–".to_owned(), "not judged".to_owned()]);
                }
                None => row.extend(["–".to_owned(), String::new()]),
            }
        }
        row
    };
    let rows: Vec<_> = pair.ours.expectations.iter().map(row).collect();
    let mut head = vec!["figure", "bound"];
    names.iter().for_each(|name| head.extend([*name, ""]));
    format!("<h3>Expected and actual</h3>\n{}", table(&head, &rows, &[1, 2, 4]))
}

fn faults(timeline: &Timeline, pair: &Pair<'_>) -> String {
    match &pair.ours.faults[..] {
        [] => String::new(),
        faults => figure("Faults", "", &charts::lanes(timeline, faults), ""),
    }
}

/// What the run meant for the users of the cluster.
fn for_users(timeline: &Timeline, pair: &Pair<'_>) -> String {
    let mut out = String::new();
    for (_, series, outcome) in pair.each().filter(|(_, _, outcome)| !outcome.requests.is_empty()) {
        let series = if pair.before.is_some() { format!(" ({series})") } else { String::new() };
        if outcome.services.is_empty() {
            let words = outage::requests_in_words(outcome, None);
            out.push_str(&format!("<p class=\"lead\">Requests{}: {}.</p>\n", escape(&series), escape(&words)));
        } else {
            let head = format!("what its clients saw{series}");
            out.push_str(&table(&["service", &head], &escaped(services::service_rows(outcome)), &[]));
        }
    }
    for check in pair.before.iter().filter(|before| before.is_real).flat_map(|real| &real.checks) {
        if check.failed > 0 {
            let (rule, examples) = (escape(&check.what), escape(&check.examples.join(", ")));
            out.push_str(&format!("<p class=\"fail\">Violated by the real daemons: {rule} ({examples})</p>\n"));
        }
    }
    if pair.before.is_some_and(|before| before.is_real) {
        out.push_str(
            "<p class=\"note\">The real daemons ran on one machine. The delays between the regions were simulated \
             only.</p>\n",
        );
    }
    if !pair.ours.faults.is_empty() {
        let keys = legend(&areas(&[(28, "shade", "in all charts: a fault lasts")]));
        out.push_str(&figure("What happened", &keys, &charts::lanes(timeline, &pair.ours.faults), ""));
    }
    let keys = legend(&areas(&[(12, "ready", "reached a healthy endpoint"), (12, "down", "failed")]));
    let note = "Each node sends its requests to a random endpoint of those that it lists as usable. A node that is only \
                suspected gets none, so requests succeed again before the node is listed as down.";
    if !pair.ours.services.is_empty() {
        out.push_str(&figure("Requests for each service", &keys, &outage::service_requests(timeline, pair), note));
    } else if !pair.ours.requests.is_empty() {
        out.push_str(&figure("Requests", &keys, &outage::requests(timeline, pair), note));
    }
    let keys = legend(&areas(&outage::node_states().map(|(class, word)| (12, class, word))));
    for (_, series, outcome) in pair.each() {
        let title = if pair.before.is_some() { format!("Nodes ({series})") } else { "Nodes".to_owned() };
        out.push_str(&figure(&title, &keys, &outage::nodes(timeline, outcome), ""));
    }
    for (_, series, outcome) in pair.each() {
        let title = match pair.before {
            Some(_) => format!("Listed as down ({series})"),
            None => "Listed as down".to_owned(),
        };
        match &outage::down_reports(outcome)[..] {
            [] => out.push_str(&format!("<h3>{}</h3>\n<p class=\"note\">No node.</p>\n", escape(&title))),
            reports => out.push_str(&figure(&title, "", &outage::downs(timeline, outcome, reports), "")),
        }
    }
    out
}

fn over_time(timeline: &Timeline, pair: &Pair<'_>) -> String {
    let mut out = String::new();
    let lines = legend(&(series(pair) + &areas(&[(28, "shade", "a fault")])));
    if pair.each().any(|(_, _, outcome)| !outcome.convergence.is_empty()) {
        let note = "Share of ordered pairs of running nodes in which the first lists the second correctly.";
        out.push_str(&figure("Convergence", &lines, &charts::convergence(timeline, pair), note));
    }
    let has_foca = pair.each().any(|(_, _, outcome)| outcome.protocol == Protocol::Foca);
    let mut note = "Running nodes without a fault that others suspected or listed as down.".to_owned();
    if has_foca {
        note.push_str(" Plain foca does not report suspicions.");
    }
    if pair.each().any(|(_, _, outcome)| outcome.changes.len() >= CHANGES_MAX) {
        note.push_str(&format!(" Only the first {} changes were recorded.", units::thousands(CHANGES_MAX as u64)));
    }
    let keys = legend(&areas(&[(12, "alarm-down", "listed as down"), (12, "alarm-suspect", "suspected")]));
    let alarms = |outcome: &Outcome| figures::alarms(outcome);
    if pair.each().all(|(_, _, outcome)| alarms(outcome).suspect + alarms(outcome).down == 0) {
        out.push_str("<h3>False alarms</h3>\n<p class=\"note\">None.</p>\n");
    } else {
        out.push_str(&figure("False alarms", &keys, &charts::alarms(timeline, pair), &note));
    }
    if pair.each().any(|(_, _, outcome)| !outcome.seconds.is_empty()) {
        let note = "Datagrams with their IP and UDP headers, and RPCs, divided by the number of running nodes.";
        out.push_str(&figure("Traffic", &lines, &charts::traffic(timeline, pair), note));
    }
    out
}

fn distributions(pair: &Pair<'_>) -> String {
    let mut out = String::new();
    if pair.each().any(|(_, _, outcome)| !outcome.detections.is_empty()) {
        let head = ["", "first", "p50", "p99", "max", "missed"];
        let rows = table(&head, &escaped(spreads::detection_rows(pair)), &[1, 2, 3, 4, 5]);
        let drawing = format!("{}{rows}", spreads::detection(pair));
        let note = "Dots: median, 99th percentile and maximum.";
        out.push_str(&figure("Detection of crashes", &legend(&series(pair)), &drawing, note));
    }
    if pair.each().any(|(_, _, outcome)| !outcome.bytes_by_host.is_empty()) {
        let rows = table(&["", "min", "median", "max"], &escaped(spreads::hosts_rows(pair)), &[1, 2, 3]);
        let drawing = format!("{}{rows}", spreads::hosts(pair));
        let note = "Each dot is a host. The box shows the quartiles, the bar the median.";
        out.push_str(&figure("Bytes by host", "", &drawing, note));
    }
    if out.is_empty() { out } else { format!("<div class=\"pair\">\n{out}</div>\n") }
}

fn matrices(pair: &Pair<'_>) -> String {
    let shown = &pair.ours.matrices;
    if shown.is_empty() {
        return String::new();
    }
    let key = |letter: char| {
        format!(
            "<span><svg class=\"key cell-key\" viewBox=\"0 0 12 12\"><rect class=\"{}\" width=\"12\" \
             height=\"12\"/></svg>{}</span>",
            matrix::class(letter),
            units::letter_word(letter)
        )
    };
    let keys: String = matrix::LETTERS.into_iter().map(key).collect();
    let mut out = format!("<h3>Status matrix</h3>\n<p class=\"legend\">{keys}</p>\n");
    for (n, ours) in shown.iter().take(MATRICES_MAX).enumerate() {
        out.push_str(&format!(
            "<h4>{} <span class=\"when\">at {}</span></h4>\n<div class=\"pair\">\n",
            escape(&ours.label),
            units::round_span(ours.at_us)
        ));
        for (series, name, outcome) in pair.each() {
            let all = &outcome.matrices;
            let same = all.iter().find(|other| other.at_us == ours.at_us).or_else(|| all.get(n));
            if let Some(found) = if series == 0 { Some(ours) } else { same } {
                let late = if found.at_us == ours.at_us {
                    String::new()
                } else {
                    format!(" at {}", units::round_span(found.at_us))
                };
                out.push_str(&format!(
                    "<figure class=\"matrix\"><figcaption>{}{late}</figcaption>{}</figure>\n",
                    escape(name),
                    matrix::draw(found, name)
                ));
            }
        }
        out.push_str("</div>\n");
    }
    out
}

fn checks(pair: &Pair<'_>) -> String {
    let checks = &pair.ours.checks;
    if checks.is_empty() {
        return String::new();
    }
    let row = |check: &CheckResult| {
        let CheckResult { name, what, checked, failed, .. } = check;
        let examples: String =
            history::examples(check).map(|example| format!("<br/><code>{}</code>", escape(&example))).collect();
        vec![
            mark(*failed == 0).to_owned(),
            escape(name),
            format!("{}{examples}", escape(what)),
            units::thousands(*checked),
            units::thousands(*failed),
        ]
    };
    let broken = checks.iter().filter(|check| check.failed > 0);
    let rows: Vec<_> = broken.chain(checks.iter().filter(|check| check.failed == 0)).map(row).collect();
    let (checked, failed) = figures::checked(pair.ours);
    let open = if failed > 0 { " open=\"open\"" } else { "" };
    format!(
        "<details{open}>\n<summary>Checks: {} rules, {} checks, {} violations</summary>\n{}</details>\n",
        checks.len(),
        units::thousands(checked),
        units::thousands(failed),
        table(&["", "name", "rule", "checked", "violated"], &rows, &[3, 4])
    )
}

fn before_violation(pair: &Pair<'_>) -> String {
    let rows = history::rows(pair.ours);
    if rows.is_empty() {
        return String::new();
    }
    format!("<h3>Before the first violation</h3>\n{}", table(&["time", "event"], &escaped(rows), &[0]))
}

fn all_figures(pair: &Pair<'_>) -> String {
    let ours = figures::all(pair.ours);
    let theirs = pair.before.map(figures::all).unwrap_or_default();
    let row = |figure: &figures::Figure| {
        let mut row = vec![escape(&units::name(&figure.name)), escape(&units::maybe(&figure.unit, figure.value))];
        if pair.before.is_some() {
            let before = theirs.iter().find(|other| other.name == figure.name).and_then(|other| other.value);
            row.push(escape(&units::maybe(&figure.unit, before)));
            row.push(escape(&ratio(before, figure.value)));
        }
        row
    };
    let rows: Vec<_> = ours.iter().map(row).collect();
    let mut head = vec!["figure"];
    head.extend(pair.each().map(|(_, name, _)| name));
    if pair.before.is_some() {
        head.push("ratio");
    }
    format!("<details>\n<summary>All figures</summary>\n{}</details>\n", table(&head, &rows, &[1, 2, 3]))
}

fn reproduce(pair: &Pair<'_>) -> String {
    let line = |(_, name, outcome): (usize, &str, &Outcome)| {
        let (name, command) = (escape(name), escape(&figures::command(outcome)));
        if outcome.is_real {
            return format!("<dt>{name}</dt><dd><code>{command} --real</code></dd>\n");
        }
        format!("<dt>{name}</dt><dd><code>{command}</code><br/>trace <code>{}</code></dd>\n", escape(&outcome.trace))
    };
    format!("<h3>Reproduce</h3>\n<dl class=\"reproduce\">\n{}</dl>\n", pair.each().map(line).collect::<String>())
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::report::sample;

    fn page() -> String {
        let ((deaf, deaf_before), (split, split_before)) = (sample::deaf(), sample::split());
        html("gossipd against plain foca", &[deaf, split, sample::grid()], &[deaf_before, split_before])
    }

    /// Checks that tags are closed in the right order, and that all attributes are quoted.
    fn assert_balanced(page: &str) {
        let mut open: Vec<String> = Vec::new();
        let mut rest = page.strip_prefix("<!DOCTYPE html>").unwrap();
        while let Some((before, after)) = rest.split_once('<') {
            assert!(!before.contains('>') || open.last().is_some_and(|tag| tag == "style"), "stray > in {before:?}");
            let (tag, after) = after.split_once('>').unwrap();
            rest = after;
            if let Some(closed) = tag.strip_prefix('/') {
                assert_eq!(open.pop().as_deref(), Some(closed), "closed before {:.80}", rest);
            } else if !tag.ends_with('/') {
                open.push(tag.split_whitespace().next().unwrap().to_owned());
            }
            assert!(tag.matches('"').count().is_multiple_of(2), "{tag}");
            assert_eq!(
                tag.matches('=').count(),
                tag.matches("=\"").count() + tag.matches("th=device").count() + tag.matches("ale=1").count(),
                "{tag}"
            );
        }
        assert_eq!(open, Vec::<String>::new());
    }

    #[test]
    fn page_is_well_formed_and_self_contained() {
        let page = page();
        assert_balanced(&page);
        for word in ["<script", "http:", "https:", "src=", "@import", "url(\"", "NaN", "onload", "javascript:"] {
            assert!(!page.contains(word), "{word}");
        }
        // All patterns that the style sheet refers to exist.
        for reference in STYLE.split("url(#").skip(1) {
            let id = reference.split(')').next().unwrap();
            assert!(page.contains(&format!("id=\"{id}\"")), "{id}");
        }
    }

    #[test]
    fn all_texts_are_escaped() {
        let evil = "</style><script>alert(\"x\")</script>&'";
        let (mut ours, mut foca) = sample::split();
        for outcome in [&mut ours, &mut foca] {
            outcome.scenario = evil.to_owned();
            outcome.about = evil.to_owned();
            outcome.trace = evil.to_owned();
            outcome.figures.insert(evil.to_owned(), 1);
            outcome.faults.iter_mut().for_each(|fault| fault.kind = evil.to_owned());
            outcome.matrices.iter_mut().for_each(|matrix| matrix.label = evil.to_owned());
            outcome.expectations.iter_mut().for_each(|expectation| {
                expectation.name = evil.to_owned();
                expectation.unit = evil.to_owned();
            });
            outcome.checks.iter_mut().for_each(|check| {
                check.name = evil.to_owned();
                check.what = evil.to_owned();
                check.examples = vec![evil.to_owned()];
            });
        }
        let page = html(evil, &[ours], &[foca]);
        assert!(!page.contains("<script") && !page.contains("alert(\""));
        assert_balanced(&page);
    }

    #[test]
    fn the_index_links_to_each_run() {
        let page = page();
        for n in 0..3 {
            assert!(page.contains(&format!("href=\"#run-{n}\"")) && page.contains(&format!("id=\"run-{n}\"")));
        }
        assert!(page.contains("1 of 3 runs passed") && page.contains("0 of 2 passed"));
    }

    #[test]
    fn empty_input_gives_a_valid_page() {
        assert_balanced(&html("", &[], &[]));
        let mut empty = sample::grid();
        empty.span_us = 0;
        empty.expectations.clear();
        empty.checks.clear();
        empty.faults.clear();
        empty.convergence.clear();
        empty.seconds.clear();
        empty.bytes_by_host.clear();
        empty.matrices.clear();
        let page = html("empty", &[empty], &[]);
        assert_balanced(&page);
        assert!(!page.contains("NaN"));
    }
}
