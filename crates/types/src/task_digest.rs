//! [`TaskDigest`]: a hash that lets an agent and the master compare their tasks without exchanging
//! the task lists.

use mezzo_proto::v1::FrameworkInfo;
use prost::Message;
use sha2::{Digest, Sha256};

use crate::{FrameworkId, TaskId};

/// A SHA-256 digest of an agent's task ids and `FrameworkInfo`s. Each part is length-prefixed, so
/// that frameworks cannot cause a collision through their choice of task ids.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct TaskDigest([u8; 32]);

impl TaskDigest {
    /// Hashes the `frameworks` that have tasks or executors on the agent, and its `tasks`. Both
    /// must be sorted by id.
    pub fn new<'a>(
        frameworks: impl IntoIterator<Item = &'a FrameworkInfo>,
        tasks: impl IntoIterator<Item = (&'a FrameworkId, &'a TaskId)>,
    ) -> TaskDigest {
        let mut hash = Sha256::new();
        let mut add = |part: &[u8]| {
            hash.update((part.len() as u64).to_le_bytes());
            hash.update(part);
        };

        for info in frameworks {
            add(&info.encode_to_vec());
        }
        // Hash an empty part to separate the frameworks from the tasks. That is unambiguous,
        // because an encoded `FrameworkInfo` is never empty.
        add(b"");
        for (framework, task) in tasks {
            add(framework.as_str().as_bytes());
            add(task.as_str().as_bytes());
        }

        TaskDigest(hash.finalize().into())
    }

    pub fn as_bytes(&self) -> &[u8] {
        &self.0
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn digest(frameworks: &[&str], tasks: &[(&str, &str)]) -> TaskDigest {
        let info = |name: &&str| FrameworkInfo { name: (*name).to_owned(), ..Default::default() };
        let frameworks: Vec<FrameworkInfo> = frameworks.iter().map(info).collect();
        let key =
            |(framework, task): &(&str, &str)| (FrameworkId::from(*framework), TaskId::from(*task));
        let tasks: Vec<_> = tasks.iter().map(key).collect();
        TaskDigest::new(&frameworks, tasks.iter().map(|(framework, task)| (framework, task)))
    }

    #[test]
    fn different_inputs_give_different_digests() {
        let all = [
            digest(&[], &[]),
            digest(&["f"], &[]),
            digest(&["f"], &[("f", "t")]),
            digest(&["g"], &[("f", "t")]),
            digest(&["f"], &[("f", "t"), ("f", "u")]),
            digest(&["f"], &[("f", "tf"), ("", "u")]),
            digest(&["f"], &[("ft", "f"), ("", "u")]),
            digest(&["f", "g"], &[("f", "t")]),
        ];
        for (index, digest) in all.iter().enumerate() {
            assert!(!all[index + 1..].contains(digest), "{index}");
        }
        assert_eq!(digest(&["f"], &[("f", "t")]), all[2]);
    }
}
