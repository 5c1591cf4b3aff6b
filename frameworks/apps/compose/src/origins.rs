//! The keys of a service from which the fields of its definition come, so that the scheduler's
//! errors can name those keys.

use std::collections::BTreeMap;

use serde_json::Value;

use crate::report::EXTENSION;

/// Each field, with the keys that can decide it, the strongest key first.
const KEYS: [(&str, &[&str]); 16] = [
    ("/constraints", &["deploy.placement"]),
    ("/cpus", &["deploy.resources.reservations.cpus"]),
    ("/mem", &["deploy.resources.reservations.memory", "mem_reservation"]),
    ("/gpus", &["gpus", "deploy.resources.reservations.devices"]),
    ("/networks", &["network_mode", "networks"]),
    ("/secrets", &["secrets", "configs"]),
    ("/container/portMappings", &["ports"]),
    ("/container/volumes", &["volumes", "volumes_from"]),
    ("/container/docker/image", &["image", "build"]),
    ("/container/docker/parameters(privileged)", &["privileged"]),
    ("/container/docker/parameters(pid)", &["pid"]),
    ("/container/docker/parameters(ipc)", &["ipc"]),
    ("/container/docker/parameters(ulimit)", &["ulimits"]),
    ("/container/docker/parameters(device)", &["devices"]),
    ("/container/docker/parameters(security-opt)", &["security_opt"]),
    ("/container/docker/parameters(user)", &["user", "group_add"]),
];

/// The key of each field. The empty key stands for a default of the service.
#[derive(Clone, Debug, Default, PartialEq)]
pub(crate) struct Origins(BTreeMap<&'static str, &'static str>);

impl Origins {
    pub fn of(service: &Value) -> Origins {
        let mut origins = BTreeMap::new();
        for (field, keys) in KEYS {
            // The scheduler's own name of a field is also its name in `x-mezzo`.
            if service[EXTENSION].pointer(field).is_none() {
                let key = keys.iter().copied().find(|key| has_key(service, key));
                origins.insert(field, key.unwrap_or_default());
            }
        }
        Origins(origins)
    }

    /// Returns the path of a field in the file, such as `services.web.ports`.
    pub fn path(&self, service: &str, field: &str) -> String {
        match self.0.get(field).copied().or(field.is_empty().then_some("")) {
            Some("") => format!("services.{service}"),
            Some(key) => format!("services.{service}.{key}"),
            None => format!("services.{service} ({field})"),
        }
    }
}

fn has_key(service: &Value, key: &str) -> bool {
    !key.split('.').fold(service, |value, name| &value[name]).is_null()
}
