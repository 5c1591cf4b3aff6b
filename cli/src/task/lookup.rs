//! Finds the task that a command names, by the task's id or name or by its app.
//!
//! If a name fits the tasks of several runs, a command uses the only task that has not ended, or
//! else the task that ended last. It fails if the name fits several live tasks, or both an app and
//! another task. While the app scheduler does not answer, only apps with tasks count.

use mezzo_sdk::v1::Task;
use mezzo_sdk::v1::master::response::{GetTasks, get_agents};
use mezzo_sdk::{Master, is_terminal};

use crate::app::AppTasks;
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
    pub(crate) container: Option<&'a str>,
    pub(crate) master: Master,
    pub(crate) tasks: GetTasks,
    /// The full id for `--framework`.
    pub(crate) framework: Option<String>,
}

impl<'a> Lookup<'a> {
    pub(crate) async fn new(global: &'a Global, filter: &'a TaskFilter) -> Result<Self, Failure> {
        let master = global.connect().await?;
        let framework = find::given_framework(&master, filter.framework.as_deref()).await?;
        let tasks = master.tasks().await?;
        let container = filter.container.as_deref();
        Ok(Lookup { global, container, master, tasks, framework })
    }

    /// Returns the app that `word` names. With `--framework`, `word` always names a task.
    pub(crate) async fn app<'s>(&'s self, word: &'s str) -> Result<Option<AppTasks<'s>>, Failure> {
        if self.framework.is_some() {
            return Ok(None);
        }
        let mut app = AppTasks::find(self.global, &self.master, &self.tasks, word).await?;
        if let Some(app) = &mut app
            && let Some(name) = self.container
        {
            app.keep_container(name)?;
        }
        Ok(app)
    }

    /// Finds a task, which may have ended. Also returns its agent if only the agent remembers the
    /// task.
    pub(crate) async fn task(
        &self,
        word: &str,
    ) -> Result<(Task, Option<get_agents::Agent>), Failure> {
        if let Some(app) = self.app(word).await? {
            return Ok((app.one().await?.clone(), None));
        }
        self.plain_task(word).await
    }

    /// Like [`Self::task`], for a word that names no app.
    pub(crate) async fn plain_task(
        &self,
        word: &str,
    ) -> Result<(Task, Option<get_agents::Agent>), Failure> {
        let framework = self.framework.as_deref();
        let Some(name) = self.container else {
            return find::task_in_list_or_agents(&self.master, &self.tasks, word, framework).await;
        };

        // Check all tasks, because only a decoy may have a container with this name.
        find::check_one_owner(&self.tasks, &[word], framework)?;
        let listed = find::listed_tasks(&self.tasks, framework);
        let tasks = listed.filter(|task| container_name(&task.name) == name).cloned().collect();
        let containers = GetTasks { tasks, ..GetTasks::default() };
        let task = find::task(&containers, word, framework).map_err(|failure| {
            failure.hint(format!("check --container {name}; `mezzo ps` shows the names"))
        })?;
        Ok((task.clone(), None))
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
        let id = &task.task_id.value;
        let state = task.state().as_str_name();
        Err(Failure::new(format!("task {id:?} has ended with {state}"))
            .hint(format!("`mezzo logs {id}` and `mezzo fs {id}` show what it left behind")))
    }
}
