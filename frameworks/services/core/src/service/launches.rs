//! Launches servers and hooks on the reservations of their nodes.

use mezzo_proto::v1;
use mezzo_proto::v1::offer::operation;
use mezzo_toolkit::{Demand, Mismatch, OfferPool, Owner};
use mezzo_types::FrameworkId;

use super::Service;
use super::offers::Offer;
use super::sizing::has_hook;
use crate::Error;
use crate::context::Context;
use crate::definition::Sizes;
use crate::launch::{self, Blueprint};
use crate::node::Node;
use crate::plan::{Header, Plan, Step};
use crate::pod::{Pod, Task};

impl Service {
    pub(super) fn launch_server(
        &mut self,
        name: &str,
        offers: &mut [Offer],
        cx: &Context,
    ) -> Result<(), Error> {
        let node = &self.nodes[name];
        let Some(offer) = offers.iter_mut().find(|offer| offer.suits(node, cx)) else {
            return Ok(());
        };
        if !self.fit_reservation(name, offer, cx)? {
            return Ok(());
        }

        let (mut definition, node) = self.as_applied(&self.nodes[name]);
        self.postpone_rotations(&mut definition, name);
        let scope = definition.focus(&self.scope_of(&definition, &cx.services), &node);
        let (sizes, setup) = self.render(&definition, &node, &scope, cx)?;
        let group = launch::servers(&node, definition.type_of(&node), &sizes, &setup)
            .map_err(|error| Error::LargeLaunch(name.to_owned(), error))?;
        self.launch(name, &sizes, group, offer, cx);
        Ok(())
    }

    /// Launches the task of a step. `index` counts the steps of all plans.
    pub(super) fn launch_hook(
        &mut self,
        name: &str,
        index: usize,
        offers: &mut [Offer],
        cx: &Context,
    ) -> Result<(), Error> {
        let node = &self.nodes[name];
        let Some(offer) = offers.iter_mut().find(|offer| offer.suits(node, cx)) else {
            return Ok(());
        };
        if !self.fit_reservation(name, offer, cx)? {
            return Ok(());
        }

        let node = &self.nodes[name];
        let Some((plan, step)) = self.nth_step(index) else { return Ok(()) };
        let Some(invocation) = step.invocation() else { return Ok(()) };
        let plan_id = plan.id;
        let launched = match self.hook_blueprint(invocation, plan, step, node, cx) {
            Ok((sizes, hook)) => Ok(self.launch(name, &sizes, vec![hook], offer, cx)),
            Err(error) => Err(error),
        };

        if let Ok(Some(_)) = launched
            && let Some(node) = self.nodes.get_mut(name)
        {
            node.latest_plan = Some(plan_id);
        }
        if let Some(step) = self.plans.iter_mut().flat_map(Plan::steps_mut).nth(index) {
            match &launched {
                Ok(task) => step.attempt.clone_from(task),
                Err(error) => step.fail(error.to_string()),
            }
        }
        launched.map(drop)
    }

    fn nth_step(&self, index: usize) -> Option<(&Header, &Step)> {
        let plans = self.plans.iter();
        plans.flat_map(|plan| plan.steps().map(|step| (&plan.header, step))).nth(index)
    }

    /// Launches a group in the node's pod, or in a new pod. Returns the id of the first task if the
    /// group fits.
    fn launch(
        &mut self,
        name: &str,
        sizes: &Sizes,
        group: Vec<Blueprint>,
        offer: &mut Offer,
        cx: &Context,
    ) -> Option<String> {
        let mut pool = offer.pool.clone();
        let node = self.nodes.get(name)?;
        let volume = node.volume.as_ref()?.id;
        let owner = cx.engine.labels(&volume);
        let fitted = self.fit_group(node, sizes, group, &mut pool, &owner, cx);

        let node = self.nodes.get_mut(name)?;
        let (pod, tasks) = match fitted {
            Ok(fitted) => fitted,
            // The reserved resources of the previous hook arrive with a later offer, so this is no
            // shortage.
            Err(_) if !offer.has_reservation(volume) && !has_hook(node) => return None,
            Err(mismatches) => {
                node.rejections.record(pool.agent(), mismatches);
                return None;
            }
        };

        let first = tasks.first().map(|task| task.task_id.value.clone());
        pool.launch_group(operation::LaunchGroup {
            executor: pod.executor.clone(),
            task_group: v1::TaskGroupInfo { tasks },
        });
        offer.commit(pool);

        node.pod = Some(pod);
        node.rejections.clear();
        self.serial += 1;
        first
    }

    /// Takes the resources of a group from `pool`. Returns the pod with the new tasks, and their
    /// descriptions.
    fn fit_group(
        &self,
        node: &Node,
        sizes: &Sizes,
        group: Vec<Blueprint>,
        pool: &mut OfferPool,
        owner: &Owner,
        cx: &Context,
    ) -> Result<(Pod, Vec<v1::TaskInfo>), Vec<Mismatch>> {
        let suffix = self.definition.id.launch_suffix(self.serial + 1);
        let mut pod = match &node.pod {
            Some(pod) => pod.clone(),
            None => {
                let demand = launch::pod_demand(self.role(), sizes, node.ports.values().copied());
                let id = format!("{}.{}.pod.{suffix}", self.name(), node.name);
                let executor = v1::ExecutorInfo {
                    r#type: Some(v1::executor_info::Type::Default as i32),
                    executor_id: v1::ExecutorId { value: id },
                    framework_id: cx.engine.framework_id().map(FrameworkId::to_proto),
                    resources: pool.take_reserved(&demand, owner)?.resources.to_proto(),
                    ..Default::default()
                };
                Pod { executor, fingerprint: node.applied.fingerprint, ..Pod::default() }
            }
        };

        // DNS would otherwise list a task under its name, which begins with the service and can
        // thus end with the name of another service.
        let discovery = v1::DiscoveryInfo {
            visibility: v1::discovery_info::Visibility::Framework as i32,
            name: Some(format!("{}.{}", node.name, self.name())),
            ..Default::default()
        };

        let mut tasks = Vec::new();
        for Blueprint { role, demand, info } in group {
            let allocation = pool.take_reserved(&Demand { role: self.role(), ..demand }, owner)?;
            let name = format!("{}.{}", self.name(), info.name);
            let id = format!("{name}.{suffix}");
            pod.tasks.insert(id.clone(), Task::launched(role));
            tasks.push(v1::TaskInfo {
                name,
                discovery: Some(discovery.clone()),
                task_id: v1::TaskId { value: id },
                agent_id: pool.agent().id.to_proto(),
                resources: allocation.resources.to_proto(),
                ..info
            });
        }
        Ok((pod, tasks))
    }
}
