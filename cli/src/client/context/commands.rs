//! `mezzo context`.

use std::{fs, io};

use clap::ArgMatches;
use clap::parser::ValueSource;
use serde::Serialize;

use super::file::Contexts;
use super::selection::{given, no_master};
use super::{Context, ContextName, ContextsFile};
use crate::arguments::{Global, hidden_connection_flags, hidden_global_flags};
use crate::output::failure::{Failure, note};
use crate::output::{self, Row};

#[derive(Debug, clap::Subcommand)]
pub(crate) enum ContextCommand {
    /// List the contexts.
    #[command(alias = "list", args(hidden_connection_flags()))]
    Ls,
    /// Choose the current context, which commands use by default.
    #[command(args(hidden_global_flags()))]
    Use {
        /// Name of the context.
        #[arg(required_unless_present = "none")]
        name: Option<ContextName>,
        /// Use no context, so that commands connect to 127.0.0.1:5050.
        #[arg(long, conflicts_with = "name")]
        none: bool,
    },
    /// Create or change a context from the connection flags. Settings without a flag stay as they
    /// are.
    Set {
        /// Name of the context.
        name: ContextName,
        /// Default role of tasks, apps and services; an empty value removes the setting.
        #[arg(long)]
        role: Option<String>,
        /// Default user of tasks without an image; an empty value removes the setting.
        #[arg(long)]
        user: Option<String>,
    },
    /// Remove a context, and the key that `mezzo login` created for it.
    #[command(alias = "remove", args(hidden_global_flags()))]
    Rm {
        /// Name of the context.
        name: ContextName,
    },
}

pub(crate) fn context(
    global: &Global,
    command: ContextCommand,
    matches: &ArgMatches,
) -> Result<(), Failure> {
    match command {
        ContextCommand::Ls => list(global),
        ContextCommand::Use { name, .. } => ContextsFile::locate()?.update(|stored| {
            if let Some(name) = &name {
                stored.get(name)?;
            }
            stored.current = name;
            Ok(())
        }),
        ContextCommand::Set { name, role, user } => {
            set(&name, Context { role, user, ..given(matches, ValueSource::CommandLine) })
        }
        ContextCommand::Rm { name } => remove(&name),
    }
}

fn set(name: &ContextName, mut changes: Context) -> Result<(), Failure> {
    for path in changes.paths_mut().filter(|path| !path.starts_with("file://")) {
        *path = std::path::absolute(&path).map_err(|error| {
            Failure::from_error(format!("could not resolve {}", path.display()), &error)
        })?;
    }

    let is_current = ContextsFile::locate()?.update(|stored| {
        let mut context = changes.or(stored.contexts.remove(name).unwrap_or_default());
        if context.master.is_none() {
            return Err(no_master(name));
        }
        context.role.take_if(|role| role.is_empty());
        context.user.take_if(|user| user.is_empty());
        stored.contexts.insert(name.clone(), context);
        Ok(stored.current.as_ref() == Some(name))
    })?;

    if !is_current {
        note(&format!("saved; `mezzo context use {name}` makes it the current context"));
    }
    Ok(())
}

fn remove(name: &ContextName) -> Result<(), Failure> {
    let file = ContextsFile::locate()?;
    let directory = file.identity_directory(name);
    file.update(|stored| {
        stored.get(name)?;
        stored.contexts.remove(name);
        stored.current.take_if(|current| current == name);

        match fs::remove_dir_all(&directory) {
            Err(error) if error.kind() != io::ErrorKind::NotFound => Err(Failure::from_error(
                format!("could not remove {}", directory.display()),
                &error,
            )),
            _ => Ok(()),
        }
    })
}

fn list(global: &Global) -> Result<(), Failure> {
    let Contexts { current, contexts } = Contexts::read()?;
    let current = global.context.as_ref().or(current.as_ref());
    let rows = contexts.into_iter().map(|(name, Context { master, role, user, .. })| ContextRow {
        current: current == Some(&name),
        name,
        master,
        role,
        user,
    });
    output::print(global.output, &Vec::from_iter(rows))
}

#[derive(Serialize)]
struct ContextRow {
    current: bool,
    name: ContextName,
    role: Option<String>,
    user: Option<String>,
    master: Option<String>,
}

impl Row for ContextRow {
    const HEADINGS: &'static [&'static str] = &["CURRENT", "NAME", "ROLE", "USER", "MASTERS"];

    fn cells(&self) -> Vec<String> {
        let cell = |value: &Option<String>| value.as_deref().unwrap_or("-").to_owned();
        let mark = if self.current { "*" } else { "" };
        vec![
            mark.to_owned(),
            self.name.to_string(),
            cell(&self.role),
            cell(&self.user),
            cell(&self.master),
        ]
    }
}
