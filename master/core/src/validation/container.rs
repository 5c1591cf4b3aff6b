//! Validation of a command together with its container, for tasks and executors.

use mezzo_proto::v1;
use mezzo_types::{ContainerRequest, NetworkMode, VolumeSource};

use super::environment::check_secret;
use super::task::Context;
use crate::refusal::{Refusal, invalid};

/// The position of a container, which decides the settings that it may have.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Nesting {
    TopLevel,
    /// The container of a custom executor.
    Executor,
    InPod,
}

/// Validates the command, the container and the user. `subject` names the task or executor in
/// errors. Returns the container's network, whose host ports the caller must check.
pub(super) fn check(
    subject: &str,
    command: &v1::CommandInfo,
    container: Option<&v1::ContainerInfo>,
    nesting: Nesting,
    context: &Context<'_>,
) -> Result<NetworkMode, Refusal> {
    let request =
        ContainerRequest::parse(container).map_err(|error| invalid!("{subject}: {error}"))?;
    let allowed = match nesting {
        Nesting::TopLevel => request.check_top_level(),
        Nesting::Executor => request.check_top_level().and_then(|()| request.check_no_views()),
        Nesting::InPod => request.check_in_pod(),
    };
    allowed.map_err(|error| invalid!("{subject}: {error}"))?;
    check_command(subject, command, request.image.is_some())?;

    for volume in &request.volumes {
        if let VolumeSource::Secret(file) = &volume.source {
            check_secret(&format!("{subject}: the volume '{}'", volume.target), &file.secret)?;
        }
    }
    let deliveries = request.views().filter_map(|(_, view)| view.delivery.as_ref());
    for (path, file) in deliveries.flat_map(|delivery| &delivery.files) {
        check_secret(&format!("{subject}: the delivered file '{path}'"), &file.content)?;
    }
    let images = request.images().chain(request.seeds().map(|(_, seed)| &seed.image));
    for secret in images.filter_map(|image| image.credentials.as_ref()) {
        check_secret(&format!("{subject}: the image's pull secret"), secret)?;
    }

    check_user(subject, command, &request, context)?;
    Ok(request.network)
}

fn check_command(subject: &str, command: &v1::CommandInfo, has_image: bool) -> Result<(), Refusal> {
    if command.shell() && command.value.is_none() {
        return Err(invalid!(
            "{subject} has 'command.shell' true but no 'command.value': set 'command.value' to the \
             shell command to run"
        ));
    }
    // The command may be omitted if there is an image, because the image can define a default
    // command.
    if command.value.is_none() && !has_image {
        return Err(invalid!(
            "{subject} has no 'command.value': when 'command.shell' is false, set 'command.value' to \
             the path of the program"
        ));
    }
    if let Some(index) = command.uris.iter().position(|uri| uri.value.is_empty()) {
        return Err(invalid!(
            "{subject} has an empty command.uris[{index}].value: set it to the URI to fetch"
        ));
    }
    Ok(())
}

/// Checks the user name, and rejects tasks that would run as root unless `--root-submissions` is
/// set. Root inside an image is always allowed, because it maps to an unprivileged user of the
/// host.
fn check_user(
    subject: &str,
    command: &v1::CommandInfo,
    request: &ContainerRequest,
    context: &Context<'_>,
) -> Result<(), Refusal> {
    let (field, user) = match &command.user {
        Some(user) => ("command.user", user.as_str()),
        None => ("framework_info.user", context.framework_user),
    };
    let field = format!("{subject}: {field}");
    // With an image, the user may have the form `user:group`.
    let parts = if request.image.is_some() { 2 } else { 1 };
    for name in user.splitn(parts, ':') {
        super::framework::check_user_name(&field, name)?;
    }

    if context.root_submissions {
        return Ok(());
    }
    if request.is_root_equivalent() {
        return Err(invalid!(
            "{subject} has a setting that is equivalent to root (it is privileged, shares a namespace \
             of the host, allows real-time priorities, or has effective capabilities without an \
             image): this cluster does not run tasks as root; remove the setting, or start the \
             master with --root-submissions"
        ));
    }
    if request.image.is_none() && matches!(user, "root" | "0") {
        return Err(invalid!(
            "{field} is '{user}': this cluster does not run tasks as root; choose another user (`mezzo run --user \
             NAME`), or start the master with --root-submissions"
        ));
    }
    Ok(())
}
