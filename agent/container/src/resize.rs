//! A change of the size of a task's running container.

use std::collections::BTreeMap;

use mezzo_proto::v1;
use mezzo_types::Resources;

/// All resources of a container, and its limits in the form of `TaskInfo.limits`.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct Size {
    pub resources: Resources,
    pub limits: BTreeMap<String, v1::value::Scalar>,
}

/// A resize, which changes only `cpus`, `mem` and their limits.
#[derive(Clone, Debug, PartialEq)]
pub struct Resize {
    /// The size that a failed resize restores. After a restart of the agent, the containerizer does
    /// not know the limits, and the cgroup may hold a mix of both sizes.
    pub from: Size,
    pub to: Size,
}
