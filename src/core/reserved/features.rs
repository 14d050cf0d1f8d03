//! Which members know a feature. A member tells three things: its protocols, the version of its daemon, and the number of its agent.

use crate::record::NodeMeta;

/// What a member tells of its programs. None: it has not told that, or it has no agent.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct Programs<'a> {
    /// The latest protocol of its daemon.
    pub protocol: Option<u8>,
    /// The version of its daemon: `0.12.0`.
    pub version: Option<&'a str>,
    /// The number of its services agent.
    pub agent: Option<u16>,
}

/// Something that earlier versions ignore or do otherwise.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Feature {
    /// It has all that the version before this one has. Only such a member forms a cluster with this version.
    Neighbour,
    /// As a manager, it signs for the nodes that count after the removal of another manager, and gives keys to no other node.
    Rolls,
    /// It keeps its list of endpoints without a server up to date. After a downgrade, that list stays as it was.
    IdleMark,
}

impl Feature {
    /// The first protocol, version and agent with the feature. 0: the feature needs nothing of that program.
    const fn first(self) -> (u8, [u32; 2], u16) {
        match self {
            Self::Neighbour => (6, [0, 11], 11),
            Self::Rolls | Self::IdleMark => (0, [0, 12], 0),
        }
    }

    /// The first release with the feature.
    pub fn release(self) -> String {
        let (_, [major, minor], agent) = self.first();
        format!("{major}.{}.0", minor.max(agent.into()))
    }
}

impl<'a> Programs<'a> {
    /// What the metadata of a node tells.
    pub fn of(meta: &'a NodeMeta) -> Self {
        Self { protocol: Some(meta.protocols.latest), version: Some(&meta.agent_version), agent: *meta.services_agent }
    }

    /// Whether a program of the member is too old for a feature. A program that the member does not have lacks nothing.
    pub fn lack(self, feature: Feature) -> bool {
        let (protocol, version, agent) = feature.first();
        let is_earlier = |own: &str| own.split('.').map(|number| number.parse::<u32>().unwrap_or(0)).lt(version);
        self.protocol.is_some_and(|own| own < protocol)
            || self.version.is_some_and(|own| version > [0, 0] && is_earlier(own))
            || self.agent.is_some_and(|own| own < agent)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn member_lacks_a_feature_if_one_of_its_programs_is_too_old() {
        for (version, agent, lacks) in [
            ("0.9.0", None, true),
            ("x", None, true),
            ("1.0.0", None, false),
            ("1.0.0", Some(7), true),
            ("1.0.0-rc.1", Some(100), false),
        ] {
            let programs = Programs { protocol: None, version: Some(version), agent };
            assert_eq!(programs.lack(Feature::Neighbour), lacks, "{programs:?}");
        }
        assert!(Programs { protocol: Some(2), ..Programs::default() }.lack(Feature::Neighbour));
    }

    #[test]
    fn neighbour_is_the_version_before_this_one() {
        let minor: u32 = env!("CARGO_PKG_VERSION_MINOR").parse().unwrap();
        assert_eq!(Feature::Neighbour.release(), format!("0.{}.0", minor - 1));
    }
}
