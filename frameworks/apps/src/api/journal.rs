//! `/mezzo/v1/journal`.

use mezzo_apps_model::{Invalid, PathId};
use mezzo_journal::{Entry, SubjectKind};
use mezzo_scheduler_shell::JournalQuery;

use super::{Call, Permissions, Reply, response};
use crate::leader::Handle;

/// The parameters that select subjects. An entry must match only one of them.
struct Selection {
    app: Option<PathId>,
    service: Option<String>,
}

impl Selection {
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
            (SubjectKind::Project, Ok(id)) => id.is_within(app) || app.is_within(&id),
            _ => false,
        }
    }
}

pub(super) async fn list(leader: &Handle, call: Call) -> Reply {
    let app = call.parameter("app").map(|id| id.parse::<PathId>()).transpose();
    let selection = Selection {
        app: app.map_err(|error| Invalid::at("/app", error))?,
        service: call.parameter("service"),
    };

    let reading = JournalQuery::parse(&call.uri)?.answer(
        leader,
        &call.caller,
        |state| (state.core.journal(), &state.journal_feed),
        move |caller, entry| selection.includes(entry) && caller.may_view_entry(entry),
    );
    Ok(response::json(&reading.await?))
}
