//! The problems of each operation, for its description.

use std::collections::BTreeMap;

use gossipd_client::api::{PROBLEM_JSON, Problem, ProblemKind};
use utoipa::openapi::response::{Response, ResponseBuilder};
use utoipa::openapi::schema::{AllOfBuilder, ObjectBuilder, SchemaType, Type};
use utoipa::openapi::{ContentBuilder, OpenApi, Ref, RefOr};
use utoipa::{IntoResponses, ToSchema as _};

/// The status for a body that is too large.
const TOO_LARGE: u16 = 413;

/// The problems of an operation, by status.
fn responses(takes_body: bool, kinds: &[ProblemKind]) -> BTreeMap<String, RefOr<Response>> {
    let mut by_status = BTreeMap::<u16, Vec<ProblemKind>>::new();
    for kind in kinds {
        by_status.entry(kind.status()).or_default().push(*kind);
    }
    if takes_body {
        by_status.insert(TOO_LARGE, vec![ProblemKind::BadRequest]);
    }
    by_status.into_iter().map(|(status, kinds)| (status.to_string(), response(status, &kinds).into())).collect()
}

fn response(status: u16, kinds: &[ProblemKind]) -> Response {
    let types: Vec<String> = kinds.iter().map(|kind| kind.problem("").kind).collect();
    let codes: Vec<String> = kinds.iter().map(|kind| format!("`{}`", kind.code())).collect();
    let string = ObjectBuilder::new().schema_type(SchemaType::new(Type::String)).examples(types);
    let number = ObjectBuilder::new().schema_type(SchemaType::new(Type::Integer)).enum_values(Some([status]));
    let narrowed = ObjectBuilder::new().property("type", string).property("status", number);
    let schema = AllOfBuilder::new().item(Ref::from_schema_name(Problem::name())).item(narrowed);
    ResponseBuilder::new()
        .description(format!("A problem (RFC 9457): {}.", codes.join(", ")))
        .content(PROBLEM_JSON, ContentBuilder::new().schema(Some(schema)).build())
        .build()
}

/// Moves the problems of all operations below `components`, each one once. Its name has the status and the codes.
pub(super) fn share_problems(document: &mut OpenApi) {
    let mut shared = BTreeMap::new();
    let items = document.paths.paths.values_mut();
    let operations = items.flat_map(|item| [&mut item.get, &mut item.put, &mut item.post]).flatten();
    for (status, response) in operations.flat_map(|operation| &mut operation.responses.responses) {
        let RefOr::T(problem) = &*response else { continue };
        if problem.content.contains_key(PROBLEM_JSON) {
            let codes: Vec<_> = problem.description.split('`').skip(1).step_by(2).collect();
            let name = format!("{status}-{}", codes.join("-"));
            let reference = RefOr::Ref(Ref::new(format!("#/components/responses/{name}")));
            shared.insert(name, std::mem::replace(response, reference));
        }
    }
    document.components.get_or_insert_default().responses.extend(shared);
}

macro_rules! problems {
    ($($(#[$doc:meta])* $name:ident($takes_body:literal) = [$($kind:ident),+ $(,)?];)+) => {
        $(
            $(#[$doc])*
            pub(super) enum $name {}

            impl IntoResponses for $name {
                fn responses() -> BTreeMap<String, RefOr<Response>> {
                    responses($takes_body, &[$(ProblemKind::$kind),+])
                }
            }
        )+
    };
}

problems! {
    /// `GET` in a cluster or without one.
    OfSelf(false) = [Internal];
    /// `GET` with a query, in a cluster or without one.
    OfQuery(false) = [BadRequest];
    /// `GET` of a list, for members.
    OfMember(false) = [NotInCluster, Internal];
    /// `GET` of a list with a query, for members.
    OfList(false) = [BadRequest, NotInCluster, Internal];
    /// `GET` of one node.
    OfNode(false) = [BadRequest, NotFound, Ambiguous, NotInCluster, Internal];
    /// The event stream.
    OfWatch(false) = [BadRequest, NotInCluster, Gone, Busy, Internal];
    /// The stream of usable endpoints.
    OfUsable(false) = [BadRequest, NotInCluster, Busy, Internal];
    /// Of the history.
    OfHistory(false) = [BadRequest, Ambiguous, Conflict, Busy, Internal];
    /// Diagnostics.
    OfDoctor(true) = [BadRequest, Forbidden, Ambiguous, Busy, Internal];
    /// `init`.
    OfInit(true) = [BadRequest, Forbidden, AlreadyInCluster, Conflict, Internal];
    /// `join`.
    OfJoin(true) = [BadRequest, Forbidden, AlreadyInCluster, Conflict, Refused, Unreachable, Internal];
    /// `leave`.
    OfLeave(true) = [BadRequest, Forbidden, NotInCluster, Conflict, Internal];
    /// `GET` of both join tokens.
    OfTokens(false) = [Forbidden, NotInCluster, NotManager, Conflict, Internal];
    /// `GET` of one join token.
    OfToken(false) = [BadRequest, Forbidden, NotFound, NotInCluster, NotManager, Conflict, Internal];
    /// Rotation of a join token.
    OfRotation(true) = [BadRequest, Forbidden, NotFound, NotInCluster, NotManager, Conflict, Internal];
    /// `GET` of the CA.
    OfCa(false) = [NotInCluster, Internal];
    /// CA rotation.
    OfCaRotation(true) = [BadRequest, Forbidden, NotInCluster, NotManager, Conflict, Internal];
    /// `init` with `force`.
    OfForce(true) = [BadRequest, Forbidden, NotInCluster, Conflict, Internal];
    /// Backup.
    OfBackup(false) = [Forbidden, Internal];
    /// Change of this node's metadata.
    OfOwn(true) = [BadRequest, Forbidden, Internal];
    /// Report of an applied revision.
    OfApplied(true) = [BadRequest, Forbidden, NotInCluster, Conflict, Internal];
    /// Publication of a leader term.
    OfLeader(true) = [BadRequest, Forbidden, NotInCluster, NotManager, Conflict, Internal];
    /// `GET` of all networks.
    OfTables(false) = [NotInCluster, Internal];
    /// `GET` of one network or endpoint.
    OfNetwork(false) = [BadRequest, NotFound, Ambiguous, NotInCluster, Internal];
    /// `GET` of acknowledgements.
    OfSeen(false) = [BadRequest, NotFound, Ambiguous, NotInCluster, Busy, Internal];
    /// `GET` of endpoints with a query.
    OfEndpoints(false) = [BadRequest, NotFound, Ambiguous, NotInCluster, Conflict, Internal];
    /// Attachment to a network.
    OfAttach(true) = [BadRequest, Forbidden, Ambiguous, NotInCluster, Conflict, Busy, Internal];
    /// Write of endpoints.
    OfNetworkWrite(true) = [BadRequest, Forbidden, NotFound, Ambiguous, NotInCluster, Conflict, Busy, Internal];
    /// Maintenance. Its later problems are in its last line.
    OfMaintenance(true) = [BadRequest, Forbidden, NotInCluster, Internal];
    /// Lease.
    OfLease(true) = [BadRequest, Forbidden, NotFound, Ambiguous, NotInCluster, Conflict, Internal];
    /// Change of one endpoint or attachment, without a body.
    OfChange(false) = [BadRequest, Forbidden, NotFound, Ambiguous, NotInCluster, Conflict, Busy, Internal];
    /// Call to a program.
    OfCall(true) = [BadRequest, Forbidden, NotFound, Ambiguous, NotInCluster, Refused, Unreachable, Internal];
    /// The same, both ways.
    OfTwoWayCall(true) = [BadRequest, Forbidden, NotFound, Ambiguous, NotInCluster, NotManager, Conflict, Refused, Unreachable, Internal];
    /// Change of a node's spec.
    OfSpec(true) = [BadRequest, Forbidden, NotFound, Ambiguous, NotInCluster, NotManager, Conflict, Busy, Internal];
}
