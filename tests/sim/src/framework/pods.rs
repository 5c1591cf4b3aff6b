//! Task groups of simulated frameworks. A framework uses few pod ids, so its groups often join a
//! running pod, or arrive while that pod ends.

use mezzo_proto::v1;
use mezzo_proto::v1::offer::operation::{LaunchGroup, Type};
use mezzo_types::Resources;

use super::Framework;

impl Framework {
    /// Sometimes moves `tasks` into a group, if the `unused` resources of the offer are enough for
    /// a new pod.
    pub(super) fn random_group(
        &mut self,
        tasks: &mut Vec<v1::TaskInfo>,
        unused: &[v1::Resource],
    ) -> Option<v1::offer::Operation> {
        let unused = Resources::from_proto(unused).ok()?.unallocated();
        let candidates = ["cpus:0.1;mem:32;disk:1", "cpus:0.1;mem:32;disk(prod):1"];
        let candidates = candidates.iter().filter_map(|text| Resources::parse(text, "*").ok());
        let borrows = tasks
            .iter()
            .flat_map(|task| &task.resources)
            .any(|resource| resource.revocable.is_some());
        let mut candidates = candidates.map(|resources| {
            resources.map(|resource| resource.revocable = borrows && resource.name != "disk")
        });
        let resources = candidates.find(|resources| unused.contains(resources))?;
        if tasks.is_empty() || !self.rng.chance(40) {
            return None;
        }

        let executor = v1::ExecutorInfo {
            r#type: Some(v1::executor_info::Type::Default as i32),
            executor_id: v1::ExecutorId { value: format!("pod{}", self.rng.below(2)) },
            resources: resources.to_proto(),
            ..v1::ExecutorInfo::default()
        };
        let task_group = v1::TaskGroupInfo { tasks: std::mem::take(tasks) };
        Some(v1::offer::Operation {
            r#type: Some(Type::LaunchGroup as i32),
            launch_group: Some(Box::new(LaunchGroup { executor, task_group })),
            ..v1::offer::Operation::default()
        })
    }
}
