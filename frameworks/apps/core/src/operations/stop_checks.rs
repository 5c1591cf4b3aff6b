//! The questions that an operation asks before it stops the apps of a set.
//!
//! An operation first waits for the end of the set's jobs, up to the launch timeout. It fails if an
//! app has used up its restarts, because those tasks would not start again. A scheduled backup
//! pauses the set instead if a stop would lose the files of a `VOLUME`.

use std::collections::BTreeMap;
use std::collections::btree_map::Entry;
use std::sync::Arc;

use mezzo_apps_model::backup::OperationKind;
use mezzo_apps_model::{App, PathId, UnkeptVolumes};
use mezzo_toolkit::AgentProfile;

use crate::round::Round;
use crate::{Effect, OperationError, StopAnswer, StopCheck};

pub(super) enum StopCheckOutcome {
    Unanswered,
    Allowed,
    /// The stop would, or might, lose files. The text says which.
    LosesFiles(String),
}

/// The answer about each app; `None` until it arrives.
#[derive(Default)]
pub(super) struct StopChecks(BTreeMap<PathId, Option<StopAnswer>>);

impl StopChecks {
    /// Asks `agent` once whether it would start each of `apps` again, and fails if it would not.
    ///
    /// A user's request has confirmed the loss of files, so only an unattended stop looks for it.
    pub fn review(
        &mut self,
        apps: &[Arc<App>],
        agent: &AgentProfile,
        kind: OperationKind,
        is_unattended: bool,
        round: &mut Round,
    ) -> Result<StopCheckOutcome, OperationError> {
        for app in apps {
            if let Entry::Vacant(entry) = self.0.entry(app.id.clone()) {
                entry.insert(None);
                round.ask(Effect::CheckStop(StopCheck {
                    app: Arc::clone(app),
                    agent: agent.id.clone(),
                    needs_image: is_unattended && app.image().is_some(),
                    keeps_volumes: kind == OperationKind::Backup,
                }));
            }
        }

        let answers = apps.iter().map(|app| Some((app, self.0.get(&app.id)?.as_ref()?)));
        let Some(answers) = answers.collect::<Option<Vec<_>>>() else {
            return Ok(StopCheckOutcome::Unanswered);
        };

        if is_unattended
            && let Some(loss) = answers.iter().find_map(|(app, answer)| lost_files(app, answer))
        {
            return Ok(StopCheckOutcome::LosesFiles(loss));
        }
        for (app, answer) in answers {
            if let Some(reason) = answer.refusal.clone() {
                let host = agent.name().to_owned();
                return Err(OperationError::WouldNotRestart { app: app.id.clone(), host, reason });
            }
        }
        Ok(StopCheckOutcome::Allowed)
    }

    pub fn answer(&mut self, app: &PathId, answer: &StopAnswer) {
        if let Some(awaited) = self.0.get_mut(app) {
            *awaited = Some(answer.clone());
        }
    }
}

fn lost_files(app: &App, answer: &StopAnswer) -> Option<String> {
    app.image()?;
    let id = &app.id;
    let Some(image) = &answer.image else {
        return Some(format!("the image of {id} could not be checked for a VOLUME"));
    };

    let paths = UnkeptVolumes::of(app, image)?.paths.join(", ");
    Some(format!("{id} would lose the files in {paths}, a VOLUME that nothing keeps"))
}
