//! Access to the kernel's nftables. All functions block.

pub(crate) mod expressions;
pub(crate) mod message;
mod program;

use std::io;

use netlink_packet_core::{NLM_F_ACK, NLM_F_APPEND, NLM_F_CREATE};
use netlink_sys::protocols::NETLINK_NETFILTER;

use self::message::{
    Attributes, Message, OWNER_FLAG, RULE_CHAIN, RULE_USER_DATA, TABLE_FLAGS, TABLE_HANDLE,
    TABLE_NAME,
};
pub(crate) use self::program::run_script;
use crate::netlink::{Netlink, optional};

/// An existing table.
#[derive(PartialEq)]
pub(crate) struct Table {
    /// An `NFPROTO_*` constant.
    pub family: i32,
    pub name: String,
    pub is_owned: bool,
    /// The kernel's id. A table that is created again gets a new id.
    handle: Vec<u8>,
}

/// The place of a table's *stamp*: a comment on the last rule of the chain `forward` that
/// identifies the table's script.
#[derive(PartialEq)]
pub(crate) enum Stamp {
    /// The table was emptied, or comes from another script.
    Missing,
    /// More rules follow. A saved ruleset without `flush ruleset` appends its rules to the existing
    /// chains.
    Followed,
    Last,
}

/// An `NFT_MSG_*` constant and its attributes, without the table's name.
pub(crate) type Change = (i32, Attributes);

/// A connection. Keep it open, because closing waits until the kernel has freed all deleted
/// objects.
pub(crate) struct Nftables(Netlink);

impl Nftables {
    pub(crate) fn open() -> io::Result<Self> {
        Netlink::open(NETLINK_NETFILTER).map(Self)
    }

    /// Returns the objects of all families. `operation` is an `NFT_MSG_GET*` constant.
    pub(crate) fn list(&mut self, operation: i32) -> io::Result<Vec<Message>> {
        self.dump(Message::new(operation, libc::NFPROTO_UNSPEC, Attributes::new()))
    }

    /// Returns the objects that match `request`.
    pub(crate) fn dump(&mut self, request: Message) -> io::Result<Vec<Message>> {
        self.0.dump(request)
    }

    pub(crate) fn tables(&mut self) -> io::Result<Vec<Table>> {
        Ok(self.list(libc::NFT_MSG_GETTABLE)?.iter().filter_map(parse_table).collect())
    }

    pub(crate) fn table(&mut self, family: i32, name: &str) -> io::Result<Option<Table>> {
        Ok(self.tables()?.into_iter().find(|table| table.family == family && table.name == name))
    }

    pub(crate) fn rules(
        &mut self,
        family: i32,
        table: &str,
        chain: &str,
    ) -> io::Result<Vec<Message>> {
        let chain = Attributes::new().with_text(TABLE_NAME, table).with_text(RULE_CHAIN, chain);
        self.dump(Message::new(libc::NFT_MSG_GETRULE, family, chain))
    }

    pub(crate) fn find_stamp(&mut self, table: &Table, stamp: &str) -> io::Result<Stamp> {
        let rules = self.rules(table.family, &table.name, "forward")?;
        let has_stamp = |rule: &Message| {
            rule.attributes.text(RULE_USER_DATA).is_some_and(|comment| comment.contains(stamp))
        };
        Ok(match rules.iter().position(has_stamp) {
            None => Stamp::Missing,
            Some(index) if index + 1 < rules.len() => Stamp::Followed,
            Some(_) => Stamp::Last,
        })
    }

    /// Deletes `table` unless it has been deleted or replaced meanwhile.
    pub(crate) fn delete(&mut self, table: &Table) -> io::Result<()> {
        let handle = Attributes::new().with_bytes(TABLE_HANDLE, &table.handle);
        let deletion = Message::new(libc::NFT_MSG_DELTABLE, table.family, handle);
        optional(libc::ENOENT, self.commit([deletion])).map(drop)
    }

    /// Applies `changes` to a table of the family `inet`, in one transaction.
    pub(crate) fn change(&mut self, table: &str, changes: &[Change]) -> io::Result<()> {
        if changes.is_empty() {
            return Ok(());
        }
        self.commit(changes.iter().cloned().map(|(operation, attributes)| {
            Message::new(operation, libc::NFPROTO_INET, attributes.with_text(TABLE_NAME, table))
        }))
    }

    fn commit(&mut self, messages: impl IntoIterator<Item = Message>) -> io::Result<()> {
        let mut batch = vec![(Message::batch_marker(libc::NFNL_MSG_BATCH_BEGIN), 0)];
        // A deletion ignores these flags.
        batch.extend(messages.into_iter().map(|message| (message, NLM_F_CREATE | NLM_F_APPEND)));
        // The kernel reports all errors before it acknowledges the last change.
        if let Some((_, flags)) = batch.last_mut() {
            *flags |= NLM_F_ACK;
        }
        batch.push((Message::batch_marker(libc::NFNL_MSG_BATCH_END), 0));
        self.0.exchange(batch).map(drop)
    }
}

fn parse_table(Message { family, attributes, .. }: &Message) -> Option<Table> {
    Some(Table {
        family: *family,
        name: attributes.text(TABLE_NAME)?.to_owned(),
        is_owned: attributes.number(TABLE_FLAGS)? & OWNER_FLAG != 0,
        handle: attributes.bytes(TABLE_HANDLE)?.to_vec(),
    })
}
