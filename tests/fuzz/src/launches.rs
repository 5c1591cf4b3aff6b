//! Definitions of apps, pods and services, from the request through the schedulers' cores to the
//! launches.

mod shorthand;

use std::collections::BTreeMap;

use mezzo_apps_core as apps;
use mezzo_apps_model::api::ApplyMode;
use mezzo_apps_model::{Parser, Settings};
use mezzo_proto::v1;
use mezzo_services_core as services;
use mezzo_services_core::api::{Changes, PackageSource};
use mezzo_types::{Now, ResourceOperation, Resources};
use prost::Message;
use serde_json::Value;

const NOW: Now = Now { mono_ns: 1, unix_ns: 1 };

/// The master's limits, repeated here so that a mistake in the schedulers' copies shows.
const ACCEPT_BYTES_MAX: usize = 24 << 20;
const TASK_BYTES_MAX: usize = 4 << 20;
const DESCRIPTION_BYTES_MAX: usize = 256 << 10;
const VALUE_BYTES_MAX: usize = 4 << 20;

/// Number of offers in which a service reserves a volume, runs its first hook, and starts its
/// server.
const SERVICE_ROUNDS: usize = 4;

/// Templates are code, and only trusted users may upload them. Any developer chooses the
/// parameters.
const PACKAGE: [(&str, &str); 4] = [
    ("package.yaml", include_str!("../../../frameworks/services/packages/zookeeper/package.yaml")),
    (
        "software.lock",
        include_str!("../../../frameworks/services/packages/zookeeper/software.lock"),
    ),
    ("zoo.cfg.j2", include_str!("../../../frameworks/services/packages/zookeeper/zoo.cfg.j2")),
    ("zookeeper.sh", include_str!("../../../frameworks/services/packages/zookeeper/zookeeper.sh")),
];

/// The records and launches of an accepted definition keep the master's limits.
pub(crate) fn definitions(data: &[u8]) {
    launched_tasks(data);
}

/// An object with the key `parameters` creates a service, and any other input is applied to the app
/// scheduler.
fn launched_tasks(data: &[u8]) -> Option<usize> {
    let body = shorthand::expand(&serde_json::from_slice(data).ok()?)?;
    if body.get("parameters").is_some() { launch_service(body) } else { launch_apps(body) }
}

fn launch_apps(body: Value) -> Option<usize> {
    let definitions =
        Parser::new(&Settings::default(), &None).apply(body, ApplyMode::Replace).ok()?;
    let mut agent = Agent::new(&definitions.apps.first()?.role)?;
    let mut scheduler =
        apps::Scheduler::restore(apps::Config::default(), NOW, [1, 2], [], false).ok()?;
    scheduler.handle(NOW, apps::Input::Subscribed { id: "framework".into(), region: None });

    let plan = scheduler.plan(NOW, apps::Change::Define(definitions)).ok()?;
    scheduler.deploy(NOW, plan, false).ok()?;

    scheduler.handle(NOW, apps::Input::Offers(vec![agent.offer()]));
    while let Some(effect) = scheduler.poll_effect() {
        match effect {
            apps::Effect::Persist(batch) => check_values(&batch),
            apps::Effect::Call(call) => agent.receive(call),
            _ => {}
        }
    }
    Some(agent.tasks)
}

fn launch_service(body: Value) -> Option<usize> {
    let files = PACKAGE.map(|(name, text)| (name.to_owned(), text.to_owned())).into();
    let changes = Changes {
        package: Some(PackageSource::Files(files)),
        ..serde_json::from_value(body).ok()?
    };

    let config = services::Config::default();
    let mut scheduler = services::Scheduler::restore(config, NOW, &BTreeMap::new()).ok()?;
    scheduler.handle(NOW, services::Input::Subscribed { id: "framework".into(), is_local: true });
    let draft = scheduler.draft("zk", services::Command::Create(changes), &mut || 7).ok()?;
    let mut agent = Agent::new(&draft.service.role())?;
    scheduler.commit(NOW, draft);

    for _ in 0..SERVICE_ROUNDS {
        scheduler.handle(NOW, services::Input::Offers(vec![agent.offer()]));
        while let Some(effect) = scheduler.poll_effect() {
            match effect {
                services::Effect::Persist(batch) => check_values(&batch),
                services::Effect::Call(call) => agent.receive(call),
                _ => {}
            }
        }
        for input in std::mem::take(&mut agent.updates) {
            scheduler.handle(NOW, input);
        }
    }
    Some(agent.tasks)
}

fn check_values(batch: &[(String, Option<Vec<u8>>)]) {
    for (key, value) in batch {
        assert!(value.as_ref().map_or(0, Vec::len) <= VALUE_BYTES_MAX, "{key}");
    }
}

/// An agent on which each operation succeeds, and each task finishes at once.
struct Agent {
    role: String,
    resources: Resources,
    tasks: usize,
    updates: Vec<services::Input>,
}

impl Agent {
    fn new(role: &str) -> Option<Agent> {
        let resources: Resources = "cpus:64;mem:65536;disk:65536;ports:[1-65535]".parse().ok()?;
        let resources = resources.allocate(role);
        Some(Agent { role: role.to_owned(), resources, tasks: 0, updates: Vec::new() })
    }

    fn id() -> v1::AgentId {
        v1::AgentId { value: "agent".to_owned() }
    }

    fn offer(&self) -> v1::Offer {
        let address = v1::Address { ip: Some("192.0.2.1".to_owned()), ..Default::default() };
        v1::Offer {
            agent_id: Agent::id(),
            url: Some(v1::Url { address, ..Default::default() }),
            resources: self.resources.to_proto(),
            allocation_info: Some(v1::resource::AllocationInfo { role: Some(self.role.clone()) }),
            ..Default::default()
        }
    }

    fn receive(&mut self, call: v1::scheduler::Call) {
        assert!(call.encoded_len() <= ACCEPT_BYTES_MAX);
        for operation in call.accept.into_iter().flat_map(|accept| accept.operations) {
            if let Some(launch) = &operation.launch {
                for task in &launch.task_infos {
                    self.run(task);
                }
            } else if let Some(group) = &operation.launch_group {
                for task in &group.task_group.tasks {
                    self.run(task);
                }
            } else {
                self.apply(operation);
            }
        }
    }

    fn run(&mut self, task: &v1::TaskInfo) {
        assert!(task.encoded_len() <= TASK_BYTES_MAX);
        let description = v1::TaskInfo {
            labels: task.labels.clone(),
            discovery: task.discovery.clone(),
            container: task.container.clone(),
            health_check: task.health_check.clone(),
            ..Default::default()
        };
        assert!(description.encoded_len() <= DESCRIPTION_BYTES_MAX);

        self.tasks += 1;
        self.updates.push(services::Input::Update(v1::TaskStatus {
            task_id: task.task_id.clone(),
            agent_id: Some(Agent::id()),
            state: v1::TaskState::TaskFinished as i32,
            ..Default::default()
        }));
    }

    fn apply(&mut self, operation: v1::offer::Operation) {
        let parsed = ResourceOperation::from_proto(&operation);
        let conversions = parsed.expect("the operation should be valid").conversions();
        self.resources = self.resources.convert(&conversions).expect("the offer should suffice");
        self.updates.push(services::Input::OperationUpdate(v1::OperationStatus {
            operation_id: operation.id,
            agent_id: Some(Agent::id()),
            state: v1::OperationState::OperationFinished as i32,
            ..Default::default()
        }));
    }
}

/// Definitions near the limits, each with the number of tasks that it launches.
const SEEDS: [(&str, Option<usize>); 7] = [
    (
        r#"{"id":"a","secrets":{"s":{"source":"x*125000"}},"environment":{"V*5400":{"secret":"s"}},
            "containers":["*32",{"name":"c#","image":{"id":"i"}}]}"#,
        None,
    ),
    (
        r#"{"id":"a","secrets":{"s":{"source":"x*9000"}},"environment":{"V*9":{"secret":"s"}},"labels":{"l*9":"x*99"},
            "volumes":[{"name":"v","secret":"s"},{"name":"h","host":"/x*99"}],"containers":["*9",{"name":"c#","image":{"id":"i"},
            "endpoints":[{"name":"e#"}],"volumeMounts":["*9",{"name":"v","mountPath":"/m#"}]}]}"#,
        Some(9),
    ),
    (
        r#"{"id":"a","cmd":"bc","secrets":{"s":{"source":"x*125000"}},
            "container":{"type":"MESOS","volumes":["*2000",{"containerPath":"p#","secret":"s"}]}}"#,
        None,
    ),
    (
        r#"{"id":"a","cmd":"bc","instances":2,"secrets":{"s":{"source":"x*99000"}},"env":{"V*9":{"secret":"s"}},
            "portDefinitions":["*9",{"protocol":"udp,tcp","labels":{"l":"x*9000"}}]}"#,
        Some(2),
    ),
    (r#"{"id":"a","args":["*99","'*999"],"executor":"/e","mezzo":{"job":{}}}"#, Some(1)),
    (
        r#"{"profile":"dev","parameters":{"role":"r*1000","mirror":"/m*900","path":"p*900"}}"#,
        Some(2),
    ),
    (r#"{"profile":"dev","parameters":{"java_options":"o*5000"}}"#, None),
];

pub(crate) fn seeds() -> Vec<Vec<u8>> {
    SEEDS.map(|(seed, _)| Vec::from(seed)).into()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn accepted_seeds_reach_their_launches() {
        for (seed, tasks) in SEEDS {
            assert_eq!(launched_tasks(seed.as_bytes()), tasks, "{seed}");
        }
    }
}
