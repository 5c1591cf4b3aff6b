//! The file of `--volume-drivers`: the drivers, options and volumes that each role may use.
//!
//! The name that a plugin sees contains the role, so all agents agree on a volume's owner without
//! any shared state.
//!
//! That name is `mezzo_ROLE_NAME`. In the role, each byte other than `a-z`, `0-9` and `-` becomes a
//! dot and two hexadecimal digits. Each driver has these keys:
//!
//! - `mountDirectory`: the directory below which the plugin mounts its volumes. It must have the
//!   mode 700. The agent creates it, and hides it from tasks.
//! - `socket`: the plugin's Unix socket. By default, the agent searches `/run/docker/plugins`, and
//!   the files in `/etc/docker/plugins` and `/usr/lib/docker/plugins`. Only root may have access to
//!   the socket, because its callers bypass all grants.
//! - `grants`: entries with `roles`, `options` and `allowedOptions`. The roles are exact names, or
//!   `any`; `"*"` is only the default role. An allowed option has a list of values, or `any` for a
//!   word of letters, digits, `_`, `.` and `-`.
//! - `existingVolumes`: volumes that keep their name, each with its role, such as `{photos: shop}`.
//!   To take over a volume of Docker or of another role, stop its tasks, and list it on every
//!   agent.
//!
//! Options have no effect on a volume that the plugin already knows. On a machine without systemd,
//! run `mount --make-rshared /` first, or tasks without an image can keep an unmounted disk busy.

use std::collections::{BTreeMap, BTreeSet};
use std::path::{Path, PathBuf};
use std::str::FromStr;
use std::{fs, io};

use mezzo_proto::internal::v1::VolumeDriver;
use mezzo_types::{
    ContainerError, ExternalVolumeRequest, VOLUME_DRIVERS_MAX, validate_volume_name,
};
use serde::Deserialize;

use super::plugin::Plugin;

/// Stands for the plugin's name of the volume in the operator's options.
const PLACEHOLDER: &str = "{volume}";

/// The volume drivers of an agent. The default allows no driver.
#[derive(Clone, Debug, Default)]
pub struct VolumeDrivers(BTreeMap<String, Driver>);

#[derive(Clone, Debug, Deserialize)]
#[serde(deny_unknown_fields, rename_all = "camelCase")]
struct Driver {
    socket: Option<PathBuf>,
    mount_directory: PathBuf,
    /// The first grant that includes a role applies.
    grants: Vec<Grant>,
    /// The role of each volume that keeps its plain name.
    #[serde(default)]
    existing_volumes: BTreeMap<String, String>,
}

#[derive(Clone, Debug, Deserialize)]
#[serde(deny_unknown_fields, rename_all = "camelCase")]
struct Grant {
    roles: Choice,
    /// The operator's options.
    #[serde(default)]
    options: BTreeMap<String, String>,
    /// The options that tasks may set.
    #[serde(default)]
    allowed_options: BTreeMap<String, Choice>,
}

#[derive(Clone, Debug, Deserialize)]
#[serde(
    untagged,
    expecting = "expected `any`, or a list of strings; put numbers and booleans in quotes"
)]
enum Choice {
    Keyword(Keyword),
    OneOf(BTreeSet<String>),
}

#[derive(Clone, Debug, Deserialize)]
#[serde(rename_all = "camelCase")]
enum Keyword {
    Any,
}

/// An unusable file of volume drivers.
#[derive(Debug, thiserror::Error)]
pub enum VolumeDriversError {
    #[error(transparent)]
    Read(#[from] io::Error),
    #[error(transparent)]
    Syntax(#[from] serde_norway::Error),
    #[error(transparent)]
    Name(#[from] ContainerError),
    #[error("at most {VOLUME_DRIVERS_MAX} drivers are allowed")]
    TooMany,
    #[error("the driver 'local' is built in; remove its entry")]
    Local,
    #[error("the mountDirectory {0:?} must be an absolute path other than /")]
    MountDirectory(PathBuf),
}

/// The reason why a role may not use a volume. It quotes no option's value, which may be a
/// password.
#[derive(Debug, PartialEq, Eq, thiserror::Error)]
pub(crate) enum Denial {
    #[error("the agent's --volume-drivers does not grant this driver to the role '{0}'")]
    Driver(String),
    #[error(
        "the option '{0}' is not among the role's allowedOptions in the agent's --volume-drivers"
    )]
    Option(String),
    #[error(
        "the value of the option '{0}' is not among the role's allowedOptions in the agent's --volume-drivers"
    )]
    Value(String),
    #[error(
        "the value of the option '{0}' may contain only letters, digits, '_', '.' and '-', and must begin with a letter or digit"
    )]
    Characters(String),
    #[error(
        "'{0}' is among the existingVolumes in the agent's --volume-drivers; only its role can use it, by that name"
    )]
    Reassigned(String),
}

/// A request in the plugin's terms.
#[derive(Debug)]
pub(super) struct AuthorizedVolume {
    pub(super) plugin: Plugin,
    pub(super) name: String,
    pub(super) options: BTreeMap<String, String>,
    pub(super) mount_directory: PathBuf,
}

impl FromStr for VolumeDrivers {
    type Err = VolumeDriversError;

    fn from_str(text: &str) -> Result<Self, Self::Err> {
        // Only this type refuses a repeated key, such as a volume with two roles.
        serde_norway::from_str::<serde_norway::Value>(text)?;
        let drivers: BTreeMap<String, Driver> = serde_norway::from_str(text)?;

        if drivers.len() > VOLUME_DRIVERS_MAX {
            return Err(VolumeDriversError::TooMany);
        }
        if drivers.contains_key("local") {
            return Err(VolumeDriversError::Local);
        }

        for (name, driver) in &drivers {
            validate_volume_name("the driver", name)?;
            for volume in driver.existing_volumes.keys() {
                validate_volume_name("the existing volume", volume)?;
            }
            let directory = &driver.mount_directory;
            if directory.is_relative() || directory.file_name().is_none() {
                return Err(VolumeDriversError::MountDirectory(directory.clone()));
            }
        }
        Ok(VolumeDrivers(drivers))
    }
}

impl VolumeDrivers {
    /// Reads a file in YAML or JSON.
    ///
    /// # Errors
    /// The file is unreadable or invalid.
    pub fn load(path: &Path) -> Result<Self, VolumeDriversError> {
        fs::read_to_string(path)?.parse()
    }

    /// Returns the directories in which the plugins mount the volumes of all roles.
    pub fn mount_directories(&self) -> impl Iterator<Item = PathBuf> {
        self.0.values().map(|driver| driver.mount_directory.clone())
    }

    /// Returns the drivers and their roles, which the master names in offers.
    pub fn to_proto(&self) -> Vec<VolumeDriver> {
        let mut messages = Vec::new();
        for (name, driver) in &self.0 {
            let mut message = VolumeDriver { name: name.clone(), ..VolumeDriver::default() };
            for grant in &driver.grants {
                match &grant.roles {
                    Choice::Keyword(Keyword::Any) => message.all_roles = true,
                    Choice::OneOf(roles) => message.roles.extend(roles.iter().cloned()),
                }
            }
            messages.push(message);
        }
        messages
    }

    pub(super) fn authorize(
        &self,
        role: &str,
        request: &ExternalVolumeRequest,
    ) -> Result<AuthorizedVolume, Denial> {
        let not_granted = || Denial::Driver(role.to_owned());
        let driver = self.0.get(&request.driver).ok_or_else(not_granted)?;
        let grant =
            driver.grants.iter().find(|grant| grant.includes(role)).ok_or_else(not_granted)?;
        let name = driver.volume_name(role, &request.name)?;

        let mut options = BTreeMap::new();
        for (key, value) in &grant.options {
            options.insert(key.clone(), value.replace(PLACEHOLDER, &name));
        }
        for (key, value) in &request.options {
            grant.check_option(key, value)?;
            options.insert(key.clone(), value.clone());
        }

        let plugin = Plugin { driver: request.driver.clone(), socket: driver.socket.clone() };
        Ok(AuthorizedVolume {
            plugin,
            name,
            options,
            mount_directory: driver.mount_directory.clone(),
        })
    }
}

impl Driver {
    /// Returns the plugin's name of a role's volume. No two pairs of role and name have the same
    /// result.
    fn volume_name(&self, role: &str, name: &str) -> Result<String, Denial> {
        if self.existing_volumes.get(name).is_some_and(|owner| owner == role) {
            return Ok(name.to_owned());
        }

        // The escaped role has no `_`, and stays unique on storage that ignores case.
        let escaped = String::from_iter(role.bytes().map(|byte| match byte {
            b'a'..=b'z' | b'0'..=b'9' | b'-' => char::from(byte).to_string(),
            _ => format!(".{byte:02x}"),
        }));
        let scoped = format!("mezzo_{escaped}_{name}");
        if self.existing_volumes.keys().any(|existing| existing.eq_ignore_ascii_case(&scoped)) {
            return Err(Denial::Reassigned(scoped));
        }
        Ok(scoped)
    }
}

impl Grant {
    fn includes(&self, role: &str) -> bool {
        match &self.roles {
            Choice::Keyword(Keyword::Any) => true,
            Choice::OneOf(roles) => roles.contains(role),
        }
    }

    fn check_option(&self, key: &str, value: &str) -> Result<(), Denial> {
        match self.allowed_options.get(key) {
            None => Err(Denial::Option(key.to_owned())),
            Some(Choice::OneOf(values)) if values.contains(value) => Ok(()),
            Some(Choice::OneOf(_)) => Err(Denial::Value(key.to_owned())),
            // Plugins join values into paths and lists of mount options, so a value must contain no
            // separator.
            Some(Choice::Keyword(Keyword::Any)) => {
                validate_volume_name(key, value).map_err(|_| Denial::Characters(key.to_owned()))
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const FILE: &str = "
rclone:
  mountDirectory: /mounts
  existingVolumes: {photos: shop, mezzo_blog_old: shop}
  grants:
  - roles: [shop]
    options: {remote: 'store:{volume}', uid: 5}
    allowedOptions: {uid: any, cache: [full]}
  - roles: any
ebs: {mountDirectory: /disks, grants: [{roles: [shop]}]}";

    fn authorize(
        driver: &str,
        role: &str,
        name: &str,
        option: Option<(&str, &str)>,
    ) -> Result<AuthorizedVolume, Denial> {
        let options =
            BTreeMap::from_iter(option.map(|(key, value)| (key.to_owned(), value.to_owned())));
        let request =
            ExternalVolumeRequest { driver: driver.to_owned(), name: name.to_owned(), options };
        FILE.parse::<VolumeDrivers>().unwrap().authorize(role, &request)
    }

    #[test]
    fn volume_belongs_to_one_role() {
        for (role, name, expected) in [
            ("a", "b_c", "mezzo_a_b_c"),
            ("a_b", "c", "mezzo_a.5fb_c"),
            ("a.5fb", "c", "mezzo_a.2e5fb_c"),
            ("A/b,", "c", "mezzo_.41.2fb.2c_c"),
            ("shop", "photos", "photos"),
            ("blog", "photos", "mezzo_blog_photos"),
            ("shop", "mezzo_blog_old", "mezzo_blog_old"),
            ("shop", "mezzo_blog_new", "mezzo_shop_mezzo_blog_new"),
        ] {
            assert_eq!(authorize("rclone", role, name, None).unwrap().name, expected);
        }
        assert!(matches!(authorize("rclone", "blog", "old", None), Err(Denial::Reassigned(_))));
    }

    #[test]
    fn role_gets_only_its_drivers_options_and_values() {
        let options = authorize("rclone", "shop", "a", Some(("uid", "7"))).unwrap().options;
        assert_eq!(Vec::from_iter(options.into_values()), ["store:mezzo_shop_a", "7"]);

        for (driver, role, option, denial) in [
            ("nfs", "shop", None, Denial::Driver("shop".into())),
            ("ebs", "shop/sub", None, Denial::Driver("shop/sub".into())),
            ("rclone", "blog", Some(("uid", "7")), Denial::Option("uid".into())),
            ("rclone", "shop", Some(("remote", "/etc")), Denial::Option("remote".into())),
            ("rclone", "shop", Some(("cache", "x")), Denial::Value("cache".into())),
            ("rclone", "shop", Some(("uid", "7,type=local")), Denial::Characters("uid".into())),
        ] {
            assert_eq!(authorize(driver, role, "a", option).unwrap_err(), denial);
        }
    }

    #[test]
    fn rejects_ambiguous_files() {
        for (from, to) in [
            ("mezzo_blog_old: shop", "photos: blog"),
            ("roles: any", "roles: blog"),
            ("allowedOptions", "allowOptions"),
            ("/disks", "/"),
            ("ebs", "local"),
        ] {
            FILE.replace(from, to).parse::<VolumeDrivers>().expect_err(to);
        }
    }
}
