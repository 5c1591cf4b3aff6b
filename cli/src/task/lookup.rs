//! Finds the task that a command names, by the task's id or name or by its app.

use mezzo_sdk::v1::Task;
use mezzo_sdk::v1::master::response::{GetTasks, get_agents};
use mezzo_sdk::{Master, is_terminal};

use crate::app::{AppTasks, instance_of};
use crate::arguments::Global;
use crate::client::find;
use crate::output::failure::Failure;

#[derive(Debug, clap::Args)]
pub(crate) struct TaskArguments {
    /// An app such as web, one of its instances such as web.2, or a task's id, name or id prefix.
    #[arg(value_name = "TASK")]
    pub(crate) name: String,

    #[command(flatten)]
    pub(crate) filter: TaskFilter,
}

#[derive(Debug, clap::Args)]
pub(crate) struct TaskFilter {
    /// Name of a container in the pod.
    #[arg(long, value_name = "NAME")]
    container: Option<String>,

    /// Id or name of the task's framework; needed if tasks of several frameworks or roles match.
    #[arg(long, value_name = "ID")]
    framework: Option<String>,
}

/// Returns the container's name in the name of a pod's task: `proxy` for `proxy.web.shop`.
pub(crate) fn container_name(task_name: &str) -> &str {
    task_name.split_once('.').map_or(task_name, |(container, _)| container)
}

/// The tasks among which a command looks.
pub(crate) struct Lookup<'a> {
    global: &'a Global,
    container: Option<&'a str>,
    pub(crate) master: Master,
    pub(crate) tasks: GetTasks,
    /// The full id for `--framework`.
    pub(crate) framework: Option<String>,
}

impl<'a> Lookup<'a> {
    pub(crate) async fn new(global: &'a Global, filter: &'a TaskFilter) -> Result<Self, Failure> {
        let master = global.connect().await?;
        let framework = find::given_framework(&master, filter.framework.as_deref()).await?;
        let mut tasks = master.tasks().await?;
        let container = filter.container.as_deref();
        for list in [&mut tasks.tasks, &mut tasks.unreachable_tasks, &mut tasks.completed_tasks] {
            list.retain(|task| container.is_none_or(|name| container_name(&task.name) == name));
        }
        Ok(Lookup { global, container, master, tasks, framework })
    }

    /// Returns the app that `word` names. With `--framework`, `word` always names a task.
    pub(crate) async fn app<'s>(&'s self, word: &'s str) -> Result<Option<AppTasks<'s>>, Failure> {
        if self.framework.is_some() {
            return Ok(None);
        }
        AppTasks::find(self.global, &self.master, &self.tasks, word).await
    }

    /// Waits for an instance if `word` names a sleeping app. Returns true if the list of tasks is then outdated.
    pub(crate) async fn wait_for_sleeping_app(&self, word: &str) -> Result<bool, Failure> {
        let has_task = match self.app(word).await? {
            Some(app) => app.check_running().is_ok(),
            None => self.framework.is_some() || find::has_exact_match(&self.tasks, word),
        };
        Ok(!has_task && AppTasks::wait_if_sleeping(self.global, word).await?)
    }

    /// Finds a task, which may have ended. Also returns its agent if only the agent remembers the task.
    pub(crate) async fn task(
        &self,
        word: &str,
    ) -> Result<(Task, Option<get_agents::Agent>), Failure> {
        if let Some(app) = self.app(word).await? {
            return Ok((app.one().await?.clone(), None));
        }
        let framework = self.framework.as_deref();
        if let Some(name) = self.container {
            let task = find::task(&self.tasks, word, framework).map_err(|failure| {
                failure.hint(format!("check --container {name}; `mezzo ps` shows the names"))
            })?;
            return Ok((task.clone(), None));
        }
        let found = find::task_in_list_or_agents(&self.master, &self.tasks, word, framework).await;
        let is_exact =
            found.as_ref().is_ok_and(|(task, _)| task.name == word || task.task_id.value == word);
        if !is_exact && framework.is_none() && instance_of(word).is_none() {
            AppTasks::check_no_app(self.global, word).await?;
        }
        found
    }

    /// Finds a task, which may have ended, and the agent that has its sandbox.
    pub(crate) async fn sandbox(&self, word: &str) -> Result<(Task, get_agents::Agent), Failure> {
        let (task, agent) = self.task(word).await?;
        let agent = match agent {
            Some(agent) => agent,
            None => find::agent(&self.master, &task.agent_id).await?,
        };
        Ok((task, agent))
    }

    /// Finds a task that has not ended, and its agent.
    pub(crate) async fn active(&self, word: &str) -> Result<(Task, get_agents::Agent), Failure> {
        let (task, agent) = self.sandbox(word).await?;
        if !is_terminal(task.state()) {
            return Ok((task, agent));
        }
        if let Some(app) = self.app(word).await? {
            app.check_running()?;
        }
        let (id, state) = (&task.task_id.value, task.state().as_str_name());
        Err(Failure::new(format!("task {id:?} has ended with {state}"))
            .hint(format!("`mezzo logs {id}` and `mezzo fs {id}` show what it left behind")))
    }
}
