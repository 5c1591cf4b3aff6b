//! The app or service of a persistent volume, and the command that grows the volume.
//!
//! Both schedulers give their volumes persistence ids of the form `INSTANCE#NAME`.

use mezzo_apps_model::{App, PathId, persistent_volume_name};
use mezzo_journal::{Subject, SubjectKind};
use mezzo_services_core::Values;
use mezzo_services_core::api::ServiceStatus;

use crate::volumes::Volume;

#[derive(Debug, PartialEq, Eq)]
pub enum Owner {
    App {
        id: PathId,
        /// The `TARGET` of `--persistent-volume`.
        target: String,
    },
    Pod {
        id: PathId,
        volume: String,
    },
    Node {
        service: String,
        package: String,
        node: String,
        /// The parameter that sets the volume's size, if it is known.
        parameter: Option<String>,
    },
    /// The volume belongs to another framework or to a removed app, or its scheduler has not
    /// answered.
    Unknown,
}

impl Owner {
    /// Finds the owner among the `services`, and the apps that `find_app` returns.
    pub fn find<'a>(
        volume: &Volume,
        find_app: impl FnOnce(&PathId) -> Option<&'a App>,
        services: &[ServiceStatus],
    ) -> Self {
        let app = volume.app_id().and_then(|id| Self::from_app(volume, find_app(&id)?));
        let node = || services.iter().find_map(|service| Self::from_service(volume, service));
        app.or_else(node).unwrap_or(Owner::Unknown)
    }

    fn from_app(volume: &Volume, app: &App) -> Option<Self> {
        let (_, name) = volume.id.split_once('#')?;
        // A framework of another role can choose the same persistence id.
        if app.role != volume.role || app.id != volume.app_id()? {
            return None;
        }

        app.persistent_volumes().find(|(defined, _)| *defined == name)?;
        if app.is_pod() {
            return Some(Owner::Pod { id: app.id.clone(), volume: name.to_owned() });
        }

        // Users know the path in the container, but the flag accepts that path only if it leads to
        // the same name.
        let mount = app.volumes().iter().find(|mount| {
            mount.host_path.as_deref() == Some(name)
                && persistent_volume_name(&mount.container_path) == name
        });
        let target = mount.map_or(name, |mount| &mount.container_path);
        Some(Owner::App { id: app.id.clone(), target: target.to_owned() })
    }

    fn from_service(volume: &Volume, service: &ServiceStatus) -> Option<Self> {
        if service.role != volume.role {
            return None;
        }

        let (instance, _) = volume.id.split_once('#')?;
        let node = service.nodes.iter().find(|node| node.id.as_deref() == Some(instance))?;
        Some(Owner::Node {
            service: service.name.clone(),
            package: service.package.clone(),
            node: node.name.clone(),
            parameter: size_parameter(&service.parameters, volume.size_mb),
        })
    }

    /// Returns a phrase that names the volume and its owner.
    pub(crate) fn describe(&self, volume: &Volume) -> String {
        match self {
            Owner::App { id, target } => format!("the volume '{target}' of the app {id}"),
            Owner::Pod { id, volume } => format!("the volume '{volume}' of the pod {id}"),
            Owner::Node { service, node, .. } => {
                format!("the volume of {node} of the service {service}")
            }
            Owner::Unknown => format!("the volume '{}'", volume.id),
        }
    }

    pub(crate) fn subject(&self, volume: &Volume) -> Option<Subject> {
        let (kind, name) = match self {
            Owner::App { id, .. } | Owner::Pod { id, .. } => (SubjectKind::App, id.as_str()),
            Owner::Node { service, .. } => (SubjectKind::Service, service.as_str()),
            Owner::Unknown => return None,
        };
        Some(Subject::new(kind, name, &volume.role))
    }

    /// Returns the step that grows the volume to `size_mb`.
    pub(crate) fn growth_advice(&self, size_mb: u64) -> String {
        match (self.growth_command(size_mb), self) {
            (Some(command), _) => format!("grow it with `{command}`"),
            (None, Owner::Pod { .. }) => {
                "raise its size in the pod's definition, and run `mezzo app apply -f FILE`"
                    .to_owned()
            }
            (None, Owner::Node { service, package, .. }) => format!(
                "grow it with `mezzo service update {service} --set PARAMETER=SIZE`; \
                 `mezzo service packages {package}` lists the parameters"
            ),
            (None, _) => "delete files, or grow the volume through its framework".to_owned(),
        }
    }

    /// Returns the command that grows the volume, if the user has nothing to fill in.
    pub(crate) fn growth_command(&self, size_mb: u64) -> Option<String> {
        match self {
            Owner::App { id, target } => {
                let size = size_argument(size_mb);
                Some(format!("mezzo app update {id} --persistent-volume {target}:{size}"))
            }
            Owner::Node { service, parameter: Some(parameter), .. } => {
                Some(format!("mezzo service update {service} --set {parameter}={size_mb}"))
            }
            _ => None,
        }
    }
}

/// Returns the only parameter that has `disk` in its name and the volume's size as its value. A
/// package computes the size with a template, so the scheduler cannot name the parameter.
fn size_parameter(parameters: &Values, size_mb: u64) -> Option<String> {
    let mut candidates = parameters
        .iter()
        .filter(|(name, value)| name.contains("disk") && value.as_u64() == Some(size_mb));
    let (name, _) = candidates.next()?;
    candidates.next().is_none().then(|| name.clone())
}

fn size_argument(size_mb: u64) -> String {
    if size_mb.is_multiple_of(1024) {
        format!("{}G", size_mb / 1024)
    } else {
        format!("{size_mb}M")
    }
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, json};

    use super::*;

    /// Returns the owner of a volume of the role `role`, if that owner is the app `/shop/db` with
    /// these `fields`.
    fn owner(id: &str, role: &str, mut fields: Value) -> Option<Owner> {
        fields["id"] = json!("/shop/db");
        fields["role"] = json!("shop");
        let volume = Volume { id: id.to_owned(), role: role.to_owned(), ..Volume::default() };
        Owner::from_app(&volume, &serde_json::from_value(fields).unwrap())
    }

    /// Returns the fields of an app that mounts the volume `name` at `/var/db`.
    fn mounting(name: &str) -> Value {
        json!({ "container": { "volumes": [
            { "containerPath": name, "persistent": { "size": 512 } },
            { "containerPath": "/var/db", "hostPath": name },
        ] } })
    }

    #[test]
    fn advises_the_target_that_names_the_same_volume() {
        for (name, size_mb, argument) in [("var-db", 1024, "/var/db:1G"), ("pg", 200, "pg:200M")] {
            let owner = owner(&format!("shop_db.instance-1#{name}"), "shop", mounting(name));
            assert_eq!(
                owner.unwrap().growth_advice(size_mb),
                format!("grow it with `mezzo app update /shop/db --persistent-volume {argument}`")
            );
        }
    }

    #[test]
    fn app_does_not_own_volume_of_other_role_app_or_name() {
        for (id, role) in [
            ("shop_db.instance-1#pg", "bank"),
            ("shop_db2.instance-1#pg", "shop"),
            ("shop_db.instance-1#old", "shop"),
            ("pg", "shop"),
        ] {
            assert_eq!(owner(id, role, mounting("pg")), None, "{id} of {role}");
        }
    }

    #[test]
    fn advises_a_file_for_a_pod() {
        let volumes = json!([{ "name": "pg", "persistent": { "size": 512 } }]);
        let pod = json!({ "containers": [{ "name": "main" }], "volumes": volumes });
        let owner = owner("shop_db.instance-1#pg", "shop", pod).unwrap();
        assert!(owner.growth_advice(1024).contains("mezzo app apply"));
    }

    #[test]
    fn advises_a_parameter_only_if_it_is_unambiguous() {
        let parameters = json!({ "disk": 512, "heap": 512, "log_disk": 256, "tmp_disk": 256 });
        let parameters: Values = serde_json::from_value(parameters).unwrap();
        for (size_mb, setting) in
            [(512, "disk=1024"), (256, "PARAMETER=SIZE"), (100, "PARAMETER=SIZE")]
        {
            let owner = Owner::Node {
                service: "events".to_owned(),
                package: "kafka".to_owned(),
                node: "broker-0".to_owned(),
                parameter: size_parameter(&parameters, size_mb),
            };
            let advice = owner.growth_advice(2 * size_mb);
            let command = format!("`mezzo service update events --set {setting}`");
            assert!(advice.contains(&command), "{advice}");
        }
    }
}
