//! A transaction of nftables as netlink messages. The numbers are those of the kernel's `nf_tables.h`, and the messages those that `nft` sends.

use std::net::SocketAddr;

use gossipd::record::network::Protocol;

use super::config::TABLE;
use super::netlink::{self, INET, attribute, nested, number, text, value};

/// `NFT_MSG_*`
const NEW_CHAIN: u8 = 3;
const DELETE_CHAIN: u8 = 5;
const NEW_RULE: u8 = 6;
const DELETE_RULES: u8 = 8;
const NEW_SET: u8 = 9;
const NEW_ELEMENTS: u8 = 12;
const DELETE_ELEMENTS: u8 = 14;
/// `NLM_F_CREATE` and `NLM_F_APPEND`
const CREATE: u16 = 0x400;
const APPEND: u16 = 0x800;
/// The register in which the expressions of a rule pass their values, and its second word.
const REGISTER: u32 = 1;
const SECOND_WORD: u32 = 9;
/// `NFPROTO_IPV4`
const IPV4: u8 = 2;
/// The kernel numbers the maps that belong to a rule.
const MAP_OF_RULE: &str = "__map%d";
/// Elements in one message. An attribute holds 64 KB.
const ELEMENTS_AT_ONCE: usize = 512;

/// The key of an element, and in a map its value.
#[derive(Debug)]
pub(super) struct Element(Vec<u8>);

impl Element {
    pub(super) fn key(key: &[u8]) -> Self {
        Self(value(1, key))
    }

    /// `KEY : goto CHAIN`
    pub(super) fn goto(key: &[u8], chain: &str) -> Self {
        let verdict = nested(2, &[number(1, (-4_i32).cast_unsigned()), text(2, chain)]);
        Self([value(1, key), nested(2, &[verdict])].concat())
    }
}

/// The expressions of a rule. Each method appends the words of `nft` that its comment has.
#[derive(Debug, Default)]
pub(super) struct Rule(Vec<Vec<u8>>);

impl Rule {
    fn with(mut self, name: &str, data: &[Vec<u8>]) -> Self {
        self.0.push(nested(1, &[text(1, name), nested(2, data)]));
        self
    }

    fn if_meta(self, key: u32, expected: u8) -> Self {
        self.with("meta", &[number(1, REGISTER), number(2, key)])
            .with("cmp", &[number(1, REGISTER), number(2, 0), value(3, &[expected])])
    }

    /// Loads the address at this offset of the IPv4 header.
    fn address(self, offset: u32) -> Self {
        self.if_meta(15, IPV4).with("payload", &[number(1, REGISTER), number(2, 1), number(3, offset), number(4, 4)])
    }

    /// `meta l4proto PROTOCOL`
    pub(super) fn if_protocol(self, protocol: Protocol) -> Self {
        self.if_meta(16, protocol_number(protocol))
    }

    /// `ip saddr @SET`
    pub(super) fn if_source_in(self, set: &str) -> Self {
        self.address(12).with("lookup", &[text(1, set), number(2, REGISTER)])
    }

    /// `add @SET { ip daddr }`
    pub(super) fn add_destination_to(self, set: &str) -> Self {
        self.address(16).with("dynset", &[text(1, set), number(3, 0), number(4, REGISTER)])
    }

    /// `ct mark set ct mark or BITS`
    pub(super) fn mark(self, bits: u32) -> Self {
        let (mask, xor) = (value(4, &(!bits).to_ne_bytes()), value(5, &bits.to_ne_bytes()));
        self.with("ct", &[number(1, REGISTER), number(2, 3)])
            .with("bitwise", &[number(1, REGISTER), number(2, REGISTER), number(3, 4), mask, xor])
            .with("ct", &[number(2, 3), number(4, REGISTER)])
    }
}

/// The number of a protocol in the IP header.
pub(super) const fn protocol_number(protocol: Protocol) -> u8 {
    match protocol {
        Protocol::Tcp => 6,
        Protocol::Udp => 17,
        Protocol::Sctp => 132,
    }
}

/// Changes of the table [`TABLE`] of the family `inet`. The kernel applies all of them, or none.
#[derive(Debug, Default)]
pub(super) struct Transaction {
    messages: Vec<u8>,
    /// The maps of rules so far.
    maps: u32,
}

impl Transaction {
    pub(super) const fn is_empty(&self) -> bool {
        self.messages.is_empty()
    }

    /// Returns whether the kernel has applied the changes.
    pub(super) fn commit(&self) -> bool {
        netlink::commit(&self.messages)
    }

    fn push(&mut self, kind: u8, flags: u16, attributes: &[Vec<u8>]) {
        let attributes = [text(1, TABLE), attributes.concat()].concat();
        self.messages.extend(netlink::message(netlink::of_nftables(kind), flags, INET, &attributes));
    }

    /// `set`: the attributes that name the set.
    fn push_elements(&mut self, kind: u8, flags: u16, set: &[u8], elements: &[Element]) {
        for some in elements.chunks(ELEMENTS_AT_ONCE) {
            let list: Vec<_> = some.iter().map(|element| nested(1, std::slice::from_ref(&element.0))).collect();
            self.push(kind, flags, &[set.to_vec(), nested(3, &list)]);
        }
    }

    pub(super) fn add_elements(&mut self, set: &str, elements: &[Element]) {
        self.push_elements(NEW_ELEMENTS, CREATE, &text(2, set), elements);
    }

    pub(super) fn delete_elements(&mut self, set: &str, keys: &[Element]) {
        self.push_elements(DELETE_ELEMENTS, 0, &text(2, set), keys);
    }

    pub(super) fn add_chain(&mut self, chain: &str) {
        self.push(NEW_CHAIN, CREATE, &[text(3, chain)]);
    }

    pub(super) fn flush_chain(&mut self, chain: &str) {
        self.push(DELETE_RULES, 0, &[text(2, chain)]);
    }

    pub(super) fn delete_chain(&mut self, chain: &str) {
        self.push(DELETE_CHAIN, 0, &[text(3, chain)]);
    }

    pub(super) fn add_rule(&mut self, chain: &str, rule: &Rule) {
        self.push(NEW_RULE, CREATE | APPEND, &[text(2, chain), nested(4, &rule.0)]);
    }

    /// Adds a rule that ends with `dnat ip to numgen random mod N map { 0 : TASK, … }`. The port 0 keeps the port of the packet. None:
    /// there is no task, or one has an IPv6 address.
    pub(super) fn add_choice(&mut self, chain: &str, condition: Rule, tasks: &[SocketAddr]) -> Option<()> {
        let has_ports = tasks.first()?.port() != 0;
        let count = u32::try_from(tasks.len()).ok()?;
        let element = |(index, task): (u32, &SocketAddr)| {
            let SocketAddr::V4(task) = task else { return None };
            let port = [task.port().to_be_bytes(), [0; 2]].concat();
            let data = [task.ip().octets().as_slice(), if has_ports { port.as_slice() } else { &[] }].concat();
            Some(Element([value(1, &index.to_ne_bytes()), value(2, &data)].concat()))
        };
        let elements = (0..).zip(tasks).map(element).collect::<Option<Vec<_>>>()?;

        self.maps += 1;
        let id = self.maps;
        // Types and byte orders mean nothing to the kernel. `nft list` needs them: an integer, to an address or an address and a port.
        let (data_type, data_bytes, data_order) = if has_ports { (7 << 6 | 13, 8, 0_u32) } else { (7, 4, 2) };
        let orders = [&[0, 4], &1_u32.to_ne_bytes()[..], &[1, 4], &data_order.to_ne_bytes()].concat();
        let map = [
            text(2, MAP_OF_RULE),
            // The flags of the set: anonymous, constant, and a map.
            number(3, 0xb),
            number(4, 4),
            number(5, 4),
            number(6, data_type),
            number(7, data_bytes),
            nested(9, &[number(1, count)]),
            number(10, id),
            attribute(13, &orders),
        ];
        self.push(NEW_SET, CREATE, &map);
        self.push_elements(NEW_ELEMENTS, CREATE, &[text(2, MAP_OF_RULE), number(4, id)].concat(), &elements);

        let mut dnat = vec![number(1, 1), number(2, IPV4.into()), number(3, REGISTER)];
        dnat.extend(has_ports.then(|| number(5, SECOND_WORD)));
        let rule = condition
            .with("numgen", &[number(1, REGISTER), number(2, count), number(3, 1)])
            .with("lookup", &[text(1, MAP_OF_RULE), number(2, REGISTER), number(3, REGISTER), number(4, id)])
            .with("nat", &dnat);
        self.add_rule(chain, &rule);
        Some(())
    }
}
