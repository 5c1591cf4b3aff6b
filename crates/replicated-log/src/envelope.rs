//! Scans a raft message before decoding, to reject messages that would take too much memory.
//!
//! An entry can take two bytes on the wire but about a hundred in memory. Raft messages are
//! protobuf: a sequence of fields, each with a tag (number and wire type) and a value.

use crate::error::MessageError;

/// Field numbers in raft's `Message`.
const ENTRIES: u64 = 7;
const SNAPSHOT: u64 = 9;

/// Maximum number of entries in a message. A valid message stays below this limit: a leader sends
/// at most 4 MiB of entries per message, and each entry takes at least five bytes.
const MAX_ENTRIES: usize = 1 << 20;

/// Checks that an encoded raft message from `sender` may be decoded.
pub(crate) fn check(sender: Option<u64>, message: &[u8]) -> Result<(), MessageError> {
    let oversized = |reason| Err(MessageError::Oversized { sender, reason });
    let mut rest = message;
    let mut entries = 0;

    while !rest.is_empty() {
        let Some((field, after)) = take_field(rest) else {
            // The message is malformed. Do not reject it here; the protobuf decoder will report the
            // error.
            return Ok(());
        };
        rest = after;

        match field {
            ENTRIES => entries += 1,
            // Snapshots use a separate stream.
            SNAPSHOT => {
                return oversized(
                    "the message contains a snapshot, but snapshots must be sent on a \
                     separate stream",
                );
            }
            _ => {}
        }
    }

    if entries > MAX_ENTRIES {
        return oversized("the message has more entries than a leader ever sends at once");
    }
    Ok(())
}

/// Returns the number of the first field and the bytes after that field.
fn take_field(bytes: &[u8]) -> Option<(u64, &[u8])> {
    let (tag, rest) = take_varint(bytes)?;
    let rest = match tag & 7 {
        0 => take_varint(rest)?.1,
        1 => rest.get(8..)?,
        2 => {
            let (length, rest) = take_varint(rest)?;
            rest.get(usize::try_from(length).ok()?..)?
        }
        5 => rest.get(4..)?,
        _ => return None,
    };
    Some((tag >> 3, rest))
}

fn take_varint(bytes: &[u8]) -> Option<(u64, &[u8])> {
    let mut value = 0;
    for (index, byte) in bytes.iter().take(10).enumerate() {
        value |= u64::from(byte & 0x7f) << (7 * index);
        if byte & 0x80 == 0 {
            return Some((value, &bytes[index + 1..]));
        }
    }
    None
}

#[cfg(test)]
mod tests {
    use super::*;
    use prost_raft::Message as _;
    use raft::eraftpb::{Entry, Message, Snapshot};

    fn rejection_reason(message: &[u8]) -> Option<String> {
        check(None, message).err().map(|error| error.to_string())
    }

    #[test]
    fn rejects_excess_entries_and_snapshots_before_decoding() {
        let entry = Entry { index: 300, term: 2, data: vec![1; 200], ..Entry::default() };
        let message = Message { to: 300, entries: vec![entry; 3], commit: 9, ..Message::default() };
        assert_eq!(rejection_reason(&message.encode_to_vec()), None);
        let empty = [(ENTRIES as u8) << 3 | 2, 0];
        assert_eq!(rejection_reason(&empty.repeat(MAX_ENTRIES)), None);
        assert!(
            rejection_reason(&empty.repeat(MAX_ENTRIES + 1)).expect("refused").contains("entries")
        );
        let message = Message { snapshot: Some(Snapshot::default()), ..Message::default() };
        assert!(rejection_reason(&message.encode_to_vec()).expect("refused").contains("snapshot"));
    }

    #[test]
    fn leaves_malformed_messages_to_decoder() {
        for bytes in [&[0xff; 20][..], &[0x3a, 0x7f, 1], &[0x3f], &[0x09, 1], &[0x3d, 1], &[0x80]] {
            assert_eq!(rejection_reason(bytes), None, "{bytes:?}");
        }
    }
}
