//! The persistence ids of volumes, and the names of their records.

use std::fmt;
use std::str::FromStr;
use std::sync::Arc;

use mezzo_apps_model::{InstanceId, PathId, VolumeKey, check_volume_name};
use mezzo_types::Uuid16;
use percent_encoding::{AsciiSet, NON_ALPHANUMERIC, percent_decode_str, utf8_percent_encode};
use serde::{Deserialize, Serialize};

use crate::Attachment;

/// Maximum length of a persistence id, which must be a valid file name. It leaves 199 bytes for the
/// project's id and the volume's name. In the name, each byte other than a letter, a digit, `-` and
/// `_` counts three times.
const BYTES_MAX: usize = 255;
/// The characters of a name that are percent-encoded.
const ENCODED: &AsciiSet = &NON_ALPHANUMERIC.remove(b'-').remove(b'_');
/// The start of the label of a volume's reservation. The id of an instance cannot contain '@'.
const PREFIX: &str = "volume@";
/// The same for a volume that an operation fills. Both prefixes have one length.
const IMPORT_PREFIX: &str = "import@";

/// The persistence id of a volume. The part before '#' is the label of the volume's reservation.
///
/// A project's volume has `volume@UUID@shop#data`, followed by `@INDEX` if each replica has its own
/// volume. An instance's volume has `INSTANCE#NAME`, and keeps that if it passes to a project.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(try_from = "String", into = "String")]
pub struct VolumeId {
    text: Arc<str>,
    uuid: Uuid16,
    project: PathId,
}

/// A text that is not the persistence id of a volume.
#[derive(Debug, thiserror::Error)]
#[error("invalid volume id")]
pub struct InvalidVolumeId;

impl VolumeId {
    pub fn new(key: &VolumeKey, uuid: Uuid16) -> VolumeId {
        VolumeId::with_prefix(PREFIX, key, uuid)
    }

    pub fn for_import(key: &VolumeKey, uuid: Uuid16) -> VolumeId {
        VolumeId::with_prefix(IMPORT_PREFIX, key, uuid)
    }

    fn with_prefix(prefix: &str, key: &VolumeKey, uuid: Uuid16) -> VolumeId {
        let text = format!("{prefix}{uuid}@{}#{}", key.project.safe_name(), encode_name(key));
        VolumeId { text: text.into(), uuid, project: key.project.clone() }
    }

    /// Returns whether a key is short enough for an id, with any index.
    pub fn fits(key: &VolumeKey) -> bool {
        let longest = VolumeKey { index: Some(u32::MAX), ..key.clone() };
        VolumeId::new(&longest, Uuid16([0; 16])).text.len() <= BYTES_MAX
    }

    /// Returns the id of an instance's persistent volume.
    pub fn of_instance(instance: &InstanceId, name: &str) -> VolumeId {
        let project = instance.app.parent().unwrap_or_default();
        VolumeId { text: format!("{instance}#{name}").into(), uuid: instance.uuid, project }
    }

    pub fn as_str(&self) -> &str {
        &self.text
    }

    /// Returns eight hexadecimal digits, by which users tell the volumes of one name apart.
    pub fn short(&self) -> String {
        // The volumes that were carried over from one instance share their UUID.
        let mix = |hash: u32, byte| hash.wrapping_mul(31).wrapping_add(u32::from(byte));
        format!("{:08x}", self.text.bytes().fold(0, mix))
    }

    /// Returns the volume's project, or the group of its app.
    pub fn project(&self) -> &PathId {
        &self.project
    }

    /// Returns the volume's name within its reservation.
    pub(crate) fn disk_name(&self) -> &str {
        self.text.split_once('#').map_or("", |(_, name)| name)
    }

    pub(crate) fn is_of_import(&self) -> bool {
        self.text.starts_with(IMPORT_PREFIX)
    }

    /// Returns the instance that has the volume, or from which the volume was carried over.
    pub fn instance(&self) -> Option<InstanceId> {
        InstanceId::parse(self.text.split_once('#')?.0)
    }

    /// Returns the key that the id contains, unless the volume was carried over.
    pub fn key(&self) -> Option<VolumeKey> {
        split_prefix(&self.text)?;
        decode_name(self.project.clone(), self.disk_name())
    }

    /// Returns the name of the volume's record. It contains the key, so that an unreadable record
    /// still shows that its volume exists.
    pub(crate) fn record_name(&self, key: &VolumeKey, attachment: Attachment) -> String {
        match (attachment, self.text.split_once('#')) {
            (Attachment::Resource, Some((instance, name))) => {
                format!("{instance}@{}", utf8_percent_encode(name, ENCODED))
            }
            _ => format!("{}@{}@{}", key.project, self.uuid, encode_name(key)),
        }
    }
}

/// Returns the key in the [name](VolumeId::record_name) of a view's record.
pub(crate) fn key_of_record(name: &str) -> Option<VolumeKey> {
    let (project, rest) = name.split_once('@').filter(|(project, _)| project.starts_with('/'))?;
    let (_uuid, name) = rest.split_once('@')?;
    decode_name(project.parse().ok()?, name)
}

fn encode_name(key: &VolumeKey) -> String {
    let name = utf8_percent_encode(&key.name, ENCODED);
    match key.index {
        Some(index) => format!("{name}@{index}"),
        None => name.to_string(),
    }
}

fn decode_name(project: PathId, text: &str) -> Option<VolumeKey> {
    let (name, index) = match text.split_once('@') {
        Some((name, index)) => (name, Some(index.parse().ok()?)),
        None => (text, None),
    };
    let name = percent_decode_str(name).decode_utf8().ok()?.into_owned();
    check_volume_name(&name).ok()?;
    Some(VolumeKey { project, name, index })
}

fn split_prefix(text: &str) -> Option<(&str, &str)> {
    let parts = text.split_at_checked(PREFIX.len());
    parts.filter(|(prefix, _)| [PREFIX, IMPORT_PREFIX].contains(prefix))
}

fn parse(text: &str) -> Option<VolumeId> {
    let (label, name) = text.split_once('#')?;
    let Some((prefix, rest)) = split_prefix(label) else {
        return Some(VolumeId::of_instance(&InstanceId::parse(label)?, name));
    };

    let (uuid, project) = rest.split_once('@')?;
    let key = decode_name(PathId::from_safe_name(project).ok()?, name)?;
    Some(VolumeId::with_prefix(prefix, &key, Uuid16::parse(uuid)?))
}

impl FromStr for VolumeId {
    type Err = InvalidVolumeId;

    fn from_str(text: &str) -> Result<VolumeId, Self::Err> {
        parse(text).filter(|id| id.as_str() == text).ok_or(InvalidVolumeId)
    }
}

impl fmt::Display for VolumeId {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.write_str(&self.text)
    }
}

impl From<VolumeId> for String {
    fn from(id: VolumeId) -> String {
        id.to_string()
    }
}

impl TryFrom<String> for VolumeId {
    type Error = InvalidVolumeId;

    fn try_from(text: String) -> Result<VolumeId, Self::Error> {
        text.parse()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn id_and_record_name_contain_the_key() {
        let uuid = Uuid16([7; 16]);
        let like_an_instance = format!("/shop/db.instance-{uuid}");

        for project in ["/", "/shop/staging", &like_an_instance] {
            let name = "db:../a b@1#ü%41".to_owned();
            let key = VolumeKey { project: project.parse().unwrap(), name, index: Some(u32::MAX) };
            let id = VolumeId::new(&key, uuid);

            assert_eq!(id.as_str().parse::<VolumeId>().unwrap(), id);
            assert_eq!(id.instance(), None);
            assert_eq!(id.key().as_ref(), Some(&key));
            assert_eq!(key_of_record(&id.record_name(&key, Attachment::View)), Some(key));
        }
    }
}
