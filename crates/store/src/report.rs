//! The human-readable report of a repair.

use std::fmt;
use std::path::PathBuf;

/// Maximum number of printed lines per category; further lines are only counted.
const LINES_MAX: usize = 1000;

/// The outcome of a repair, ready to print.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct RepairReport {
    /// The store's directory.
    pub dir: PathBuf,
    /// Descriptions of the damage.
    pub damage: Vec<String>,
    /// Number of valid records recovered, by kind.
    pub kept: Vec<(&'static str, usize)>,
    /// Data that was lost or reconstructed.
    pub lost: Vec<String>,
    /// Consequences for tasks and frameworks.
    pub consequences: Vec<String>,
    /// The new path of the damaged store, if it was replaced.
    pub replaced: Option<PathBuf>,
    /// Advice on what the operator should do instead of repairing the store. Set if using a
    /// repaired store would be unsafe.
    pub alternative: Option<String>,
}

impl RepairReport {
    /// Returns whether nothing is damaged or lost.
    pub fn is_intact(&self) -> bool {
        self.damage.is_empty() && self.lost.is_empty()
    }
}

impl fmt::Display for RepairReport {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let dir = self.dir.display();
        let kept: Vec<_> = self.kept.iter().map(|(kind, n)| format!("{n} {kind}")).collect();
        if self.is_intact() {
            return writeln!(f, "store {dir} is intact: {}", kept.join(", "));
        }

        writeln!(f, "store {dir} is damaged")?;
        for (label, lines) in
            [("damage", &self.damage), ("lost", &self.lost), ("consequence", &self.consequences)]
        {
            for line in lines.iter().take(LINES_MAX) {
                writeln!(f, "  {label}: {line}")?;
            }
            if lines.len() > LINES_MAX {
                writeln!(f, "  {label}: and {} more", lines.len() - LINES_MAX)?;
            }
        }
        writeln!(f, "  saved: {}", kept.join(", "))?;

        match &self.replaced {
            Some(old_path) => {
                writeln!(f, "repaired; the damaged store is kept as {}", old_path.display())
            }
            None => Ok(()),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn report_lists_losses_and_backup_path() {
        let mut report = RepairReport {
            dir: "/w/meta".into(),
            kept: vec![("tasks", 3), ("containers", 2)],
            ..RepairReport::default()
        };
        assert_eq!(report.to_string(), "store /w/meta is intact: 3 tasks, 2 containers\n");
        report.lost.push("task 't'".to_owned());
        let text = report.to_string();
        assert!(text.contains("is damaged\n  lost: task 't'\n"), "{text}");
        report.replaced = Some("/w/meta.damaged-1".into());
        assert!(report.to_string().contains("kept as /w/meta.damaged-1"));
    }
}
