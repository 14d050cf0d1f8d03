//! The web page of `gossipctl ui` in a browser, with real daemons. `tests/browser` has a whole night, and a large cluster.

use std::io::{BufRead as _, BufReader};
use std::process::{Child, Stdio};

use gossipd::record::Status;
use nix::sys::signal::{Signal, kill};
use nix::unistd::Pid;

use crate::browser::Browser;
use crate::harness::{Node, start_cluster, start_cluster_on_fixed_ports, wait_for, wait_for_output, wait_for_status};
use crate::monitoring::manager_whose_agent_says;
use crate::sandbox::has_programs;

/// JavaScript: the names of the visible nodes, in order.
const NAMES: &str = r#"[...$("nodes").querySelectorAll("td.name > a")].map(link => link.textContent).join(" ")"#;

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
        self.browser.wait_until(&format!("isLive() && {NAMES}.split(' ').length === {nodes}"));
    }
}

impl Drop for Page {
    fn drop(&mut self) {
        let _ = self.server.kill();
        let _ = self.server.wait();
    }
}

/// JavaScript: the button with this accessible name, if it can be clicked.
fn button(name: &str) -> String {
    format!(
        "[...document.querySelectorAll('button')].find(one => one.offsetHeight && !one.disabled && (one.ariaLabel ?? one.textContent) === '{name}')"
    )
}

fn availability(observer: &Node, node: &Node) -> (String, Option<String>) {
    let member = observer.member(&node.id()).unwrap();
    let entry = member.spec.iter().find(|entry| entry.field == "availability");
    (member.availability.unwrap().to_string(), entry.and_then(|entry| entry.reason.clone()))
}

#[test]
#[ignore = "needs chromium"]
fn page_shows_troubles_and_failed_nodes_first_and_keeps_the_focus() {
    if !has_programs(&["chromium"]) {
        return;
    }
    let mut nodes = start_cluster(&["node1", "node2", "node10", "node3", "node20"]);
    let mut page = Page::of(&nodes[0]);
    page.wait_until_live(5);
    page.browser.wait_until(&format!("{NAMES} === 'node1 node2 node3 node10 node20'"));
    // A busy host can have findings of its own.
    page.browser.wait_until("/^(node1 sees no problem|\\d warnings?)$/.test($('troubles-title').innerText)");
    assert_eq!(page.browser.eval("$('troubles').querySelector('ul').ariaLive"), "polite");

    // The row with the focus moves, and another one appears above it.
    page.browser.eval(&format!("{}.focus()", button("Drain node10")));
    for place in [4, 2] {
        let id = nodes[place].id();
        nodes[place].kill();
        wait_for_status(&nodes[0], &id, Status::Down);
    }
    page.browser.wait_until(&format!("{NAMES} === 'node10 node20 node1 node2 node3'"));
    assert_eq!(page.browser.eval("document.activeElement.ariaLabel"), "Drain node10");
    page.browser.wait_until("$('troubles').innerText.includes('2 nodes are down: node10, node20')");
    page.browser.wait_until("$('troubles').textContent.includes('What to dostart gossipd there')");
    let events = page.browser.eval("$('events').innerText");
    assert!(
        ["node10 is down\n", "node10 are down\n"].iter().any(|row| events.as_str().unwrap().contains(row)),
        "{events}"
    );
    assert!(!events.as_str().unwrap().contains("gossip"), "{events}");

    // By keyboard: the count filters, and a second press ends that.
    let down = "$('nodes').querySelector('.counts a')";
    page.browser.wait_until(&format!("{down}.innerText === '2 down'"));
    page.browser.eval(&format!("{down}.focus()"));
    page.browser.press("Enter", 13, "\r");
    page.browser.wait_until(&format!("{NAMES} === 'node10 node20' && {down}.ariaCurrent === 'true'"));
    page.browser.eval(&format!("{down}.focus()"));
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
    page.browser.wait_until("$('troubles').innerText.includes('Services: 7 as wanted, 1 exempt')");
    page.browser.wait_until(
        "/^Problem\\s+Service shop is down\\s[^]*0 of 2 tasks for 2 min: /.test($('troubles').querySelector('li').innerText)",
    );
}

#[test]
#[ignore = "needs chromium"]
fn page_names_a_service_that_is_drained_gone_or_on_a_node_that_is_down() {
    if !has_programs(&["chromium"]) {
        return;
    }
    let mut nodes = start_cluster_on_fixed_ports(&["a", "b", "c", "d"]);
    for (place, service) in [(1, "queue"), (2, "ledger"), (3, "mail"), (3, "web"), (0, "web")] {
        nodes[place].ctl(&["endpoint", "add", service, "--port", "80", "--wait"]).ok();
    }
    let mut page = Page::of(&nodes[0]);
    let shows =
        |page: &mut Page, pattern: &str| page.browser.wait_until(&format!("/{pattern}/.test($('troubles').innerText)"));
    page.browser.wait_until("$('services').querySelector('.counts').innerText === '4 ready'");
    page.browser.wait_until("$('zone').innerText.includes(Intl.DateTimeFormat().resolvedOptions().timeZone)");
    page.browser.wait_until("document.querySelector('.spans [aria-current]').innerText !== '24 h'");

    page.click("Drain d");
    page.browser.wait_until("$('drain-preview').innerText.includes('no usable endpoint during the drain: mail;')");
    page.click("Drain");
    shows(&mut page, r"Warning\s+Service mail has no usable endpoint[^]*drained on d");

    assert_eq!(nodes[1].post("/v1/endpoints/queue/remove", "").status, 200);
    shows(&mut page, "Warning\\s+Service queue is gone[^]*its last endpoint has ended on b");

    nodes[2].kill();
    let is_down = "Problem\\s+Service ledger is down[^]*node c has been down for";
    shows(&mut page, is_down);
    for place in [0, 1, 3] {
        nodes[place].terminate_and_restart();
    }
    let mut page = Page::of(&nodes[0]);
    shows(&mut page, &format!("{is_down}[^]*Service queue is gone"));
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
    page.browser
        .wait_until(r#"$("events").innerText.includes("node2 is drained\nby node1 · <img src=x> \\u{202e}ksid")"#);
    assert_eq!(page.browser.eval(r#"document.images.length + document.body.textContent.split("\u202E").length"#), 1);
    let reason = Some("<img src=x> \u{202e}ksid".to_owned());
    assert_eq!(availability(&nodes[0], &nodes[1]), ("drain".to_owned(), reason));

    page.click("Undo");
    page.browser.wait_until(&format!("{}.offsetHeight", button("Drain node2")));
    assert_eq!(availability(&nodes[0], &nodes[1]).0, "active");

    let mut page = Page::of(&nodes[1]);
    page.wait_until_live(2);
    let buttons = "[...$('nodes').querySelectorAll('.buttons button')].map(button => button.ariaLabel).join()";
    page.browser.wait_until(&format!("{buttons} === 'Drain node2,Pause node2'"));
    page.click("Drain node2");
    assert_eq!(page.browser.eval("$('drain-undo').innerText"), "Only a manager can undo this.");
    page.click("Drain");
    let told = "node2 is now set to drain. Its traffic and its tasks have moved. Close";
    page.browser.wait_until(&format!("$('notice').innerText.trim().replace(/\\s+/g, ' ') === '{told}'"));
    page.browser.wait_until(&format!("{buttons} === ''"));
    assert_eq!(nodes[1].ctl(&["leave"]).code, 0);
    page.browser.wait_until("/Problem\\s+The lists below get no changes.\\s+This page shows .*\\s+Warning\\s+this node is in no cluster\\n/i.test($('troubles').innerText)");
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
    page.browser.wait_until(&format!("!isLive() && {is_grey}"));
    let told = "/The daemon does not answer .*\\s+This page shows the state of \\d+:\\d+:\\d+\\.\\s+What to do/";
    page.browser.wait_until(&format!("{told}.test($('troubles').innerText)"));
    nodes[0].ctl(&["node", "drain", "--reason", "new disk", "node2"]).ok();
    nodes[0].ctl(&["node", "activate", "node2"]).ok();
    page.signal_server(Signal::SIGCONT);
    page.browser.wait_until(
        "isLive() && /node2 is active\\n[^]*node2 is drained\\nby node1 · new disk/.test($('events').innerText)",
    );
    assert_eq!(page.browser.eval("$('events').innerText.match(/is (active|drained)/g).length"), 2);

    // After a restart, the daemon's stream has no changes of the time before.
    nodes[0].kill();
    page.browser.wait_until(&format!("{is_grey} && {told}.test($('troubles').innerText)"));
    nodes[1].ctl(&["node", "drain", "--reason", "new fan", "self"]).ok();
    nodes[0].start();
    page.browser.wait_until(&format!("!({is_grey}) && $('events').innerText.includes('by node2 · new fan')"));
}

#[test]
#[ignore = "needs chromium"]
fn page_of_a_node_without_a_history_says_so_and_shows_what_it_sees() {
    if !has_programs(&["chromium"]) {
        return;
    }
    let mut node = Node::new("a").with_config("history.size = '0'");
    node.start();
    node.init();
    let mut page = Page::of(&node);
    page.wait_until_live(1);
    page.browser
        .wait_until("$('events').innerText.includes('The history is not available: this node keeps no history')");
    node.ctl(&["node", "drain", "a"]).ok();
    page.browser.wait_until("$('events').innerText.includes('a is drained')");
    let states = "[...$('nodes').querySelectorAll('a.strip i')].map(piece => piece.className).join()";
    page.browser.wait_until(&format!("{states} === 'unknown,good,planned'"));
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
    page.browser
        .wait_until("$('troubles').querySelector('.bad h3').textContent === \"'gossipctl ui' does not answer.\"");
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
    for text in ["a is drained\\nby a · <b>kernel</b>", "gossipd did not run"] {
        page.browser.wait_until(&format!("$('events').innerText.includes('{text}')"));
    }
}

#[test]
#[ignore = "needs chromium"]
fn page_counts_alternatives_as_one_endpoint() {
    if !has_programs(&["chromium"]) {
        return;
    }
    let (nodes, _servers) = crate::tags::database();
    wait_for_output(&nodes[0], &["endpoint", "ls"], "503");
    let mut page = Page::of(&nodes[0]);
    page.wait_until_live(3);
    page.browser.wait_until("$('services').innerText.includes('2 of 2 usable')");
    let text = page.browser.eval("$('services').innerText + $('troubles').innerText");
    assert!(!text.as_str().unwrap().contains("503"), "{text}");
}
