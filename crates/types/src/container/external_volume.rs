//! Volumes that a Docker volume plugin provides.

use std::collections::BTreeMap;

use super::{ContainerError, ContainerRequest, VolumeRequest, VolumeSource};

/// Maximum number of external volumes of a container. Each volume costs several calls to its
/// plugin.
const EXTERNAL_VOLUMES_MAX: usize = 16;
/// Maximum number of volume drivers of an agent. Its offers name them.
pub const VOLUME_DRIVERS_MAX: usize = 16;
/// Maximum length of the name of a volume or driver, which becomes a file name.
const NAME_BYTES_MAX: usize = 255;

/// A volume of a plugin. The agent decides whether the task's role may use the driver and the
/// options.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ExternalVolumeRequest {
    pub driver: String,
    /// The name within the task's role.
    pub name: String,
    /// Options for creating the volume.
    pub options: BTreeMap<String, String>,
}

/// Validates the name of a volume or driver by Docker's rule for local volumes. Some plugins would
/// read options or a path from a name such as `size=5,name=a` or `host/share`.
///
/// # Errors
/// States the rule, and calls the name `field`.
pub fn validate_volume_name(field: &str, name: &str) -> Result<(), ContainerError> {
    let is_valid = name.len() <= NAME_BYTES_MAX
        && name.starts_with(|first: char| first.is_ascii_alphanumeric())
        && name.chars().all(|c| c.is_ascii_alphanumeric() || "_.-".contains(c));
    if !is_valid {
        let rule = "use letters, digits, '_', '.' and '-', and begin with a letter or digit";
        return Err(ContainerError::with_value(field, name, rule));
    }
    Ok(())
}

pub(super) fn is_local_driver(name: &str) -> bool {
    matches!(name, "" | "local")
}

impl VolumeSource {
    /// Returns a named volume for the driver `local`, and an external volume for any other driver.
    pub(super) fn of_driver(
        driver: &str,
        name: &str,
        options: BTreeMap<String, String>,
        copy: bool,
    ) -> Result<Self, ContainerError> {
        validate_volume_name("the volume name", name)?;
        let name = name.to_owned();
        if !is_local_driver(driver) {
            validate_volume_name("the volume driver", driver)?;
            let driver = driver.to_owned();
            return Ok(Self::External(ExternalVolumeRequest { driver, name, options }));
        }

        if !options.is_empty() {
            let rule = "the driver 'local' supports no options other than nocopy";
            return Err(ContainerError::with_value("the volume", &name, rule));
        }
        Ok(Self::Named { name, copy })
    }
}

impl ContainerRequest {
    /// Returns the volumes of plugins, in the order of the request.
    pub fn external_volumes(
        &self,
    ) -> impl Iterator<Item = (&VolumeRequest, &ExternalVolumeRequest)> {
        self.volumes.iter().filter_map(|volume| match &volume.source {
            VolumeSource::External(external) => Some((volume, external)),
            _ => None,
        })
    }

    pub(super) fn check_external_volumes(&self) -> Result<(), ContainerError> {
        let Some((volume, _)) = self.external_volumes().nth(EXTERNAL_VOLUMES_MAX) else {
            return Ok(());
        };
        let rule = format!("at most {EXTERNAL_VOLUMES_MAX} volumes may be external");
        Err(ContainerError::with_value("the volume at", &volume.target, rule))
    }
}

#[cfg(test)]
mod tests {
    use mezzo_proto::v1;

    use super::*;

    fn parse(parameters: &[(&str, &str)]) -> Result<ContainerRequest, ContainerError> {
        let parameter = |&(key, value): &(&str, &str)| v1::Parameter {
            key: key.to_owned(),
            value: value.to_owned(),
        };
        ContainerRequest::parse(Some(&v1::ContainerInfo {
            r#type: v1::container_info::Type::Docker as i32,
            docker: Some(v1::container_info::DockerInfo {
                image: "db".to_owned(),
                parameters: parameters.iter().map(parameter).collect(),
                ..Default::default()
            }),
            ..Default::default()
        }))
    }

    #[test]
    fn volume_driver_applies_to_earlier_volumes_but_not_to_mounts() {
        let request = parse(&[
            ("volume", "a:/a"),
            ("volume-driver", "ebs"),
            ("mount", "src=b,dst=/b"),
            ("mount", "src=c,dst=/c,volume-driver=nfs,volume-opt=size=5"),
        ]);
        let request = request.unwrap();
        let found = request
            .external_volumes()
            .map(|(_, volume)| format!("{} {} {:?}", volume.driver, volume.name, volume.options));
        assert_eq!(Vec::from_iter(found), ["ebs a {}", r#"nfs c {"size": "5"}"#]);
    }

    #[test]
    fn rejects_options_and_paths_in_names() {
        for (driver, volume) in
            [("pxd", "size=5,name=a:/a"), ("nfs", "host/a:/a"), ("../x", "a:/a")]
        {
            assert!(parse(&[("volume-driver", driver), ("volume", volume)]).is_err(), "{volume}");
        }
        assert!(parse(&[("mount", "src=a,dst=/a,volume-opt=device=/etc")]).is_err());
    }
}
