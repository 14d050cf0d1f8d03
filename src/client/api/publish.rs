//! Which nodes keep what an endpoint says of its published ports.

use gossipd_core::reserved::{Feature, Programs};

use super::Member;
use crate::record::Status;
use crate::record::publish::PUBLISH_ADDRESS_LABEL;

/// Checks that all nodes know [`PUBLISH_ADDRESS_LABEL`]. On one with an earlier services agent, all addresses have the port.
///
/// # Errors
/// A sentence that names the label and these nodes.
pub fn check_publish_agents<'a>(members: impl Iterator<Item = &'a Member>) -> Result<(), String> {
    let programs = |member: &Member| Programs { agent: member.services_agent, ..Programs::default() };
    let is_earlier = |member: &&Member| member.status != Status::Left && programs(member).lack(Feature::PublishAddress);
    let name = |member: &Member| member.hostname.clone().unwrap_or_else(|| member.id.to_string());
    let earlier: Vec<_> = members.filter(is_earlier).map(name).collect();
    if earlier.is_empty() {
        return Ok(());
    }
    let nodes = earlier.join(", ");
    Err(format!("label {PUBLISH_ADDRESS_LABEL:?} needs gossipd-services 0.3.0 on all nodes: upgrade it on {nodes}"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn node_with_an_earlier_agent_is_named_unless_it_has_left() {
        let member = |name: &str, status, services_agent| Member {
            hostname: Some(name.to_owned()),
            status,
            services_agent,
            ..testkit::fake::member()
        };
        let mut members = vec![
            member("swarm1", Status::Ready, Some(3)),
            member("swarm2", Status::Ready, None),
            member("swarm3", Status::Left, Some(2)),
        ];
        assert_eq!(check_publish_agents(members.iter()), Ok(()));
        members.push(member("swarm4", Status::Down, Some(2)));
        let error = check_publish_agents(members.iter()).unwrap_err();
        assert!(error.ends_with("gossipd-services 0.3.0 on all nodes: upgrade it on swarm4"), "{error}");
    }
}
