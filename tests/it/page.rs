//! The web page of `gossipctl ui` in a browser, with real daemons.

use std::io::{BufRead as _, BufReader};
use std::process::{Child, Stdio};

use gossipd::record::Status;
use nix::sys::signal::{Signal, kill};
use nix::unistd::Pid;
use serde_json::Value;

use crate::browser::Browser;
use crate::harness::{Node, start_cluster, start_cluster_on_fixed_ports, wait_for, wait_for_output, wait_for_status};
use crate::monitoring::manager_whose_agent_says;
use crate::sandbox::has_programs;

/// JavaScript: the names of the visible nodes, in order.
const NAMES: &str = r#"[...$("nodes").children].filter(row => row.offsetHeight).map(row => row.querySelector("strong").textContent).join(" ")"#;

/// `gossipctl ui`, with its page in a browser.
struct Page {
    server: Child,
    browser: Browser,
}

impl Page {
    fn of(node: &Node) -> Self {
        let mut server = node.ctl_command(&["ui", "--listen", "127.0.0.1:0"]).stdout(Stdio::piped()).spawn().unwrap();
        let mut url = String::new();
        BufReader::new(server.stdout.take().unwrap()).read_line(&mut url).unwrap();
        Self { server, browser: Browser::open(url.trim_end()) }
    }

    fn signal_server(&self, signal: Signal) {
        kill(Pid::from_raw(i32::try_from(self.server.id()).unwrap()), signal).unwrap();
    }

    /// Clicks the visible button with this accessible name.
    fn click(&mut self, name: &str) {
        let button = button(name);
        self.browser.wait_until(&format!("{button}.offsetHeight"));
        self.browser.eval(&format!("{button}.focus(), {button}.click()"));
    }

    fn wait_until_live(&mut self, nodes: usize) {
        self.browser.wait_until(&format!("cluster.isLive && {NAMES}.split(' ').length === {nodes}"));
    }
}

impl Drop for Page {
    fn drop(&mut self) {
        let _ = self.server.kill();
        let _ = self.server.wait();
    }
}

/// JavaScript: the button with this accessible name.
fn button(name: &str) -> String {
    format!("[...document.querySelectorAll('button')].find(one => (one.ariaLabel ?? one.textContent) === '{name}')")
}

fn availability(observer: &Node, node: &Node) -> (String, Option<String>) {
    let member = observer.member(&node.id()).unwrap();
    let entry = member.spec.iter().find(|entry| entry.field == "availability");
    (member.availability.unwrap().to_string(), entry.and_then(|entry| entry.reason.clone()))
}

#[test]
#[ignore = "needs chromium"]
fn page_shows_findings_and_failed_nodes_first_and_keeps_the_focus() {
    if !has_programs(&["chromium"]) {
        return;
    }
    let mut nodes = start_cluster(&["node1", "node2", "node10", "node3", "node20"]);
    let mut page = Page::of(&nodes[0]);
    page.wait_until_live(5);
    page.browser.wait_until(&format!("{NAMES} === 'node1 node2 node3 node10 node20'"));
    // A busy host can have findings of its own.
    page.browser.wait_until("findings.length || $('findings').innerText.trim() === 'None'");
    assert_eq!(page.browser.eval("$('findings').ariaLive"), "polite");

    // The row with the focus moves, and another one appears above it.
    page.browser.eval(&format!("{}.focus()", button("Drain node10")));
    for place in [4, 2] {
        let id = nodes[place].id();
        nodes[place].kill();
        wait_for_status(&nodes[0], &id, Status::Down);
    }
    page.browser.wait_until(&format!("{NAMES} === 'node10 node20 node1 node2 node3'"));
    assert_eq!(page.browser.eval("document.activeElement.ariaLabel"), "Drain node10");
    page.browser.wait_until("/^Warning .*(node10.*node20|node20.*node10)/m.test($('findings').innerText)");
    assert!(page.browser.eval("$('findings').innerText").as_str().unwrap().contains("\nWhat to do: "));
    let events = page.browser.eval("$('timeline').innerText");
    assert!(
        ["node10 is down: ", "node10 are down: "].iter().any(|row| events.as_str().unwrap().contains(row)),
        "{events}"
    );
    assert!(!events.as_str().unwrap().contains("gossip"), "{events}");

    // By keyboard: the button filters, and a second press ends that.
    let down = "$('counts').querySelector('[data-status=down]')";
    page.browser.wait_until(&format!("{down}.innerText === '2 down'"));
    page.browser.eval(&format!("{down}.focus()"));
    page.browser.press("Enter", 13, "\r");
    page.browser.wait_until(&format!("{NAMES} === 'node10 node20' && {down}.ariaPressed === 'true'"));
    page.browser.press("Enter", 13, "\r");
    page.browser.wait_until(&format!("{NAMES} === 'node10 node20 node1 node2 node3'"));
}

#[test]
#[ignore = "needs chromium"]
fn page_names_a_service_that_is_down() {
    if !has_programs(&["chromium"]) {
        return;
    }
    let node = manager_whose_agent_says(testkit::contract::line("answer services"));
    let mut page = Page::of(&node);
    page.browser.wait_until("$('judged').innerText === 'Services: 7 as wanted, 1 down, 1 exempt'");
    page.browser.wait_until(
        "$('outages').querySelector('.problem').innerText.startsWith('down shop 0 of 2 tasks for 2 min: ')",
    );
}

#[test]
#[ignore = "needs chromium"]
fn page_drains_with_a_reason_and_undoes_it() {
    if !has_programs(&["chromium"]) {
        return;
    }
    let nodes = start_cluster(&["node1", "node2"]);
    let mut page = Page::of(&nodes[0]);
    page.wait_until_live(2);
    page.click("Drain node2");
    page.click("Cancel");
    page.browser.wait_until("!$('drain').open && document.activeElement.ariaLabel === 'Drain node2'");
    assert_eq!(availability(&nodes[0], &nodes[1]), ("active".to_owned(), None));

    // Neither HTML nor the order of the characters comes from another node.
    page.click("Drain node2");
    page.browser.eval(r#"$("reason").value = "<img src=x> \u202Eksid""#);
    page.click("Drain");
    page.browser.wait_until(r#"$("nodes").innerText.includes("<img src=x> \\u{202e}ksid")"#);
    page.browser.wait_until(r#"$("timeline").innerText.includes("drain, reason: <img src=x> \\u{202e}ksid")"#);
    assert_eq!(page.browser.eval(r#"document.images.length + document.body.textContent.split("\u202E").length"#), 1);
    let reason = Some("<img src=x> \u{202e}ksid".to_owned());
    assert_eq!(availability(&nodes[0], &nodes[1]), ("drain".to_owned(), reason));

    page.click("Undo");
    page.browser.wait_until(&format!("{}.offsetHeight", button("Drain node2")));
    assert_eq!(availability(&nodes[0], &nodes[1]).0, "active");

    let mut page = Page::of(&nodes[1]);
    page.wait_until_live(2);
    page.click("Drain node2");
    assert_eq!(page.browser.eval("$('drain-undo').innerText"), "Only a manager can undo this.");
    page.click("Drain");
    page.browser
        .wait_until("$('notice').innerText.trim().replace(/\\s+/g, ' ') === 'node2 is now set to drain. Close'");
    assert_eq!(nodes[1].ctl(&["leave"]).code, 0);
    page.browser.wait_until("/^Problem The lists below get no changes. This page shows .*\\nWarning this node is in no cluster\\n/.test($('findings').innerText)");
}

#[test]
#[ignore = "needs Chromium"]
fn page_pauses_a_node_and_makes_it_active_again() {
    if !has_programs(&["chromium"]) {
        return;
    }
    let nodes = start_cluster(&["node1", "node2"]);
    let mut page = Page::of(&nodes[0]);
    page.wait_until_live(2);
    for (click, next, expected) in
        [("Pause node2", "Activate node2", "pause"), ("Activate node2", "Pause node2", "active")]
    {
        page.click(click);
        page.browser.wait_until(&format!("{}?.offsetHeight", button(next)));
        assert_eq!(availability(&nodes[0], &nodes[1]).0, expected);
    }
}

#[test]
#[ignore = "needs chromium"]
fn page_shows_its_last_state_without_a_daemon_and_all_events_after_an_interruption() {
    if !has_programs(&["chromium"]) {
        return;
    }
    let mut nodes = start_cluster_on_fixed_ports(&["node1", "node2"]);
    let mut page = Page::of(&nodes[0]);
    page.wait_until_live(2);
    let is_grey = "getComputedStyle($('nodes').querySelector('.state')).color === getComputedStyle($('nodes').querySelector('.dim')).color";
    assert_eq!(page.browser.eval(is_grey), false);

    // The page hears nothing. The node is drained and activated meanwhile, so that the two states do not differ.
    page.signal_server(Signal::SIGSTOP);
    page.browser.wait_until(&format!("!cluster.isLive && {is_grey}"));
    let told = "/The daemon does not answer .* This page shows the state of \\d+:\\d+:\\d+\\.\\nWhat to do: /";
    page.browser.wait_until(&format!("{told}.test($('findings').innerText)"));
    nodes[0].ctl(&["node", "drain", "--reason", "new disk", "node2"]).ok();
    nodes[0].ctl(&["node", "activate", "node2"]).ok();
    page.signal_server(Signal::SIGCONT);
    page.browser.wait_until("cluster.isLive && $('timeline').innerText.includes('active')");
    let events = page.browser.eval("$('timeline').innerText");
    let events: Vec<_> = events.as_str().unwrap().lines().filter(|line| line.contains("availability")).collect();
    assert!(events[0].ends_with("node2: availability is now active"), "{events:?}");
    assert!(events[1].ends_with("node2: availability is now drain, reason: new disk"), "{events:?}");

    // After a restart, the daemon has no history of the time before.
    nodes[0].kill();
    page.browser.wait_until(&format!("{is_grey} && {told}.test($('findings').innerText)"));
    nodes[1].ctl(&["node", "drain", "--reason", "new fan", "self"]).ok();
    nodes[0].start();
    page.browser.wait_until(&format!("!({is_grey}) && $('timeline').innerText.includes('drain, reason: new fan')"));
}

#[test]
#[ignore = "needs chromium"]
fn page_on_a_phone_has_labels_and_large_targets() {
    if !has_programs(&["chromium"]) {
        return;
    }
    let nodes = start_cluster(&["node1"]);
    nodes[0].ctl(&["endpoint", "add", "web", "--port", "80"]).ok();
    let mut page = Page::of(&nodes[0]);
    page.wait_until_live(1);
    page.browser.wait_until("$('services').innerText.includes('web')");
    page.browser.set_width(400);
    let labels = "[...document.querySelectorAll('td')].map(cell => getComputedStyle(cell, '::before').content).join()";
    let expected = r#""Node","Status","Availability","Round trip","Actions","Service","Node","State","Address""#;
    page.browser.wait_until(&format!("{labels} === '{expected}'"));
    let small = "[...document.querySelectorAll('a, button, input')].filter(one => one.offsetHeight && (one.offsetHeight < 44 || one.offsetWidth < 44)).map(one => one.outerHTML)";
    assert_eq!(page.browser.eval(small), Value::Array(Vec::new()));
    assert_eq!(page.browser.eval("document.documentElement.scrollWidth"), 400);
    // The links stay in reach.
    let bottom = "document.querySelector('nav').getBoundingClientRect().bottom";
    page.browser.eval("document.querySelector('[href=\"#services-title\"]').click()");
    page.browser.wait_until(&format!("$('services-title').getBoundingClientRect().top >= {bottom} && {bottom} > 0"));
}

#[test]
#[ignore = "needs chromium"]
fn change_of_one_node_among_a_thousand_changes_one_row() {
    if !has_programs(&["chromium"]) {
        return;
    }
    let nodes = start_cluster(&["node1"]);
    let mut page = Page::of(&nodes[0]);
    page.wait_until_live(1);
    let changed = page.browser.eval(
        r#"(() => {
            const [one] = cluster.members.values();
            const set = (number, status) => cluster.members.set(`${number}`, { ...one, id: `${number}`, hostname: `other${number}`, status });
            for (let number = 1; number < 1000; number++) set(number, "ready");
            drawNodes();
            const observer = new MutationObserver(() => { });
            observer.observe($("nodes"), { attributes: true, characterData: true, childList: true, subtree: true });
            set(500, "down");
            drawNodes();
            const rows = observer.takeRecords().flatMap(({ target, addedNodes }) => target === $("nodes") ? [...addedNodes] : [target.closest("tr")]);
            return [$("nodes").children.length, $("nodes").firstChild.innerText.split(/\s/)[0], new Set(rows).size].join(" ");
        })()"#,
    );
    assert_eq!(changed, "1000 other500 1");
}

#[test]
#[ignore = "needs chromium"]
fn partition_takes_one_row_for_its_nodes_in_both_lists() {
    if !has_programs(&["chromium"]) {
        return;
    }
    let nodes = start_cluster(&["node1"]);
    let mut page = Page::of(&nodes[0]);
    page.wait_until_live(1);
    let rows = page.browser.eval(
        r#"(() => {
            $("timeline").replaceChildren();
            const entries = [];
            for (const [old, status, ms] of [["ready", "suspect", 0], ["suspect", "down", 300], ["down", "ready", 9300]]) {
                for (const hostname of ["a", "b", "c"]) {
                    const time = new Date(1e12 + ms).toISOString();
                    note({ topic: "members", time, old: { hostname, status: old }, new: { hostname, status } });
                    entries.push({ kind: "node", id: hostname, what: hostname, state: status, trouble: status !== "ready", time });
                }
            }
            return [...$("timeline").children, ...historyRows(entries)].map(row => `${row.children[1].textContent}|${row.lastChild.textContent}`);
        })()"#,
    );
    let expected =
        ["a, b, c are ready|", "a, b, c are down|suspect for 300 ms", "a, b, c: down|suspect for 300 ms; lasted 9.0 s"];
    assert_eq!(rows, Value::from(expected.to_vec()));
}

#[test]
#[ignore = "needs chromium"]
fn page_server_that_ends_is_named_by_the_page() {
    if !has_programs(&["chromium"]) {
        return;
    }
    let nodes = start_cluster(&["node1"]);
    let mut page = Page::of(&nodes[0]);
    page.wait_until_live(1);
    page.signal_server(Signal::SIGKILL);
    wait_for("gossipctl ui to end", || page.server.try_wait().unwrap().map(drop).ok_or_else(|| "it runs".to_owned()));
    page.browser.wait_until("$('findings').innerText.startsWith(\"Problem 'gossipctl ui' does not answer.\")");
}

#[test]
#[ignore = "needs chromium"]
fn page_shows_what_has_happened_before_a_restart() {
    if !has_programs(&["chromium"]) {
        return;
    }
    let mut node = Node::started("a");
    node.init();
    wait_for_output(&node, &["history"], "history begins");
    node.ctl(&["node", "update", "--availability", "drain", "--reason", "<b>kernel</b>", "a"]).ok();
    node.terminate_and_restart();
    let mut page = Page::of(&node);
    for text in ["node a: drain, by a (<b>kernel</b>)", "gossipd did not run"] {
        page.browser.wait_until(&format!("$('earlier').innerText.includes('{text}')"));
    }
}
