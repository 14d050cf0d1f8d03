//! A transaction of nftables as netlink messages. The messages are those that `nft` sends.

use std::net::SocketAddr;

use gossipd::record::network::Protocol;

use super::config::TABLE;
use super::netlink::{self, INET, attribute, nested, number, text, value};
use super::nf_tables::*;

/// `NFTA_CHAIN_TABLE`, and the same attribute of rules, sets and lists of elements.
const ITS_TABLE: u16 = 1;
/// The register in which the expressions of a rule pass their values, and its second word.
const REGISTER: u32 = NFT_REG_1;
const SECOND_WORD: u32 = NFT_REG32_01;
/// Where the IPv4 header has its addresses.
const SOURCE_OFFSET: u32 = 12;
const DESTINATION_OFFSET: u32 = 16;
/// Of an address, a mark, or the key of a choice.
const WORD_BYTES: u32 = 4;
/// The types and byte orders of `nft`, from its `datatype.h`. They mean nothing to the kernel, but `nft list` needs them.
const TYPE_INTEGER: u32 = 4;
const TYPE_IPADDR: u32 = 7;
const TYPE_INET_SERVICE: u32 = 13;
const TYPE_BITS: u32 = 6;
const BYTEORDER_INVALID: u32 = 0;
const BYTEORDER_HOST_ENDIAN: u32 = 1;
const BYTEORDER_BIG_ENDIAN: u32 = 2;
/// The type and the length of the user data with the byte orders: `NFTNL_UDATA_SET_KEYBYTEORDER` and `_DATABYTEORDER`.
const KEY_ORDER: [u8; 2] = [0, 4];
const DATA_ORDER: [u8; 2] = [1, 4];
/// The kernel numbers the maps that belong to a rule.
const MAP_OF_RULE: &str = "__map%d";
/// Elements in one message. An attribute holds 64 KB.
const ELEMENTS_AT_ONCE: usize = 512;

/// The key of an element, and in a map its value.
#[derive(Debug)]
pub(super) struct Element(Vec<u8>);

impl Element {
    pub(super) fn key(key: &[u8]) -> Self {
        Self(value(NFTA_SET_ELEM_KEY, key))
    }

    /// `KEY : goto CHAIN`
    pub(super) fn goto(key: &[u8], chain: &str) -> Self {
        let verdict =
            nested(NFTA_DATA_VERDICT, &[number(NFTA_VERDICT_CODE, NFT_GOTO), text(NFTA_VERDICT_CHAIN, chain)]);
        Self([value(NFTA_SET_ELEM_KEY, key), nested(NFTA_SET_ELEM_DATA, &[verdict])].concat())
    }
}

/// The expressions of a rule. Each method appends the words of `nft` that its comment has.
#[derive(Debug, Default)]
pub(super) struct Rule(Vec<Vec<u8>>);

impl Rule {
    fn with(mut self, name: &str, data: &[Vec<u8>]) -> Self {
        self.0.push(nested(NFTA_LIST_ELEM, &[text(NFTA_EXPR_NAME, name), nested(NFTA_EXPR_DATA, data)]));
        self
    }

    fn if_meta(self, key: u32, expected: u8) -> Self {
        let equal =
            [number(NFTA_CMP_SREG, REGISTER), number(NFTA_CMP_OP, NFT_CMP_EQ), value(NFTA_CMP_DATA, &[expected])];
        self.with("meta", &[number(NFTA_META_DREG, REGISTER), number(NFTA_META_KEY, key)]).with("cmp", &equal)
    }

    /// Loads the address at this offset of the IPv4 header.
    fn address(self, offset: u32) -> Self {
        let load = [
            number(NFTA_PAYLOAD_DREG, REGISTER),
            number(NFTA_PAYLOAD_BASE, NFT_PAYLOAD_NETWORK_HEADER),
            number(NFTA_PAYLOAD_OFFSET, offset),
            number(NFTA_PAYLOAD_LEN, WORD_BYTES),
        ];
        self.if_meta(NFT_META_NFPROTO, NFPROTO_IPV4).with("payload", &load)
    }

    /// `meta l4proto PROTOCOL`
    pub(super) fn if_protocol(self, protocol: Protocol) -> Self {
        self.if_meta(NFT_META_L4PROTO, protocol_number(protocol))
    }

    /// `ip saddr @SET`
    pub(super) fn if_source_in(self, set: &str) -> Self {
        self.address(SOURCE_OFFSET).with("lookup", &[text(NFTA_LOOKUP_SET, set), number(NFTA_LOOKUP_SREG, REGISTER)])
    }

    /// `add @SET { ip daddr }`
    pub(super) fn add_destination_to(self, set: &str) -> Self {
        let add = [
            text(NFTA_DYNSET_SET_NAME, set),
            number(NFTA_DYNSET_OP, NFT_DYNSET_OP_ADD),
            number(NFTA_DYNSET_SREG_KEY, REGISTER),
        ];
        self.address(DESTINATION_OFFSET).with("dynset", &add)
    }

    /// `ct mark set ct mark or BITS`
    pub(super) fn mark(self, bits: u32) -> Self {
        let set_bits = [
            number(NFTA_BITWISE_SREG, REGISTER),
            number(NFTA_BITWISE_DREG, REGISTER),
            number(NFTA_BITWISE_LEN, WORD_BYTES),
            value(NFTA_BITWISE_MASK, &(!bits).to_ne_bytes()),
            value(NFTA_BITWISE_XOR, &bits.to_ne_bytes()),
        ];
        self.with("ct", &[number(NFTA_CT_DREG, REGISTER), number(NFTA_CT_KEY, NFT_CT_MARK)])
            .with("bitwise", &set_bits)
            .with("ct", &[number(NFTA_CT_KEY, NFT_CT_MARK), number(NFTA_CT_SREG, REGISTER)])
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
        let attributes = [text(ITS_TABLE, TABLE), attributes.concat()].concat();
        self.messages.extend(netlink::message(netlink::of_nftables(kind), flags, INET, &attributes));
    }

    /// `set`: the attributes that name the set.
    fn push_elements(&mut self, kind: u8, flags: u16, set: &[u8], elements: &[Element]) {
        for some in elements.chunks(ELEMENTS_AT_ONCE) {
            let list: Vec<_> =
                some.iter().map(|element| nested(NFTA_LIST_ELEM, std::slice::from_ref(&element.0))).collect();
            self.push(kind, flags, &[set.to_vec(), nested(NFTA_SET_ELEM_LIST_ELEMENTS, &list)]);
        }
    }

    pub(super) fn add_elements(&mut self, set: &str, elements: &[Element]) {
        self.push_elements(NFT_MSG_NEWSETELEM, NLM_F_CREATE, &text(NFTA_SET_ELEM_LIST_SET, set), elements);
    }

    pub(super) fn delete_elements(&mut self, set: &str, keys: &[Element]) {
        self.push_elements(NFT_MSG_DELSETELEM, 0, &text(NFTA_SET_ELEM_LIST_SET, set), keys);
    }

    pub(super) fn add_chain(&mut self, chain: &str) {
        self.push(NFT_MSG_NEWCHAIN, NLM_F_CREATE, &[text(NFTA_CHAIN_NAME, chain)]);
    }

    pub(super) fn flush_chain(&mut self, chain: &str) {
        self.push(NFT_MSG_DELRULE, 0, &[text(NFTA_RULE_CHAIN, chain)]);
    }

    pub(super) fn delete_chain(&mut self, chain: &str) {
        self.push(NFT_MSG_DELCHAIN, 0, &[text(NFTA_CHAIN_NAME, chain)]);
    }

    pub(super) fn add_rule(&mut self, chain: &str, rule: &Rule) {
        self.push(
            NFT_MSG_NEWRULE,
            NLM_F_CREATE | NLM_F_APPEND,
            &[text(NFTA_RULE_CHAIN, chain), nested(NFTA_RULE_EXPRESSIONS, &rule.0)],
        );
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
            Some(Element([value(NFTA_SET_ELEM_KEY, &index.to_ne_bytes()), value(NFTA_SET_ELEM_DATA, &data)].concat()))
        };
        let elements = (0..).zip(tasks).map(element).collect::<Option<Vec<_>>>()?;

        self.maps += 1;
        let id = self.maps;
        // An integer, to an address or an address and a port.
        let (data_type, data_bytes, data_order) = if has_ports {
            (TYPE_IPADDR << TYPE_BITS | TYPE_INET_SERVICE, 2 * WORD_BYTES, BYTEORDER_INVALID)
        } else {
            (TYPE_IPADDR, WORD_BYTES, BYTEORDER_BIG_ENDIAN)
        };
        let orders =
            [&KEY_ORDER, &BYTEORDER_HOST_ENDIAN.to_ne_bytes()[..], &DATA_ORDER, &data_order.to_ne_bytes()].concat();
        let map = [
            text(NFTA_SET_NAME, MAP_OF_RULE),
            number(NFTA_SET_FLAGS, NFT_SET_ANONYMOUS | NFT_SET_CONSTANT | NFT_SET_MAP),
            number(NFTA_SET_KEY_TYPE, TYPE_INTEGER),
            number(NFTA_SET_KEY_LEN, WORD_BYTES),
            number(NFTA_SET_DATA_TYPE, data_type),
            number(NFTA_SET_DATA_LEN, data_bytes),
            nested(NFTA_SET_DESC, &[number(NFTA_SET_DESC_SIZE, count)]),
            number(NFTA_SET_ID, id),
            attribute(NFTA_SET_USERDATA, &orders),
        ];
        self.push(NFT_MSG_NEWSET, NLM_F_CREATE, &map);
        let set = [text(NFTA_SET_ELEM_LIST_SET, MAP_OF_RULE), number(NFTA_SET_ELEM_LIST_SET_ID, id)].concat();
        self.push_elements(NFT_MSG_NEWSETELEM, NLM_F_CREATE, &set, &elements);

        let mut dnat = vec![
            number(NFTA_NAT_TYPE, NFT_NAT_DNAT),
            number(NFTA_NAT_FAMILY, NFPROTO_IPV4.into()),
            number(NFTA_NAT_REG_ADDR_MIN, REGISTER),
        ];
        dnat.extend(has_ports.then(|| number(NFTA_NAT_REG_PROTO_MIN, SECOND_WORD)));
        let draw =
            [number(NFTA_NG_DREG, REGISTER), number(NFTA_NG_MODULUS, count), number(NFTA_NG_TYPE, NFT_NG_RANDOM)];
        let choose = [
            text(NFTA_LOOKUP_SET, MAP_OF_RULE),
            number(NFTA_LOOKUP_SREG, REGISTER),
            number(NFTA_LOOKUP_DREG, REGISTER),
            number(NFTA_LOOKUP_SET_ID, id),
        ];
        let rule = condition.with("numgen", &draw).with("lookup", &choose).with("nat", &dnat);
        self.add_rule(chain, &rule);
        Some(())
    }
}
