//! `mezzo resize TASK`.

use mezzo_sdk::v1::{FrameworkId, TaskId};
use mezzo_sdk::{Master, OperatorError, TaskSize, is_terminal};
use serde::Serialize;

use crate::arguments::Global;
use crate::arguments::values::positive_amount;
use crate::client::find;
use crate::output::failure::Failure;
use crate::output::quantity::scalar;
use crate::output::{self, Row};
use crate::task::instances;
use crate::task::run::parse_memory;

/// The word for an infinite limit.
const UNLIMITED: &str = "unlimited";

#[derive(Debug, clap::Args)]
#[command(group = clap::ArgGroup::new("size").required(true).multiple(true))]
pub(crate) struct ResizeArguments {
    /// Id or name of the task, or the beginning of its id. A name selects all instances.
    task: String,

    /// New CPU request. It is also the limit, unless the task has a separate limit.
    #[arg(long, value_name = "N", group = "size", value_parser = positive_amount)]
    cpus: Option<f64>,

    /// New memory request, in megabytes or with a unit, such as 1G. It is also the limit, unless
    /// the task has a separate limit.
    #[arg(long, value_name = "SIZE", group = "size", value_parser = parse_memory)]
    mem: Option<f64>,

    /// New CPU limit, or "unlimited".
    #[arg(long, value_name = "N", group = "size", value_parser = |text: &str| parse_limit(text, positive_amount))]
    cpu_limit: Option<f64>,

    /// New memory limit, or "unlimited".
    #[arg(long, value_name = "SIZE", group = "size", value_parser = |text: &str| parse_limit(text, parse_memory))]
    mem_limit: Option<f64>,

    /// Id or name of the task's framework; needed if tasks of several frameworks or roles match.
    #[arg(long, value_name = "ID")]
    framework: Option<String>,
}

impl ResizeArguments {
    fn size(&self) -> TaskSize {
        let mut size = TaskSize::new();
        if let Some(cpus) = self.cpus {
            size = size.cpus(cpus);
        }
        if let Some(mem) = self.mem {
            size = size.mem(mem);
        }
        if let Some(limit) = self.cpu_limit {
            size = size.cpu_limit(limit);
        }
        if let Some(limit) = self.mem_limit {
            size = size.mem_limit(limit);
        }
        size
    }
}

fn parse_limit<E>(text: &str, parse: fn(&str) -> Result<f64, E>) -> Result<f64, E> {
    if text == UNLIMITED { Ok(f64::INFINITY) } else { parse(text) }
}

/// The size of a task after its resize. In JSON, an infinite limit is null.
#[derive(Serialize)]
struct SizeRow {
    task_id: String,
    cpus: f64,
    cpu_limit: f64,
    mem_mb: f64,
    mem_limit_mb: f64,
}

impl Row for SizeRow {
    const HEADINGS: &'static [&'static str] = &["TASK", "CPUS", "CPU LIMIT", "MEM", "MEM LIMIT"];

    fn cells(&self) -> Vec<String> {
        let cell = |amount: f64, unit: &str| {
            if amount.is_finite() { format!("{amount}{unit}") } else { UNLIMITED.to_owned() }
        };
        vec![
            self.task_id.clone(),
            cell(self.cpus, ""),
            cell(self.cpu_limit, ""),
            cell(self.mem_mb, "M"),
            cell(self.mem_limit_mb, "M"),
        ]
    }
}

pub(crate) async fn resize(global: &Global, arguments: ResizeArguments) -> Result<(), Failure> {
    let master = global.connect().await?;
    let framework = find::given_framework(&master, arguments.framework.as_deref()).await?;
    let framework_id = framework.clone().map(|value| FrameworkId { value });
    let tasks = find::visible_tasks(&master).await?;
    find::check_one_owner(&tasks, &[&arguments.task], framework.as_deref())?;

    // Try the argument as a full id first, which also finds a task that the user may not view.
    match resize_task(&master, &arguments.task, framework_id, arguments.size()).await {
        Err(OperatorError::Refused { code: 404, .. }) => {}
        row => return output::print(global.output, &[row?]),
    }

    let mut selected =
        instances::named(&tasks, &arguments.task, framework.as_deref()).unwrap_or_default();
    selected.retain(|task| !is_terminal(task.state()));
    if selected.is_empty() {
        selected.push(find::task(&tasks, &arguments.task, framework.as_deref())?);
    }

    let mut rows = Vec::new();
    for task in selected {
        let id = &task.task_id.value;
        let framework_id = Some(task.framework_id.clone());
        match resize_task(&master, id, framework_id, arguments.size()).await {
            Ok(row) => rows.push(row),
            Err(error) if rows.is_empty() => return Err(error.into()),
            Err(error) => {
                output::print(global.output, &rows)?;
                return Err(Failure::new(format!("cannot resize {id}: {error}"))
                    .hint("only the listed instances have the new size"));
            }
        }
    }
    output::print(global.output, &rows)
}

async fn resize_task(
    master: &Master,
    id: &str,
    framework_id: Option<FrameworkId>,
    size: TaskSize,
) -> Result<SizeRow, OperatorError> {
    let size = master.resize_task(TaskId { value: id.to_owned() }, framework_id, size).await?;
    let [(cpus, cpu_limit), (mem_mb, mem_limit_mb)] = ["cpus", "mem"].map(|name| {
        let request = scalar(&size.resources, name);
        (request, size.limits.get(name).map_or(request, |limit| limit.value))
    });
    Ok(SizeRow { task_id: id.to_owned(), cpus, cpu_limit, mem_mb, mem_limit_mb })
}
