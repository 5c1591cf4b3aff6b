//! A builder for pods.

use crate::network::Port;
use crate::task::Task;
use crate::v1;

/// Tasks that share a network and volumes, to be placed with
/// [`OfferCapacity::fit_pod`](crate::OfferCapacity::fit_pod).
///
/// The tasks form a group: if one task fails or is killed, the agent kills the rest. The pod ends
/// with its last task.
///
/// ```
/// use mezzo_sdk::{Image, Pod, Port, Task, Volume};
///
/// let server = Task::command("web.0.server", "server").cpus(0.5).mem(64.0)
///     .image(Image::named("nginx"))
///     .volume(Volume::pod("pages", "/usr/share/nginx/html").read_only());
/// let writer = Task::command("web.0.writer", "writer").cpus(0.1).mem(32.0)
///     .volume(Volume::pod("pages", "out"))
///     .shell("date > out/index.html");
/// let pod = Pod::new("web.0").publish(Port::tcp(80)).task(server).task(writer);
/// ```
#[derive(Debug, Clone, PartialEq)]
pub struct Pod {
    /// The pod's own id, resources and network, which are requested like those of a task.
    pub(crate) request: Task,
    tasks: Vec<Task>,
}

impl Pod {
    /// Creates a pod without tasks. `id` is its executor id, and follows the rules for task ids.
    /// The pod itself requests the minimum of 0.01 CPUs and 32 MB of memory, and 32 MB of disk.
    pub fn new(id: impl Into<String>) -> Self {
        Pod { request: Task::command(id, "").cpus(0.01).mem(32.0).disk(32.0), tasks: Vec::new() }
    }

    /// Returns the pod's executor id.
    pub fn id(&self) -> &str {
        self.request.id()
    }

    /// Returns the pod's tasks.
    pub fn tasks(&self) -> &[Task] {
        &self.tasks
    }

    /// Adds a task. It must not have a network of its own.
    pub fn task(mut self, task: Task) -> Self {
        self.tasks.push(if self.request.is_revocable() { task.revocable() } else { task });
        self
    }

    /// Makes the pod and all its tasks [revocable](Task::revocable). The agent evicts a pod as a
    /// whole.
    pub fn revocable(self) -> Self {
        Pod {
            request: self.request.revocable(),
            tasks: self.tasks.into_iter().map(Task::revocable).collect(),
        }
    }

    /// Megabytes of disk: the limit for the pod's sandbox, which holds the [shared
    /// volumes](crate::Volume::pod).
    pub fn disk(self, disk_mb: f64) -> Self {
        Pod { request: self.request.disk(disk_mb), ..self }
    }

    /// Requests a specific resource. The tasks mount a [persistent volume](crate::resource::volume)
    /// of the pod with [`Volume::pod`](crate::Volume::pod).
    pub fn resource(self, resource: v1::Resource) -> Self {
        Pod { request: self.request.resource(resource), ..self }
    }

    /// Sets the network of all tasks; see [`Task::network`].
    pub fn network(self, name: impl Into<String>) -> Self {
        Pod { request: self.request.network(name), ..self }
    }

    /// Adds a role whose tasks may connect; see [`Task::allow_from`].
    pub fn allow_from(self, role: impl Into<String>) -> Self {
        Pod { request: self.request.allow_from(role), ..self }
    }

    /// Lets all clients connect; see [`Task::allow_from_all`].
    pub fn allow_from_all(self) -> Self {
        Pod { request: self.request.allow_from_all(), ..self }
    }

    /// Adds a domain for short names; see [`Task::search_domain`].
    pub fn search_domain(self, domain: impl Into<String>) -> Self {
        Pod { request: self.request.search_domain(domain), ..self }
    }

    /// Maps a host port to a port of the pod; see [`Task::publish`].
    pub fn publish(self, port: Port) -> Self {
        Pod { request: self.request.publish(port), ..self }
    }

    /// Builds the `ExecutorInfo` that runs this pod with exactly `resources`, not counting those of
    /// its tasks.
    pub fn executor(&self, resources: Vec<v1::Resource>) -> v1::ExecutorInfo {
        let v1::TaskInfo { resources, container, .. } =
            self.request.on(v1::AgentId::default(), resources);
        v1::ExecutorInfo {
            r#type: Some(v1::executor_info::Type::Default as i32),
            executor_id: v1::ExecutorId { value: self.id().to_owned() },
            resources,
            container,
            ..Default::default()
        }
    }
}
