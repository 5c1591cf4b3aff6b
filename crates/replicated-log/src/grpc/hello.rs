//! The handshake between nodes.

use bytes::Bytes;

use super::proto::Hello;
use crate::config::{FoundingTag, GroupId};
use crate::transport::Inbox;

/// Protocol version. Increase it for incompatible changes.
const PROTOCOL: u32 = 2;

/// Reason why a peer is refused, with the remedy.
#[derive(Debug, thiserror::Error)]
pub(super) enum HandshakeError {
    #[error(
        "node {from} uses version {protocol} of the replicated log's protocol, but node \
         {own_id} uses version {PROTOCOL}; run the same release on all nodes"
    )]
    Protocol { from: u64, protocol: u32, own_id: u64 },
    #[error(
        "node {from} tried to reach node {to}, but this is node {own_id}; check the nodes' ids and addresses"
    )]
    Misdirected { from: u64, to: u64, own_id: u64 },
    #[error(
        "node {from} sent a group id with an invalid length of {bytes} bytes; run the \
         same release on all nodes"
    )]
    GroupLength { from: u64, bytes: usize },
    #[error(
        "node {from} sent a hash of the initial members with an invalid length of {bytes} \
         bytes; run the same release on all nodes"
    )]
    FoundingLength { from: u64, bytes: usize },
    #[error(
        "node {from} belongs to raft group {peer_group}, but node {own_id} belongs to group \
         {own_group}: one of the two nodes has another cluster's data; restart that node with \
         this cluster's data or with an empty directory"
    )]
    OtherGroup { from: u64, peer_group: GroupId, own_id: u64, own_group: GroupId },
    #[error(
        "node {from} and node {own_id} were started with different lists of initial members: use the \
         same list on both; if a node has another cluster's data, start it with its \
         own data or an empty directory"
    )]
    OtherFounders { from: u64, own_id: u64 },
    #[error(
        "node {from} was a member of this group but has lost its log and its record of votes; \
         let the node join again with an empty directory and a new id"
    )]
    LostLog { from: u64 },
    #[error(
        "two processes run as node {from}, because the node's directory was copied; \
         stop the process that uses the copy, delete the copy, and let that process \
         join as a new node"
    )]
    Duplicate { from: u64 },
}

/// Returns this node's handshake message for node `to`.
pub(super) fn hello(inbox: &Inbox, to: u64) -> Hello {
    let LocalIdentity { node_id, group, founding } = LocalIdentity::from_inbox(inbox);
    Hello {
        protocol: PROTOCOL,
        group: group.map(|group| Bytes::copy_from_slice(&group.0)).unwrap_or_default(),
        from: node_id,
        to,
        founding: founding.map(|tag| Bytes::copy_from_slice(&tag.0)).unwrap_or_default(),
        about: Bytes::copy_from_slice(&inbox.config.metadata),
        life: Bytes::copy_from_slice(&inbox.incarnation),
        absent_at: inbox.membership.borrow().absent_at(to),
    }
}

/// This node's identity, against which peers are checked.
#[derive(Debug, Clone, Copy)]
struct LocalIdentity {
    node_id: u64,
    group: Option<GroupId>,
    founding: Option<FoundingTag>,
}

impl LocalIdentity {
    fn from_inbox(inbox: &Inbox) -> Self {
        Self { node_id: inbox.node_id(), group: inbox.group(), founding: inbox.founding_tag }
    }

    /// Checks that the sender of `hello` is a compatible peer.
    fn check(&self, hello: &Hello) -> Result<(), HandshakeError> {
        let Hello { protocol, from, to, .. } = *hello;
        let own_id = self.node_id;
        if protocol != PROTOCOL {
            return Err(HandshakeError::Protocol { from, protocol, own_id });
        }
        if to != own_id || from == own_id {
            return Err(HandshakeError::Misdirected { from, to, own_id });
        }

        let group = optional_array(&hello.group)
            .map_err(|bytes| HandshakeError::GroupLength { from, bytes })?;
        let founding = optional_array(&hello.founding)
            .map_err(|bytes| HandshakeError::FoundingLength { from, bytes })?;
        match (group.map(GroupId), self.group) {
            (Some(peer_group), Some(own_group)) if peer_group != own_group => {
                Err(HandshakeError::OtherGroup { from, peer_group, own_id, own_group })
            }
            (Some(_), Some(_)) => Ok(()),
            // If either node does not know its group id yet, compare the hashes of their initial
            // members instead. A joining node has no such hash and is accepted, because it has no
            // data that could come from another group.
            _ => match (founding.map(FoundingTag), self.founding) {
                (Some(peer_tag), Some(own_tag)) if peer_tag != own_tag => {
                    Err(HandshakeError::OtherFounders { from, own_id })
                }
                _ => Ok(()),
            },
        }
    }
}

/// Checks a peer's handshake, and rejects a known member that has lost its log.
/// If the peer reports that this node is not a member of the group, forwards that report to
/// `inbox`.
pub(super) fn receive_hello(inbox: &Inbox, hello: &Hello) -> Result<(), HandshakeError> {
    LocalIdentity::from_inbox(inbox).check(hello)?;
    let from = hello.from;
    let Some(group) = inbox.group() else { return Ok(()) };

    // Log indexes are comparable only within one group.
    if hello.absent_at > 0 && hello.group[..] == group.0[..] {
        inbox.absent_at(hello.absent_at);
    }

    if !hello.group.is_empty() {
        inbox.record_member(from, &hello.life);
    } else if inbox.is_known_member(from) && !inbox.is_known_incarnation(from, &hello.life) {
        // The sender is a known member but sends no group id, so it has lost its log. The
        // `is_known_incarnation` check above excludes a process that has already sent the group id
        // on another stream. Such a process has not lost its log: it sent this `Hello` before it
        // learned the id, and the `Hello` arrived late.
        return Err(HandshakeError::LostLog { from });
    }
    Ok(())
}

/// Converts an optional handshake field to an array of `N` bytes. Returns `None` if the field is
/// empty, and the field's length as the error if the length is wrong.
fn optional_array<const N: usize>(bytes: &Bytes) -> Result<Option<[u8; N]>, usize> {
    match <[u8; N]>::try_from(&bytes[..]) {
        Ok(bytes) => Ok(Some(bytes)),
        Err(_) if bytes.is_empty() => Ok(None),
        Err(_) => Err(bytes.len()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn refusal(hello: &Hello, own_group: Option<u8>, own_founding: Option<u8>) -> String {
        let group = own_group.map(|byte| GroupId([byte; 16]));
        let founding = own_founding.map(|byte| FoundingTag([byte; 32]));
        LocalIdentity { node_id: 2, group, founding }
            .check(hello)
            .err()
            .map(|error| error.to_string())
            .unwrap_or_default()
    }

    fn hello(group: &[u8], founding: &[u8]) -> Hello {
        let [group, founding] = [group, founding].map(Bytes::copy_from_slice);
        Hello { protocol: PROTOCOL, group, from: 1, to: 2, founding, ..Hello::default() }
    }

    #[test]
    fn rejects_node_of_other_cluster_and_accepts_new_node() {
        assert_eq!(refusal(&hello(&[7; 16], &[]), Some(7), None), "");
        assert_eq!(refusal(&hello(&[], &[]), Some(7), Some(1)), "");
        assert_eq!(refusal(&hello(&[7; 16], &[]), None, None), "");
        assert!(refusal(&hello(&[7; 16], &[]), Some(8), None).contains("another cluster's data"));
        assert!(refusal(&hello(&[7; 15], &[]), Some(7), None).contains("15 bytes"));
        assert!(refusal(&hello(&[], &[7; 31]), Some(7), None).contains("31 bytes"));

        let other = Hello { protocol: 1, ..hello(&[], &[]) };
        assert!(refusal(&other, None, None).contains("the same release"));
        for (from, to) in [(1, 3), (2, 2)] {
            let other = Hello { from, to, ..hello(&[], &[]) };
            assert!(refusal(&other, None, None).contains("addresses"));
        }
    }

    #[test]
    fn rejects_different_founders_until_group_is_known() {
        for group in [None, Some(7)] {
            assert!(refusal(&hello(&[], &[1; 32]), group, Some(2)).contains("different lists"));
            assert_eq!(refusal(&hello(&[], &[2; 32]), group, Some(2)), "");
            // A joining node sends no hash of the initial members, and is accepted.
            assert_eq!(refusal(&hello(&[], &[]), group, Some(2)), "");
            assert_eq!(refusal(&hello(&[], &[1; 32]), group, None), "");
        }
        assert!(refusal(&hello(&[7; 16], &[1; 32]), None, Some(2)).contains("different lists"));

        // Once both nodes have the same group id, the hashes of their initial members are no longer
        // compared. A hash can include the members' addresses, so the hashes may differ after an
        // address change.
        assert_eq!(refusal(&hello(&[7; 16], &[1; 32]), Some(7), Some(2)), "");
    }
}
