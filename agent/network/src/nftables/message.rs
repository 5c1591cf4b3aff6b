//! The netlink messages of nftables, with the numbers of `linux/netfilter/nf_tables.h`.
//!
//! Attributes stay in the kernel's encoding, so that a rule with any expression can be copied
//! unchanged.

use netlink_packet_core::{
    DecodeError, NLA_ALIGNTO, NLA_F_NESTED, NLA_HEADER_SIZE, NetlinkDeserializable, NetlinkHeader,
    NetlinkSerializable, NlasIterator,
};

/// The table's name has this number in the messages of all objects.
pub(crate) const TABLE_NAME: u16 = 1;
pub(crate) const TABLE_FLAGS: u16 = 2;
pub(crate) const TABLE_HANDLE: u16 = 4;
pub(crate) const CHAIN_NAME: u16 = 3;
pub(crate) const CHAIN_HOOK: u16 = 4;
pub(crate) const CHAIN_POLICY: u16 = 5;
pub(crate) const CHAIN_TYPE: u16 = 7;
pub(crate) const HOOK_NUMBER: u16 = 1;
pub(crate) const RULE_CHAIN: u16 = 2;
pub(crate) const RULE_EXPRESSIONS: u16 = 4;
pub(crate) const RULE_USER_DATA: u16 = 7;
/// The set's name has this number in the messages of sets and of their elements.
pub(crate) const SET_NAME: u16 = 2;
pub(crate) const SET_KEY_TYPE: u16 = 4;
pub(crate) const SET_KEY_BYTES: u16 = 5;
pub(crate) const SET_ID: u16 = 10;
pub(crate) const SET_ELEMENTS: u16 = 3;

/// The flag of a table that only its creator's socket can change, and that ends with that socket
/// (Linux 5.12).
pub(crate) const OWNER_FLAG: u32 = 2;

const SUBSYSTEM: u16 = libc::NFNL_SUBSYS_NFTABLES as u16;
const HEADER_BYTES: usize = 4;

/// A sequence of encoded netlink attributes.
#[derive(Clone, Default)]
pub(crate) struct Attributes(Vec<u8>);

impl Attributes {
    pub(crate) fn new() -> Self {
        Self::default()
    }

    /// Appends an attribute. `value` must be shorter than 64 KiB.
    pub(crate) fn with_bytes(mut self, kind: u16, value: &[u8]) -> Self {
        let length = (NLA_HEADER_SIZE + value.len()) as u16;
        self.0.extend(length.to_ne_bytes());
        self.0.extend(kind.to_ne_bytes());
        self.0.extend(value);
        self.0.resize(self.0.len().next_multiple_of(NLA_ALIGNTO), 0);
        self
    }

    pub(crate) fn with_text(self, kind: u16, value: &str) -> Self {
        self.with_bytes(kind, &[value.as_bytes(), &[0]].concat())
    }

    pub(crate) fn with_number(self, kind: u16, value: u32) -> Self {
        self.with_bytes(kind, &value.to_be_bytes())
    }

    pub(crate) fn with_nested(self, kind: u16, value: &Self) -> Self {
        self.with_bytes(kind | NLA_F_NESTED, &value.0)
    }

    pub(crate) fn with_list(self, kind: u16, items: impl IntoIterator<Item = Self>) -> Self {
        const LIST_ITEM: u16 = 1;
        let mut list = Self::new();
        for item in items {
            list = list.with_nested(LIST_ITEM, &item);
        }
        self.with_nested(kind, &list)
    }

    /// Returns the attributes that have one of these `kinds`.
    pub(crate) fn only(&self, kinds: &[u16]) -> Self {
        let values = kinds.iter().filter_map(|&kind| Some((kind, self.bytes(kind)?)));
        values.fold(Self::new(), |selected, (kind, value)| selected.with_bytes(kind, value))
    }

    pub(crate) fn bytes(&self, kind: u16) -> Option<&[u8]> {
        let mut attributes = NlasIterator::new(self.0.as_slice()).map_while(Result::ok);
        let attribute = attributes.find(|attribute| attribute.kind() == kind)?;
        let length = usize::from(attribute.length());
        attribute.into_inner().get(NLA_HEADER_SIZE..length)
    }

    /// Returns the items of a list.
    pub(crate) fn items(&self) -> impl Iterator<Item = Self> {
        let items = NlasIterator::new(self.0.as_slice()).map_while(Result::ok);
        items.map(|item| Self(item.value().to_vec()))
    }

    pub(crate) fn text(&self, kind: u16) -> Option<&str> {
        str::from_utf8(self.bytes(kind)?).ok()?.strip_suffix('\0')
    }

    pub(crate) fn number(&self, kind: u16) -> Option<u32> {
        Some(u32::from_be_bytes(self.bytes(kind)?.try_into().ok()?))
    }

    pub(crate) fn nested(&self, kind: u16) -> Option<Self> {
        Some(Self(self.bytes(kind)?.to_vec()))
    }
}

/// A request or a reply.
pub(crate) struct Message {
    kind: u16,
    /// An `NFPROTO_*` constant.
    pub family: i32,
    pub attributes: Attributes,
}

impl Message {
    /// `operation` is an `NFT_MSG_*` constant.
    pub(crate) fn new(operation: i32, family: i32, attributes: Attributes) -> Self {
        Self { kind: (SUBSYSTEM << 8) | operation as u16, family, attributes }
    }

    /// Returns the beginning or the end of a transaction. `kind` is an `NFNL_MSG_BATCH_*` constant.
    pub(super) fn batch_marker(kind: i32) -> Self {
        Self { kind: kind as u16, family: libc::NFPROTO_UNSPEC, attributes: Attributes::new() }
    }
}

impl NetlinkSerializable for Message {
    fn message_type(&self) -> u16 {
        self.kind
    }

    fn buffer_len(&self) -> usize {
        HEADER_BYTES + self.attributes.0.len()
    }

    fn serialize(&self, buffer: &mut [u8]) {
        let (header, attributes) = buffer.split_at_mut(HEADER_BYTES);
        let [high, low] = SUBSYSTEM.to_be_bytes();
        header.copy_from_slice(&[self.family as u8, libc::NFNETLINK_V0 as u8, high, low]);
        attributes.copy_from_slice(&self.attributes.0);
    }
}

impl NetlinkDeserializable for Message {
    type Error = DecodeError;

    fn deserialize(header: &NetlinkHeader, payload: &[u8]) -> Result<Self, DecodeError> {
        let (&[family, ..], attributes) =
            payload.split_first_chunk::<HEADER_BYTES>().ok_or("truncated nftables message")?;
        let attributes = Attributes(attributes.to_vec());
        Ok(Self { kind: header.message_type, family: family.into(), attributes })
    }
}
