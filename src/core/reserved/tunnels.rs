//! What a services agent says about the encryption of its tunnels, in labels of its gateway endpoint. Other agents decide by it, and
//! `gossipctl status` shows it.

use std::collections::BTreeSet;
use std::fmt;
use std::net::Ipv4Addr;

/// Digits of a [`Sealed`], at most: enough for a pool with 4,096 subnets.
const DIGITS_MAX: u32 = 1_024;

/// The value of [`OFFER_LABEL`](super::OFFER_LABEL): whether a node encrypts its tunnels by default, or why not.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum TunnelOffer {
    /// It does, with the WireGuard of its kernel.
    Kernel,
    /// It does, with the program `wireguard-go`.
    Userspace,
    /// Its agent has `--plain-tunnels`.
    Off,
    /// It has no WireGuard, or its firewall would drop the packets of the devices inside the tunnel.
    Unavailable,
    /// Another program has a UDP port of the devices inside the tunnel.
    PortInUse,
    /// An encrypted tunnel would not carry a client's packet of 1,280 bytes.
    SmallMtu,
}

impl TunnelOffer {
    /// The value of the label.
    pub const fn word(self) -> &'static str {
        match self {
            Self::Kernel => "kernel",
            Self::Userspace => "userspace",
            Self::Off => "off",
            Self::Unavailable => "unavailable",
            Self::PortInUse => "port-in-use",
            Self::SmallMtu => "small-mtu",
        }
    }

    /// A word of a later version counts as [`Self::Off`].
    pub fn of_word(word: &str) -> Self {
        let known = [Self::Kernel, Self::Userspace, Self::Unavailable, Self::PortInUse, Self::SmallMtu];
        known.into_iter().find(|offer| offer.word() == word).unwrap_or(Self::Off)
    }

    /// Whether the node encrypts by default.
    pub const fn is_on(self) -> bool {
        matches!(self, Self::Kernel | Self::Userspace)
    }
}

/// The value of [`SEALED_LABEL`](super::SEALED_LABEL): the subnets to whose nodes a node sends no plain traffic.
///
/// Each node stores this label of each other node, so it is a bitmap: `10.210.1.0 31` has the subnets 1, 2 and 5 of `10.210.0.0/16`. The
/// first digit stands for the four subnets from the address on, with the lowest bit first.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Sealed(BTreeSet<u32>);

impl Sealed {
    /// An invalid text has no subnets.
    pub fn parse(text: &str) -> Self {
        let parse = || {
            let (first, digits) = text.split_once(' ')?;
            let first = number(first.parse().ok()?);
            let mut numbers = BTreeSet::new();
            for (at, digit) in (0..DIGITS_MAX).zip(digits.chars()) {
                let bits = digit.to_digit(16)?;
                numbers.extend((0..4).filter(|bit| bits >> bit & 1 != 0).map(|bit| first + 4 * at + bit));
            }
            numbers.last().is_none_or(|last| *last <= number(Ipv4Addr::BROADCAST)).then_some(Self(numbers))
        };
        parse().unwrap_or_default()
    }

    /// Whether it has the subnet of an address.
    pub fn has(&self, address: Ipv4Addr) -> bool {
        self.0.contains(&number(address))
    }
}

const fn number(address: Ipv4Addr) -> u32 {
    address.to_bits() >> 8
}

impl FromIterator<Ipv4Addr> for Sealed {
    fn from_iter<I: IntoIterator<Item = Ipv4Addr>>(addresses: I) -> Self {
        Self(addresses.into_iter().map(number).collect())
    }
}

/// Subnets beyond the last digit are left out, so their nodes go on to accept plain traffic.
impl fmt::Display for Sealed {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let (Some(first), Some(last)) = (self.0.first(), self.0.last()) else { return Ok(()) };
        write!(f, "{} ", Ipv4Addr::from_bits(first << 8))?;
        for at in 0..DIGITS_MAX.min((last - first) / 4 + 1) {
            let bits: u32 = (0..4).filter(|bit| self.0.contains(&(first + 4 * at + bit))).map(|bit| 1 << bit).sum();
            write!(f, "{bits:x}")?;
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn labels_keep_their_bytes() {
        let sealed = Sealed::from_iter([1, 2, 5].map(|n| Ipv4Addr::new(10, 210, n, 1)));
        assert_eq!(sealed.to_string(), "10.210.1.0 31");
        let words = ["kernel", "userspace", "off", "unavailable", "port-in-use", "small-mtu"];
        assert_eq!(words.map(|word| TunnelOffer::of_word(word).word()), words);
        assert_eq!(TunnelOffer::of_word("later"), TunnelOffer::Off);
    }

    #[test]
    fn any_subnets_of_a_pool_are_read_as_written_and_an_invalid_text_has_none() {
        let mut state = 1_u32;
        for count in 0..200 {
            let subnet = |_| {
                state = state.wrapping_mul(1_664_525).wrapping_add(1_013_904_223);
                Ipv4Addr::from_bits(0x0a00_0000 | state >> 12)
            };
            let sealed: Sealed = (0..count).map(subnet).collect();
            assert_eq!(Sealed::parse(&sealed.to_string()), sealed);
        }
        for text in ["", "10.210.1.0", "10.210.1.0 3x", "10.210.1 3", "255.255.255.0 f"] {
            assert_eq!(Sealed::parse(text), Sealed::default(), "{text}");
        }
    }
}
