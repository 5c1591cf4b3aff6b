//! Backups, restores, moves, imports and exports.
//!
//! These entries are facts. The checks of `mezzo status` turn failing and overdue backups into
//! problems.

use mezzo_apps_model::backup::{DataSet, Operation, OperationKind};
use mezzo_journal::{Kind, Note, Subject, SubjectKind};
use mezzo_types::top_level_role;

use crate::round::Round;

/// Records that a user has started or cancelled an operation.
pub(crate) fn record_request(
    kind: OperationKind,
    set: &DataSet,
    verb: &str,
    author: Option<&str>,
    round: &mut Round,
) {
    let note = Note::new(subject_of(set), Kind::Change, format!("{} {verb}", title(kind, set)));
    round.journal.record(round.now, note.author(author));
}

/// Records the end of an operation. The successes of routine operations would push the other
/// entries out of the journal.
pub(crate) fn record_end(
    operation: &Operation,
    is_routine: bool,
    author: Option<&str>,
    round: &mut Round,
) {
    let Operation { kind, set, error, .. } = operation;
    let title = title(*kind, set);

    let (entry_kind, summary) = match (kind, error) {
        (OperationKind::Inspect, _) => return,
        (_, Some(error)) => (Kind::PlanFailed, format!("{title} failed: {error}")),
        _ if is_routine => return,
        (OperationKind::Check, None) => (Kind::Change, "backup storage set".to_owned()),
        (_, None) => (Kind::Plan, format!("{title} succeeded{}", details(operation))),
    };
    round.journal.record(round.now, Note::new(subject_of(set), entry_kind, summary).author(author));
}

pub(crate) fn record_removed_storage(role: &str, author: Option<&str>, round: &mut Round) {
    let set = DataSet { of_project: true, role: role.to_owned(), ..DataSet::default() };
    let note = Note::new(subject_of(&set), Kind::Change, "backup storage removed");
    round.journal.record(round.now, note.author(author));
}

fn title(kind: OperationKind, set: &DataSet) -> String {
    if set.volumes.is_empty() {
        return kind.to_string();
    }
    format!("{kind} of {}", set.volumes.join(", "))
}

fn details(operation: &Operation) -> String {
    match operation {
        Operation { kind: OperationKind::Move, from: Some(from), to: Some(to), .. } => {
            format!(" (from {from} to {to})")
        }
        Operation { backup: Some(backup), .. } => format!(" (snapshot {})", backup.id),
        _ => String::new(),
    }
}

/// An entry about a storage belongs to the group of the role's team, whose developers can view it.
fn subject_of(set: &DataSet) -> Subject {
    if set.owner.is_root() && set.volumes.is_empty() {
        let group = set.owner.join(top_level_role(&set.role)).unwrap_or_default();
        return Subject::new(SubjectKind::Project, group.as_str(), &set.role);
    }

    let kind = if set.of_project { SubjectKind::Project } else { SubjectKind::App };
    Subject::new(kind, set.owner.as_str(), &set.role)
}
