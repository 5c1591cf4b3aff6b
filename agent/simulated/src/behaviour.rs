//! Derives a command's run time and exit code from its text.

use std::time::Duration;

use mezzo_proto::v1::CommandInfo;

/// The simulated behaviour of a command, unless it is killed.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct CommandBehaviour {
    /// Run time; `None` if the command runs until it is killed.
    pub run_time: Option<Duration>,
    /// Exit code; 0 is success.
    pub exit_code: u8,
}

impl CommandBehaviour {
    /// Parses `sleep SECONDS`, `true`, `false` and `exit CODE`, joined by `;` or `&&`. Any other
    /// command, and `sleep infinity`, runs until it is killed.
    ///
    /// ```
    /// # use mezzo_agent_simulated::CommandBehaviour;
    /// # use mezzo_proto::v1::CommandInfo;
    /// let command = CommandInfo { value: Some("sleep 1.5; exit 3".into()), ..Default::default() };
    /// let behaviour = CommandBehaviour::of(&command);
    /// assert_eq!((behaviour.run_time.unwrap().as_millis(), behaviour.exit_code), (1500, 3));
    /// ```
    pub fn of(command: &CommandInfo) -> CommandBehaviour {
        let value = command.value();
        if !command.shell() {
            // Without a shell the first argument is the program's name.
            let program = command.arguments.first().map_or(value, String::as_str);
            let argument = command.arguments.get(1).map(String::as_str);
            let mut behaviour = CommandBehaviour { run_time: Some(Duration::ZERO), exit_code: 0 };
            behaviour.step(program.rsplit('/').next().unwrap_or(program), argument);
            return behaviour;
        }

        let mut behaviour = CommandBehaviour { run_time: Some(Duration::ZERO), exit_code: 0 };
        for part in value.split(';').flat_map(|part| part.split("&&")) {
            let mut words = part.split_whitespace();
            let Some(program) = words.next() else { continue };
            let continues = behaviour.step(program, words.next());
            if !continues {
                break;
            }
        }
        behaviour
    }

    /// Updates the run time and exit code for one simple command. Returns whether the shell would
    /// run the next command.
    fn step(&mut self, program: &str, argument: Option<&str>) -> bool {
        match (program, argument) {
            ("sleep", Some(seconds)) => {
                let duration =
                    seconds.parse().ok().and_then(|s| Duration::try_from_secs_f64(s).ok());
                self.run_time = self
                    .run_time
                    .zip(duration)
                    .and_then(|(total, duration)| total.checked_add(duration));
                self.run_time.is_some()
            }
            ("true" | ":", _) => {
                self.exit_code = 0;
                true
            }
            ("false", _) => {
                self.exit_code = 1;
                true
            }
            ("exit", code) => {
                if let Some(code) = code.and_then(|code| code.parse().ok()) {
                    self.exit_code = code;
                }
                false
            }
            _ => {
                self.run_time = None;
                false
            }
        }
    }

    /// Returns the exit code as a `wait(2)` status.
    pub(crate) fn wait_status(self) -> i32 {
        i32::from(self.exit_code) << 8
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn shell(value: &str) -> (Option<u64>, u8) {
        let behaviour = CommandBehaviour::of(&CommandInfo {
            value: Some(value.to_owned()),
            ..Default::default()
        });
        (
            behaviour.run_time.map(|run_time| u64::try_from(run_time.as_millis()).unwrap()),
            behaviour.exit_code,
        )
    }

    #[test]
    fn derives_run_time_and_exit_code_from_shell_command() {
        assert_eq!(shell("sleep 30"), (Some(30_000), 0));
        assert_eq!(shell("sleep 0.25 && sleep 0.25; false"), (Some(500), 1));
        assert_eq!(shell("exit 7; sleep 9"), (Some(0), 7));
        assert_eq!(shell(""), (Some(0), 0));
        for endless in
            ["sleep infinity", "sleep inf", "sleep -1", "sleep x", "sleep", "cat", "sleep 1; cat"]
        {
            assert_eq!(shell(endless).0, None, "{endless}");
        }
    }

    #[test]
    fn uses_arguments_of_command_without_shell() {
        let behaviour = |value: &str, arguments: &[&str]| {
            CommandBehaviour::of(&CommandInfo {
                shell: Some(false),
                value: Some(value.to_owned()),
                arguments: arguments.iter().map(|word| word.to_string()).collect(),
                ..Default::default()
            })
        };

        let run_time = Some(Duration::from_secs(2));
        assert_eq!(
            behaviour("/bin/sleep", &["/bin/sleep", "2"]),
            CommandBehaviour { run_time, exit_code: 0 }
        );
        assert_eq!(
            behaviour("/bin/false", &[]),
            CommandBehaviour { run_time: Some(Duration::ZERO), exit_code: 1 }
        );
        assert_eq!(behaviour("sh", &["sh", "-c"]).run_time, None);
        assert_eq!(CommandBehaviour { run_time, exit_code: 3 }.wait_status(), 0x300);
    }
}
