//! The suite `first-week`: follows the pages in `docs/first-week` as a new user does.
//!
//! The test reads the pages when it runs, so a change of the story needs no change here. It prints
//! each command with its real output, from which the pages take theirs.
//!
//! - `page`: the files, commands and messages of a page
//! - `substitutions`: the words that differ between the pages and a run
//! - `internet`: stand-ins for Docker Hub, the bucket and the chat
//! - `team`: the machines, and the people who type on them

mod internet;
mod page;
mod substitutions;
mod team;

use std::path::Path;
use std::{env, fs};

use anyhow::{Context, Result, ensure};

use self::page::Page;
use self::team::Team;

const WORDS_MAX: usize = 5000;
/// The row that the pages store when they add the database.
const FIRST_NOTE: &str = "buy milk";
const SESSION: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/first_week/recording.sh");
const RECORDING: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/../../docs/deployment.svg");

#[test]
fn pages_stay_short() -> Result<()> {
    let words: usize = Page::read_all()?.iter().map(Page::word_count).sum();
    ensure!(words <= WORDS_MAX, "the pages have {words} words; the limit is {WORDS_MAX}");
    Ok(())
}

#[test]
fn commands_work_in_order_and_keep_the_first_note() -> Result<()> {
    let mut team = Team::new()?;
    let mut differences = Vec::new();
    for page in Page::read_all()? {
        differences.extend(team.follow(&page).with_context(|| team.diagnosis())?);
    }

    let notes = team.read_notes()?;
    ensure!(notes.contains(FIRST_NOTE), "the first note is lost: {notes}");
    team.internet.chat.wait_for(&["PROBLEM", "/notes/web"])?;
    ensure!(differences.is_empty(), "the output differs:\n{}", differences.join("\n"));
    Ok(())
}

#[test]
fn commands_without_optional_flags_lose_no_data() -> Result<()> {
    let mut team = Team::new()?;
    for path in ["first-week/cluster.md", "../tests/e2e/first_week/no_flags.md"] {
        let differences = team.follow(&Page::read(path)?).with_context(|| team.diagnosis())?;
        ensure!(differences.is_empty(), "the output differs:\n{}", differences.join("\n"));
    }
    Ok(())
}

/// With `MEZZO_RECORD=1`, the test replaces the recording that the README shows.
#[test]
fn recorded_session_deploys_and_rolls_back() -> Result<()> {
    let mut team = Team::new()?;
    for path in ["first-week/cluster.md", "first-week/deploy.md"] {
        team.follow(&Page::read(path)?).with_context(|| team.diagnosis())?;
    }

    let recording = tempfile::NamedTempFile::new()?;
    let screen = team.record(Path::new(SESSION), recording.path())?;
    println!("{screen}");

    let answers = ["no notes yet", "hello from Mezzo"];
    let seen = Vec::from_iter(screen.lines().filter(|line| answers.contains(&line.trim())));
    assert_eq!(seen, ["no notes yet", "hello from Mezzo", "no notes yet"]);

    if env::var_os("MEZZO_RECORD").is_some() {
        fs::write(RECORDING, fs::read(&recording)?)?;
    }
    Ok(())
}
