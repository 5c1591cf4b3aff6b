//! Users and groups of an image.

use std::collections::HashMap;
use std::io::Read;
use std::path::{Path, PathBuf};

use serde::{Deserialize, Serialize};

use crate::unpack::{MergedView, UnpackError};

/// Size limit of `/etc/passwd` and of `/etc/group`, which stay in memory. It allows several
/// thousand entries.
const FILE_BYTES_MAX: u64 = 256 << 10;

/// The identity of a process in an image. All ids are those inside the container.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ImageUser {
    /// The user's name, if the image has one for the uid.
    pub name: Option<String>,
    /// The user id.
    pub uid: u32,
    /// The primary group; 0 if neither the request nor the image names a group.
    pub gid: u32,
    /// All groups in ascending order, including the primary group.
    pub groups: Vec<u32>,
    /// The home directory; `/` if the image names none.
    pub home: String,
}

/// A user that cannot be resolved.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum UserError {
    #[error("user {name:?} is not in the image's /etc/passwd; use a user of the image or a uid")]
    Unknown { name: String },

    #[error("group {name:?} is not in the image's /etc/group; use a group of the image or a gid")]
    UnknownGroup { name: String },

    #[error("invalid user or group id {id}: must be between 0 and 4294967294")]
    InvalidId { id: String },
}

/// The content of an image's `/etc/passwd` and `/etc/group`.
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
pub(crate) struct Accounts {
    passwd: String,
    group: String,
}

struct User<'a> {
    name: &'a str,
    uid: u32,
    gid: u32,
    home: &'a str,
}

struct Group<'a> {
    name: &'a str,
    gid: u32,
    members: &'a str,
}

const ROOT: User<'static> = User { name: "root", uid: 0, gid: 0, home: "/" };
const ROOT_GROUP: Group<'static> = Group { name: "root", gid: 0, members: "" };

impl Accounts {
    pub(crate) fn memory_bytes(&self) -> usize {
        self.passwd.len() + self.group.len()
    }

    /// Reads the files as an overlay of `layers` would show them. A missing file counts as empty.
    pub(crate) fn read(layers: &[PathBuf]) -> Result<Accounts, UnpackError> {
        let view = MergedView::new(layers.to_vec());
        let read = |path: &str| {
            let failed = |source| UnpackError::entry(Path::new(path), source);
            let mut bytes = Vec::new();
            if let Some(file) = view.open_file(Path::new(path)).map_err(failed)? {
                file.take(FILE_BYTES_MAX + 1).read_to_end(&mut bytes).map_err(failed)?;
            }
            if bytes.len() as u64 > FILE_BYTES_MAX {
                return Err(UnpackError::refused(Path::new(path), "is larger than 256 KiB"));
            }
            Ok(String::from_utf8_lossy(&bytes).into_owned())
        };

        Ok(Accounts { passwd: read("/etc/passwd")?, group: read("/etc/group")? })
    }

    pub(crate) fn resolve(&self, spec: &str) -> Result<ImageUser, UserError> {
        let (user, group) = spec.split_once(':').unwrap_or((spec, ""));
        let user = if user.is_empty() { "0" } else { user };
        let (uid, entry) = match numeric_id(user)? {
            Some(uid) => (uid, self.users().find(|entry| entry.uid == uid)),
            None => {
                let entry = self.users().find(|entry| entry.name == user);
                let entry = entry.ok_or_else(|| UserError::Unknown { name: user.to_owned() })?;
                (entry.uid, Some(entry))
            }
        };

        let name = entry.as_ref().map(|entry| entry.name);
        let gid = match group {
            "" => entry.as_ref().map_or(0, |entry| entry.gid),
            group => self.gid(group)?,
        };

        // Add the primary group to the supplementary groups too. Otherwise a process could leave
        // that group by running a setgid program, and so bypass file permissions that deny the
        // group access (CVE-2022-2989).
        let mut groups = vec![gid];
        // Add the user's groups from `/etc/group` only if no group was given explicitly, as Docker
        // does.
        if let (Some(name), "") = (name, group) {
            let is_member = |group: &Group| group.members.split(',').any(|member| member == name);
            groups.extend(self.groups().filter(is_member).map(|group| group.gid));
        }
        groups.sort_unstable();
        groups.dedup();

        let home = entry.map(|entry| entry.home).filter(|home| !home.is_empty()).unwrap_or("/");
        Ok(ImageUser { name: name.map(str::to_owned), uid, gid, groups, home: home.to_owned() })
    }

    /// Resolves several groups with one pass over `/etc/group`.
    pub(crate) fn resolve_groups(&self, groups: &[String]) -> Result<Vec<u32>, UserError> {
        if groups.is_empty() {
            return Ok(Vec::new());
        }

        let mut by_name = HashMap::new();
        for entry in self.groups() {
            by_name.entry(entry.name).or_insert(entry.gid);
        }

        let resolve = |group: &String| -> Result<u32, UserError> {
            let gid = numeric_id(group)?.or_else(|| by_name.get(group.as_str()).copied());
            gid.ok_or_else(|| UserError::UnknownGroup { name: group.clone() })
        };
        groups.iter().map(resolve).collect()
    }

    fn gid(&self, group: &str) -> Result<u32, UserError> {
        let by_name = || self.groups().find(|entry| entry.name == group).map(|entry| entry.gid);
        let gid = numeric_id(group)?.or_else(by_name);
        gid.ok_or_else(|| UserError::UnknownGroup { name: group.to_owned() })
    }

    fn users(&self) -> impl Iterator<Item = User<'_>> {
        let users = entries(&self.passwd).filter_map(|mut fields| {
            let name = fields.next()?;
            let uid = numeric_id(fields.nth(1)?).ok()??;
            let gid = numeric_id(fields.next()?).ok()??;
            Some(User { name, uid, gid, home: fields.nth(1).unwrap_or_default() })
        });
        users.chain([ROOT])
    }

    fn groups(&self) -> impl Iterator<Item = Group<'_>> {
        let groups = entries(&self.group).filter_map(|mut fields| {
            let name = fields.next()?;
            let gid = numeric_id(fields.nth(1)?).ok()??;
            Some(Group { name, gid, members: fields.next().unwrap_or_default() })
        });
        groups.chain([ROOT_GROUP])
    }
}

/// Returns the fields of each line that is not a comment and has a name.
fn entries(file: &str) -> impl Iterator<Item = impl Iterator<Item = &str>> {
    let is_entry = |line: &&str| !line.starts_with(['#', ':']) && !line.contains('\0');
    file.lines().map(str::trim).filter(is_entry).map(|line| line.split(':'))
}

/// Parses a numeric uid or gid. Returns `None` if `text` is a user or group name instead. A number
/// that is out of range is an error, and is not treated as a name.
fn numeric_id(text: &str) -> Result<Option<u32>, UserError> {
    let digits = text.strip_prefix(['+', '-']).unwrap_or(text);
    if digits.is_empty() || !digits.bytes().all(|byte| byte.is_ascii_digit()) {
        return Ok(None);
    }
    // Refuse `u32::MAX`, which the kernel interprets as "leave the id unchanged".
    match text.parse() {
        Ok(id) if id != u32::MAX => Ok(Some(id)),
        _ => Err(UserError::InvalidId { id: text.to_owned() }),
    }
}

#[cfg(test)]
mod tests {
    use std::time::{Duration, Instant};

    use super::*;

    #[test]
    fn resolves_many_groups_in_one_pass() {
        let group = "\n".repeat(250_000) + "last:x:7:\nlast:x:8:\n";
        let accounts = Accounts { passwd: "\n".repeat(250_000), group };
        let start = Instant::now();
        assert_eq!(accounts.resolve_groups(&vec!["last".to_owned(); 2000]), Ok(vec![7; 2000]));
        assert!(start.elapsed() < Duration::from_secs(5));
        assert_eq!(accounts.resolve_groups(&["5".to_owned(), "root".to_owned()]), Ok(vec![5, 0]));
        let unknown = UserError::UnknownGroup { name: "x".to_owned() };
        assert_eq!(accounts.resolve_groups(&["x".to_owned()]), Err(unknown));
    }
}
