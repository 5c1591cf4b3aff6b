//! The parts of bpf(2) that the eBPF library `aya` lacks: untyped maps with batch lookups, cgroup
//! links, and pinning objects in bpffs.

use std::ffi::{CStr, CString};
use std::io;
use std::mem::size_of;
use std::os::fd::{AsFd, AsRawFd, BorrowedFd, FromRawFd, OwnedFd};
use std::os::unix::ffi::OsStrExt;
use std::path::Path;

const MAP_LOOKUP: libc::c_long = 1;
const MAP_UPDATE: libc::c_long = 2;
const MAP_DELETE: libc::c_long = 3;
const OBJ_PIN: libc::c_long = 6;
const OBJ_GET: libc::c_long = 7;
const OBJ_INFO: libc::c_long = 15;
const RAW_TRACEPOINT_OPEN: libc::c_long = 17;
const MAP_LOOKUP_BATCH: libc::c_long = 24;
const LINK_CREATE: libc::c_long = 28;
const LINK_UPDATE: libc::c_long = 29;
const ENABLE_STATS: libc::c_long = 32;

/// Map types with one value per possible CPU.
const PER_CPU: [u32; 4] = [5, 6, 10, 21];

/// Initial batch size, in entries.
const BATCH: usize = 256;

/// An eBPF map. Keys and values are bytes; their lengths are checked against the sizes that the
/// kernel reports.
#[derive(Debug)]
pub struct BpfMap {
    fd: OwnedFd,
    key_length: usize,
    value_length: usize,
    copies: usize,
    max_entries: u32,
}

#[repr(C)]
#[derive(Default)]
struct MapInfo {
    kind: u32,
    id: u32,
    key_size: u32,
    value_size: u32,
    max_entries: u32,
    flags: u32,
    name: [u8; 16],
}

#[repr(C)]
#[derive(Default)]
struct Element {
    map: u32,
    reserved: u32,
    key: u64,
    value: u64,
    flags: u64,
}

#[repr(C)]
#[derive(Default)]
struct Batch {
    in_batch: u64,
    out_batch: u64,
    keys: u64,
    values: u64,
    count: u32,
    map: u32,
    element_flags: u64,
    flags: u64,
}

#[repr(C)]
#[derive(Default)]
struct Object {
    path: u64,
    fd: u32,
    flags: u32,
    path_fd: i32,
    reserved: u32,
}

#[repr(C)]
#[derive(Default)]
struct Info {
    fd: u32,
    length: u32,
    info: u64,
}

#[repr(C)]
#[derive(Default)]
struct Create {
    program: u32,
    target: u32,
    attach_type: u32,
    flags: u32,
}

#[repr(C)]
#[derive(Default)]
struct Tracepoint {
    name: u64,
    program: u32,
    reserved: u32,
}

#[repr(C)]
#[derive(Default)]
struct Update {
    link: u32,
    program: u32,
    flags: u32,
    old_program: u32,
}

/// The kernel's information about a link.
#[repr(C)]
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct BpfLink {
    /// `BPF_LINK_TYPE_…`; 3 for a cgroup link.
    pub kind: u32,
    pub id: u32,
    /// Id of the attached program.
    pub program: u32,
    reserved: u32,
    /// For a cgroup link: the id of the cgroup, or 0 if the cgroup was removed.
    pub cgroup: u64,
    /// For a cgroup link: the attach type, one of `BPF_CGROUP_…`.
    pub attach_type: u32,
    reserved2: u32,
}

impl BpfMap {
    /// Wraps the descriptor of a map.
    pub fn new(fd: OwnedFd) -> io::Result<Self> {
        let info: MapInfo = object_info(fd.as_fd())?;
        let per_cpu = PER_CPU.contains(&info.kind);
        let value_size = info.value_size as usize;
        Ok(BpfMap {
            fd,
            key_length: info.key_size as usize,
            value_length: if per_cpu { value_size.next_multiple_of(8) } else { value_size },
            copies: if per_cpu { possible_processors()? } else { 1 },
            max_entries: info.max_entries,
        })
    }

    /// Opens a pinned map. Fails with EINVAL, ENOENT or EACCES if the path is not an accessible
    /// map.
    pub fn open(path: &Path) -> io::Result<Self> {
        BpfMap::new(bpf_open(path)?)
    }

    /// Length of one value in bytes; for a per-CPU map, of one CPU's value.
    pub fn value_length(&self) -> usize {
        self.value_length
    }

    /// Number of values per entry: 1, or the number of possible CPUs.
    pub fn copies(&self) -> usize {
        self.copies
    }

    /// Maximum number of entries.
    pub fn max_entries(&self) -> u32 {
        self.max_entries
    }

    /// Returns the value of `key`, or `None` if the key does not exist. For a per-CPU map, returns
    /// the values of all CPUs, concatenated.
    pub fn get(&self, key: &[u8]) -> io::Result<Option<Vec<u8>>> {
        self.check_lengths(key, None)?;
        let mut value = vec![0u8; self.value_length * self.copies];
        let mut attributes = self.element(key, value.as_mut_ptr() as u64);
        // SAFETY: the kernel reads the key and writes the values; both buffers have the sizes that
        // the map requires.
        match unsafe { bpf(MAP_LOOKUP, &mut attributes) } {
            Ok(_) => Ok(Some(value)),
            Err(error) if error.raw_os_error() == Some(libc::ENOENT) => Ok(None),
            Err(error) => Err(error),
        }
    }

    /// Inserts or replaces an entry. For a per-CPU map, `values` holds the values of all CPUs,
    /// concatenated, as in [`get`](Self::get). Fails with E2BIG when the map is full.
    pub fn set(&self, key: &[u8], values: &[u8]) -> io::Result<()> {
        self.check_lengths(key, Some(values))?;
        let mut attributes = self.element(key, values.as_ptr() as u64);
        // SAFETY: the kernel only reads; both buffers have the sizes that the map requires.
        unsafe { bpf(MAP_UPDATE, &mut attributes) }.map(drop)
    }

    /// Removes an entry and returns whether it existed.
    pub fn remove(&self, key: &[u8]) -> io::Result<bool> {
        self.check_lengths(key, None)?;
        let mut attributes = self.element(key, 0);
        // SAFETY: the kernel reads the key, which has the size that the map requires.
        match unsafe { bpf(MAP_DELETE, &mut attributes) } {
            Ok(_) => Ok(true),
            Err(error) if error.raw_os_error() == Some(libc::ENOENT) => Ok(false),
            Err(error) => Err(error),
        }
    }

    /// Calls `visit` with the key and values (as from [`get`](Self::get)) of every entry of a hash
    /// map. Takes one system call per few hundred entries. Entries added or removed meanwhile may
    /// be missed; every other entry is visited exactly once.
    pub fn visit_entries(&self, mut visit: impl FnMut(&[u8], &[u8])) -> io::Result<()> {
        let stride = self.value_length * self.copies;
        let mut capacity = BATCH;
        let mut keys = vec![0u8; capacity * self.key_length];
        let mut values = vec![0u8; capacity * stride];

        // The kernel's opaque cursor: 4 bytes for a hash map, a key for other map types.
        let mut cursor = [0u64; 8];
        let mut next = [0u64; 8];
        if self.key_length > size_of_val(&cursor) {
            return Err(io::Error::from_raw_os_error(libc::EINVAL));
        }

        let mut first = true;
        loop {
            let mut attributes = Batch {
                in_batch: if first { 0 } else { cursor.as_ptr() as u64 },
                out_batch: next.as_mut_ptr() as u64,
                keys: keys.as_mut_ptr() as u64,
                values: values.as_mut_ptr() as u64,
                count: capacity as u32,
                map: self.fd.as_raw_fd() as u32,
                ..Batch::default()
            };

            // SAFETY: the kernel writes at most `count` keys and values, which fit into `keys` and
            // `values`. It also writes a cursor of at most 64 bytes, which fits into `next`.
            let outcome = unsafe { bpf(MAP_LOOKUP_BATCH, &mut attributes) };
            let is_last_batch = match outcome {
                Ok(_) => false,
                Err(error) if error.raw_os_error() == Some(libc::ENOENT) => true,
                Err(error) if error.raw_os_error() == Some(libc::ENOSPC) => {
                    // A single hash bucket has more entries than the batch can hold, so retry with
                    // a larger batch.
                    capacity *= 2;
                    keys.resize(capacity * self.key_length, 0);
                    values.resize(capacity * stride, 0);
                    continue;
                }
                Err(error) => return Err(error),
            };

            let count = attributes.count as usize;
            let keys = keys.chunks_exact(self.key_length).take(count);
            for (key, value) in keys.zip(values.chunks_exact(stride)) {
                visit(key, value);
            }

            if is_last_batch {
                return Ok(());
            }
            cursor = next;
            first = false;
        }
    }

    fn element(&self, key: &[u8], value: u64) -> Element {
        let map = self.fd.as_raw_fd() as u32;
        Element { map, key: key.as_ptr() as u64, value, ..Element::default() }
    }

    fn check_lengths(&self, key: &[u8], values: Option<&[u8]>) -> io::Result<()> {
        let fits = key.len() == self.key_length
            && values.is_none_or(|values| values.len() == self.value_length * self.copies);
        if fits { Ok(()) } else { Err(io::Error::from_raw_os_error(libc::EINVAL)) }
    }
}

impl AsFd for BpfMap {
    fn as_fd(&self) -> BorrowedFd<'_> {
        self.fd.as_fd()
    }
}

/// Opens the object that is pinned at a bpffs path.
pub fn bpf_open(path: &Path) -> io::Result<OwnedFd> {
    let path = c_path(path)?;
    let mut attributes = Object { path: path.as_ptr() as u64, ..Object::default() };
    // SAFETY: the kernel reads a NUL-terminated path.
    let fd = unsafe { bpf(OBJ_GET, &mut attributes) }?;
    // SAFETY: the kernel has just created this descriptor, so it has no other owner.
    Ok(unsafe { OwnedFd::from_raw_fd(fd as i32) })
}

/// Pins a map, program or link at a new bpffs path, which keeps it alive.
pub fn bpf_pin(fd: BorrowedFd<'_>, path: &Path) -> io::Result<()> {
    let path = c_path(path)?;
    let fd = fd.as_raw_fd() as u32;
    let mut attributes = Object { path: path.as_ptr() as u64, fd, ..Object::default() };
    // SAFETY: the kernel reads a NUL-terminated path.
    unsafe { bpf(OBJ_PIN, &mut attributes) }.map(drop)
}

/// Attaches a program to a cgroup, in addition to existing programs. It stays attached while the
/// link is open or pinned.
pub fn bpf_link_cgroup(
    program: BorrowedFd<'_>,
    cgroup: BorrowedFd<'_>,
    attach_type: u32,
) -> io::Result<OwnedFd> {
    let mut attributes = Create {
        program: program.as_raw_fd() as u32,
        target: cgroup.as_raw_fd() as u32,
        attach_type,
        flags: 0,
    };
    // SAFETY: the attributes contain no pointers.
    let fd = unsafe { bpf(LINK_CREATE, &mut attributes) }?;
    // SAFETY: the kernel has just created this descriptor, so it has no other owner.
    Ok(unsafe { OwnedFd::from_raw_fd(fd as i32) })
}

/// Attaches a program to a tracepoint of the kernel. `name` is `None` for a BTF-typed program,
/// whose tracepoint was fixed when it was loaded.
pub fn bpf_link_tracepoint(program: BorrowedFd<'_>, name: Option<&CStr>) -> io::Result<OwnedFd> {
    let mut attributes = Tracepoint {
        name: name.map_or(0, |name| name.as_ptr() as u64),
        program: program.as_raw_fd() as u32,
        ..Tracepoint::default()
    };
    // SAFETY: the name is null or NUL-terminated, and the kernel only reads it.
    let fd = unsafe { bpf(RAW_TRACEPOINT_OPEN, &mut attributes) }?;
    // SAFETY: the kernel has just created this descriptor, so it has no other owner.
    Ok(unsafe { OwnedFd::from_raw_fd(fd as i32) })
}

/// Replaces a link's program atomically.
pub fn bpf_link_update(link: BorrowedFd<'_>, program: BorrowedFd<'_>) -> io::Result<()> {
    let mut attributes = Update {
        link: link.as_raw_fd() as u32,
        program: program.as_raw_fd() as u32,
        ..Update::default()
    };
    // SAFETY: the attributes contain no pointers.
    unsafe { bpf(LINK_UPDATE, &mut attributes) }.map(drop)
}

/// Makes the kernel count and time the runs of all programs, for as long as the descriptor is open.
pub fn bpf_run_time_statistics() -> io::Result<OwnedFd> {
    // 0 is `BPF_STATS_RUN_TIME`.
    let mut kind = 0u32;
    // SAFETY: the attributes contain no pointers.
    let fd = unsafe { bpf(ENABLE_STATS, &mut kind) }?;
    // SAFETY: the kernel has just created this descriptor, so it has no other owner.
    Ok(unsafe { OwnedFd::from_raw_fd(fd as i32) })
}

/// Returns the kernel's information about a link.
pub fn bpf_link_info(link: BorrowedFd<'_>) -> io::Result<BpfLink> {
    object_info(link)
}

fn object_info<T: Default>(fd: BorrowedFd<'_>) -> io::Result<T> {
    let mut info = T::default();
    let mut attributes = Info {
        fd: fd.as_raw_fd() as u32,
        length: size_of::<T>() as u32,
        info: (&raw mut info) as u64,
    };
    // SAFETY: `T` is one of the integer-only structs above; the kernel writes at most its size.
    unsafe { bpf(OBJ_INFO, &mut attributes) }?;
    Ok(info)
}

fn c_path(path: &Path) -> io::Result<CString> {
    CString::new(path.as_os_str().as_bytes()).map_err(io::Error::other)
}

/// # Safety
/// Every address in `attributes` must be valid for the access that `command` makes.
unsafe fn bpf<T>(command: libc::c_long, attributes: &mut T) -> io::Result<libc::c_long> {
    // SAFETY: the caller guarantees the addresses; the length is the size of the struct.
    let result =
        unsafe { libc::syscall(libc::SYS_bpf, command, attributes as *mut T, size_of::<T>()) };
    if result < 0 { Err(io::Error::last_os_error()) } else { Ok(result) }
}

/// Returns the highest possible CPU number plus one.
fn possible_processors() -> io::Result<usize> {
    let text = std::fs::read_to_string("/sys/devices/system/cpu/possible")?;
    last_number(&text)
        .map(|last| last + 1)
        .ok_or_else(|| io::Error::other("could not parse the kernel's list of possible CPUs"))
}

/// Returns the last number of a list such as `0-3,8-11`.
fn last_number(list: &str) -> Option<usize> {
    list.trim().rsplit([',', '-']).next()?.parse().ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_highest_processor_is_the_last_of_the_list() {
        assert_eq!(last_number("0\n"), Some(0));
        assert_eq!(last_number("0-1\n"), Some(1));
        assert_eq!(last_number("0-3,8-11\n"), Some(11));
        assert_eq!(last_number(""), None);
    }
}
