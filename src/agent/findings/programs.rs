//! The findings about what programs report. `program-report` has all reports. Each kind of the services agent has its own finding, too. Pure.

use gossipd_client::api::FindingCode;
use gossipd_core::reserved::ReportKind;

use crate::agent::programs::reports::Reported;

const fn code_of(kind: ReportKind) -> FindingCode {
    use ReportKind as Kind;
    match kind {
        Kind::DataLost => FindingCode::DataLost,
        Kind::DataLacking | Kind::DataOfOthers | Kind::Autolock => FindingCode::DataAtRisk,
        Kind::Conflicts | Kind::Slots => FindingCode::ServiceTrouble,
        Kind::Tasks => FindingCode::TasksFailing,
        Kind::Volumes => FindingCode::VolumeTrouble,
        Kind::Mesh | Kind::Tunnel | Kind::Names | Kind::HostNames | Kind::Attached => FindingCode::NetworkTrouble,
    }
}

/// What the reports of a finding say, and their remedies.
pub(super) fn report(all: &[Reported], code: FindingCode) -> Option<(String, String)> {
    let own = all.iter().filter(|report| code == FindingCode::ProgramReport || report.kind.map(code_of) == Some(code));
    let (what, remedies): (Vec<_>, Vec<_>) = own.map(|report| (report.what.as_str(), report.remedy.as_str())).unzip();
    (!what.is_empty()).then(|| (what.join("; "), remedies.join("; ")))
}
