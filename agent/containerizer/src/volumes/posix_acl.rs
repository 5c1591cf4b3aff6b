//! Adds a user to the POSIX ACL of a file. `linux/posix_acl_xattr.h` defines the format.

use std::collections::BTreeMap;
use std::ffi::CStr;
use std::fs::File;
use std::io;
use std::os::unix::fs::MetadataExt;

use mezzo_agent_sys::{get_xattr, set_xattr};

const ATTRIBUTE: &CStr = c"system.posix_acl_access";
const VERSION: [u8; 4] = 2u32.to_le_bytes();

/// The tag and the id of an entry. The kernel expects the entries in this order.
type Key = (u16, u32);

const OWNER: Key = (0x01, u32::MAX);
const USER_TAG: u16 = 0x02;
const GROUP: Key = (0x04, u32::MAX);
const MASK: Key = (0x10, u32::MAX);
const OTHERS: Key = (0x20, u32::MAX);

/// Gives `permissions`, one octal digit of a mode, to the user `uid`. The change is not atomic.
pub(super) fn grant(file: &File, uid: u32, permissions: u16) -> io::Result<()> {
    let mode = file.metadata()?.mode();
    let digits = [(OWNER, 6), (GROUP, 3), (MASK, 3), (OTHERS, 0)];
    let mut entries: BTreeMap<Key, u16> =
        digits.map(|(key, shift): (Key, u32)| (key, ((mode >> shift) & 0o7) as u16)).into();
    let stored = get_xattr(file, ATTRIBUTE)?.unwrap_or_default();
    for &[a, b, c, d, id @ ..] in stored.get(VERSION.len()..).unwrap_or_default().as_chunks::<8>().0
    {
        entries.insert(
            (u16::from_le_bytes([a, b]), u32::from_le_bytes(id)),
            u16::from_le_bytes([c, d]),
        );
    }

    for key in [(USER_TAG, uid), MASK] {
        *entries.entry(key).or_default() |= permissions;
    }

    let mut value = VERSION.to_vec();
    for ((tag, id), permissions) in entries {
        value.extend(tag.to_le_bytes());
        value.extend(permissions.to_le_bytes());
        value.extend(id.to_le_bytes());
    }
    set_xattr(file, ATTRIBUTE, &value)
}
