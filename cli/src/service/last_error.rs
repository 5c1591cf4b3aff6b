//! Finds the error of a failed server in its output.
//!
//! The client reads the output, and not the scheduler, because the output needs the permission to
//! read logs.

use futures::future::join_all;
use mezzo_sdk::v1::Task;
use mezzo_sdk::{Agent, FileRequest, Master};
use mezzo_services_core::api::ServiceStatus;

use crate::client::find;
use crate::client::scheduler::Client;
use crate::output::failure::Failure;
use crate::output::findings::in_time;
use crate::output::truncated;

/// Maximum number of nodes whose output is read. Further nodes usually have the same error.
const NODES_MAX: usize = 3;

/// Length of the searched end of a file; enough for a Java stack trace.
const TAIL_BYTES: i64 = 32 << 10;

const LINE_CHARS_MAX: usize = 300;

/// Number of adjacent error lines to show. MySQL, for example, follows the cause with a line that
/// only says `Aborting`.
const LINES_MAX: usize = 2;

/// Returns a sentence for each error line. Omits output that cannot be read, because the status
/// names the task anyway.
pub(super) async fn of_nodes(client: &Client, status: &ServiceStatus) -> Vec<String> {
    let nodes = status.nodes.iter();
    let failed = nodes.filter_map(|node| Some((&node.name, node.failed_task.as_ref()?)));
    let failed = Vec::from_iter(failed.take(NODES_MAX));
    if failed.is_empty() {
        return Vec::new();
    }

    let search = async {
        let master = client.global.connect().await?;
        let tasks = master.tasks().await?;
        let searches = failed.iter().map(async |(node, id)| {
            let task =
                find::task(&tasks, id, None).ok().filter(|task| task.task_id.value == **id)?;
            let lines = of_task(&master, task).await.ok()?;
            Some(Vec::from_iter(lines.iter().map(|line| format!("{node} printed: {line}"))))
        });
        Ok(join_all(searches).await.into_iter().flatten().flatten().collect())
    };
    in_time("the agent", search).await.unwrap_or_default()
}

async fn of_task(master: &Master, task: &Task) -> Result<Vec<String>, Failure> {
    let agent = master.agent(&find::agent(master, &task.agent_id).await?).await?;
    let stdout = tail(&agent, task, "stdout").await?;
    let stderr = tail(&agent, task, "stderr").await?;
    let lines = error_lines(&stdout, &stderr).into_iter();
    Ok(lines.map(|line| truncated(&line.replace(char::is_control, " "), LINE_CHARS_MAX)).collect())
}

async fn tail(agent: &Agent, task: &Task, path: &str) -> Result<String, Failure> {
    let request = FileRequest {
        framework_id: task.framework_id.clone(),
        task_id: task.task_id.clone(),
        path: path.to_owned(),
        offset: -TAIL_BYTES,
        follow: false,
        with_rotated: true,
    };
    let mut reader = agent.read_file(request).await?;

    let mut bytes = Vec::new();
    while let Some(chunk) = reader.next().await? {
        bytes.extend_from_slice(&chunk.data);
    }
    Ok(String::from_utf8_lossy(&bytes).into_owned())
}

/// Returns the last lines that mention an error, or else the last line. The indented lines of stack
/// traces are skipped.
fn error_lines<'a>(stdout: &'a str, stderr: &'a str) -> Vec<&'a str> {
    let is_error = |line: &&str| {
        let line = line.to_lowercase();
        ["error", "exception", "fatal"].iter().any(|word| line.contains(word))
    };
    let lines = stdout.lines().chain(stderr.lines()).rev();
    let mut lines = lines.filter(|line| line.starts_with(|first: char| !first.is_whitespace()));

    let errors = lines.clone().skip_while(|line| !is_error(line)).take_while(is_error);
    let mut errors = Vec::from_iter(errors.take(LINES_MAX));
    if errors.is_empty() {
        errors.extend(lines.next());
    }
    errors.reverse();
    errors
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn finds_the_error_before_a_stack_trace_or_a_farewell() {
        let java = "INFO starting\nConfigException: not a number\n\tat Errors.parse\n";
        assert_eq!(error_lines(java, "warning\n"), ["ConfigException: not a number"]);
        let mysql = "[ERROR] unknown variable\n[ERROR] Aborting\nShutdown complete\n";
        assert_eq!(error_lines("", mysql), ["[ERROR] unknown variable", "[ERROR] Aborting"]);
        assert_eq!(error_lines("out\n", "no such file\n\n"), ["no such file"]);
    }
}
