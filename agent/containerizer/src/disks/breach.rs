//! The signal that ends a container because of its disk usage.

use mezzo_agent_container::Limitation;
use mezzo_agent_disk::Usage;
use mezzo_proto::v1;
use tokio::sync::watch;

use crate::isolators::Breach;

const MIB: f64 = (1 << 20) as f64;

/// Holds the first limit that a container has exceeded. Clones share their state.
#[derive(Clone, Debug, Default)]
pub(super) struct BreachSignal(watch::Sender<Option<Limitation>>);

impl BreachSignal {
    /// Reports that `subject`, such as "the task", uses more than `limit`.
    pub(super) fn exceeded(&self, subject: &str, used: Usage, limit: Usage, advice: &str) {
        let size = megabytes(limit.bytes);
        let amounts = match used.bytes > limit.bytes {
            true => {
                format!("uses at least {} MB, but its limit is {size} MB", megabytes(used.bytes))
            }
            false => format!("has more than the {} files that its {size} MB allow", limit.inodes),
        };
        self.raise(format!("Disk limit exceeded: {subject} {amounts}; {advice}"), used);
    }

    pub(super) fn raise(&self, message: String, used: Usage) {
        let used = v1::Resource {
            name: "disk".to_owned(),
            r#type: v1::value::Type::Scalar as i32,
            scalar: Some(v1::value::Scalar { value: megabytes(used.bytes) }),
            ..Default::default()
        };
        let reason = v1::task_status::Reason::ContainerLimitationDisk;
        self.0.send_modify(|first| {
            first.get_or_insert(Limitation { reason, message, resources: vec![used] });
        });
    }

    pub(super) fn get(&self) -> Option<Limitation> {
        self.0.borrow().clone()
    }

    pub(super) fn watch(&self) -> Breach {
        let mut receiver = self.0.subscribe();
        Box::pin(async move {
            loop {
                if let Some(limitation) = receiver.borrow_and_update().clone() {
                    return Ok(limitation);
                }
                receiver.changed().await?;
            }
        })
    }
}

/// Converts to Mesos' megabytes, rounded up to one decimal.
pub(super) fn megabytes(bytes: u64) -> f64 {
    (bytes as f64 / MIB * 10.0).ceil() / 10.0
}
