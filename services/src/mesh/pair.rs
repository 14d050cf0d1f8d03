//! What this node encrypts for one other node, and whether it refuses that node's plain traffic. Pure.
//!
//! A pair has two [paths](Path), and each node decides only for the packets that it sends:
//! 1. A path moves into WireGuard when a probe has passed through it. A later loss does not move it back, or whoever can drop packets could
//!    switch the encryption off.
//! 2. When both of its paths have moved, a node signs that it sends the other no plain traffic.
//! 3. When both have signed, each refuses the other's plain traffic.
//!
//! On the way back, a node first stops refusing, and then withdraws its signature. Its paths stay until the other node has done the same, so
//! no packet is lost. Version 0.11.0 has no such labels, so a downgrade withdraws everything at once.

use gossipd_core::reserved::TunnelOffer;

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Path {
    /// Packets between the subnets of both nodes.
    Containers,
    /// Packets with the address of a client, which WireGuard takes only inside another VXLAN.
    Clients,
}

#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(super) struct Paths {
    pub(super) containers: bool,
    pub(super) clients: bool,
}

impl Paths {
    pub(super) const BOTH: Self = Self { containers: true, clients: true };
}

/// What one node of a pair has published.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct Side {
    /// It has a WireGuard device inside its tunnel.
    pub(super) has_key: bool,
    /// None: its agent has version 0.11.0.
    pub(super) offer: Option<TunnelOffer>,
    /// It has signed that it sends the other node no plain traffic.
    pub(super) has_signed: bool,
}

#[derive(Debug, Clone, Copy)]
pub(super) struct Pair {
    pub(super) own: Side,
    pub(super) peer: Side,
    /// An overlay network has the option `encrypted`.
    pub(super) is_demanded: bool,
    /// The paths through which a probe has passed.
    pub(super) passed: Paths,
}

#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(super) struct Decision {
    pub(super) encrypts: Paths,
    pub(super) probes: Paths,
    pub(super) signs: bool,
    pub(super) refuses_plain: bool,
}

impl Pair {
    pub(super) fn decide(self) -> Decision {
        let Self { own, peer, is_demanded, passed } = self;
        if !own.has_key || !peer.has_key {
            return Decision::default();
        }

        let is_agreed = [own, peer].iter().all(|side| side.offer.is_some_and(TunnelOffer::is_on));
        // Version 0.11.0 has a key only after a network has demanded encryption, and then expects it for good.
        let wanted = Paths { containers: is_agreed || is_demanded || peer.offer.is_none(), clients: is_agreed };
        let encrypts = Paths {
            containers: passed.containers && (wanted.containers || peer.has_signed),
            clients: passed.clients && (wanted.clients || peer.has_signed),
        };
        let probes =
            Paths { containers: wanted.containers && !passed.containers, clients: wanted.clients && !passed.clients };
        let signs = is_agreed && encrypts == Paths::BOTH;
        Decision { encrypts, probes, signs, refuses_plain: signs && own.has_signed && peer.has_signed }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::random::numbers;

    /// `old` is version 0.11.0; other words are those of the label. `-key`: without a device. `+signed`: it has signed.
    fn side(text: &str) -> Side {
        let word = text.trim_end_matches("+signed").trim_end_matches("-key");
        let offer = (word != "old").then(|| TunnelOffer::of_word(word));
        Side { has_key: !text.contains("-key"), offer, has_signed: text.ends_with("+signed") }
    }

    fn paths(text: &str) -> Paths {
        Paths { containers: ["both", "containers"].contains(&text), clients: ["both", "clients"].contains(&text) }
    }

    #[test]
    fn decision_for_each_kind_of_pair() {
        let table = "
            own              peer               demanded  passed      encrypts    probes      then
            kernel           userspace          no        none        none        both        -
            kernel           kernel             no        containers  containers  clients     -
            kernel           kernel+signed      no        clients     clients     containers  -
            kernel           kernel             no        both        both        none        signs
            kernel+signed    kernel             no        both        both        none        signs
            kernel           kernel+signed      no        both        both        none        signs
            kernel+signed    kernel+signed      no        both        both        none        refuses
            kernel           old-key            no        none        none        none        -
            kernel           old-key            yes       none        none        none        -
            kernel           old                yes       none        none        containers  -
            kernel+signed    old                no        both        containers  none        -
            kernel+signed    old-key            no        both        none        none        -
            kernel+signed    unavailable-key    yes       both        none        none        -
            unavailable-key  kernel+signed      yes       both        none        none        -
            kernel           off-key            no        none        none        none        -
            kernel           off                no        none        none        none        -
            off              kernel             yes       none        none        containers  -
            off              off                yes       containers  containers  none        -
            off+signed       kernel+signed      no        both        both        none        -
            kernel+signed    off+signed         no        both        both        none        -
            off              kernel             no        both        none        none        -
            kernel           small-mtu          no        none        none        none        -
            small-mtu        kernel             yes       none        none        containers  -";
        for row in table.lines().skip(2) {
            let [own, peer, demanded, passed, encrypts, probes, then] = row.split_whitespace().collect::<Vec<_>>()[..]
            else {
                unreachable!("{row}")
            };
            let pair = Pair { own: side(own), peer: side(peer), is_demanded: demanded == "yes", passed: paths(passed) };
            let (signs, refuses_plain) = (then != "-", then == "refuses");
            let expected = Decision { encrypts: paths(encrypts), probes: paths(probes), signs, refuses_plain };
            assert_eq!(pair.decide(), expected, "{row}");
        }
    }

    /// A node whose agent makes a pass, publishes its labels, hears those of its peer, and gets answers to its probes at any time.
    #[derive(Clone, Copy)]
    struct Node {
        offer: TunnelOffer,
        published: Side,
        heard: Side,
        passed: Paths,
        applied: Decision,
    }

    impl Node {
        fn step(&mut self, step: u32, peer: Side) {
            match step {
                0 => {
                    // Labels come first, and tell only what is in force.
                    self.published = Side { has_key: true, offer: Some(self.offer), has_signed: self.applied.signs };
                    let pair = Pair { own: self.published, peer: self.heard, is_demanded: false, passed: self.passed };
                    self.applied = pair.decide();
                    self.passed = self.applied.encrypts;
                }
                1 => self.heard = peer,
                2 => self.passed.containers |= self.applied.probes.containers,
                _ => self.passed.clients |= self.applied.probes.clients,
            }
        }
    }

    #[test]
    fn in_any_order_of_events_no_node_refuses_what_the_other_sends_and_both_end_as_their_options_say() {
        let mut random = numbers(1);
        for _ in 0..500 {
            let off = side("off");
            let (passed, applied) = Default::default();
            let mut nodes = [Node { offer: TunnelOffer::Off, published: off, heard: off, passed, applied }; 2];
            for _ in 0..4 {
                for node in &mut nodes {
                    node.offer = if random(3) == 0 { TunnelOffer::Off } else { TunnelOffer::Kernel };
                }
                for _ in 0..600 {
                    let [a, b] = &mut nodes;
                    let (own, peer) = if random(2) == 0 { (a, b) } else { (b, a) };
                    own.step(random(4), peer.published);
                    for (receiver, sender) in [(&*own, &*peer), (&*peer, &*own)] {
                        assert!(!receiver.applied.refuses_plain || sender.applied.encrypts == Paths::BOTH);
                    }
                }
                let is_agreed = nodes.iter().all(|node| node.offer.is_on());
                let encrypts = if is_agreed { Paths::BOTH } else { Paths::default() };
                let end = Decision { encrypts, probes: Paths::default(), signs: is_agreed, refuses_plain: is_agreed };
                assert_eq!(nodes.map(|node| node.applied), [end; 2]);
            }
        }
    }
}
