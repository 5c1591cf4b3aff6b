//! Keeps one command running, even across restarts of this scheduler.
//!
//! `cargo run -p mezzo-sdk --example service HOST:PORT FILE COMMAND`

use std::error::Error;
use std::io;
use std::path::Path;
use std::time::{Duration, UNIX_EPOCH};

use mezzo_sdk::v1::{AgentId, TaskId, TaskState};
use mezzo_sdk::{Event, Framework, OfferCapacity, Scheduler, Task, is_terminal, state_name};

#[tokio::main]
async fn main() -> Result<(), Box<dyn Error>> {
    let arguments: Vec<String> = std::env::args().skip(1).collect();
    let [master, file, command] = arguments.as_slice() else {
        return Err("usage: service HOST:PORT FILE COMMAND".into());
    };
    let user = std::env::var("USER").unwrap_or_else(|_| "root".to_owned());
    keep_running(command, master, &user, Path::new(file)).await
}

async fn keep_running(
    command: &str,
    master: &str,
    user: &str,
    file: &Path,
) -> Result<(), Box<dyn Error>> {
    let mut record = Record::read(file)?;
    let mut framework = Framework::new("service", user).failover_timeout(Duration::from_hours(24));
    if let Some(id) = &record.framework {
        framework = framework.id(id);
    }
    let (calls, mut events) = Scheduler::connect(master, framework).await?;

    loop {
        match events.next().await? {
            Event::Subscribed { framework_id, .. } => {
                record.framework = Some(framework_id.value);
                record.write(file)?;
                // Ask for the task's state. Launch no replacement until the answer arrives.
                events.reconcile(record.task());
            }
            Event::Offers(offers) => {
                for offer in &offers {
                    let id = format!("service.{}", UNIX_EPOCH.elapsed()?.as_millis());
                    let task = Task::command(id, "service").cpus(0.1).mem(32.0).shell(command);
                    let placed = match record.task {
                        Some(_) => None,
                        None => OfferCapacity::of(offer).fit(&task),
                    };
                    if placed.is_some() {
                        // Save the task id before launching. If the launch is lost or this
                        // scheduler crashes, reconciling the saved id shows whether the task
                        // exists.
                        record.task = Some(task.id().to_owned());
                        record.write(file)?;
                    }

                    // If `placed` is `None`, the task list is empty, and `launch` declines the
                    // offer.
                    if let Err(error) = calls.launch(offer, placed.into_iter().collect()).await {
                        eprintln!("{error}");
                        events.reconcile(record.task());
                    }
                }
            }
            Event::Update(status) => {
                println!("{}: {}", status.task_id.value, state_name(status.state));
                let has_ended =
                    is_terminal(status.state()) || status.state() == TaskState::TaskUnknown;
                if has_ended && record.task.as_ref() == Some(&status.task_id.value) {
                    record.task = None;
                    record.write(file)?;
                }
            }
            _ => {}
        }
    }
}

/// State that outlives this program: a file with one line for each field.
#[derive(Default)]
struct Record {
    framework: Option<String>,
    /// Id of the task that was launched and is not known to have ended.
    task: Option<String>,
}

impl Record {
    fn read(file: &Path) -> io::Result<Self> {
        let text = match std::fs::read_to_string(file) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(Self::default()),
            text => text?,
        };
        let mut lines = text.lines().map(|line| Some(line.to_owned()).filter(|id| !id.is_empty()));
        Ok(Self { framework: lines.next().flatten(), task: lines.next().flatten() })
    }

    /// Returns the task in the form that reconciliation takes.
    fn task(&self) -> Option<(TaskId, Option<AgentId>)> {
        self.task.clone().map(|value| (TaskId { value }, None))
    }

    fn write(&self, file: &Path) -> io::Result<()> {
        let line = |id: &Option<String>| id.clone().unwrap_or_default();
        let temp_path = file.with_extension("new");
        std::fs::write(&temp_path, format!("{}\n{}\n", line(&self.framework), line(&self.task)))?;
        std::fs::rename(temp_path, file)
    }
}
