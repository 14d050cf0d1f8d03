//! Published ports that only some addresses of the nodes have.

use super::network::Cidr;

pub use crate::reserved::PUBLISH_ADDRESS_LABEL;

/// Most subnets in a label. They become one rule of nftables, which can have about 40.
pub const PUBLISH_SUBNETS_MAX: usize = 16;

/// The subnets in a value of [`PUBLISH_ADDRESS_LABEL`]. `None`: it is invalid.
pub fn publish_subnets(value: &str) -> Option<Vec<Cidr>> {
    let subnet = |text: &str| {
        let parsed = if text.contains('/') { text.parse() } else { format!("{text}/32").parse() };
        parsed.ok().filter(|subnet: &Cidr| subnet.addr.is_ipv4() && subnet.prefix > 0)
    };
    let subnets: Option<Vec<_>> = value.split(',').map(subnet).collect();
    subnets.filter(|subnets| subnets.len() <= PUBLISH_SUBNETS_MAX)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn value_has_ipv4_subnets_and_addresses() {
        for (value, expected) in [
            ("10.130.0.0/16", Some("10.130.0.0/16")),
            ("10.130.0.7", Some("10.130.0.7/32")),
            ("127.0.0.1,10.130.0.0/16", Some("127.0.0.1/32 10.130.0.0/16")),
            ("", None),
            ("eth1", None),
            ("0.0.0.0", None),
            ("10.130.0.0/0", None),
            ("10.130.0.0/33", None),
            ("10.130.0.0/16,", None),
            ("10.130.0.0/16 return", None),
            ("fd00::/8", None),
            ("fd00::1", None),
            (&["10.130.0.7"; PUBLISH_SUBNETS_MAX + 1].join(","), None),
        ] {
            let found = publish_subnets(value);
            let found = found.map(|found| found.iter().map(ToString::to_string).collect::<Vec<_>>().join(" "));
            assert_eq!(found.as_deref(), expected, "{value:?}");
        }
    }
}
