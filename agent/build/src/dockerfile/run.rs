//! The instruction `RUN`.

use std::collections::BTreeMap;

use super::error::Error;
use super::instruction::{Instruction, json_list, parse_switch};
use super::stage::Stage;
use crate::files::Ownership;
use crate::plan::{Location, Mount, MountKind, Run, Source, absolute};

/// The directory of a here-document that begins with `#!`. Scripts can see it in `$0`.
const SCRIPTS_DIR: &str = "/dev/pipes";
const SECRETS_DIR: &str = "/run/secrets";
const CACHE_MODE: u32 = 0o755;
const SECRET_MODE: u32 = 0o400;

/// The meaning of names in the options of a mount.
pub trait Names {
    /// Returns the stage, the image or the context that a `from` names.
    fn source(&mut self, name: &str) -> Result<Source, Error>;
    fn has_secret(&self, id: &str) -> bool;
}

pub fn evaluate(
    instruction: &Instruction,
    stage: &Stage,
    names: &mut impl Names,
) -> Result<Run, Error> {
    if instruction.value("device").is_some() || instruction.value("security") == Some("insecure") {
        let remedy = "remove --device and --security, or do this work when the app starts";
        return Err(Error::Unsupported { what: "a privileged RUN", remedy });
    }
    instruction.check_flags(&["mount", "network", "security"])?;

    // As with Docker's own builder, `host` is the network that the other steps have.
    let network = instruction.value("network").unwrap_or("default");
    if !["default", "host", "none"].contains(&network) {
        return Err(Error::invalid("--network", network, "use default, host or none"));
    }

    let mut mounts = Vec::new();
    for text in instruction.values("mount") {
        mounts.extend(MountOptions::parse(text, stage)?.into_mount(stage, names)?);
    }

    let (command, script) = command(instruction, stage)?;
    Ok(Run {
        command,
        script,
        variables: stage.variables.values.clone(),
        user: stage.image.config.user.clone(),
        directory: stage.resolve("."),
        mounts,
        has_network: network != "none",
    })
}

type CommandAndScript = (Vec<String>, Option<(String, String)>);

fn command(instruction: &Instruction, stage: &Stage) -> Result<CommandAndScript, Error> {
    if let [document] = &instruction.documents[..]
        && document.marker == instruction.arguments
    {
        let text = document.text();
        if !text.starts_with("#!") {
            return Ok((stage.in_shell(text), None));
        }
        let path = format!("{SCRIPTS_DIR}/{}", document.name.replace('/', "_"));
        return Ok((stage.in_shell(path.clone()), Some((path, text))));
    }

    match json_list(&instruction.arguments) {
        Some(command) if command.is_empty() => Err(Error::Usage(r#"RUN ["PROGRAM", "ARGUMENT"]"#)),
        Some(command) => Ok((command, None)),
        None => Ok((stage.in_shell(instruction.script()), None)),
    }
}

/// The options of one `--mount` that have not been used yet, by their main names.
struct MountOptions(BTreeMap<String, String>);

impl MountOptions {
    fn parse(text: &str, stage: &Stage) -> Result<MountOptions, Error> {
        let mut options = BTreeMap::new();

        for option in text.split(',') {
            let (name, value) = option.split_once('=').unwrap_or((option, "true"));
            let mut value = stage.variables.expand(value)?;
            let name = name.to_lowercase();
            let name = match name.as_str() {
                "src" => "source",
                "dst" | "destination" => "target",
                "ro" => "readonly",
                "rw" | "readwrite" => {
                    value = (!parse_switch(&value)?).to_string();
                    "readonly"
                }
                name => name,
            };
            options.insert(name.to_owned(), value);
        }
        options.retain(|_, value| !value.is_empty());
        Ok(MountOptions(options))
    }

    /// Returns `None` for an optional mount that the build lacks.
    fn into_mount(mut self, stage: &Stage, names: &mut impl Names) -> Result<Option<Mount>, Error> {
        let kind = self.0.remove("type").unwrap_or_else(|| "bind".to_owned()).to_lowercase();
        let is_read_only = self.switch("readonly")?.unwrap_or(kind == "bind" || kind == "secret");
        let mut target = self.0.remove("target");

        let kind = match kind.as_str() {
            "bind" => MountKind::Bind(self.location(names)?),
            "cache" => self.cache(target.as_deref().unwrap_or_default(), names)?,
            "tmpfs" => MountKind::Tmpfs { bytes: self.size()? },
            "secret" => match self.secret(&mut target, names)? {
                Some(secret) => secret,
                None => return Ok(None),
            },
            "ssh" if self.switch("required")? != Some(true) => return Ok(None),
            "ssh" => {
                let remedy = "pass a key with --mount=type=secret";
                return Err(Error::Unsupported { what: "an SSH agent", remedy });
            }
            _ => {
                return Err(Error::invalid(
                    "mount type",
                    &kind,
                    "use bind, cache, secret or tmpfs",
                ));
            }
        };

        if let Some((name, _)) = self.0.first_key_value() {
            return Err(Error::invalid("option", name, "this type of mount does not have it"));
        }
        let target = target.map(|path| stage.resolve(&path));
        let is_valid = match &target {
            Some(path) => path != "/",
            None => matches!(kind, MountKind::Secret { .. }),
        };
        if !is_valid {
            let rule = "a mount needs a path below /";
            return Err(Error::invalid("target", &target.unwrap_or_default(), rule));
        }
        Ok(Some(Mount { target, is_read_only, kind }))
    }

    fn location(&mut self, names: &mut impl Names) -> Result<Location, Error> {
        let source = self.0.remove("from").map(|name| names.source(&name)).transpose()?;
        let path = absolute("/", &self.0.remove("source").unwrap_or_default());
        Ok(Location { source: source.unwrap_or(Source::Context), path })
    }

    fn cache(&mut self, target: &str, names: &mut impl Names) -> Result<MountKind, Error> {
        let id = self.0.remove("id").unwrap_or_else(|| absolute("/", target));
        let seed = if self.0.contains_key("from") { Some(self.location(names)?) } else { None };

        // A lock also keeps other builds out of a private cache.
        let is_locked = match self.0.remove("sharing").as_deref() {
            None | Some("shared") => false,
            Some("locked" | "private") => true,
            Some(other) => return Err(Error::invalid("sharing", other, "use shared or locked")),
        };
        Ok(MountKind::Cache { id, seed, ownership: self.ownership(CACHE_MODE)?, is_locked })
    }

    /// Gives `target` its default, unless the secret goes into a variable.
    fn secret(
        &mut self,
        target: &mut Option<String>,
        names: &impl Names,
    ) -> Result<Option<MountKind>, Error> {
        let last_name = |path: &str| path.rsplit('/').next().unwrap_or_default().to_owned();
        let id = self.0.remove("id").or_else(|| self.0.remove("source"));
        let id = id.or_else(|| target.as_deref().map(last_name));
        let id = id.ok_or(Error::Usage("RUN --mount=type=secret,id=ID COMMAND"))?;

        match (names.has_secret(&id), self.switch("required")?) {
            (true, _) => {}
            (false, Some(true)) => {
                let rule = "pass it with --build-secret, or with --secret of `mezzo images build`";
                return Err(Error::invalid("secret", &id, rule));
            }
            (false, _) => return Ok(None),
        }

        let variable = self.0.remove("env");
        if target.is_none() && variable.is_none() {
            *target = Some(format!("{SECRETS_DIR}/{}", last_name(&id)));
        }
        Ok(Some(MountKind::Secret { id, variable, ownership: self.ownership(SECRET_MODE)? }))
    }

    fn ownership(&mut self, default_mode: u32) -> Result<Ownership, Error> {
        let mut number = |name: &'static str, radix: u32, default: u32| match self.0.remove(name) {
            Some(text) => u32::from_str_radix(&text, radix)
                .map_err(|_| Error::invalid(name, &text, "use a number")),
            None => Ok(default),
        };
        Ok(Ownership {
            uid: number("uid", 10, 0)?,
            gid: number("gid", 10, 0)?,
            mode: number("mode", 8, default_mode)?,
        })
    }

    fn size(&mut self) -> Result<Option<u64>, Error> {
        let Some(text) = self.0.remove("size") else { return Ok(None) };
        let lowercase = text.to_lowercase();
        let amount = lowercase.trim_end_matches(['i', 'b']);

        let exponent = "kmgt".find(|unit| amount.ends_with(unit)).map_or(0, |index| index + 1);
        let number = amount[..amount.len() - exponent.min(1)].parse::<f64>();
        let number = number.map_err(|_| Error::invalid("size", &text, "write 4096, 64m or 1g"))?;
        Ok(Some((number * 1024_f64.powi(exponent as i32)) as u64))
    }

    fn switch(&mut self, name: &str) -> Result<Option<bool>, Error> {
        self.0.remove(name).map(|value| parse_switch(&value)).transpose()
    }
}
