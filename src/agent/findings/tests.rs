//! Each fact causes its finding, and the findings name their remedies.

use gossipd_client::api::NodeCounts;
use gossipd_core::node::{Degraded, Health};
use gossipd_core::record::{Availability, ClusterId, NodeId};
use gossipd_core::reserved::ReportKind;

use super::autolock::Autolock;
use super::autoscaling::Autoscaling;
use super::facts::{CaRotation, MemberFacts};
use super::refusals::Refusals;
use super::versions::Versions;
use super::*;
use crate::agent::daemon::ServiceError;
use crate::agent::daemon::unattended::SeedState;
use crate::agent::net::addresses::InterfaceAddr;
use crate::agent::programs::reports::Reported;
use crate::agent::protocol_task::messages::IdentityConflict;
use crate::agent::security::restored::Restore;

const ME: NodeId = NodeId::from_bytes([9; 16]);
const NOW_MS: u64 = 1_800_000_000_000;

fn well() -> MemberFacts {
    MemberFacts {
        now_ms: NOW_MS,
        me: ME,
        cluster: ClusterId::from_bytes([1; 16]),
        role: Role::Worker,
        availability: Availability::Active,
        advertise: ([10, 0, 0, 5], 7946).into(),
        address_problems: Vec::new(),
        ignored_addresses: Vec::new(),
        former_address: None,
        watch_error: None,
        write_error: None,
        lost_database: None,
        config_error: None,
        service_errors: Vec::new(),
        listen_errors: Vec::new(),
        program_reports: Vec::new(),
        health: Health::default(),
        is_held_down: false,
        unconfirmed: unconfirmed::Unconfirmed::default(),
        clocks: Vec::new(),
        is_complete: true,
        has_synced: false,
        is_forming: false,
        contact: Some(([10, 0, 0, 1], 7946).into()),
        versions: Versions::EQUAL,
        certificate_expires_at_ms: NOW_MS + 1,
        renewal_error: None,
        nodes: NodeCounts::default(),
        down: Vec::new(),
        troubled: Default::default(),
        managers_up: vec!["m1".into()],
        managers_down: vec!["m2".into()],
        ca_change: None,
        not_admitted: Vec::new(),
        refusals: Refusals::default(),
        is_backup_outdated: false,
        restore: None,
        false_reporters: Vec::new(),
        broken_links: Default::default(),
        missing_tables: Default::default(),
        address_conflicts: Default::default(),
        neighbours: None,
        autolock: Autolock::default(),
        autoscaling: Autoscaling::default(),
        conflict: None,
        spec_store_percent: 79,
        failing_checks: Default::default(),
    }
}

fn facts(change: impl FnOnce(&mut MemberFacts)) -> Facts {
    let mut known = well();
    change(&mut known);
    Facts::Inside(Box::new(known))
}

fn outside(removed: Option<&str>) -> Facts {
    Facts::Outside { removed: removed.map(str::to_owned), seeds: SeedState::default(), config_error: None }
}

fn sick(reason: Degraded) -> Facts {
    facts(|known| known.health.reasons = vec![reason])
}

fn changing(waiting: &[&str], is_down: bool) -> Facts {
    let waiting = waiting.iter().map(|name| (*name).into()).collect();
    let reason = Some("manager m3 was removed".to_owned());
    facts(|known| known.ca_change = Some(CaRotation { reason, waiting, is_down }))
}

fn without_managers(down: &[&str], role: Role) -> Facts {
    facts(|known| {
        known.role = role;
        known.managers_up.clear();
        known.managers_down = down.iter().map(|name| (*name).into()).collect();
    })
}

fn only_manager(change: impl FnOnce(&mut Autoscaling)) -> Facts {
    facts(|known| {
        (known.role, known.managers_up) = (Role::Manager, Vec::new());
        change(&mut known.autoscaling);
    })
}

fn moved() -> former_address::FormerAddress {
    former_address::FormerAddress {
        in_use: InterfaceAddr { name: "eth1".to_owned(), ip: [10, 0, 0, 5].into() },
        former: [10, 0, 0, 4].into(),
        to_return: "--advertise-addr 10.0.0.4".to_owned(),
        to_stay: "--advertise-addr 10.0.0.5".to_owned(),
        own: well().advertise,
    }
}

fn reported(kind: Option<ReportKind>) -> Facts {
    facts(|known| {
        known.program_reports = vec![Reported {
            kind,
            what: "it fails".to_owned(),
            remedy: "repair it".to_owned(),
            nodes: vec![ME],
            services: vec!["web".to_owned()],
            ..Reported::default()
        }]
    })
}

#[test]
fn node_that_is_listed_as_down_and_cannot_return_is_isolated() {
    let findings = facts(|known| known.is_held_down = true).findings();
    assert_eq!(Vec::from_iter(findings.iter().map(|finding| finding.code)), [FindingCode::Isolated]);
    assert!(findings[0].what.contains("cannot return"), "{findings:?}");
}

/// The findings about the services agent, each with a kind of report that causes it.
const OF_AGENT: [(FindingCode, ReportKind); 6] = [
    (FindingCode::DataLost, ReportKind::DataLost),
    (FindingCode::DataAtRisk, ReportKind::DataOfOthers),
    (FindingCode::ServiceTrouble, ReportKind::Conflicts),
    (FindingCode::TasksFailing, ReportKind::Tasks),
    (FindingCode::VolumeTrouble, ReportKind::Volumes),
    (FindingCode::NetworkTrouble, ReportKind::Tunnel),
];

#[test]
fn report_of_the_agent_has_its_own_finding_too_and_is_a_problem_only_for_lost_data_or_an_open_service() {
    for kind in ReportKind::OF_AGENT {
        let (general, own): (Vec<_>, Vec<_>) =
            reported(Some(kind)).findings().into_iter().partition(|finding| finding.code == FindingCode::ProgramReport);
        let ([general], [own]) = (&general[..], &own[..]) else { panic!("{kind:?}: {own:?}") };
        assert_eq!((&general.what, general.severity, degrades(own.code)), (&own.what, Severity::Warning, false));
        assert_eq!((&own.nodes[..], &own.services[..]), (&[ME][..], &["web".to_owned()][..]));
        assert_eq!((&general.parts, own.parts[0].code, own.parts[0].kind), (&own.parts, own.code, Some(kind)));
        assert_eq!(own.severity == Severity::Problem, kind == ReportKind::DataLost, "{kind:?}");
        assert!(OF_AGENT.iter().all(|(code, of)| *of != kind || *code == own.code), "{kind:?}");
    }
}

/// Each other local finding with facts that cause it. The test below fails for a missing code.
fn cases() -> Vec<(FindingCode, Facts)> {
    use FindingCode as Code;
    vec![
        (Code::Removed, outside(Some("this node was removed"))),
        (Code::NotInCluster, outside(None)),
        (Code::MembersStorage, facts(|known| known.troubled.without_storage = vec!["w2".into()])),
        (Code::MembersFlapping, facts(|known| known.troubled.flapping = vec![("w2".into(), 3)])),
        (Code::MembersSuspect, facts(|known| known.unconfirmed.suspects = vec!["w2".into()])),
        (Code::ConfigInvalid, facts(|known| known.config_error = Some("unknown key".to_owned()))),
        (Code::NotSynced, facts(|known| known.is_complete = false)),
        (Code::Isolated, sick(Degraded::Isolated)),
        (Code::UdpBlocked, sick(Degraded::UdpBlocked)),
        (Code::Slow, sick(Degraded::Slow)),
        (Code::ClockSkew, sick(Degraded::ClockSkew)),
        (Code::Storage, facts(|known| known.write_error = Some("the disk of /x is full".to_owned()))),
        (Code::StoreLost, facts(|known| known.lost_database = Some("/x/store.redb".into()))),
        (Code::AddressMissing, facts(|known| known.address_problems = vec!["no interface has it".to_owned()])),
        (Code::CertExpired, facts(|known| known.certificate_expires_at_ms = NOW_MS)),
        (Code::CertExpiring, facts(|known| known.renewal_error = Some("no manager is known".to_owned()))),
        (Code::NoManager, without_managers(&[], Role::Worker)),
        (Code::ManagersDown, without_managers(&["m1", "m2"], Role::Worker)),
        (Code::CaUnknown, facts(|known| known.refusals = Refusals::unknown_to("w2"))),
        (Code::MembersDown, facts(|known| known.down = vec![(NodeId::from_bytes([2; 16]), "w2".to_owned())])),
        (Code::CaChanging, changing(&[], false)),
        (
            Code::ServicesInvalid,
            facts(|known| known.service_errors = vec![ServiceError::InFile("web.toml:3: unknown field".to_owned())]),
        ),
        (Code::ChecksFailing, facts(|known| known.failing_checks.texts = vec!["web (HTTP status 503)".to_owned()])),
        (Code::FalseReports, facts(|known| known.false_reporters = vec!["w2".into()])),
        (Code::VersionSkew, facts(|known| known.versions.too_old = vec!["w2 (gossipd 0.1.0)".into()])),
        (Code::SpecsFull, facts(|known| known.spec_store_percent = 80)),
        (Code::ListenFailed, facts(|known| known.listen_errors = vec!["dns.listen: cannot listen".to_owned()])),
        (
            Code::IdentityConflict,
            facts(|known| known.conflict = Some(IdentityConflict { addr: None, yields: true, at_ms: NOW_MS })),
        ),
        (Code::ProgramReport, reported(None)),
        (Code::BackupOutdated, facts(|known| known.is_backup_outdated = true)),
        (Code::SettingsLost, facts(|known| known.restore = Some(Restore { has_old_ca: true, lost: Vec::new() }))),
        (
            Code::TablesBehind,
            facts(|known| known.missing_tables.texts = vec!["the endpoint tables of w2 cannot be fetched".to_owned()]),
        ),
        (Code::AddressConflict, facts(|known| known.address_conflicts.count = 1)),
        (Code::FormerAddress, facts(|known| known.former_address = Some(moved()))),
        (Code::WatchOff, facts(|known| known.watch_error = Some("Protocol not supported".to_owned()))),
        (Code::LinkBroken, facts(|known| known.broken_links.texts = vec!["from this node to w2".to_owned()])),
        (Code::ManagerUnsealed, facts(|known| known.autolock.is_open_here = true)),
        (Code::ManagerLocked, facts(|known| known.autolock.is_locked_here = true)),
        (
            Code::TokenOutdated,
            only_manager(|known| (known.is_lone_founder, known.seeds.newer_ca) = (true, well().contact)),
        ),
        (Code::FounderAlone, only_manager(|known| known.seeds.unmet = vec!["m2".to_owned()])),
        (
            Code::ManagerForgotten,
            only_manager(|known| known.forgotten = vec![(NodeId::from_bytes([3; 16]), "m3".to_owned())]),
        ),
        (Code::NotAdmitted, facts(|known| known.not_admitted = vec!["m5".into()])),
        (Code::TokenLost, only_manager(|known| known.lost_token = Some(Role::Worker))),
        (Code::AutolockTokenFile, facts(|known| known.autolock.token_file = Some("/x/token".into()))),
        (Code::GroupsMerged, facts(|known| known.autoscaling.merged = Some("10.0.0.1:1 10.0.0.2:1".to_owned()))),
        (
            Code::NeighbourTable,
            facts(|known| {
                known.neighbours = Some(neighbours::Neighbours { members: 2_000, entries_max: 1_024, is_ipv6: false })
            }),
        ),
    ]
}

#[test]
fn each_fact_causes_its_finding() {
    for (code, facts) in cases() {
        let findings = facts.findings();
        assert_eq!(findings.iter().map(|finding| finding.code).collect::<Vec<_>>(), [code], "{facts:?}");
        let there: Vec<_> = facts.table().filter(|(_, _, is_there)| *is_there).map(|(code, ..)| code).collect();
        assert_eq!(there, [code]);
        assert!(!findings[0].what.is_empty() && !findings[0].remedy.is_empty());
    }
    let local: Vec<_> = FindingCode::ALL.into_iter().filter(|code| class(*code).is_some()).collect();
    let mut tested: Vec<_> = cases().into_iter().map(|(code, _)| code).chain(OF_AGENT.map(|(code, _)| code)).collect();
    tested.sort();
    assert_eq!(tested, local);
}

#[test]
fn healthy_cluster_has_no_findings() {
    let cases = [
        facts(|_| ()),
        // Managers issue their own certificates, and admit nodes.
        without_managers(&[], Role::Manager),
        without_managers(&["m2"], Role::Manager),
        // Any machine at a seed can claim a newer CA.
        facts(|known| {
            let seeds = &mut known.autoscaling.seeds;
            (seeds.newer_ca, seeds.join_error) = (known.contact, Some("its token is outdated".to_owned()));
        }),
    ];
    for facts in cases {
        assert_eq!(facts.findings(), [], "{facts:?}");
        assert_eq!(facts.table().filter(|(_, _, is_there)| *is_there).count(), 0);
    }
}

#[test]
fn ca_rotation_is_reported_until_it_is_complete() {
    let said =
        |facts: &Facts| facts.findings().into_iter().map(|f| format!("{}: {}", f.what, f.remedy)).collect::<String>();
    insta::assert_snapshot!(said(&changing(&[], false)), @"the cluster's CA is being changed (manager m3 was removed): until that is over, a machine that has held the old key can still issue certificates: wait: it takes seconds, and 'gossipctl ca' shows how far it is; a node that reports ca-unknown needs 'gossipctl join' with a current token");
    insta::assert_snapshot!(said(&changing(&["w3"], true)), @"the cluster's CA is being changed (manager m3 was removed), and waits for w3: until that is over, a machine that has held the old key can still issue certificates: start gossipd on the nodes that are down; if a node is gone for good, run 'gossipctl node rm NODE' on a manager");
}

#[test]
fn finding_about_clocks_says_how_they_differ_as_no_node_knows_which_one_is_right() {
    const HOUR_MS: i64 = 3_600_000;
    let said = |clocks: &[(&str, i64)]| {
        let facts = facts(|known| {
            known.health.reasons = vec![Degraded::ClockSkew];
            known.clocks = clocks.iter().map(|(name, hours)| ((*name).to_owned(), hours * HOUR_MS)).collect();
        });
        facts.findings().into_iter().map(|f| f.what).collect::<String>()
    };
    // Three machines: an exact one, and two that are 5 h ahead.
    insta::assert_snapshot!(said(&[("b", 5), ("c", 5)]), @"the clock of this machine differs by 10 s or more from that of most other members: it is 5 h behind that of b, 5 h behind that of c");
    // One is 5 h ahead, and one 3 h behind: what these two say. The exact one is between them, and says nothing.
    insta::assert_snapshot!(said(&[("a", -5), ("c", -8)]), @"the clock of this machine differs by 10 s or more from that of most other members: it is 5 h ahead of that of a, 8 h ahead of that of c");
    insta::assert_snapshot!(said(&[("a", 3), ("b", 8)]), @"the clock of this machine differs by 10 s or more from that of most other members: it is 3 h behind that of a, 8 h behind that of b");
    // One is 2 h ahead, and one 5 h: what the exact one says, and the last one. The other is between them.
    insta::assert_snapshot!(said(&[("b", 2), ("c", 5)]), @"the clock of this machine differs by 10 s or more from that of most other members: it is 2 h behind that of b, 5 h behind that of c");
    insta::assert_snapshot!(said(&[("a", -5), ("b", -3)]), @"the clock of this machine differs by 10 s or more from that of most other members: it is 5 h ahead of that of a, 3 h ahead of that of b");
    let remedy = sick(Degraded::ClockSkew).findings().remove(0).remedy;
    insta::assert_snapshot!(remedy, @"run 'timedatectl' on these machines: where it says 'System clock synchronized: no', run 'timedatectl set-ntp true'");
}

#[test]
fn missing_sync_refers_to_the_finding_that_says_why() {
    let advice = |change: fn(&mut MemberFacts)| {
        let facts = facts(|known| {
            known.is_complete = false;
            change(known);
        });
        let found = facts.findings().into_iter().find(|finding| finding.code == FindingCode::NotSynced);
        found.unwrap().remedy
    };
    let certificate = advice(|known| known.certificate_expires_at_ms = NOW_MS);
    assert_eq!(certificate, "do what 'cert-expired' says: that ends this, too");
    let ca = advice(|known| known.refusals = Refusals::unknown_to("w2"));
    assert_eq!(ca, "do what 'ca-unknown' says: that ends this, too");
    assert!(advice(|_| ()).starts_with("run 'gossipctl doctor"));
}

#[test]
fn finding_about_versions_names_the_nodes_and_the_version_that_is_needed() {
    let said = |change: fn(&mut Versions)| {
        let findings = facts(|known| change(&mut known.versions)).findings();
        findings.into_iter().map(|f| format!("{}: {}", f.what, f.remedy)).collect::<String>()
    };
    insta::assert_snapshot!(said(|versions| versions.too_old = vec!["w2 (gossipd 0.1.0)".into()]), @"this node exchanges nothing with w2 (gossipd 0.1.0): the versions are too far apart: upgrade them to gossipd 0.1.0 or later");
    insta::assert_snapshot!(said(|versions| versions.too_new = vec!["w2 (gossipd 0.9.0)".into()]), @"this node exchanges nothing with w2 (gossipd 0.9.0): the versions are too far apart: upgrade this node, one version after the other");
    insta::assert_snapshot!(said(|versions| versions.behind = vec!["w2 (gossipd 0.3.0)".into()]), @"two or more versions behind this node: w2 (gossipd 0.3.0); only neighbouring versions are tested together, so features may fail there: upgrade gossipd and gossipd-services there, one version after the other, to 0.11.0 or later");
    insta::assert_snapshot!(said(|versions| versions.refusal = Some("use gossipd 0.9.0".to_owned())), @"a member refuses the requests of this node: use gossipd 0.9.0: install that version here");
}

#[test]
fn only_findings_about_this_node_degrade_it() {
    let found = cases().into_iter().flat_map(|(_, facts)| facts.findings()).map(|finding| finding.code);
    let degraded: Vec<_> = found.filter(|code| degrades(*code)).map(FindingCode::word).collect();
    let expected = [
        "removed",
        "not-synced",
        "isolated",
        "udp-blocked",
        "slow",
        "clock-skew",
        "storage",
        "address-missing",
        "cert-expired",
        "ca-unknown",
        "token-outdated",
    ];
    assert_eq!(degraded, expected);
}

#[test]
fn problems_come_first_and_long_lists_are_shortened() {
    let facts = facts(|known| {
        known.health.reasons = vec![Degraded::Slow];
        known.managers_up.clear();
        known.down = (1..=7).map(|n| (NodeId::from_bytes([n; 16]), format!("w{n}"))).collect();
    });
    let said: Vec<_> = facts.findings().into_iter().map(|f| format!("{}: {}", f.severity.word(), f.what)).collect();
    insta::assert_snapshot!(said.join("\n"), @"
    problem: no manager is reachable (m2): no node can join, and certificates are not renewed
    warning: this node answers other members late: its machine or its network is slow
    warning: 7 members are down: w1, w2, w3, w4, w5 and 2 more
    ");
}

#[test]
fn codes_without_a_class_are_those_that_only_doctor_reports() {
    for code in FindingCode::ALL {
        assert_eq!(class(code).is_none(), code.command() == "doctor", "{code:?}");
    }
}

#[test]
fn finding_carries_all_its_nodes_also_those_that_its_text_only_counts() {
    let suspects: Vec<named::Named> = "abcdefgh".split_inclusive(|_| true).map(Into::into).collect();
    let finding = facts(|known| known.unconfirmed.suspects = suspects.clone()).findings().remove(0);
    assert!(finding.what.contains("and 3 more"), "{finding:?}");
    assert_eq!(finding.nodes, Vec::from_iter(suspects.iter().map(|node| node.id)));

    assert_eq!(sick(Degraded::Slow).findings()[0].nodes, [ME]);
    assert_eq!(facts(|known| known.autolock.is_locked_here = true).findings()[0].nodes, [ME]);
    assert_eq!(
        facts(|known| known.autolock.locked = vec!["m2".into()]).findings()[0].nodes,
        [well().managers_down[0].id]
    );
}

#[test]
fn remark_of_members_down_is_a_part_of_its_own() {
    let w2 = NodeId::from_bytes([2; 16]);
    let with_remark = |known: &mut MemberFacts| {
        known.down = vec![(w2, "w2".to_owned())];
        known.autoscaling.keeps_lost_members = true;
    };
    let Finding { what, nodes, parts, .. } = facts(with_remark).findings().remove(0);
    assert_eq!(what, format!("1 member is down: w2; {}", parts[1].what));
    assert!(parts[1].what.starts_with("forget_after has no effect") && nodes == [w2], "{parts:?}");
}
