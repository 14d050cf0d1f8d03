//! The finding `link-broken`: ready members that this node does not reach itself, by region. Pure.

use std::collections::BTreeMap;

use gossipd_core::node::Member;
use gossipd_core::record::{NodeId, Status};

use super::named::Described;
use super::refusals::{list, name};

fn region(member: &Member) -> Option<&str> {
    member.place().region
}

/// The broken links, each with the members behind it.
pub(super) fn links(members: &[Member], me: NodeId) -> Described {
    let own = members.iter().find(|member| member.swim.identity.id == me).and_then(region);
    let mut behind: BTreeMap<_, Vec<_>> = BTreeMap::new();
    let mut nodes = Vec::new();
    for member in members.iter().filter(|member| member.is_unreached && member.status == Status::Ready) {
        behind.entry(region(member)).or_default().push(name(member));
        nodes.push(member.swim.identity.id);
    }
    let from = own.map_or_else(|| "this node".to_owned(), |own| format!("this node in region {own}"));
    let link = |(region, names): (Option<&str>, Vec<String>)| match region.filter(|region| Some(*region) != own) {
        Some(region) => format!("from {from} to region {region} ({})", list(&names)),
        None => format!("from {from} to {}", list(&names)),
    };
    Described { texts: behind.into_iter().map(link).collect(), nodes }
}

/// What is wrong, and the remedy; `None` if no link is broken.
pub(super) fn report(links: &[String]) -> Option<(String, String)> {
    let what = format!(
        "the link {} is broken: these members are ready, but traffic from here avoids their endpoints as long as a service has others",
        links.join(", and ")
    );
    let remedy = "repair the route, the VPN or the firewall between these machines; traffic returns by itself; \
        if only the port of gossipd is closed on purpose within a region, set 'avoid_broken_links = false' at the top of this node's configuration, and restart gossipd";
    (!links.is_empty()).then(|| (what, remedy.to_owned()))
}
