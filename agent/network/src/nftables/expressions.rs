//! The encoding of the few rules and set elements that change without the program `nft`.

use std::net::{IpAddr, SocketAddr};

use super::message::Attributes;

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
const NAT_TYPE: u16 = 1;
const NAT_FAMILY: u16 = 2;
const NAT_ADDRESS_REGISTER: u16 = 3;
const NAT_PORT_REGISTER: u16 = 5;

const FIRST_REGISTER: u32 = libc::NFT_REG_1 as u32;
const SECOND_REGISTER: u32 = libc::NFT_REG_2 as u32;

/// Encodes `meta l4proto PROTOCOL dnat to TARGET`. Without the test of the protocol, `nft` cannot load the saved rule.
pub(crate) fn destination_nat(protocol: u8, target: SocketAddr) -> [Attributes; 5] {
    let family = if target.is_ipv4() { libc::NFPROTO_IPV4 } else { libc::NFPROTO_IPV6 };
    let load_protocol = Attributes::new()
        .with_number(META_REGISTER, FIRST_REGISTER)
        .with_number(META_KEY, libc::NFT_META_L4PROTO as u32);
    let compare = Attributes::new()
        .with_number(CMP_REGISTER, FIRST_REGISTER)
        .with_number(CMP_OPERATOR, libc::NFT_CMP_EQ as u32)
        .with_nested(CMP_DATA, &value(&[protocol]));
    let translate = Attributes::new()
        .with_number(NAT_TYPE, libc::NFT_NAT_DNAT as u32)
        .with_number(NAT_FAMILY, family as u32)
        .with_number(NAT_ADDRESS_REGISTER, FIRST_REGISTER)
        .with_number(NAT_PORT_REGISTER, SECOND_REGISTER);
    [
        expression("meta", &load_protocol),
        expression("cmp", &compare),
        immediate(FIRST_REGISTER, &octets(target.ip())),
        immediate(SECOND_REGISTER, &target.port().to_be_bytes()),
        expression("nat", &translate),
    ]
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
