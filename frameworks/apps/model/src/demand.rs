//! The resources and agents that an instance needs, in the terms of the toolkit.

use mezzo_toolkit::{AcceptedResources, Constraint, Demand, PortDemand, VolumeDemand};
use mezzo_types::{Scalar, UNRESERVED_ROLE};

use crate::{App, DiskType, ExecutorResources, Invalid, PersistentVolume, PodResources};

impl App {
    /// Returns the resources of one instance, including those of a custom executor.
    pub fn demand(&self) -> Demand {
        let total = self.instance_resources();
        let port = |number| if number == 0 { PortDemand::Any } else { PortDemand::Fixed(number) };
        Demand {
            role: self.role.clone(),
            accepted: match &self.accepted_resource_roles {
                Some(roles) if !roles.contains(UNRESERVED_ROLE) => AcceptedResources::Reserved,
                Some(roles) if roles.len() == 1 => AcceptedResources::Unreserved,
                _ => AcceptedResources::Any,
            },
            cpus: scalar(total.cpus),
            mem_mb: scalar(total.mem),
            disk_mb: scalar(total.disk),
            gpus: Scalar::from_units(total.gpus),
            custom: Vec::new(),
            ports: self.ports().filter_map(|port| port.host_port).map(port).collect(),
            volumes: self.persistent_volumes().map(volume_demand).collect(),
        }
    }

    /// Returns the sum of the resources of one instance's tasks and executor.
    pub fn instance_resources(&self) -> PodResources {
        let ExecutorResources { cpus, mem, disk } = self.executor_demand();
        let own = PodResources { cpus: self.cpus, mem: self.mem, disk: self.disk, gpus: self.gpus };
        let tasks = self.containers.iter().map(|container| container.resources).chain([own]);
        let add = |left: f64, right: f64| scalar(left + right).to_f64();
        tasks.fold(PodResources { cpus, mem, disk, gpus: 0 }, |sum, task| PodResources {
            cpus: add(sum.cpus, task.cpus),
            mem: add(sum.mem, task.mem),
            disk: add(sum.disk, task.disk),
            gpus: sum.gpus.saturating_add(task.gpus),
        })
    }

    /// Returns the constraints that have no regular expression.
    pub fn plain_constraints(&self) -> Vec<Constraint> {
        self.constraints
            .iter()
            .filter(|words| !is_pattern(words))
            .flat_map(|words| parse_constraint(words))
            .collect()
    }

    /// Returns the constraints `LIKE` and `UNLIKE`. Do not keep them for every app: a compiled
    /// expression can be thousands of times larger than its text.
    pub fn pattern_constraints(&self) -> Vec<Constraint> {
        self.constraints
            .iter()
            .filter(|words| is_pattern(words))
            .flat_map(|words| parse_constraint(words))
            .collect()
    }

    /// Returns whether instances may run outside the masters' region. As in Marathon, a constraint
    /// must ask for that.
    pub fn may_leave_region(&self) -> bool {
        let mut fields = self.constraints.iter().filter_map(|words| words.first());
        self.mezzo.instances.is_some() || fields.any(|field| field == "@region" || field == "@zone")
    }

    /// Returns `executorResources`, which apply only to a pod or a custom executor.
    pub(crate) fn executor_demand(&self) -> ExecutorResources {
        match self.executor_resources {
            Some(resources) if self.is_pod() || self.custom_executor().is_some() => resources,
            _ => ExecutorResources { cpus: 0.0, mem: 0.0, disk: 0.0 },
        }
    }

    /// Returns the entries of `resourceLimits`.
    pub(crate) fn limits(&self) -> impl Iterator<Item = (&'static str, f64)> {
        let limits = self
            .resource_limits
            .iter()
            .flat_map(|limits| [("cpus", limits.cpus), ("mem", limits.mem)]);
        limits.filter_map(|(name, limit)| Some((name, limit?.amount())))
    }
}

pub(crate) fn parse_constraint(words: &[String]) -> Result<Constraint, Invalid> {
    let ([field, operator] | [field, operator, _]) = words else {
        return Err(Invalid::at("/", "must be [field, operator] or [field, operator, value]"));
    };
    Constraint::new(field, operator, words.get(2).map(String::as_str))
        .map_err(|error| Invalid::at("/", error))
}

fn is_pattern(words: &[String]) -> bool {
    words.get(1).is_some_and(|operator| operator.to_ascii_uppercase().ends_with("LIKE"))
}

fn volume_demand((name, persistent): (&String, &PersistentVolume)) -> VolumeDemand {
    VolumeDemand {
        container_path: name.clone(),
        read_only: false,
        size_mb: scalar(persistent.size as f64),
        max_size_mb: persistent.max_size.map(|size| scalar(size as f64)),
        disk: match persistent.disk {
            DiskType::Root => mezzo_toolkit::DiskType::Root,
            DiskType::Path => mezzo_toolkit::DiskType::Path,
            DiskType::Mount => mezzo_toolkit::DiskType::Mount,
        },
        profile: persistent.profile_name.clone(),
        constraints: persistent
            .constraints
            .iter()
            .flat_map(|words| parse_constraint(words))
            .collect(),
    }
}

/// Converts an amount that validation has checked.
pub(crate) fn scalar(amount: f64) -> Scalar {
    Scalar::from_f64(amount).unwrap_or(Scalar::MAX)
}
