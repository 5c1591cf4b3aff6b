//! Finds the files of a Debian package. The package is an ar(5) archive, and its member `data.tar`,
//! usually compressed, has the files.

use std::io::{self, Read, Seek, SeekFrom};
use std::ops::Range;

const MAGIC: [u8; 8] = *b"!<arch>\n";

/// Size of a member's header, which begins with the member's name.
const HEADER_BYTES: usize = 60;
/// Position of the member's size in its header, as a decimal number.
const SIZE_FIELD: Range<usize> = 48..58;

/// Maximum number of members that are examined. The data is normally the third member.
const MEMBERS_MAX: usize = 16;

/// Returns the position of the tar archive within `package`.
pub(super) fn find_data(package: &mut (impl Read + Seek)) -> io::Result<Range<u64>> {
    let mut magic = [0; MAGIC.len()];
    package.read_exact(&mut magic)?;
    if magic != MAGIC {
        return Err(io::Error::other("the file is not a Debian package"));
    }

    for _ in 0..MEMBERS_MAX {
        let mut header = [0; HEADER_BYTES];
        package.read_exact(&mut header)?;
        let size: u64 = String::from_utf8_lossy(&header[SIZE_FIELD])
            .trim_end()
            .parse()
            .map_err(|_| io::Error::other("a member of the Debian package has no valid size"))?;

        let start = package.stream_position()?;
        if header.starts_with(b"data.tar") {
            return Ok(start..start + size);
        }
        // Members begin at even positions.
        package.seek(SeekFrom::Start(start + size.next_multiple_of(2)))?;
    }
    Err(io::Error::other("the Debian package has no member data.tar"))
}
