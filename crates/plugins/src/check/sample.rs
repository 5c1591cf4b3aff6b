//! The made-up container, usage and secret of a check.

use std::process::Stdio;

use mezzo_proto::plugin::v1::amount::Range;
use mezzo_proto::plugin::v1::container::Kind;
use mezzo_proto::plugin::v1::{Amount, Container, DescribeResponse, ResolveRequest, Usage, usage};
use mezzo_types::UNRESERVED_ROLE;
use tokio::io::AsyncReadExt;
use tokio::process::{Child, Command};

const NAME: &str = "mezzo-plugins-check";
const RESOURCES: [(&str, f64); 2] = [("cpus", 1.0), ("mem", 128.0)];

/// Returns a task's container that has one unit of each of the plugin's resources.
pub(super) fn container(description: &DescribeResponse) -> Container {
    let one = |total: &Amount| Amount {
        scalar: total.scalar.min(1.0),
        items: Vec::from_iter(total.items.first().cloned()),
        ranges: Vec::from_iter(
            total.ranges.first().map(|first| Range { end: first.begin, ..*first }),
        ),
    };
    let custom = description.resources.iter().map(|(name, total)| (name.clone(), one(total)));
    let standard =
        RESOURCES.map(|(name, scalar)| (name.to_owned(), Amount { scalar, ..Amount::default() }));

    Container {
        id: format!("{NAME}-{}", std::process::id()),
        kind: Kind::Task.into(),
        agent_id: NAME.to_owned(),
        framework_id: NAME.to_owned(),
        executor_id: NAME.to_owned(),
        task_id: NAME.to_owned(),
        role: UNRESERVED_ROLE.to_owned(),
        user: "nobody".to_owned(),
        image: "busybox".to_owned(),
        resources: custom.chain(standard).collect(),
        ..Container::default()
    }
}

/// Starts a process for `Attach`. It has its own namespaces, so that the plugin does not change the
/// host's mounts or network. It exits when the result is dropped.
pub(super) async fn process() -> Option<Child> {
    let mut command = Command::new("unshare");
    command.args(["--map-root-user", "--mount", "--net", "--ipc", "--uts"]);
    command.args(["sh", "-c", "echo; read line"]);
    command.stdin(Stdio::piped()).stdout(Stdio::piped()).stderr(Stdio::null());
    let mut child = command.spawn().ok()?;
    child.stdout.as_mut()?.read_u8().await.ok()?;
    Some(child)
}

pub(super) fn usage() -> Usage {
    let times = |factor| RESOURCES.map(|(name, amount)| (name.to_owned(), amount * factor)).into();
    let framework = usage::Framework {
        id: NAME.to_owned(),
        role: UNRESERVED_ROLE.to_owned(),
        allocated: times(1.0),
        ..usage::Framework::default()
    };
    Usage { total: times(4.0), frameworks: vec![framework] }
}

pub(super) fn secret() -> ResolveRequest {
    ResolveRequest {
        name: NAME.to_owned(),
        role: UNRESERVED_ROLE.to_owned(),
        framework_id: NAME.to_owned(),
        ..ResolveRequest::default()
    }
}
