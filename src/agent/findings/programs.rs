//! The findings about what programs report. `program-report` has all reports. Each kind of the services agent has its own finding, too. Pure.

use gossipd_client::api::{FindingCode, FindingPart};
use gossipd_core::reserved::ReportKind;

use crate::agent::programs::reports::Reported;

const fn code_of(kind: Option<ReportKind>) -> FindingCode {
    use ReportKind as Kind;
    match kind {
        Some(Kind::DataLost) => FindingCode::DataLost,
        Some(Kind::DataLacking | Kind::DataOfOthers | Kind::Autolock) => FindingCode::DataAtRisk,
        Some(Kind::Conflicts | Kind::Slots) => FindingCode::ServiceTrouble,
        Some(Kind::Tasks) => FindingCode::TasksFailing,
        Some(Kind::Volumes) => FindingCode::VolumeTrouble,
        Some(Kind::Mesh | Kind::Tunnel | Kind::Names | Kind::HostNames | Kind::Attached) => FindingCode::NetworkTrouble,
        Some(Kind::Render | Kind::Notify | Kind::RegisterWatch | Kind::Other) | None => FindingCode::ProgramReport,
    }
}

/// The reports that make up a finding.
pub(super) fn parts(all: &[Reported], code: FindingCode) -> Vec<FindingPart> {
    let own = all.iter().filter(|report| code == FindingCode::ProgramReport || code_of(report.kind) == code);
    let part = |Reported { name, kind, what, remedy, nodes, services }| FindingPart {
        code: code_of(kind),
        report: name,
        kind,
        what,
        remedy,
        nodes,
        services,
    };
    own.cloned().map(part).collect()
}
