//! The encoding of the few rules and set elements that change without the program `nft`.

use std::net::{IpAddr, SocketAddr};

use super::message::{Attributes, RULE_EXPRESSIONS, SET_ID, SET_KEY_BYTES, SET_KEY_TYPE, SET_NAME};

const EXPRESSION_NAME: u16 = 1;
const EXPRESSION_DATA: u16 = 2;
const DATA_VALUE: u16 = 1;
const DATA_VERDICT: u16 = 2;
const VERDICT_CODE: u16 = 1;
const VERDICT_CHAIN: u16 = 2;
const ELEMENT_KEY: u16 = 1;
const ELEMENT_DATA: u16 = 2;
const META_REGISTER: u16 = 1;
const META_KEY: u16 = 2;
const CMP_REGISTER: u16 = 1;
const CMP_OPERATOR: u16 = 2;
const CMP_DATA: u16 = 3;
const IMMEDIATE_REGISTER: u16 = 1;
const IMMEDIATE_DATA: u16 = 2;
const PAYLOAD_REGISTER: u16 = 1;
const PAYLOAD_BASE: u16 = 2;
const PAYLOAD_OFFSET: u16 = 3;
const PAYLOAD_BYTES: u16 = 4;
const LOOKUP_SET: u16 = 1;
const LOOKUP_REGISTER: u16 = 2;
const COUNTER_PACKETS: u16 = 2;
const NAT_TYPE: u16 = 1;
const NAT_FAMILY: u16 = 2;
const NAT_ADDRESS_REGISTER: u16 = 3;
const NAT_PORT_REGISTER: u16 = 5;

const IPV4_ADDRESS_BYTES: u32 = 4;

const FIRST_REGISTER: u32 = libc::NFT_REG_1 as u32;
const SECOND_REGISTER: u32 = libc::NFT_REG_2 as u32;

/// Encodes `meta l4proto PROTOCOL dnat to TARGET`. Without the test of the protocol, `nft` cannot
/// load the saved rule.
pub(crate) fn destination_nat(protocol: u8, target: SocketAddr) -> [Attributes; 5] {
    let family = if target.is_ipv4() { libc::NFPROTO_IPV4 } else { libc::NFPROTO_IPV6 };
    let translate = Attributes::new()
        .with_number(NAT_TYPE, libc::NFT_NAT_DNAT as u32)
        .with_number(NAT_FAMILY, family as u32)
        .with_number(NAT_ADDRESS_REGISTER, FIRST_REGISTER)
        .with_number(NAT_PORT_REGISTER, SECOND_REGISTER);
    [
        load_meta(libc::NFT_META_L4PROTO),
        equals(protocol),
        immediate(FIRST_REGISTER, &octets(target.ip())),
        immediate(SECOND_REGISTER, &target.port().to_be_bytes()),
        expression("nat", &translate),
    ]
}

/// Encodes `ip saddr @SET accept`.
pub(crate) fn accept_sources(set: &str) -> Vec<Attributes> {
    const SOURCE_OFFSET: u32 = 12;
    let load_source = Attributes::new()
        .with_number(PAYLOAD_REGISTER, FIRST_REGISTER)
        .with_number(PAYLOAD_BASE, libc::NFT_PAYLOAD_NETWORK_HEADER as u32)
        .with_number(PAYLOAD_OFFSET, SOURCE_OFFSET)
        .with_number(PAYLOAD_BYTES, IPV4_ADDRESS_BYTES);
    let look_up =
        Attributes::new().with_text(LOOKUP_SET, set).with_number(LOOKUP_REGISTER, FIRST_REGISTER);
    vec![
        load_meta(libc::NFT_META_NFPROTO),
        equals(libc::NFPROTO_IPV4 as u8),
        expression("payload", &load_source),
        expression("lookup", &look_up),
        verdict(libc::NF_ACCEPT),
    ]
}

/// Encodes `counter drop`.
pub(crate) fn count_and_drop() -> Vec<Attributes> {
    vec![expression("counter", &Attributes::new()), verdict(libc::NF_DROP)]
}

/// Returns the number of packets that `rule` has counted, if it has a counter.
pub(crate) fn counted_packets(rule: &Attributes) -> Option<u64> {
    let expressions = rule.nested(RULE_EXPRESSIONS)?;
    let counter = expressions.items().find(|item| item.text(EXPRESSION_NAME) == Some("counter"))?;
    let data = counter.nested(EXPRESSION_DATA)?;
    Some(u64::from_be_bytes(data.bytes(COUNTER_PACKETS)?.try_into().ok()?))
}

/// Encodes `set NAME { type ipv4_addr; }`. The kernel demands an `id`, although rules refer to the
/// name.
pub(crate) fn address_set(name: &str, id: u32) -> Attributes {
    // The kernel only stores this number for `nft`.
    const IPV4_ADDRESS_TYPE: u32 = 7;
    Attributes::new()
        .with_text(SET_NAME, name)
        .with_number(SET_KEY_TYPE, IPV4_ADDRESS_TYPE)
        .with_number(SET_KEY_BYTES, IPV4_ADDRESS_BYTES)
        .with_number(SET_ID, id)
}

/// Encodes `KEY`, or `KEY : goto CHAIN`.
pub(crate) fn set_element(key: &[u8], chain: Option<&str>) -> Attributes {
    let element = Attributes::new().with_nested(ELEMENT_KEY, &value(key));
    let Some(chain) = chain else { return element };
    let verdict = Attributes::new()
        .with_number(VERDICT_CODE, libc::NFT_GOTO.cast_unsigned())
        .with_text(VERDICT_CHAIN, chain);
    element.with_nested(ELEMENT_DATA, &Attributes::new().with_nested(DATA_VERDICT, &verdict))
}

pub(crate) fn octets(address: IpAddr) -> Vec<u8> {
    match address {
        IpAddr::V4(address) => address.octets().into(),
        IpAddr::V6(address) => address.octets().into(),
    }
}

fn load_meta(key: i32) -> Attributes {
    let data = Attributes::new()
        .with_number(META_REGISTER, FIRST_REGISTER)
        .with_number(META_KEY, key as u32);
    expression("meta", &data)
}

fn equals(byte: u8) -> Attributes {
    let data = Attributes::new()
        .with_number(CMP_REGISTER, FIRST_REGISTER)
        .with_number(CMP_OPERATOR, libc::NFT_CMP_EQ as u32)
        .with_nested(CMP_DATA, &value(&[byte]));
    expression("cmp", &data)
}

fn verdict(code: i32) -> Attributes {
    let verdict = Attributes::new().with_number(VERDICT_CODE, code.cast_unsigned());
    let data = Attributes::new()
        .with_number(IMMEDIATE_REGISTER, libc::NFT_REG_VERDICT as u32)
        .with_nested(IMMEDIATE_DATA, &Attributes::new().with_nested(DATA_VERDICT, &verdict));
    expression("immediate", &data)
}

fn immediate(register: u32, bytes: &[u8]) -> Attributes {
    let data = Attributes::new()
        .with_number(IMMEDIATE_REGISTER, register)
        .with_nested(IMMEDIATE_DATA, &value(bytes));
    expression("immediate", &data)
}

fn expression(name: &str, data: &Attributes) -> Attributes {
    Attributes::new().with_text(EXPRESSION_NAME, name).with_nested(EXPRESSION_DATA, data)
}

fn value(bytes: &[u8]) -> Attributes {
    Attributes::new().with_bytes(DATA_VALUE, bytes)
}
