//! Writes tar archives, including those that no tool would write.

use tar::{EntryType, Header};

/// The modification time of all entries.
pub const MODIFIED: i64 = 1_600_000_000;

/// The value of `security.capability` for `cap_dac_override,cap_fowner+ep`. It contains a newline
/// byte, which tests that the PAX parser does not split records at newlines.
pub const CAPABILITY: [u8; 20] = [1, 0, 0, 2, b'\n', 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0];

#[derive(Debug, Clone)]
pub struct Entry {
    kind: EntryType,
    mode: u32,
    content: Vec<u8>,
    records: Vec<(String, Vec<u8>)>,
    device: (u32, u32),
}

pub fn entry(kind: EntryType, path: &str) -> Entry {
    let entry = Entry { kind, mode: 0o755, content: vec![], records: vec![], device: (0, 0) };
    entry.record("path", path)
}

pub fn file(path: &str, content: impl Into<Vec<u8>>) -> Entry {
    Entry { content: content.into(), ..entry(EntryType::Regular, path).mode(0o644) }
}

pub fn directory(path: &str) -> Entry {
    entry(EntryType::Directory, path)
}

pub fn symlink(path: &str, target: &str) -> Entry {
    entry(EntryType::Symlink, path).record("linkpath", target)
}

pub fn hard_link(path: &str, target: &str) -> Entry {
    entry(EntryType::Link, path).record("linkpath", target)
}

pub fn device(path: &str, major: u32, minor: u32) -> Entry {
    Entry { device: (major, minor), ..entry(EntryType::Char, path) }
}

impl Entry {
    pub fn mode(self, mode: u32) -> Entry {
        Entry { mode, ..self }
    }

    pub fn owner(self, uid: u64, gid: u64) -> Entry {
        self.record("uid", uid.to_string()).record("gid", gid.to_string())
    }

    pub fn xattr(self, name: &str, value: impl Into<Vec<u8>>) -> Entry {
        self.record(&format!("SCHILY.xattr.{name}"), value)
    }

    /// Adds a PAX record.
    pub fn record(mut self, key: &str, value: impl Into<Vec<u8>>) -> Entry {
        self.records.push((key.to_owned(), value.into()));
        self
    }
}

pub fn archive(entries: impl IntoIterator<Item = Entry>) -> Vec<u8> {
    let mut builder = tar::Builder::new(Vec::new());
    for entry in entries {
        let records = entry.records.iter().map(|(key, value)| (key.as_str(), value.as_slice()));
        builder.append_pax_extensions(records).unwrap();

        let mut header = Header::new_ustar();
        header.set_path("placeholder").unwrap();
        header.set_entry_type(entry.kind);
        header.set_mode(entry.mode);
        header.set_mtime(MODIFIED as u64);
        header.set_size(entry.content.len() as u64);
        header.set_device_major(entry.device.0).unwrap();
        header.set_device_minor(entry.device.1).unwrap();
        header.set_cksum();
        builder.append(&header, &entry.content[..]).unwrap();
    }
    builder.into_inner().unwrap()
}
