//! The state of one stage, and the instructions that change its configuration.

use std::collections::BTreeMap;
use std::ops::RangeInclusive;

use jiff::SignedDuration;

use super::error::Error;
use super::instruction::{Instruction, json_list};
use super::words::{Variables, split_word, split_words};
use crate::image::{HealthCheck, Image, Present};
use crate::plan::{Action, Files, absolute};

const DEFAULT_PATH: &str = "/usr/local/sbin:/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin";
const DEFAULT_SHELL: [&str; 2] = ["/bin/sh", "-c"];
const HEALTH_FLAGS: [&str; 5] =
    ["interval", "timeout", "start-period", "start-interval", "retries"];

#[derive(Clone, Debug)]
pub struct Stage {
    pub files: Files,
    pub image: Image,
    /// The variables of the image, and the arguments.
    pub variables: Variables,
    /// True after a `CMD` of this stage, which an `ENTRYPOINT` then keeps.
    has_own_command: bool,
}

impl Stage {
    /// Begins a stage on `image`. `variables` are those of the stage that has built the image.
    pub fn new(files: Files, image: Image, mut variables: Variables) -> Stage {
        for entry in &image.config.env {
            let (name, value) = entry.split_once('=').unwrap_or((entry, ""));
            variables.values.insert(name.to_owned(), value.to_owned());
        }

        let mut stage = Stage { files, image, variables, has_own_command: false };
        if !stage.variables.values.contains_key("PATH") {
            stage.set_variable("PATH".to_owned(), DEFAULT_PATH.to_owned());
        }
        stage
    }

    /// Returns `path` as an absolute path.
    pub fn resolve(&self, path: &str) -> String {
        absolute(&self.image.config.working_dir, path)
    }

    /// Returns the command line with which the stage's shell runs `script`.
    pub fn in_shell(&self, script: String) -> Vec<String> {
        let mut command = self.image.config.shell.clone();
        if command.is_empty() {
            command.extend(DEFAULT_SHELL.map(str::to_owned));
        }
        command.push(script);
        command
    }

    /// Applies a `WORKDIR`, and returns the action that creates the directory.
    pub fn enter_directory(&mut self, instruction: &Instruction) -> Result<Option<Action>, Error> {
        instruction.check_flags(&[])?;
        let text = self.expand_argument(instruction, "WORKDIR PATH")?;
        let path = self.resolve(&text);

        // The image has an absolute path as it was written.
        self.image.config.working_dir = if text.starts_with('/') { text } else { path.clone() };
        let owner = self.image.config.user.clone();
        Ok((path != "/").then_some(Action::CreateDirectory { path, owner }))
    }

    /// Applies an instruction that changes only the configuration.
    pub fn configure(&mut self, instruction: &Instruction) -> Result<(), Error> {
        let Instruction { keyword, arguments, .. } = instruction;
        instruction.check_flags(if keyword == "HEALTHCHECK" { &HEALTH_FLAGS } else { &[] })?;

        match keyword.as_str() {
            "CMD" => {
                self.image.config.cmd = self.command(arguments);
                self.has_own_command = true;
            }
            "ENTRYPOINT" => {
                self.image.config.entrypoint = self.command(arguments);
                if !self.has_own_command {
                    self.image.config.cmd.clear();
                }
            }
            "ENV" => {
                for (name, value) in self.pairs(arguments)? {
                    self.set_variable(name, value);
                }
            }
            "EXPOSE" => self.expose(arguments)?,
            "HEALTHCHECK" => self.image.config.healthcheck = Some(health_check(instruction)?),
            "LABEL" => self.image.config.labels.extend(self.pairs(arguments)?),
            "MAINTAINER" => self.image.author = Some(arguments.clone()),
            "ONBUILD" => self.image.config.on_build.push(trigger(instruction)?),
            "SHELL" => {
                let shell = json_list(arguments).filter(|shell| !shell.is_empty());
                self.image.config.shell =
                    shell.ok_or(Error::Usage(r#"SHELL ["PROGRAM", "-c"]"#))?;
            }
            "STOPSIGNAL" => {
                self.image.config.stop_signal =
                    self.expand_argument(instruction, "STOPSIGNAL SIGNAL")?;
            }
            "USER" => self.image.config.user = self.expand_argument(instruction, "USER NAME")?,
            "VOLUME" => self.add_volumes(instruction)?,
            _ => return Err(Error::UnknownInstruction(keyword.clone())),
        }
        Ok(())
    }

    fn expand_argument(
        &self,
        instruction: &Instruction,
        usage: &'static str,
    ) -> Result<String, Error> {
        if instruction.arguments.is_empty() {
            return Err(Error::Usage(usage));
        }
        self.variables.expand(&instruction.arguments)
    }

    fn command(&self, arguments: &str) -> Vec<String> {
        json_list(arguments).unwrap_or_else(|| self.in_shell(arguments.to_owned()))
    }

    /// Returns the names and values of an `ENV` or a `LABEL`. No value sees an earlier one.
    fn pairs(&self, arguments: &str) -> Result<Vec<(String, String)>, Error> {
        let words = split_words(arguments, self.variables.escape);
        let pairs = if words.first().is_some_and(|word| word.contains('=')) {
            words.iter().map(|word| word.split_once('=')).collect()
        } else {
            vec![Some(split_word(arguments)).filter(|(_, value)| !value.is_empty())]
        };

        let expand = |pair: Option<(&str, &str)>| match pair {
            None | Some(("", _)) => Err(Error::Usage(r#"pairs of the form NAME="VALUE""#)),
            Some((name, value)) => {
                Ok((self.variables.expand(name)?, self.variables.expand(value)?))
            }
        };
        pairs.into_iter().map(expand).collect()
    }

    fn set_variable(&mut self, name: String, value: String) {
        let entries = &mut self.image.config.env;
        let entry = format!("{name}={value}");

        match entries.iter_mut().find(|entry| entry.split('=').next() == Some(&name)) {
            Some(existing) => *existing = entry,
            None => entries.push(entry),
        }
        self.variables.values.insert(name, value);
    }

    fn expose(&mut self, arguments: &str) -> Result<(), Error> {
        for word in self.variables.expand(arguments)?.split_whitespace() {
            let invalid = || Error::invalid("port", word, "write 80, 53/udp or 8000-8009");
            let (ports, protocol) = parse_ports(word).ok_or_else(invalid)?;

            let entries = ports.map(|port| (format!("{port}/{protocol}"), Present {}));
            self.image.config.exposed_ports.extend(entries);
        }
        Ok(())
    }

    fn add_volumes(&mut self, instruction: &Instruction) -> Result<(), Error> {
        for word in instruction.list() {
            let path = self.variables.expand(word.trim())?;
            if path.is_empty() {
                return Err(Error::invalid("volume", &word, "it must not be empty"));
            }
            self.image.config.volumes.insert(path, Present {});
        }
        Ok(())
    }
}

/// Applies an `ARG` to `variables`. A value is from the `request`, or else from the instruction, or
/// else from the `globals` before the first stage.
pub fn declare_arguments(
    instruction: &Instruction,
    variables: &mut Variables,
    request: &BTreeMap<String, String>,
    globals: &BTreeMap<String, String>,
) -> Result<(), Error> {
    instruction.check_flags(&[])?;

    for word in split_words(&instruction.arguments, variables.escape) {
        let (name, default) = word.split_once('=').unzip();
        let name = name.unwrap_or(word);
        let value = match (request.get(name), default) {
            (Some(value), _) => Some(value.clone()),
            (None, Some(default)) => Some(variables.expand(default)?),
            (None, None) => globals.get(name).cloned(),
        };
        variables.values.extend(value.map(|value| (name.to_owned(), value)));
    }
    Ok(())
}

/// Parses a word of `EXPOSE`. As in Docker, a port of the host before a colon has no effect.
fn parse_ports(word: &str) -> Option<(RangeInclusive<u16>, String)> {
    let word = word.rsplit(':').next()?;
    let (ports, protocol) = word.split_once('/').unwrap_or((word, "tcp"));
    let (first, last) = ports.split_once('-').unwrap_or((ports, ports));

    let ports = first.parse().ok()?..=last.parse().ok()?;
    let protocol = protocol.to_lowercase();
    let is_valid = !ports.is_empty() && ["tcp", "udp", "sctp"].contains(&protocol.as_str());
    is_valid.then_some((ports, protocol))
}

fn trigger(instruction: &Instruction) -> Result<String, Error> {
    let keyword = split_word(&instruction.arguments).0.to_uppercase();
    if ["", "FROM", "MAINTAINER", "ONBUILD"].contains(&keyword.as_str()) {
        return Err(Error::invalid("trigger", &keyword, "use an instruction such as RUN or COPY"));
    }
    Ok(instruction.script())
}

fn health_check(instruction: &Instruction) -> Result<HealthCheck, Error> {
    let (kind, command) = split_word(&instruction.arguments);
    let test = match (kind.to_uppercase().as_str(), json_list(command)) {
        ("NONE", _) if command.is_empty() => {
            return Ok(HealthCheck { test: vec!["NONE".to_owned()], ..HealthCheck::default() });
        }
        ("CMD", Some(list)) if !list.is_empty() => [vec!["CMD".to_owned()], list].concat(),
        ("CMD", None) if !command.is_empty() => vec!["CMD-SHELL".to_owned(), command.to_owned()],
        _ => return Err(Error::Usage("HEALTHCHECK CMD COMMAND, or HEALTHCHECK NONE")),
    };

    let time = |flag| instruction.value(flag).map_or(Ok(0), parse_nanoseconds);
    let retries = instruction.value("retries").unwrap_or("0");
    Ok(HealthCheck {
        test,
        interval: time("interval")?,
        timeout: time("timeout")?,
        start_period: time("start-period")?,
        start_interval: time("start-interval")?,
        retries: retries
            .parse()
            .map_err(|_| Error::invalid("--retries", retries, "use a number"))?,
    })
}

fn parse_nanoseconds(text: &str) -> Result<u64, Error> {
    if text == "0" {
        return Ok(0);
    }
    let duration = text.parse::<SignedDuration>().ok();
    let nanoseconds = duration.and_then(|duration| duration.as_nanos().try_into().ok());
    nanoseconds.ok_or_else(|| Error::invalid("time", text, "write 500ms, 30s or 1m30s"))
}
