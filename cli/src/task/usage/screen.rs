//! Redraws a table in place on a terminal, or appends it if stdout is not a terminal.

use std::io::IsTerminal;

use terminal_size::{Height, Width, terminal_size};

use crate::output::failure::Failure;
use crate::output::{self, Row, terminal};

/// ANSI sequences that move the cursor home, and clear the rest of the line and of the screen.
const HOME: &str = "\x1b[H";
const CLEAR_LINE: &str = "\x1b[K";
const CLEAR_REST: &str = "\x1b[J";

#[derive(Debug)]
pub(crate) struct Screen {
    is_terminal: bool,
}

impl Screen {
    pub(crate) fn open() -> Self {
        Screen { is_terminal: std::io::stdout().is_terminal() }
    }

    /// Shows the heading and as many rows as fit.
    pub(crate) fn show<R: Row>(&mut self, heading: &str, rows: &[R]) -> Result<(), Failure> {
        let table = output::table(rows);
        if !self.is_terminal {
            return output::print_text(&format!("{heading}\n{table}\n"));
        }
        let (width, height) = terminal_size()
            .map_or((80, 24), |(Width(width), Height(height))| (width.into(), height.into()));
        output::print_raw(&frame(&terminal::escape_name(heading), &table, width, height))
    }
}

/// Renders at most `height` lines of `width` characters. The last line counts the rows that did not
/// fit.
fn frame(heading: &str, table: &str, width: usize, height: usize) -> String {
    let lines = Vec::from_iter(std::iter::once(heading).chain([""]).chain(table.lines()));
    let lines_max = height.saturating_sub(1).max(4);

    let mut text = HOME.to_owned();
    let shown_count = if lines.len() > lines_max { lines_max - 1 } else { lines.len() };
    for line in &lines[..shown_count] {
        // Truncate, because a wrapped line would shift the lines below.
        text.extend(line.chars().take(width));
        text.push_str(CLEAR_LINE);
        text.push('\n');
    }
    if shown_count < lines.len() {
        text.push_str(&format!("… and {} more{CLEAR_LINE}\n", lines.len() - shown_count));
    }
    text + CLEAR_REST
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn counts_rows_that_do_not_fit() {
        let table = "TASK\na\nb\nc\n";
        let all = frame("heading", table, 80, 24);
        assert!(all.contains("c\x1b[K\n") && !all.contains("more"), "{all:?}");
        let truncated = frame("heading", table, 80, 6);
        assert_eq!(truncated.matches('\n').count(), 5);
        assert!(
            truncated.contains("a\x1b[K") && truncated.contains("… and 2 more"),
            "{truncated:?}"
        );
        assert!(frame("heading", table, 4, 24).contains("head\x1b[K\n"));
    }
}
