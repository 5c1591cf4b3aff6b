//! The command line of a command task.
//!
//! | Type | `shell` | `value` | The task runs |
//! |---|---|---|---|
//! | either | true | set | `/bin/sh -c value`, without the Entrypoint |
//! | DOCKER | false | any | Entrypoint, `value`, `arguments`; without both: Entrypoint, Cmd |
//! | MESOS | false | set | `value`, with `arguments` as its whole argument vector |
//! | MESOS | false | not set | Entrypoint, and `arguments` or else Cmd |
//!
//! `mezzo run` and the SDKs use the type DOCKER. Unless the image sets a working directory, that
//! type starts in `/`, and the type MESOS in the sandbox.

use std::ffi::OsString;

use mezzo_agent_images::ImageConfig;
use mezzo_proto::v1;
use mezzo_types::ContainerRequest;

/// A program and its arguments.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct CommandLine {
    pub(crate) program: OsString,
    /// The arguments, including `argv[0]`.
    pub(crate) arguments: Vec<OsString>,
}

#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub(crate) enum CommandError {
    #[error("the task has no command; set TaskInfo.command")]
    Missing,
    #[error(
        "command.value is missing; set it to a shell command, or to a program if command.shell is false"
    )]
    NoValue,
    #[error("{field} must not contain a zero byte")]
    ZeroByte { field: String },
    #[error("the image '{image}' has no default command; give the task a command")]
    NoneInImage { image: String },
}

impl CommandLine {
    /// Builds the command line as Mesos does. If `shell` is true (the default), `value` is a shell
    /// command and `arguments` are ignored. Otherwise `value` is the program, looked up in PATH if
    /// it has no slash, and `arguments` is its whole argv.
    pub(crate) fn from_command_info(
        command: Option<&v1::CommandInfo>,
    ) -> Result<Self, CommandError> {
        let command = command.ok_or(CommandError::Missing)?;
        let value = command
            .value
            .as_deref()
            .filter(|value| !value.is_empty())
            .ok_or(CommandError::NoValue)?;

        let texts = std::iter::once(("command.value".to_owned(), value)).chain(
            (0..).zip(&command.arguments).map(|(index, argument): (usize, &String)| {
                (format!("command.arguments[{index}]"), argument.as_str())
            }),
        );
        for (field, text) in texts {
            if text.contains('\0') {
                return Err(CommandError::ZeroByte { field });
            }
        }

        if command.shell() {
            return Ok(CommandLine {
                program: "/bin/sh".into(),
                arguments: vec!["sh".into(), "-c".into(), value.into()],
            });
        }

        let mut arguments: Vec<OsString> = command.arguments.iter().map(OsString::from).collect();
        if arguments.is_empty() {
            // Use the program as argv[0]. Programs rely on argv[0], and without it the kernel would
            // pass an empty string.
            arguments.push(value.into());
        }
        Ok(CommandLine { program: value.into(), arguments })
    }

    /// Combines the command with the image's Entrypoint and Cmd. The rules are those of Mesos'
    /// `docker/runtime` isolator and of its Docker containerizer (`docs/apps/containers.md`).
    pub(crate) fn in_image(
        command: Option<&v1::CommandInfo>,
        request: &ContainerRequest,
        image: &ImageConfig,
    ) -> Result<Self, CommandError> {
        let info = command.ok_or(CommandError::Missing)?;
        let value = info.value.as_ref().filter(|value| !value.is_empty());
        if info.shell() || (value.is_some() && !request.is_docker) {
            return CommandLine::from_command_info(command);
        }

        // Like `docker run --entrypoint`, a new entrypoint also removes the image's Cmd.
        let (entrypoint, default_cmd) = match &request.overrides.entrypoint {
            Some(program) if program.is_empty() => (&[][..], &[][..]),
            Some(program) => (std::slice::from_ref(program), &[][..]),
            None if image.entrypoint == [""] => (&[][..], &image.cmd[..]),
            None => (&image.entrypoint[..], &image.cmd[..]),
        };

        let task_arguments = Vec::from_iter(value.into_iter().chain(&info.arguments));
        let kept_cmd_words =
            match (task_arguments.is_empty(), entrypoint.is_empty() && !request.is_docker) {
                (true, _) => default_cmd.len(),
                // The task gives arguments and there is no Entrypoint. As in Mesos, the first word
                // of the image's Cmd stays the program, and the task's arguments replace the rest.
                // Without a Cmd there is no program.
                (false, true) if default_cmd.is_empty() => {
                    return Err(CommandError::missing_command(request));
                }
                (false, true) => 1,
                (false, false) => 0,
            };

        let arguments =
            entrypoint.iter().chain(&default_cmd[..kept_cmd_words]).chain(task_arguments);
        let arguments = Vec::from_iter(arguments.map(OsString::from));
        let program =
            arguments.first().cloned().ok_or_else(|| CommandError::missing_command(request))?;
        Ok(CommandLine { program, arguments })
    }
}

impl CommandError {
    fn missing_command(request: &ContainerRequest) -> Self {
        let image = request.image.as_ref().map(|image| image.name.clone()).unwrap_or_default();
        CommandError::NoneInImage { image }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn command(shell: Option<bool>, value: Option<&str>, arguments: &[&str]) -> v1::CommandInfo {
        v1::CommandInfo {
            shell,
            value: value.map(str::to_owned),
            arguments: arguments.iter().map(|a| (*a).to_owned()).collect(),
            ..Default::default()
        }
    }

    fn line(command: &v1::CommandInfo) -> (String, Vec<String>) {
        let line = CommandLine::from_command_info(Some(command)).expect("a command line");
        let text = |text: OsString| text.into_string().expect("utf-8");
        (text(line.program), line.arguments.into_iter().map(text).collect())
    }

    #[test]
    fn builds_command_line_with_and_without_shell() {
        let sh = ("/bin/sh".to_owned(), vec!["sh".into(), "-c".into(), "echo $A".into()]);
        assert_eq!(line(&command(None, Some("echo $A"), &["ignored"])), sh);
        assert_eq!(line(&command(Some(true), Some("echo $A"), &[])), sh);
        assert_eq!(
            line(&command(Some(false), Some("/bin/echo"), &["echo", "a b"])),
            ("/bin/echo".to_owned(), vec!["echo".to_owned(), "a b".to_owned()])
        );
        assert_eq!(
            line(&command(Some(false), Some("date"), &[])),
            ("date".to_owned(), vec!["date".to_owned()])
        );
    }

    #[test]
    fn image_supplies_entrypoint_and_default_command() {
        const REFUSED: &str = "refused";
        let words = |text: &str| Vec::from_iter(text.split_whitespace().map(str::to_owned));
        // Columns: shell, value, arguments, the image's Entrypoint and Cmd, and the expected
        // command in a MESOS and in a DOCKER container.
        for (shell, value, arguments, entrypoint, cmd, mesos, docker) in [
            (true, Some("v"), "a", "e", "c", "sh -c v", "sh -c v"),
            (true, None, "a", "e", "c", REFUSED, REFUSED),
            (false, Some("v"), "a b", "e", "c", "a b", "e v a b"),
            (false, Some("v"), "", "", "c", "v", "v"),
            (false, None, "a", "e f", "c", "e f a", "e f a"),
            (false, None, "", "e", "c d", "e c d", "e c d"),
            (false, None, "a", "", "c d", "c a", "a"),
            (false, None, "", "", "c d", "c d", "c d"),
            (false, None, "a", "", "", REFUSED, "a"),
            (false, None, "", "", "", REFUSED, REFUSED),
        ] {
            let info =
                v1::CommandInfo { arguments: words(arguments), ..command(Some(shell), value, &[]) };
            let image = ImageConfig {
                entrypoint: words(entrypoint),
                cmd: words(cmd),
                ..Default::default()
            };

            let line = |is_docker| {
                let request = ContainerRequest { is_docker, ..ContainerRequest::default() };
                let line = CommandLine::in_image(Some(&info), &request, &image);
                line.map_or(REFUSED.into(), |line| line.arguments.join(" ".as_ref()))
            };
            assert_eq!([line(false), line(true)], [mesos, docker], "{info:?} in {image:?}");
        }
    }

    #[test]
    fn rejects_invalid_commands() {
        assert_eq!(CommandLine::from_command_info(None), Err(CommandError::Missing));
        assert_eq!(
            CommandLine::from_command_info(Some(&command(None, None, &[]))),
            Err(CommandError::NoValue)
        );
        assert_eq!(
            CommandLine::from_command_info(Some(&command(None, Some(""), &[]))),
            Err(CommandError::NoValue)
        );

        let result =
            CommandLine::from_command_info(Some(&command(Some(false), Some("a"), &["a", "b\0"])));
        assert_eq!(
            result.expect_err("must be refused").to_string(),
            "command.arguments[1] must not contain a zero byte"
        );
    }
}
