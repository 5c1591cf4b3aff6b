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

use anyhow::{Context, Result, ensure};

use self::page::Page;
use self::team::Team;

const WORDS_MAX: usize = 5000;
/// The row that the pages store when they add the database.
const FIRST_NOTE: &str = "buy milk";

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
