//! The new size of a running task.

use crate::{resource, v1};

/// The values that a resize changes. They are absolute, and values that are not set stay as they
/// are.
///
/// ```
/// let size = mezzo_sdk::TaskSize::new().cpus(2.0).mem(1024.0).cpu_limit(f64::INFINITY);
/// ```
#[derive(Debug, Clone, Default, PartialEq)]
pub struct TaskSize(v1::TaskSize);

impl TaskSize {
    /// Creates a size that changes nothing yet.
    pub fn new() -> Self {
        Self::default()
    }

    /// Sets the number of CPUs that the task requests.
    pub fn cpus(self, cpus: f64) -> Self {
        self.request("cpus", cpus)
    }

    /// Sets the memory that the task requests, in megabytes.
    pub fn mem(self, mem_mb: f64) -> Self {
        self.request("mem", mem_mb)
    }

    /// Sets the most CPUs that the task may use: at least the request, or infinity.
    pub fn cpu_limit(self, cpus: f64) -> Self {
        self.limit("cpus", cpus)
    }

    /// Sets the most memory that the task may use, in megabytes: at least the request, or infinity.
    pub fn mem_limit(self, mem_mb: f64) -> Self {
        self.limit("mem", mem_mb)
    }

    fn request(mut self, name: &str, amount: f64) -> Self {
        self.0.resources.retain(|resource| resource.name != name);
        self.0.resources.push(resource::scalar(name, amount));
        self
    }

    fn limit(mut self, name: &str, value: f64) -> Self {
        self.0.limits.insert(name.to_owned(), v1::value::Scalar { value });
        self
    }
}

impl From<TaskSize> for v1::TaskSize {
    fn from(size: TaskSize) -> Self {
        size.0
    }
}
