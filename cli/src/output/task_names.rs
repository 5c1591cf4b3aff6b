//! The names by which tables and logs call tasks.

use mezzo_apps_model::{INDEX_LABEL, InstanceId, PathId};
use mezzo_sdk::v1::Task;
use mezzo_types::Uuid16;

/// Number of characters of the UUID in a short id.
const UUID_CHARS: usize = 8;
const WHOLE_UUID_CHARS: usize = 36;

/// The parts of an id such as `shop_web.instance-UUID._app.1`, which is too long to read or type.
pub(crate) struct TaskNames<'a> {
    instance: InstanceId,
    index: Option<u32>,
    /// The container's name, in a pod.
    container: Option<&'a str>,
    /// The number of the task. An instance with volumes keeps its id, and counts its tasks.
    incarnation: Option<u64>,
}

impl<'a> TaskNames<'a> {
    /// Returns `None` unless the id has the form of an app's task.
    pub(crate) fn of(task: &'a Task) -> Option<Self> {
        let names = Self::of_id(&task.task_id.value)?;
        // The scheduler's label follows any label of the user with the same key.
        let mut labels = task.labels.iter().flat_map(|labels| &labels.labels);
        let label = labels.rfind(|label| label.key == INDEX_LABEL);
        let index = label.and_then(|label| label.value().parse().ok());
        Some(TaskNames { index: index.or(names.instance.first_index()), ..names })
    }

    /// Like [`Self::of`], but without an index, for which the id alone cannot vouch.
    pub(crate) fn of_id(id: &'a str) -> Option<Self> {
        let instance = InstanceId::parse(id)?;
        let (container, incarnation) = InstanceId::split_task(id).unzip();
        let container = container.filter(|name| *name != InstanceId::APP_CONTAINER);
        Some(TaskNames { instance, index: None, container, incarnation })
    }

    pub(crate) fn app(&self) -> &PathId {
        &self.instance.app
    }

    pub(crate) fn index(&self) -> Option<u32> {
        self.index
    }

    pub(crate) fn container(&self) -> Option<&'a str> {
        self.container
    }

    /// Returns `/shop/web.0`, which the tasks of one instance share, or else the app.
    pub(crate) fn instance(&self) -> String {
        match self.index {
            Some(index) => format!("{}.{index}", self.app()),
            None => self.app().to_string(),
        }
    }

    /// Returns a word that only this task has: `1f0c3a9e`, then the container of a pod, and the
    /// number of a later task.
    pub(crate) fn short_id(&self) -> String {
        let uuid = self.instance.uuid.to_string();
        let later = self.incarnation.filter(|number| *number != 1).map(|number| number.to_string());
        let parts = [uuid.get(..UUID_CHARS), self.container, later.as_deref()];
        Vec::from_iter(parts.into_iter().flatten()).join(".")
    }

    /// Returns whether `word` is the short id, or the instance with its index.
    pub(crate) fn contains(&self, word: &str) -> bool {
        word == self.short_id() || (self.index.is_some() && word == self.instance())
    }
}

/// Returns the [short id](TaskNames::short_id) of an app's task, and any other id as it is.
pub(crate) fn short_task_id(id: &str) -> String {
    TaskNames::of_id(id).map_or_else(|| id.to_owned(), |names| names.short_id())
}

/// Cuts the id of another framework's task after the first group of the UUID in it, if any.
pub(crate) fn task_id_prefix(id: &str) -> &str {
    let is_uuid =
        |&start: &usize| id.get(start..start + WHOLE_UUID_CHARS).and_then(Uuid16::parse).is_some();
    (0..id.len()).find(is_uuid).map_or(id, |start| &id[..start + UUID_CHARS])
}

#[cfg(test)]
mod tests {
    use mezzo_sdk::v1::{Label, Labels, TaskId};

    use super::*;

    /// The UUID has the index 2.
    const INSTANCE: &str = "shop_web.instance-5a1d3c9e-0b7f-8c21-9d00-00027b4c1e03";

    #[test]
    fn tasks_of_one_instance_have_different_short_ids() {
        for (suffix, short) in
            [("._app.1", "5a1d3c9e"), ("._app.2", "5a1d3c9e.2"), (".proxy.1", "5a1d3c9e.proxy")]
        {
            assert_eq!(short_task_id(&format!("{INSTANCE}{suffix}")), short);
        }
        assert_eq!(short_task_id("web.instance-1"), "web.instance-1");
    }

    #[test]
    fn cuts_only_ids_with_a_uuid() {
        let id = "é.5a1d3c9e-0b7f-4c21-9d6e-2f8a7b4c1e03.1";
        assert_eq!(task_id_prefix(id), "é.5a1d3c9e");
        assert_eq!(task_id_prefix(&id[..30]), &id[..30]);
    }

    #[test]
    fn label_overrides_index_in_id() {
        let task_id = TaskId { value: format!("{INSTANCE}._app.1") };
        let mut task = Task { task_id, ..Task::default() };
        assert_eq!(TaskNames::of(&task).unwrap().instance(), "/shop/web.2");

        let label = Label { key: INDEX_LABEL.to_owned(), value: Some("7".to_owned()) };
        task.labels = Some(Labels { labels: vec![label] });
        let names = TaskNames::of(&task).unwrap();
        assert!(names.contains("/shop/web.7") && !names.contains("/shop/web.2"));
    }
}
