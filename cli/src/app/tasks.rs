//! Finds the tasks of an app by the app's name, for commands such as `mezzo exec web`.
//!
//! The task ids tell which app a task belongs to. The scheduler is needed only to choose among
//! instances and to find an app without tasks, so `mezzo logs web` also works while the scheduler
//! is down.

use std::time::Duration;

use mezzo_access::SchedulerKind;
use mezzo_apps_model::PathId;
use mezzo_apps_model::api::{InstanceState, InstanceStatus};
use mezzo_sdk::v1::Task;
use mezzo_sdk::v1::master::response::GetTasks;
use mezzo_sdk::{Master, is_terminal, scheduler_candidates};
use tokio::time::timeout;

use super::client::{Client, SchedulerFlag};
use super::defaults::Defaults;
use super::logs::TaskChoice;
use crate::arguments::Global;
use crate::client::find::{self, last_status_time};
use crate::output::failure::{Failure, note};
use crate::output::task_names::TaskNames;
use crate::task::logs::{self, Connections, LogOptions};
use crate::task::lookup::container_name;

/// The text between the app's name and the UUID in a task id.
pub(super) const SEPARATOR: &str = ".instance-";

/// Time for the scheduler to say whether an app exists. A scheduler that hangs must not block
/// access to other tasks.
const EXISTENCE_TIMEOUT: Duration = Duration::from_secs(5);

/// The app or job that a user has named, and its tasks.
pub(crate) struct AppTasks<'a> {
    global: &'a Global,
    /// The name as the user has typed it.
    word: &'a str,
    id: PathId,
    index: Option<u32>,
    tasks: Vec<&'a Task>,
}

impl<'a> AppTasks<'a> {
    /// Looks up `word`, such as `web`, `/shop/web` or `web.2`. Returns `None` if there is no such
    /// app.
    ///
    /// Fails if `word` also names another task, because either could be a decoy for the other.
    pub(crate) async fn find(
        global: &'a Global,
        master: &Master,
        all: &'a GetTasks,
        word: &'a str,
    ) -> Result<Option<Self>, Failure> {
        let readings = readings(&Defaults::of(global).group(), word);
        if readings.is_empty() {
            return Ok(None);
        }

        let frameworks = master.frameworks().await?;
        let [scheduler] = scheduler_candidates(SchedulerKind::APPS, &frameworks)[..] else {
            return Ok(None);
        };

        for (id, index) in readings {
            let name = id.safe_name();
            let mut tasks = Vec::from_iter(find::listed_tasks(all, None));
            tasks.retain(|task| {
                Some(&task.framework_id) == scheduler.framework_info.id.as_ref()
                    && instance_of(&task.task_id.value).is_some_and(|(app, _)| app == name)
            });

            // The master forgets the ended tasks of an app that sleeps or is stopped.
            let is_app = !tasks.is_empty() || (scheduler.connected && exists(global, &id).await);
            if !is_app {
                continue;
            }

            if !word.starts_with('/')
                && let Some(other) = find::rival(all, word, &tasks)
            {
                let task = &other.task_id.value;
                let framework = &other.framework_id.value;
                let message = format!("{word:?} matches both the app {id} and the task {task}");
                return Err(Failure::new(message)
                    .hint(format!("write {id} for the app, or `{task} --framework {framework}`")));
            }

            return Ok(Some(AppTasks { global, word, id, index, tasks }));
        }

        Ok(None)
    }

    /// Keeps only the tasks of a pod's container. Fails if the app's tasks all belong to other
    /// containers.
    pub(crate) fn keep_container(&mut self, name: &str) -> Result<(), Failure> {
        let had_tasks = !self.tasks.is_empty();
        self.tasks.retain(|task| container_name(&task.name) == name);
        if had_tasks && self.tasks.is_empty() {
            return Err(Failure::new(format!("{} has no container {name:?}", self.id))
                .hint("`mezzo ps` shows the names"));
        }
        Ok(())
    }

    /// Prints the output of the named instance or of all instances.
    pub(crate) async fn print_logs(
        self,
        connections: &Connections,
        container: Option<&str>,
        options: &LogOptions,
    ) -> Result<(), Failure> {
        // Only the scheduler knows whether further tasks will come.
        if self.index.is_none() && (options.follow || options.includes_ended()) {
            if exists(self.global, &self.id).await {
                let client =
                    Client::for_apps(self.global, SchedulerFlag::from_environment()).await?;
                let choice = TaskChoice::of_container(container);
                return super::logs::print(&client, &self.id, &choice, options).await;
            }
            note(
                "the app scheduler has no status of the app; using the tasks that the master lists",
            );
        }

        let tasks = self.all(options.includes_ended()).await?;
        logs::print(connections, tasks.into_iter().cloned().collect(), None, &[], options).await
    }

    /// Fails if all tasks have ended.
    pub(crate) fn check_running(&self) -> Result<(), Failure> {
        if self.tasks.iter().all(|task| is_terminal(task.state())) {
            return Err(not_running(&self.id));
        }
        Ok(())
    }

    /// Returns the tasks of the named instance or of all instances. Without `includes_ended`, these
    /// are the active tasks, or else the task that ended last.
    async fn all(mut self, includes_ended: bool) -> Result<Vec<&'a Task>, Failure> {
        if self.tasks.is_empty() {
            return Err(not_running(&self.id));
        }

        // The scheduler forgets an instance that has ended, but its tasks still tell the index.
        let index = self.index;
        let has_index = |task: &&Task| {
            index.is_some() && TaskNames::of(task).and_then(|names| names.index()) == index
        };
        if self.tasks.iter().any(has_index) {
            self.tasks.retain(has_index);
        } else if index.is_some() {
            self.keep_one_instance().await?;
        }
        Ok(if includes_ended { self.tasks } else { self.current() })
    }

    /// Returns a task of the named instance, or else of the first ready instance.
    pub(crate) async fn one(mut self) -> Result<&'a Task, Failure> {
        if self.index.is_some() || self.current().len() > 1 {
            let instance = self.keep_one_instance().await?;
            // In a pod, this is the first container.
            let main = self.tasks.iter().find(|task| task.task_id.value == instance.task_id);
            if let Some(task) = main {
                return Ok(task);
            }
        }
        self.current().first().copied().ok_or_else(|| not_running(&self.id))
    }

    fn current(&self) -> Vec<&'a Task> {
        let (ended, mut current): (Vec<&Task>, Vec<&Task>) =
            self.tasks.iter().partition(|task| is_terminal(task.state()));
        if current.is_empty() {
            let by_end = |a: &&Task, b: &&Task| last_status_time(a).total_cmp(&last_status_time(b));
            current.extend(ended.into_iter().max_by(by_end));
        }
        current
    }

    /// Asks the scheduler for the instances, chooses an instance, and keeps only its tasks.
    async fn keep_one_instance(&mut self) -> Result<InstanceStatus, Failure> {
        let id = &self.id;
        let word = self.word;
        let instances = instances(self.global, id)
            .await
            .map_err(|failure| failure.hint("give a task's id instead, which `mezzo ps` shows"))?;

        let chosen = choose(&instances, self.index).ok_or_else(|| match self.index {
            Some(index) => Failure::new(format!("{id} has no instance {index}"))
                .hint(format!("`mezzo app show {id}` lists the instances")),
            None => not_running(id),
        })?;
        if self.index.is_none() && instances.len() > 1 {
            let index = chosen.index;
            note(&format!("using instance {index} of {id}; {word}.INDEX selects another instance"));
        }

        self.tasks.retain(|task| instance_of(&task.task_id.value) == instance_of(&chosen.task_id));
        if self.tasks.is_empty() {
            let message = format!("instance {} of {id} has no task yet", chosen.index);
            return Err(Failure::new(message).hint("try again"));
        }
        Ok(chosen.clone())
    }
}

/// Splits the id of an app's task into the app's [safe name](PathId::safe_name) and the instance's
/// UUID.
pub(crate) fn instance_of(task_id: &str) -> Option<(&str, &str)> {
    let (app, rest) = task_id.rsplit_once(SEPARATOR)?;
    Some((app, rest.split('.').next()?))
}

/// Returns the app and index that `word` can mean. An app's name may itself end in a dot and a
/// number.
fn readings(group: &PathId, word: &str) -> Vec<(PathId, Option<u32>)> {
    let mut names = vec![(word, None)];
    if let Some((name, index)) = word.rsplit_once('.')
        && let Ok(index) = index.parse()
    {
        names.push((name, Some(index)));
    }

    let mut readings = Vec::new();
    for (name, index) in names {
        let Ok(relative) = group.join(name) else { continue };
        // As in `mezzo app`, `shop/db` can also mean `/shop/db` for the role `shop`.
        let absolute = name.parse::<PathId>().ok().filter(|id| *id != relative && id != group);
        readings.push((relative, index));
        readings.extend(absolute.filter(|id| id.is_within(group)).map(|id| (id, index)));
    }
    readings
}

/// Prefers an instance that answers. During a deployment or an outage, several instances have the
/// same index.
fn choose(instances: &[InstanceStatus], index: Option<u32>) -> Option<&InstanceStatus> {
    let candidates = instances.iter().filter(|it| index.is_none_or(|index| it.index == index));
    candidates.min_by_key(|instance| {
        let rank = match instance.state {
            InstanceState::Ready => 0,
            InstanceState::Unhealthy | InstanceState::Starting => 1,
            InstanceState::Stopping => 2,
            InstanceState::Unknown | InstanceState::Unreachable => 3,
        };
        (rank, instance.index, instance.outdated)
    })
}

async fn instances(global: &Global, id: &PathId) -> Result<Vec<InstanceStatus>, Failure> {
    let client = Client::for_apps(global, SchedulerFlag::from_environment()).await?;
    Ok(client.status(id).await?.instances)
}

async fn exists(global: &Global, id: &PathId) -> bool {
    matches!(timeout(EXISTENCE_TIMEOUT, instances(global, id)).await, Ok(Ok(_)))
}

fn not_running(id: &PathId) -> Failure {
    Failure::new(format!("{id} has no running instance")).hint(format!(
        "`mezzo app explain {id}` says why; if the app is sleeping, a request to its route wakes it"
    ))
}

#[cfg(test)]
mod tests {
    use serde_json::{from_value, json};

    use super::*;

    #[test]
    fn reads_number_as_part_of_name_before_index() {
        let id = |text: &str| text.parse::<PathId>().unwrap();
        let read = |word| readings(&id("/shop"), word);
        assert_eq!(read("web.2"), [(id("/shop/web.2"), None), (id("/shop/web"), Some(2))]);
        assert_eq!(read("shop/db"), [(id("/shop/shop/db"), None), (id("/shop/db"), None)]);
        assert_eq!(read("/bank/db"), [(id("/bank/db"), None)]);
        assert_eq!(read("shop_web.instance-1f"), []);
    }

    #[test]
    fn chooses_first_instance_that_answers() {
        let states = [(0, "unknown"), (2, "ready"), (1, "ready"), (0, "starting")];
        let instances = states.map(|(index, state)| {
            let instance = json!({
                "index": index, "state": state, "taskId": format!("{index} {state}"),
                "version": "2026-01-01T00:00:00.000Z", "outdated": false, "host": "a", "ports": [],
            });
            from_value(instance).unwrap()
        });

        let chosen = |index| choose(&instances, index).map(|instance| instance.task_id.as_str());
        assert_eq!(chosen(None), Some("1 ready"));
        assert_eq!(chosen(Some(0)), Some("0 starting"));
        assert_eq!(chosen(Some(3)), None);
    }
}
