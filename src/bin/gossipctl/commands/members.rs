//! `gossipctl members` and `gossipctl node ls`: lists the nodes of the cluster. The columns are in
//! [`gossipd::cli::table`].

use std::io::{self, IsTerminal as _, Write as _};
use std::path::Path;

use clap::Args;
use gossipd::cli::table::{TableStyle, members_table, terminal_width};

use crate::api::Member;
use crate::api::watch::{Topic, matches_labels};
use crate::client::{Client, WatchOptions};
use crate::filter::{self, Condition, Key};
use crate::follow::next_notice;
use crate::options::ListArgs;
use crate::output::{Failure, Outcome, isolation_warning, use_colour, warn};

const EXAMPLES: &str = "\
Examples:
  List nodes that have failed or may have failed:
    gossipctl members --filter status=suspect --filter status=down

  Print the ids of managers that take tasks:
    gossipctl members -q --filter role=manager --filter availability=active

  Show round-trip times and degraded nodes:
    gossipctl members --wide

  Print the addresses of all ready nodes:
    gossipctl members --filter status=ready --format ndjson | jq -r .address";

/// Arguments of `members` and `node ls`.
#[derive(Debug, Args)]
#[command(after_help = EXAMPLES)]
pub(crate) struct MembersArgs {
    /// Filter by status, role, availability, label (of a manager), daemon-label (of the configuration or
    /// cloud-init), or prefix of name or id. Nodes must match one value of each given
    /// key, and have all given labels
    #[arg(short, long = "filter", value_name = "KEY=VALUE", value_parser = filter::condition)]
    filters: Vec<Condition>,

    #[command(flatten)]
    list: ListArgs,

    /// Don't truncate output
    #[arg(long)]
    no_trunc: bool,

    /// Show more columns: round-trip time, time since the node was last heard, why it is degraded, its protocols, region, zone,
    /// distance, and whether this node reaches it itself
    #[arg(long, conflicts_with = "quiet")]
    wide: bool,

    /// Print the list again after each change, until Ctrl-C
    #[arg(long)]
    watch: bool,
}

/// Runs `members` and `node ls`.
pub(crate) async fn run(socket: &Path, args: &MembersArgs) -> Result<Outcome, Failure> {
    let listed = list_members(socket, args).await?;
    if !args.watch {
        return Ok(listed);
    }
    let client = Client::connect(socket).await?;
    let mut updates = client.watch(WatchOptions { topics: vec![Topic::Members], ..WatchOptions::default() });
    let mut shown = listed;
    loop {
        // On a terminal, the list replaces the one before.
        let clear = if io::stdout().is_terminal() { "\u{1b}[H\u{1b}[2J" } else { "" };
        if write!(io::stdout(), "{clear}{}{}", shown.out, if clear.is_empty() { "\n" } else { "" }).is_err() {
            return Ok(Outcome::default());
        }
        shown.warnings.iter().for_each(|warning| warn(warning));
        loop {
            if next_notice(&mut updates).await?.is_none() {
                continue;
            }
            // While the daemon restarts, the old list stays.
            if let Ok(listed) = list_members(socket, args).await
                && listed.out != shown.out
            {
                shown = listed;
                break;
            }
        }
    }
}

async fn list_members(socket: &Path, args: &MembersArgs) -> Result<Outcome, Failure> {
    let MembersArgs { filters, list, no_trunc, wide, watch: _ } = args;
    let client = Client::connect(socket).await?;
    let answer = filter::select(&client, filters).await?;

    let table = || {
        let style = TableStyle { colour: use_colour(), full: *no_trunc, wide: *wide, width: terminal_width() };
        members_table(&answer.members, style)
    };
    let out = list.text(&answer.members, ids)?.unwrap_or_else(table);
    let warnings = answer.isolated_ms.map(isolation_warning).into_iter().collect();
    let mut outcome = Outcome { out, warnings, ..Outcome::default() };

    let hint = daemon_label_hint(&client, filters).await;
    // A script that gets nodes needs no hint.
    if answer.members.is_empty() {
        outcome.warnings.extend(hint);
    } else {
        outcome.hints.extend(hint);
    }
    Ok(outcome)
}

/// Says so if a filter by label leaves out nodes that have the label as a daemon label.
async fn daemon_label_hint(client: &Client, filters: &[Condition]) -> Option<String> {
    let labels: Vec<_> = filter::values(filters, Key::Label).map(str::to_owned).collect();
    if labels.is_empty() {
        return None;
    }
    let members = filter::select(client, &filter::without(filters, Key::Label)).await.ok()?.members;

    let is_left_out = |wanted: &[String], member: &Member| {
        matches_labels(wanted, &member.daemon_labels) && !matches_labels(wanted, &member.labels)
    };
    let label =
        labels.iter().find(|label| members.iter().any(|member| is_left_out(std::slice::from_ref(label), member)))?;
    Some(format!(
        "label={label} leaves out nodes that have this label from their configuration or cloud-init; '--filter daemon-label={label}' lists them"
    ))
}

/// Ids, one per line.
fn ids(members: &[Member]) -> String {
    members.iter().map(|member| format!("{}\n", member.id)).collect()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::api::Members;
    use crate::output::Exit;
    use crate::testing::{answers, gossipctl, members};

    #[tokio::test]
    async fn members_are_printed_in_each_format() {
        let members = Members { revision: 7, isolated_ms: None, members: members() };
        let fake = answers(&members);
        let table = gossipctl(&fake, "members").await;
        assert_eq!(table, gossipctl(&fake, "node ls").await);
        assert_eq!(table, gossipctl(&fake, "node list").await);
        assert!(table.out.starts_with("ID   "), "{table:?}");
        let wide = gossipctl(&fake, "members --wide").await;
        assert!(
            wide.out
                .lines()
                .next()
                .unwrap()
                .contains("RTT        LAST HEARD   DEGRADED        PROTOCOL   REGION   ZONE   DISTANCE"),
            "{wide:?}"
        );
        assert_eq!(gossipctl(&fake, "members -q").await.out.lines().count(), 3);
        assert_eq!(gossipctl(&fake, "members --format ndjson").await.out.lines().count(), 3);
        let json = gossipctl(&fake, "members --format json").await.out;
        assert_eq!(serde_json::from_str::<Vec<Member>>(&json).unwrap(), members.members);
    }

    #[tokio::test]
    async fn member_list_of_an_isolated_node_has_a_warning() {
        let isolated = Members { revision: 7, isolated_ms: Some(125_400), members: members() };
        let fake = answers(&isolated);
        for line in ["members", "members -q", "members --format json", "members --filter name=swarm2", "node ls"] {
            let outcome = gossipctl(&fake, line).await;
            assert_eq!(
                outcome.err(),
                "Warning: this node has heard no other node for 2m 5s: this list may be outdated\n",
                "{line}"
            );
            assert!(outcome.exit() == Exit::Ok && !outcome.out.is_empty(), "{line}");
        }
    }

    #[test]
    fn table() {
        insta::assert_snapshot!(members_table(&members(), TableStyle::default()), @"
        ID                            HOSTNAME                           ADDRESS              STATUS    AVAILABILITY   MANAGER STATUS   VERSION
        bj8muio9ov1wkkxg7ts1lqozc *   swarm1                             10.130.27.207:7946   Ready     Active         Reachable        0.1.0
        cywjboq8e8pk1buntrulod9fu     a-very-long-host-name.with.a.do…   [2001:db8::7]:7946   Down      Drain                           0.1.0-nightly.20260…
        955jic8bg1giuljuv9901lic1     -                                  10.130.27.9:7946     Suspect   -                               -
        ");
    }

    #[test]
    fn table_on_narrow_terminals() {
        let at = |width: usize| members_table(&members(), TableStyle { width: Some(width), ..TableStyle::default() });
        assert_eq!(at(200), members_table(&members(), TableStyle::default()));
        assert!([120, 100, 80, 60].iter().all(|width| at(*width).lines().all(|line| line.chars().count() <= *width)));
        insta::assert_snapshot!(at(100), @"
        ID               HOSTNAME                           ADDRESS              STATUS    AVAILABILITY
        bj8muio9ov1w *   swarm1                             10.130.27.207:7946   Ready     Active
        cywjboq8e8pk     a-very-long-host-name.with.a.do…   [2001:db8::7]:7946   Down      Drain
        955jic8bg1gi     -                                  10.130.27.9:7946     Suspect   -
        ");
        insta::assert_snapshot!(at(80), @"
        ID               HOSTNAME                           STATUS    AVAILABILITY
        bj8muio9ov1w *   swarm1                             Ready     Active
        cywjboq8e8pk     a-very-long-host-name.with.a.do…   Down      Drain
        955jic8bg1gi     -                                  Suspect   -
        ");
    }

    #[test]
    fn table_in_full() {
        insta::assert_snapshot!(members_table(&members(), TableStyle { full: true, ..TableStyle::default() }), @"
        ID                            HOSTNAME                                          ADDRESS              STATUS    AVAILABILITY   MANAGER STATUS   VERSION
        bj8muio9ov1wkkxg7ts1lqozc *   swarm1                                            10.130.27.207:7946   Ready     Active         Reachable        0.1.0
        cywjboq8e8pk1buntrulod9fu     a-very-long-host-name.with.a.domain.example.com   [2001:db8::7]:7946   Down      Drain                           0.1.0-nightly.20260312+0123abcd
        955jic8bg1giuljuv9901lic1     -                                                 10.130.27.9:7946     Suspect   -                               -
        ");
    }

    #[test]
    fn table_in_colour() {
        let text = members_table(&members(), TableStyle { colour: true, ..TableStyle::default() });
        insta::assert_snapshot!(text.replace('\u{1b}', "ESC"), @"
        ESC[1mID                            HOSTNAME                           ADDRESS              STATUS    AVAILABILITY   MANAGER STATUS   VERSIONESC[0m
        bj8muio9ov1wkkxg7ts1lqozc *   swarm1                             10.130.27.207:7946   Ready     Active         Reachable        0.1.0
        ESC[31mcywjboq8e8pk1buntrulod9fu     a-very-long-host-name.with.a.do…   [2001:db8::7]:7946   Down      Drain                           0.1.0-nightly.20260…ESC[0m
        ESC[33m955jic8bg1giuljuv9901lic1     -                                  10.130.27.9:7946     Suspect   -                               -ESC[0m
        ");
    }

    #[test]
    fn table_with_all_columns() {
        insta::assert_snapshot!(members_table(&members(), TableStyle { wide: true, ..TableStyle::default() }), @"
        ID                            HOSTNAME                           ADDRESS              STATUS    AVAILABILITY   MANAGER STATUS   VERSION                RTT        LAST HEARD   DEGRADED        PROTOCOL   REGION   ZONE   DISTANCE   REACH
        bj8muio9ov1wkkxg7ts1lqozc *   swarm1                             10.130.27.207:7946   Ready     Active         Reachable        0.1.0                  -          -            isolated,slow   1-2        -        fra1   -          -
        cywjboq8e8pk1buntrulod9fu     a-very-long-host-name.with.a.do…   [2001:db8::7]:7946   Down      Drain                           0.1.0-nightly.20260…   1.042 ms   2m 5s ago    udp-blocked     1-2        -        -      1.042 ms   -
        955jic8bg1giuljuv9901lic1     -                                  10.130.27.9:7946     Suspect   -                               -                      -          120 ms ago   -               -          -        -      -          -
        ");
    }

    #[test]
    fn empty_table_has_a_header() {
        insta::assert_snapshot!(members_table(&[], TableStyle::default()), @"ID   HOSTNAME   ADDRESS   STATUS   AVAILABILITY   MANAGER STATUS   VERSION");
    }

    #[test]
    fn ids_only() {
        insta::assert_snapshot!(ids(&members()), @"
        bj8muio9ov1wkkxg7ts1lqozc
        cywjboq8e8pk1buntrulod9fu
        955jic8bg1giuljuv9901lic1
        ");
    }
}
