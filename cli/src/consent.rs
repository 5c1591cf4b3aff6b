//! The user's answer to the harms that a scheduler lists: a flag, or a reply on the terminal.

use std::collections::BTreeSet;
use std::io::{self, IsTerminal, Write};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use mezzo_harms::{Confirmation, Harm, HarmKind, ImpliedBy};

use crate::output::failure::{Failure, note, warn};
use crate::output::terminal::escape_name;

/// The flags that every command accepts, and the answers that one command has got so far.
#[derive(Debug, Clone, Default, clap::Args)]
#[command(next_help_heading = "Confirmations")]
pub(crate) struct Consent {
    /// Delete data, or give up its only copy.
    #[arg(long, global = true)]
    pub(crate) delete_data: bool,

    /// Stop a healthy app, host or port.
    #[arg(long, global = true)]
    allow_downtime: bool,

    /// Give a volume a second writer.
    #[arg(long, global = true)]
    allow_second_writer: bool,

    /// Divide the requests for a host between apps.
    #[arg(long, global = true)]
    split_traffic: bool,

    /// Overwrite a newer release, or another project with the same name.
    #[arg(long, global = true)]
    overwrite: bool,

    /// End backups, notifications or CI logins.
    #[arg(long, global = true)]
    end_protection: bool,

    /// Go ahead although a scheduler or an agent cannot report the harms.
    #[arg(long, global = true)]
    unchecked: bool,

    #[arg(skip)]
    answers: Arc<Mutex<Answers>>,
}

#[derive(Debug, Default)]
struct Answers {
    confirmation: Confirmation,
    /// The ids of the harms that the user has seen and accepted.
    accepted: BTreeSet<String>,
    /// True if a person must confirm the loss of data in spite of `--delete-data`.
    asks_for_data: bool,
}

impl Consent {
    /// Marks `--delete-data` as the request for a deletion, and thus as no answer on a terminal.
    pub(crate) fn ask_in_spite_of_flag(&self) {
        self.answers().asks_for_data = is_interactive();
    }

    /// Returns the value of the parameter `confirm`.
    pub(crate) fn confirmation(&self) -> Confirmation {
        self.answers().confirmation.clone()
    }

    /// Prints the harms, and fails unless the user accepts all of them. Returns whether the user
    /// was asked, in which case the harms may have changed meanwhile.
    pub(crate) async fn obtain(&self, harms: &[Harm], force: bool) -> Result<bool, Failure> {
        let (flagged, open): (Vec<&Harm>, Vec<&Harm>) =
            self.unseen(harms).into_iter().partition(|harm| self.is_confirmed_by_flag(harm, force));
        if !open.is_empty() && !is_interactive() {
            return Err(refusal(&open));
        }

        for harm in &flagged {
            warn(&harm.message);
        }
        if !open.is_empty() {
            ask(&open).await?;
        }

        for harm in flagged.iter().chain(&open) {
            self.accept(harm);
        }
        Ok(!open.is_empty())
    }

    fn accept(&self, harm: &Harm) {
        let has_flag = self.has_flag(harm.kind);
        let mut answers = self.answers();
        answers.accepted.insert(harm.id.clone());
        if has_flag {
            answers.confirmation.add_kind(harm.kind);
        } else {
            answers.confirmation.add(harm);
        }
    }

    /// Prints the harms that the scheduler has accepted without a refusal.
    pub(crate) fn report(&self, harms: &[Harm]) {
        for harm in self.unseen(harms) {
            warn(&harm.message);
        }
    }

    /// Returns a line for each harm of a dry run, with the flag that a script would still need.
    pub(crate) fn preview(&self, harms: &[Harm], force: bool) -> String {
        let lines = harms.iter().map(|harm| {
            if harm.implied_by == Some(ImpliedBy::Request) || self.is_confirmed_by_flag(harm, force)
            {
                format!("warning: {harm}\n")
            } else {
                format!("needs {}: {harm}\n", flag_of(harm.kind))
            }
        });
        lines.collect()
    }

    fn unseen<'a>(&self, harms: &'a [Harm]) -> Vec<&'a Harm> {
        let answers = self.answers();
        harms.iter().filter(|harm| !answers.accepted.contains(&harm.id)).collect()
    }

    fn is_confirmed_by_flag(&self, harm: &Harm, force: bool) -> bool {
        match harm.implied_by {
            Some(ImpliedBy::Force) if force => true,
            Some(ImpliedBy::Request) if !is_interactive() => true,
            _ => self.has_flag(harm.kind),
        }
    }

    fn has_flag(&self, kind: HarmKind) -> bool {
        match kind {
            HarmKind::DataLoss => self.delete_data && !self.answers().asks_for_data,
            HarmKind::Downtime => self.allow_downtime,
            HarmKind::SecondWriter => self.allow_second_writer,
            HarmKind::SplitTraffic => self.split_traffic,
            HarmKind::Overwrite => self.overwrite,
            HarmKind::LostProtection => self.end_protection,
            HarmKind::Unchecked => self.unchecked,
        }
    }

    fn answers(&self) -> MutexGuard<'_, Answers> {
        self.answers.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

fn flag_of(kind: HarmKind) -> &'static str {
    match kind {
        HarmKind::DataLoss => "--delete-data",
        HarmKind::Downtime => "--allow-downtime",
        HarmKind::SecondWriter => "--allow-second-writer",
        HarmKind::SplitTraffic => "--split-traffic",
        HarmKind::Overwrite => "--overwrite",
        HarmKind::LostProtection => "--end-protection",
        HarmKind::Unchecked => "--unchecked",
    }
}

fn is_interactive() -> bool {
    io::stdin().is_terminal() && io::stderr().is_terminal()
}

fn list(harms: &[&Harm]) -> String {
    harms.iter().map(|harm| format!("\n  {}", escape_name(&harm.to_string()))).collect()
}

fn refusal(harms: &[&Harm]) -> Failure {
    let kinds = BTreeSet::from_iter(harms.iter().map(|harm| harm.kind));
    let flags = Vec::from_iter(kinds.into_iter().map(flag_of)).join(" ");
    Failure::new(format!("nothing was changed, because this would do harm:{}", list(harms)))
        .hint(format!("to go ahead, add {flags}"))
}

/// Has the user type the name of each owner of lost data, or else agree once.
async fn ask(harms: &[&Harm]) -> Result<(), Failure> {
    note(&format!("This does harm:{}", list(harms)));

    let losses = harms.iter().filter(|harm| harm.kind == HarmKind::DataLoss);
    let owners = BTreeSet::from_iter(losses.map(|harm| harm.name.as_str()));
    if owners.is_empty() {
        let reply = read_reply("Go ahead? [y/N] ").await?.to_lowercase();
        let agrees = matches!(reply.as_str(), "y" | "yes");
        return if agrees { Ok(()) } else { Err(Failure::new("cancelled; nothing was changed")) };
    }

    for owner in owners {
        let reply = read_reply(&format!("To give up this data, type {owner}: ")).await?;
        if reply.trim_start_matches('/') != owner.trim_start_matches('/') || reply.is_empty() {
            return Err(Failure::new(format!("the reply is not {owner}; nothing was changed")));
        }
    }
    Ok(())
}

async fn read_reply(prompt: &str) -> Result<String, Failure> {
    write!(io::stderr(), "{}", escape_name(prompt))?;
    let reading = tokio::task::spawn_blocking(|| io::stdin().lines().next().transpose());
    let line = reading.await.map_err(|error| Failure::of(&error))??;
    Ok(line.unwrap_or_default().trim().to_owned())
}
