//! Takes apart and builds each released struct of the client, and each variant with fields, without `..`. Programs may do the same,
//! so a further field breaks them: use a new type or method. The line of a released type never changes.
//! `tests/tidy/records.rs` checks that no struct is missing.

use gossipd::api::watch;
use gossipd::record::{format, near, network, spec};
use gossipd::{api, client, record};

macro_rules! structs {
    ($($module:ident::$name:ident { $($field:ident),* })*) => {
        $(const _: () = { let _ = |$module::$name { $($field),* }| $module::$name { $($field),* }; };)*
    };
}

macro_rules! variants {
    ($($module:ident::$name:ident::$variant:ident { $($field:ident),* })*) => {
        $(const _: fn($module::$name) -> $module::$name = |value| match value {
            $module::$name::$variant { $($field),* } => $module::$name::$variant { $($field),* },
            other => other,
        };)*
    };
}

structs! {
    api::CaResponse { digest, certificate, change }
    api::CaChange { digest, phase, by, since, waiting }
    api::RotateCaRequest { restart, reason }
    api::PrometheusQuery { service, port }
    api::PrometheusTargets { targets, labels }
    api::ServicesStatus { unknown, as_wanted, exempt, not_judged, rows }
    api::ServiceRow { name, state, serving, wanted, for_s, what, remedy, finding }
    api::VolumesStatus { volume_troubles }
    api::VolumeTrouble { what, remedy }
    api::ProfileStatus { name, selected_by }
    api::DoctorRequest { nodes, timeout }
    api::Diagnosis { node, peers, hosts, findings }
    api::TestingNode { id, hostname, version, advertise_addr, listen_addr, interface, datagram_bytes }
    api::PeerCheck { id, hostname, address, status, version, udp_out, udp_in, tcp_out, tcp_in, datagram_out_bytes,
        datagram_in_bytes, rtt_us, clock_ahead_ms, clock_within_ms }
    api::HostCheck { host, address, tcp, udp, node, role, ca_digest }
    api::ForceClusterRequest { cert_expiry, force }
    api::ForceClusterResponse { node_id, cluster_id, advertise_addr, worker_token, removed, to_join }
    api::NamedNode { id, hostname }
    api::CheckSettings { interval, timeout, fall, rise }
    api::SelfInfo { id, hostname, version, state, cluster, dns_domain }
    api::ClusterInfo { id, ca_digest, role, generation, listen_addr, advertise_addr, data_path_addr,
        certificate_expires_at, joined, managers, nodes, revision, health_score, degraded }
    api::Member { id, hostname, address, status, since, availability, role, manager_status, leader_term, labels, spec,
        data_path_addr, version, protocol, services_agent, platform, joined_at, certificate_expires_at, capacity,
        daemon_labels, metadata, generation, incarnation, last_heard_ms, rtt_us, distance_us, degraded, maintenance_s,
        is_self }
    api::Capacity { cpus, memory_bytes }
    api::Metadata { metadata }
    api::AppliedReport { revision }
    api::AppliedQuery { services_agent }
    api::Platform { os, arch }
    api::Members { revision, isolated_ms, members }
    api::MemberFilter { status, role, availability, name, id, label }
    api::NodeOptions { listen_addr, advertise_addr, data_path_addr, availability }
    api::InitRequest { node, cert_expiry }
    api::InitResponse { node_id, cluster_id, advertise_addr, worker_token, manager_token }
    api::JoinRequest { token, remotes, node }
    api::JoinResponse { node_id, cluster_id, role, former_role, admitted_by, nodes }
    api::LeaveRequest { force }
    api::LeaveResponse { acknowledged, has_held_ca_key }
    api::JoinToken { role, token, expires_at, uses_left, remote, unconfirmed }
    api::RotateRequest { expires, max_uses, revoke }
    api::Health { state, alive, joined, score, degraded, findings }
    api::HealthQuery { strict }
    api::CallRequest { task, request }
    api::Attachment { network, name, node, data_path_addr, mac, owner_down_since }
    api::Network { id, name, attached, nodes, endpoints, conflicts }
    api::Conflict { network, address, endpoints, services }
    api::EndpointRef { node, id }
    api::Networks { revision, networks }
    api::AttachRequest { name, data_path_addr, mac, wait }
    api::EndpointAcks { version, confirmed, unconfirmed }
    api::AttachResponse { network, seen }
    api::Service { id, name, vip_v4, vip_v6 }
    api::Port { protocol, published, target, mode }
    api::EndpointSpec { id, service, task, state, addresses, mac, ports, aliases, task_aliases, labels }
    api::Endpoint { id, network, node, service, task, state, addresses, mac, ports, aliases, task_aliases, labels,
        owner_down_since }
    api::Endpoints { revision, isolated_ms, endpoints }
    api::EndpointFilter { network, service, node, state, port, usable, near }
    api::EndpointsRequest { set, remove, wait }
    api::ReplaceRequest { endpoints, wait }
    api::EndpointsResponse { endpoints, seen }
    api::WaitQuery { wait }
    api::EndpointQuery { network }
    api::SetStateQuery { network, wait }
    api::FailQuery { network, wait, reason }
    api::EndpointAcksQuery { node, version, wait }
    api::LeaseRequest { network, endpoints, grace }
    api::Problem { kind, status, title, detail, candidates }
    api::SpecEntry { node, field, key, value, by, at, version, reason, deadline }
    api::RegisterChange { name, value, if_version, reason }
    api::RegisterRequest { value, if_version, reason, wait }
    api::RegisterResponse { register, unconfirmed }
    api::RegistersRequest { registers, wait }
    api::RegistersResponse { registers, unconfirmed }
    api::LeaderRequest { term }
    api::Specs { revision, specs }
    api::UpdateRequest { availability, role, labels_add, labels_rm, reason, deadline, wait }
    api::UpdateResponse { member, changes_ca, unconfirmed }
    api::RemoveRequest { force, reason, wait }
    api::RemoveResponse { node_id, hostname, same_name, changes_ca, unconfirmed }
    api::StatusReport { id, hostname, version, state, cluster, findings }
    api::ClusterStatus { id, advertise_addr, role, availability, nodes, managers, upgrade, protocol }
    api::Upgrade { version, nodes, total }
    api::NodeCounts { ready, suspect, down, left }
    api::ManagerCounts { total, reachable }
    api::ProgramReport { what, remedy, for_s }
    api::Finding { code, severity, node, what, remedy }
    watch::UnknownTopic { word }
    watch::WatchQuery { topics, since, status, label, network, heartbeat }
    watch::Hello { node, version, joined, oldest, revision }
    watch::Item { object }
    watch::Progress { revision }
    watch::Change { revision, time, cause, by, values }
    watch::Lagged { told, missed_up_to }
    watch::Closed { reason }
    client::WatchOptions { topics, labels, networks, status, since, heartbeat }
    api::TrafficSettings { prefer, prefer_min, weight, tags }
    near::Place { region, zone }
    near::TrafficSettings { prefer, prefer_min, weight, tags }
    record::Protocols { oldest, latest }
    network::Cidr { addr, prefix }
    api::FounderToken { token }
    api::UnlockRequest { key }
    record::Version { generation, seq }
    record::NodeMeta { hostname, role, availability, data_path_addr, agent_version, os, arch, joined_at_ms,
        started_generation, left, maintenance_s, details, protocols, services_agent, shuts_down, cannot_store }
    record::Details { certificate_expires_at_ms, leader_term, cpus, memory_bytes, labels, metadata, certificate_ca,
        reserve_ca }
    network::Attachment { name, vtep, mac, epoch }
    network::Service { id, name, vip_v4, vip_v6 }
    network::PublishedPort { protocol, published, target, mode }
    network::Endpoint { service, task, state, addresses, mac, ports, aliases, task_aliases, labels }
    network::EndpointName { network, owner, id }
    spec::SpecKey { subject, field }
    spec::Timestamp { at, signer }
    spec::TokenLimits { secret_digest, expires_at_ms, max_uses }
    spec::CaStep { certificate, phase }
    spec::SpecEntry { subject, value, reason, deadline_ms, timestamp }
    spec::NodeSpec { availability, role, labels }
}

// Structs whose fields have no names.
const _: fn(&spec::SpecEntry) = |entry| {
    let _ = (format::Format(1), format::Since::<2, bool>(true), network::Mac([0; 6]), spec::SpecText(entry));
};

variants! {
    api::LeaseLine::Leased { endpoints }
    api::LeaderLine::Leading { term }
    api::LeaderLine::Heartbeat { term }
    api::LeaderLine::Superseded { term }
    watch::Object::Members { value }
    watch::Object::Specs { value }
    watch::Object::Networks { value }
    watch::Object::Endpoints { value }
    watch::Object::Conflicts { value }
    watch::Values::Members { old, new }
    watch::Values::Specs { old, new }
    watch::Values::Networks { old, new }
    watch::Values::Endpoints { old, new }
    watch::Values::Conflicts { old, new }
    client::ResyncReason::Lagged { told, missed_up_to }
    client::ResyncReason::OtherNode { was, is }
    client::Update::Snapshot { revision, members, specs, networks, endpoints, conflicts }
    client::Update::Resumed { revision }
    client::Update::Resync { reason }
    client::ClientError::Connect { path, error, hint }
    client::ClientError::Timeout { path, after }
    record::RecordError::Label { field, value }
    record::RecordError::LabelValue { key, value }
    record::RecordError::RegisterValue { name, bytes }
    record::RecordError::Metadata { bytes, entries }
    record::RecordError::Word { what, value, expected }
    network::NetworkError::Name { what, value, max }
    network::NetworkError::Address { what, value }
    network::NetworkError::Prefix { addr, prefix, max }
    network::NetworkError::Port { what }
    network::NetworkError::TooMany { what, count, max }
    network::NetworkError::Duplicate { what, value }
    network::NetworkError::Label { key, bytes }
    network::NetworkError::TooLarge { what, bytes, max }
}
