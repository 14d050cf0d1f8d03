//! `GET /v1/members`: lists members, filters them, and finds the one that a reference names.

use axum::extract::State;
use gossipd_client::api::watch::matches_labels;
use gossipd_client::api::{Member, MemberFilter, Members, Problem, ProblemKind};
use gossipd_core::record::{Availability, Role, Status};

use super::extract::{Answer, App, Json, Params, Reference, parse_list};
use super::routes::{Routes, routes};
use crate::agent::endpoints::references::{Kind, only};

#[cfg(test)]
use super::openapi;

pub(super) fn routes() -> Routes {
    Routes::new()
        .routes(routes!("/v1/members", get(list_members)))
        .routes(routes!("/v1/members/{reference}", get(get_member)))
}

/// All nodes that this daemon knows, at one revision.
#[cfg_attr(test, utoipa::path(get, path = "/v1/members", params(MemberFilter),
    responses((status = 200, description = "The nodes that match.", body = Members), openapi::OfList)))]
async fn list_members(State(daemon): App, Params(filter): Params<MemberFilter>) -> Answer<Members> {
    Ok(Json(filtered(daemon.member()?.members().await?, &filter)?))
}

/// One node: an id, a unique prefix of one, a unique host name, or `self`.
#[cfg_attr(test, utoipa::path(get, path = "/v1/members/{reference}", params(("reference" = String, Path, example = "self")),
    responses((status = 200, description = "The node.", body = Member), openapi::OfNode)))]
async fn get_member(State(daemon): App, Reference(reference): Reference) -> Answer<Member> {
    find(daemon.member()?.members().await?.members, &reference).map(Json)
}

fn filtered(all: Members, filter: &MemberFilter) -> Result<Members, Problem> {
    let MemberFilter { status, role, availability, name, id, label } = filter;
    let statuses: Vec<Status> = parse_list("status", status.as_ref())?;
    let roles: Vec<Role> = parse_list("role", role.as_ref())?;
    let availabilities: Vec<Availability> = parse_list("availability", availability.as_ref())?;
    let names: Vec<String> = parse_list("name", name.as_ref())?;
    let ids: Vec<String> = parse_list("id", id.as_ref())?;
    let labels: Vec<String> = parse_list("label", label.as_ref())?;
    let fits = |member: &Member| {
        (statuses.is_empty() || statuses.contains(&member.status))
            && (roles.is_empty() || member.role.is_some_and(|role| roles.contains(&role)))
            && (availabilities.is_empty() || member.availability.is_some_and(|a| availabilities.contains(&a)))
            && (names.is_empty() || member.hostname.as_ref().is_some_and(|h| names.iter().any(|n| h.starts_with(n))))
            && (ids.is_empty() || ids.iter().any(|id| member.id.to_string().starts_with(id)))
            && matches_labels(&labels, &member.labels)
    };
    Ok(Members { members: all.members.into_iter().filter(fits).collect(), ..all })
}

/// The member that a reference names.
///
/// # Errors
/// `not-found`, `ambiguous`.
pub(super) fn find(members: Vec<Member>, reference: &str) -> Result<Member, Problem> {
    let matching = |fits: &dyn Fn(&Member) -> bool| members.iter().filter(|member| fits(member)).collect::<Vec<_>>();
    let by_id = matching(&|member| member.id.to_string() == reference || (reference == "self" && member.is_self));
    // A machine that has left and joined again is listed twice with its host name. The name means the current member.
    let mut by_name = matching(&|member| member.hostname.as_deref() == Some(reference));
    if by_name.iter().any(|member| member.status != Status::Left) {
        by_name.retain(|member| member.status != Status::Left);
    }
    let by_prefix = matching(&|member| !reference.is_empty() && member.id.to_string().starts_with(reference));
    let matches = [by_id, by_name, by_prefix].into_iter().find(|matches| !matches.is_empty()).unwrap_or_default();
    let row = |member: &&Member| {
        format!("{} {} {} at {}", member.id, member.hostname.as_deref().unwrap_or("-"), member.status, member.address)
    };
    only(matches, reference, Kind { plural: "nodes", remedy: "use an id" }, row)?.cloned().ok_or_else(|| {
        ProblemKind::NotFound.problem(format!("there is no node {reference:?}; 'gossipctl members' lists the nodes"))
    })
}

/// The member to remove. Of several with the same host name, it is the one that has left or is down: a machine that has
/// joined again keeps its name, and the operator wants to remove its former membership.
///
/// # Errors
/// As [`find`].
pub(super) fn find_to_remove(mut members: Vec<Member>, reference: &str) -> Result<Member, Problem> {
    let is_named = |member: &Member| member.hostname.as_deref() == Some(reference);
    if members.iter().any(|member| is_named(member) && is_gone(member)) {
        members.retain(|member| !is_named(member) || is_gone(member));
    }
    find(members, reference)
}

/// Whether the member has left or is down.
pub(super) const fn is_gone(member: &Member) -> bool {
    matches!(member.status, Status::Left | Status::Down)
}

#[cfg(test)]
mod tests {
    use gossipd_core::record::NodeId;

    use super::*;

    fn member(id: u8, hostname: &str, status: Status) -> Member {
        Member {
            id: NodeId::from_bytes([id; 16]),
            hostname: Some(hostname.to_owned()),
            address: ([10, 0, 0, id], 7946).into(),
            status,
            ..testkit::fake::member()
        }
    }

    #[test]
    fn of_two_nodes_with_the_same_name_the_one_that_is_gone_is_removed() {
        use Status::{Down, Left, Ready, Suspect};
        let id = |id: u8| NodeId::from_bytes([id; 16]);
        let cases: [(&[Status], Option<u8>); 7] = [
            (&[Left, Ready], Some(0)),
            (&[Ready, Down], Some(1)),
            (&[Suspect, Left], Some(1)),
            (&[Down, Left, Ready], Some(0)),
            (&[Ready], Some(0)),
            (&[Ready, Ready], None),
            (&[Left, Left, Ready], None),
        ];
        for (statuses, expected) in cases {
            let named = (0..).zip(statuses).map(|(id, status)| member(id, "web", *status));
            let members: Vec<_> = named.chain([member(9, "db", Down)]).collect();
            let found = find_to_remove(members.clone(), "web");
            assert_eq!(found.map(|member| member.id).ok(), expected.map(id), "{statuses:?}");
            // An id always names its node.
            for one in &members {
                assert_eq!(find_to_remove(members.clone(), &one.id.to_string()).unwrap().id, one.id);
            }
        }
    }
}
