//! Rules in the tables of `iptables`, where Docker and ufw would drop packets of the mesh.
//!
//! | table | rules |
//! |---|---|
//! | `filter` | accept forwarded packets of the mesh, and queries for names of services |
//! | `raw` | accept packets from other nodes for the tasks of this node. From version 28.2 on, Docker drops them in a network that an earlier version has created |
//!
//! The agent reads what is in force, not only what is there: after `iptables -F`, Docker's chains still exist, but no packet reaches them. The
//! rules that Docker had for the tasks are replaced, until Docker has them again.
//!
//! The agent reads only these two tables, as `iptables-save` fails at a rule that `nft` has written and that it cannot print.

use anyhow::Result;

use super::config::{BRIDGE, NetworkConfig, TABLE};
use super::firewall::MARK;
use super::forward_rules::ForwardRules;
use crate::host::names_link;
use crate::host::tools::{LastError, optional, read, run, run_line};
use crate::model::net::Subnet;

/// A rule as `iptables-save` prints it.
#[derive(Debug, Clone, PartialEq, Eq)]
struct Rule {
    table: String,
    chain: String,
    text: String,
}

impl Rule {
    /// A rule of the agent that accepts packets.
    fn accept(table: &str, chain: &str, condition: &str) -> Self {
        Self { table: table.to_owned(), chain: chain.to_owned(), text: accept(condition) }
    }

    fn is_own(&self) -> bool {
        self.text.contains(&comment())
    }

    /// The command that adds, deletes or finds it.
    fn command(&self, action: &str) -> String {
        format!("iptables -w -t {} {action} {} {}", self.table, self.chain, self.text)
    }
}

fn comment() -> String {
    format!("-m comment --comment {TABLE}")
}

fn accept(condition: &str) -> String {
    format!("{condition} {} -j ACCEPT", comment())
}

/// The rules that `iptables-save` has printed.
fn parse(saved: &str) -> Vec<Rule> {
    let mut table = "";
    let rule = |line| {
        if let Some(name) = str::strip_prefix(line, "*") {
            table = name;
        }
        let (chain, text) = line.strip_prefix("-A ")?.split_once(' ')?;
        Some(Rule { table: table.to_owned(), chain: chain.to_owned(), text: text.to_owned() })
    };
    saved.lines().filter_map(rule).collect()
}

/// Whether Docker accepts the packets of tasks: in `FORWARD`, or in a chain to which `FORWARD` sends all packets.
fn has_rules_of_docker(present: &[Rule]) -> bool {
    let others = || present.iter().filter(|rule| rule.table == "filter" && !rule.is_own());
    let forward = || others().filter(|rule| rule.chain == "FORWARD");
    let is_reached =
        |chain: &str| chain == "FORWARD" || forward().any(|rule| rule.text.strip_prefix("-j ") == Some(chain));
    let start = format!("-i {BRIDGE} ");
    others().any(|rule| rule.text.starts_with(&start) && rule.text.ends_with(" -j ACCEPT") && is_reached(&rule.chain))
}

/// The devices through which tasks reach other nodes and the name server.
fn links(config: &NetworkConfig) -> impl Iterator<Item = &'static str> {
    config.tunnels().iter().copied().chain([names_link::LINK])
}

/// The lines for `iptables-restore` that give forwarded packets their rules.
fn forward_changes(saved: &str, config: &NetworkConfig) -> Vec<String> {
    let present = parse(saved);
    let mut ahead = vec![accept(&format!("-i {BRIDGE} -o {BRIDGE}"))];
    for tunnel in links(config) {
        ahead.extend([accept(&format!("-i {tunnel} -o {BRIDGE}")), accept(&format!("-i {BRIDGE} -o {tunnel}"))]);
    }
    let mark = format!("{:#x}", MARK.0);
    let mut behind = vec![accept(&format!("-m connmark --mark {mark}/{mark}"))];
    if config.has_containers && !has_rules_of_docker(&present) {
        // Tasks reach everything, and get the answers.
        behind.push(accept(&format!("-i {BRIDGE}")));
        behind.push(accept(&format!("-o {BRIDGE} -m conntrack --ctstate RELATED,ESTABLISHED")));
    }
    let of = |chain: &'static str| present.iter().filter(move |rule| rule.table == "filter" && rule.chain == chain);
    let chain: Vec<_> = of("FORWARD").map(|rule| rule.text.as_str()).collect();
    let mut lines = ForwardRules { ahead, behind }.change(&chain, |rule| rule.contains(&comment()));
    // A saved firewall may restore rules of gossipd 0.3.0 there.
    lines.extend(of("DOCKER-USER").filter(|rule| rule.is_own()).map(|rule| format!("-D DOCKER-USER {}", rule.text)));
    lines
}

/// The rules for other packets that are missing, and those that are in the way.
fn changes(saved: &str, subnet: Subnet, config: &NetworkConfig) -> (Vec<Rule>, Vec<Rule>) {
    let present = parse(saved);
    let mut wanted = Vec::new();
    for (link, port) in config.inner_ports() {
        wanted.push(Rule::accept("filter", "INPUT", &format!("-i {link} -p udp -m udp --dport {port}")));
    }
    for tunnel in links(config) {
        wanted.push(Rule::accept("raw", "PREROUTING", &format!("-d {subnet} -i {tunnel}")));
    }
    // Docker appends its rule, but an upgrade may put it first.
    let raw = || present.iter().filter(|rule| rule.table == "raw");
    let drop = |rule: &Rule| rule.text.ends_with(&format!("! -i {BRIDGE} -j DROP"));
    let is_late = |rule: &Rule| raw().take_while(|earlier| *earlier != rule).any(drop) && rule.table == "raw";
    // A saved firewall may restore the rules of gossipd 0.3.0 for its name server in `INPUT`.
    let known = |rule: &&Rule| rule.is_own() && (rule.table == "raw" || rule.text.contains("--dport 53 "));
    let surplus: Vec<_> =
        present.iter().filter(known).filter(|rule| !wanted.contains(rule) || is_late(rule)).cloned().collect();
    wanted.retain(|rule| !present.contains(rule) || surplus.contains(rule));
    (wanted, surplus)
}

/// Whether `iptables` changes other tables than those of nftables. The kernel does not tell of such changes, so an unknown kind counts, too.
pub(super) fn is_legacy() -> bool {
    let version = LastError::default().take(optional(run_line("iptables -V")));
    version.is_none_or(|version| version.is_some_and(|version| !version.contains("nf_tables")))
}

/// Whether a text has only comments and whole tables.
fn is_whole(saved: &str) -> bool {
    let is_in_table = saved.lines().try_fold(false, |is_in_table, line| match line {
        _ if is_in_table => Some(line != "COMMIT"),
        _ if line.is_empty() || line.starts_with('#') => Some(false),
        _ => line.starts_with('*').then_some(true),
    });
    is_in_table == Some(false)
}

/// What `iptables-save` prints of one table. None: it is not installed.
///
/// # Errors
/// It fails, or its output is invalid.
fn saved(table: &str) -> Result<Option<String>> {
    optional(read(&format!("iptables-save -t {table}"), is_whole))
}

/// The same for a table that a kernel may lack. Such a table has no rules.
fn saved_if_present(table: &str) -> Result<String> {
    match saved(table) {
        Err(error) if error.to_string().contains("does not exist") => Ok(String::new()),
        listed => listed.map(Option::unwrap_or_default),
    }
}

/// What `iptables-save` prints of all tables, in one part or in several. Without the program, the text is empty.
pub(super) fn all_tables() -> Vec<Result<String>> {
    match optional(read("iptables-save", is_whole)) {
        Ok(listed) => vec![Ok(listed.unwrap_or_default())],
        // The list ends at the first rule that the program cannot print.
        Err(_) => ["filter", "nat", "mangle", "raw", "security"].map(saved_if_present).into(),
    }
}

/// Whether the table `raw`, as `nft` lists it, lets the packets of other nodes pass: Docker has no rule that drops them, or the rules of
/// the agent come first.
fn passes_raw_table(listed: &str, subnet: Subnet, config: &NetworkConfig) -> bool {
    let of_docker = format!("iifname != \"{BRIDGE}\"");
    let Some((before, _)) = listed.split_once(&of_docker) else { return true };
    links(config).all(|link| {
        let words = [format!("iifname \"{link}\""), format!("ip daddr {subnet} "), " accept".to_owned()];
        before.lines().any(|line| words.iter().all(|word| line.contains(word)))
    })
}

/// Adds the rules that are missing. Without `iptables` there is nothing that they have to precede.
///
/// # Errors
/// `iptables` does not list a table that needs rules, or refuses a rule.
pub(super) fn accept_packets(subnet: Subnet, config: &NetworkConfig) -> Result<()> {
    let Some(filter) = saved("filter")? else { return Ok(()) };
    let lines = forward_changes(&filter, config);
    let mut done = Ok(());
    if !lines.is_empty() {
        // One transaction: no packet meets the chain without the rules.
        let input = format!("*filter\n{}\nCOMMIT\n", lines.join("\n"));
        done = run("iptables-restore", &["-w", "--noflush"], &input).map(drop);
    }

    let raw = saved_if_present("raw");
    let (mut missing, surplus) = changes(&format!("{filter}{}", raw.as_deref().unwrap_or_default()), subnet, config);
    if let Err(error) = raw {
        // `iptables` may not find a rule in such a table either, so each pass would add it again.
        missing.retain(|rule| rule.table != "raw");
        let listed = read("nft list table ip raw", |text| text.ends_with("\n}\n"));
        if !listed.is_ok_and(|listed| passes_raw_table(&listed, subnet, config)) {
            done = done.and(Err(error));
        }
    }

    for rule in surplus {
        done = done.and(run_line(&rule.command("-D")).map(drop));
    }
    for rule in missing {
        // Another version may print it in other words. A kernel without the table `raw` drops nothing there.
        if run_line(&rule.command("-C")).is_err()
            && let Err(error) = run_line(&rule.command("-I"))
            && rule.table != "raw"
        {
            done = done.and(Err(error));
        }
    }
    done
}

/// Removes all rules of the agent. Returns their chains.
pub(super) fn remove() -> Vec<String> {
    let tables = ["filter", "raw"].into_iter().filter_map(|table| LastError::default().take(saved_if_present(table)));
    let own = parse(&tables.collect::<String>()).into_iter().filter(Rule::is_own);
    own.filter(|rule| run_line(&rule.command("-D")).is_ok()).map(|rule| rule.chain).collect()
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used, reason = "tests")]

    use super::*;
    use crate::model::net::Pool;

    /// The tables after these changes.
    fn apply(saved: &str) -> String {
        let pool: Pool = "10.210.0.0/16".parse().unwrap();
        let subnet = pool.subnet_of([10, 210, 1, 0].into()).unwrap();
        let config = &NetworkConfig::default();
        let (missing, surplus) = changes(saved, subnet, config);
        let mut rules = parse(saved);
        rules.retain(|rule| !surplus.contains(rule));
        missing.into_iter().for_each(|rule| rules.insert(0, rule));
        let lines = rules.iter().map(|rule| format!("*{}\n-A {} {}\n", rule.table, rule.chain, rule.text));
        let after: String = lines.collect();
        assert_eq!(changes(&after, subnet, config), (vec![], vec![]), "{after}");
        after
    }

    fn forward(saved: &str, has_containers: bool) -> Vec<String> {
        let lines = forward_changes(saved, &NetworkConfig { has_containers, ..NetworkConfig::default() });
        lines.iter().map(|line| line.replace(&accept(""), "")).collect()
    }

    const DOCKER_20: &str = "\
*filter
:INPUT ACCEPT [0:0]
:FORWARD DROP [0:0]
:DOCKER-USER - [0:0]
-A FORWARD -j DOCKER-USER
-A FORWARD -j DOCKER-ISOLATION-STAGE-1
-A FORWARD -o gossipd0 -m conntrack --ctstate RELATED,ESTABLISHED -j ACCEPT
-A FORWARD -i gossipd0 ! -o gossipd0 -j ACCEPT
-A DOCKER-ISOLATION-STAGE-1 -i gossipd0 ! -o gossipd0 -j DOCKER-ISOLATION-STAGE-2
-A DOCKER-USER -j RETURN
COMMIT
";
    /// As Docker 28.2 has them, with a network of an earlier version.
    const DOCKER_28: &str = "\
*raw
-A PREROUTING -d 10.210.1.2/32 ! -i gossipd0 -j DROP
COMMIT
*filter
-A FORWARD -j DOCKER-USER
-A FORWARD -j DOCKER-FORWARD
-A DOCKER-FORWARD -j DOCKER-CT
-A DOCKER-FORWARD -i gossipd0 -j ACCEPT
COMMIT
";

    #[test]
    fn rules_leave_the_chain_of_the_operator_and_replace_none_of_docker() {
        for docker in [DOCKER_20, DOCKER_28] {
            let released = format!("{docker}-A DOCKER-USER {}\n", accept("-i gossipdtun0 -o gossipd0"));
            let expected = [
                "-I FORWARD 2 -m connmark --mark 0x8000000/0x8000000",
                "-I FORWARD 1 -i gossipd0 -o gossipddns0",
                "-I FORWARD 1 -i gossipddns0 -o gossipd0",
                "-I FORWARD 1 -i gossipd0 -o gossipdtun0",
                "-I FORWARD 1 -i gossipdtun0 -o gossipd0",
                "-I FORWARD 1 -i gossipd0 -o gossipd0",
                "-D DOCKER-USER -i gossipdtun0 -o gossipd0",
            ];
            assert_eq!(forward(&released, true), expected);
        }
    }

    #[test]
    fn rule_for_packets_of_other_nodes_precedes_that_of_docker() {
        let after = apply(DOCKER_28);
        // The driver's rule comes first, for the whole subnet.
        let late = DOCKER_28.replace(".2/32", ".0/24")
            + "*raw\n-A PREROUTING -d 10.210.1.0/24 -i gossipdtun0 -m comment --comment gossipd_services -j ACCEPT\n";
        assert!(apply(&late).find("-i gossipdtun0 -m comment") < apply(&late).find("-j DROP"));
        let [accept, drop] = ["-A PREROUTING -d 10.210.1.0/24 -i gossipdtun0", "-j DROP"].map(|rule| after.find(rule));
        assert!(accept.unwrap() < drop.unwrap(), "{after}");
    }

    #[test]
    fn rules_are_where_packets_pass_after_a_flush_and_return_when_docker_does() {
        let flushed = [
            "*filter\n:FORWARD DROP [0:0]\n:DOCKER-USER - [0:0]\nCOMMIT\n".to_owned(),
            String::new(),
            "*filter\n-A FORWARD -j REJECT --reject-with icmp-host-prohibited\n".to_owned(),
            // Docker has created another network since then.
            DOCKER_20.lines().filter(|line| !line.contains("gossipd0")).map(|line| format!("{line}\n")).collect(),
            // `iptables -F FORWARD` with Docker 28.
            DOCKER_28.lines().filter(|line| !line.contains("-A FORWARD")).map(|line| format!("{line}\n")).collect(),
        ];
        for saved in flushed {
            let stand_in = "-I FORWARD 1 -i gossipd0".to_owned();
            let has = |lines: Vec<String>| lines.iter().any(|line| line.replace(" 2 ", " 1 ") == stand_in);
            assert!(has(forward(&saved, true)), "{saved}");
            assert!(!has(forward(&saved, false)), "no containers");
        }
        let lines = forward(&format!("{DOCKER_20}-A FORWARD {}\n", accept("-i gossipd0")), true);
        let of_stand_in: Vec<_> = lines.iter().filter(|line| line.ends_with(" -i gossipd0")).collect();
        assert_eq!(of_stand_in, ["-D FORWARD -i gossipd0"]);
    }

    #[test]
    fn rule_for_an_earlier_subnet_of_the_node_goes() {
        let old =
            "*raw\n-A PREROUTING -d 10.210.9.0/24 -i gossipdtun0 -m comment --comment gossipd_services -j ACCEPT\n";
        assert!(!apply(old).contains("10.210.9.0"));
    }

    #[test]
    fn raw_table_that_only_nft_lists_needs_the_rules_of_the_agent_only_ahead_of_a_rule_of_docker() {
        let pool: Pool = "10.210.0.0/16".parse().unwrap();
        let subnet = pool.subnet_of([10, 210, 1, 0].into()).unwrap();
        let passes = |rules: &[&str]| passes_raw_table(&rules.join("\n"), subnet, &NetworkConfig::default());
        let native = "meta skuid 1000 meta mark set 0x00000002";
        let of_docker = "iifname != \"gossipd0\" ip daddr 10.210.1.2 counter packets 0 bytes 0 drop";
        let [tunnel, names] = ["gossipdtun0", "gossipddns0"]
            .map(|link| format!("iifname \"{link}\" ip daddr 10.210.1.0/24  counter packets 0 bytes 0 accept"));

        assert!(passes(&[native]) && passes(&[native, &names, &tunnel, of_docker]));
        assert!(!passes(&[native, of_docker]) && !passes(&[&names, of_docker, &tunnel]));
    }

    #[test]
    fn list_that_ends_within_a_table_or_has_other_text_is_not_whole() {
        let saved = "# Generated\n*filter\n:FORWARD DROP [0:0]\n-A FORWARD -j DOCKER-USER\nCOMMIT\n# Completed\n";
        assert!(is_whole(saved) && is_whole(""));
        assert!(!is_whole(&saved.replace("COMMIT\n", "")) && !is_whole(&format!("{saved}fan-map\n")));
    }
}
