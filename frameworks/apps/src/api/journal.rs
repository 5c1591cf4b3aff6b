//! `/mezzo/v1/journal`.

use mezzo_apps_model::{Invalid, PathId};
use mezzo_journal::{Entry, Kind, SubjectKind};
use mezzo_scheduler_shell::JournalQuery;

use super::{Call, Permissions, Reply, response};
use crate::leader::Handle;

/// The parameters that select subjects. An entry must match only one of them.
struct SubjectSelection {
    app: Option<PathId>,
    /// The project whose volumes `app` mounts; `None` for a group.
    volume_project: Option<PathId>,
    service: Option<String>,
}

impl SubjectSelection {
    fn includes(&self, entry: &Entry) -> bool {
        let name = &entry.subject.name;
        if entry.subject.kind == SubjectKind::Service && self.service.as_ref() == Some(name) {
            return true;
        }
        let Some(app) = &self.app else { return self.service.is_none() };

        match (entry.subject.kind, name.parse::<PathId>()) {
            // A top-level group stands for its role.
            (SubjectKind::Service, _) => entry.role.as_deref() == app.as_str().strip_prefix('/'),
            (SubjectKind::App | SubjectKind::Job, Ok(id)) => id.is_within(app),
            // The findings of a project concern its volumes, which its subgroups cannot mount.
            (SubjectKind::Project, Ok(id)) if entry.kind == Kind::Finding => {
                id.is_within(app) || self.volume_project == Some(id)
            }
            (SubjectKind::Project, Ok(id)) => id.is_within(app) || app.is_within(&id),
            _ => false,
        }
    }
}

pub(super) async fn list(leader: &Handle, call: Call) -> Reply {
    let app = call.parameter("app").map(|id| id.parse::<PathId>()).transpose();
    let app = app.map_err(|error| Invalid::at("/app", error))?;
    let id = app.clone();
    let reading = leader.read(move |state| {
        let app = state.core.catalog().app(&id?)?;
        app.has_mounts().then(|| app.volume_project())
    });
    let volume_project = reading.await?;
    let selection = SubjectSelection { app, volume_project, service: call.parameter("service") };

    let reading = JournalQuery::parse(&call.uri)?.answer(
        leader,
        &call.caller,
        |state| (state.core.journal(), &state.journal_feed),
        move |caller, entry| selection.includes(entry) && caller.may_view_entry(entry),
    );
    Ok(response::json(&reading.await?))
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn problem_of_a_volume_concerns_no_subgroup() {
        let time = "2026-01-01T00:00:00.000Z";
        let entry = json!({
            "id": "a", "sequence": 1, "firstTime": time, "lastTime": time, "count": 1,
            "subject": { "kind": "project", "name": "/" }, "kind": "finding", "summary": "full",
        });
        let entry = serde_json::from_value(entry).unwrap();
        let is_shown = |app: &str, volume_project| {
            SubjectSelection { app: app.parse().ok(), volume_project, service: None }
                .includes(&entry)
        };

        assert!(is_shown("/", None) && is_shown("/db", Some(PathId::root())));
        assert!(!is_shown("/shop", None) && !is_shown("/shop/db", "/shop".parse().ok()));
    }
}
