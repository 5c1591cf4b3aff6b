//! State that is passed across exec during an upgrade. It is stored in a memfd and refers to
//! descriptors by number.
//!
//! Fields may be added, but never changed or removed. Increase `FORMAT` if an older binary would
//! lose information by ignoring a new field. `mezzo-launcher --formats` prints the formats that a
//! binary can read.

use std::fs::File;
use std::io;
use std::ops::RangeInclusive;
use std::os::unix::fs::FileExt;

use crate::context::CommandContext;
use crate::wire::Record;

/// The format that this binary writes.
pub const FORMAT: u32 = 1;

/// The state formats that this binary can read. Other versions parse this line, so its form must
/// not change.
static FORMATS: &str = "mezzo-launcher takes up formats 1..1\n";

/// The line that `mezzo-launcher --formats` prints.
pub fn formats_line() -> &'static str {
    // Tests edit this string in a copy of the binary to simulate another version. `black_box` makes
    // sure that the string is read at run time.
    std::hint::black_box(FORMATS)
}

/// Parses the output of [`formats_line`].
pub fn parse_formats(line: &str) -> Option<RangeInclusive<u32>> {
    let (first, last) = line.trim_end().rsplit_once(' ')?.1.split_once("..")?;
    Some(first.parse().ok()?..=last.parse().ok()?)
}

/// The fields that the saved state has in every format version. They let a binary that cannot read
/// the rest of the state roll back to the previous binary.
#[derive(Clone, Copy, PartialEq, prost::Message)]
pub struct Envelope {
    #[prost(uint32, tag = "1")]
    pub format: u32,
    /// Descriptor of the binary that wrote the state.
    #[prost(int32, tag = "2")]
    pub program: i32,
}

/// All of the launcher's state.
#[derive(Clone, PartialEq, prost::Message)]
pub struct State {
    #[prost(uint32, tag = "1")]
    pub format: u32,
    #[prost(int32, tag = "2")]
    pub program: i32,
    #[prost(int32, tag = "3")]
    pub listener: i32,
    #[prost(int32, tag = "4")]
    pub lock: i32,
    /// Limits of open files for the containers.
    #[prost(uint64, tag = "5")]
    pub soft_files: u64,
    #[prost(uint64, tag = "6")]
    pub hard_files: u64,
    #[prost(message, repeated, tag = "7")]
    pub connections: Vec<Peer>,
    #[prost(message, repeated, tag = "8")]
    pub live: Vec<LiveContainer>,
    /// Ended containers, in the order in which they ended.
    #[prost(message, repeated, tag = "9")]
    pub ended: Vec<Record>,
    /// Index in `connections` of the client that requested the upgrade.
    #[prost(uint32, tag = "10")]
    pub requester: u32,
    /// Sequence number of the upgrade request.
    #[prost(uint64, tag = "11")]
    pub sequence: u64,
    /// Descriptor number of the socket that keeps the agent's API port reserved while the agent is
    /// down.
    #[prost(int32, optional, tag = "12")]
    pub port: Option<i32>,
}

/// A connection and its queued packets.
#[derive(Clone, PartialEq, prost::Message)]
pub struct Peer {
    #[prost(int32, tag = "1")]
    pub socket: i32,
    #[prost(bytes = "vec", repeated, tag = "2")]
    pub waiting: Vec<Vec<u8>>,
}

/// A container whose first process has not been reaped.
#[derive(Clone, PartialEq, prost::Message)]
pub struct LiveContainer {
    #[prost(message, required, tag = "1")]
    pub record: Record,
    #[prost(int32, tag = "2")]
    pub exit_file: i32,
    /// The status pipe, if it is still open.
    #[prost(int32, optional, tag = "3")]
    pub status_pipe: Option<i32>,
    /// The launch failure that the status pipe reported, if any, encoded as a [`Record`] in state
    /// `Failed`.
    #[prost(message, optional, tag = "4")]
    pub failure: Option<Record>,
    /// The user, restrictions and environment for commands that enter the container. Absent if the
    /// launcher did not keep them.
    #[prost(message, optional, tag = "5")]
    pub context: Option<CommandContext>,
}

/// All bytes of a memfd, from its start.
pub fn read_all(memfd: &File) -> io::Result<Vec<u8>> {
    let length = usize::try_from(memfd.metadata()?.len()).map_err(io::Error::other)?;
    let mut bytes = vec![0; length];
    memfd.read_exact_at(&mut bytes, 0)?;
    Ok(bytes)
}

#[cfg(test)]
mod tests {
    use prost::Message;

    use super::*;

    #[test]
    fn supports_the_format_it_writes() {
        let formats = parse_formats(formats_line()).expect("a range");
        assert!(formats.contains(&FORMAT), "{formats:?}");
        for nonsense in ["", "usage: x", "formats 1", "formats a..b", "formats 1..-2"] {
            assert_eq!(parse_formats(nonsense), None, "{nonsense}");
        }
    }

    #[test]
    fn the_envelope_is_read_from_states_of_other_formats() {
        let state = State { format: 7, program: 9, requester: 3, sequence: 4, ..State::default() };
        let envelope = Envelope::decode(state.encode_to_vec().as_slice()).expect("decode");
        assert_eq!(envelope, Envelope { format: 7, program: 9 });
    }
}
