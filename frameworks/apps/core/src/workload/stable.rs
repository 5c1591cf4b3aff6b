//! The configurations of an app that are known to work, to which a rollback returns.

use std::sync::Arc;

use mezzo_apps_model::api::RunState;
use mezzo_apps_model::{App, Timestamp};

use super::Workload;
use super::target::{Kind, Mark};
use crate::context::Context;

/// Number of earlier configurations that are remembered. Their versions stay stored, however often
/// the app changes.
const EARLIER_MAX: usize = 5;

impl Workload {
    /// Returns the last definition that is known to work.
    pub fn stable(&self) -> Option<&Arc<App>> {
        self.stable.as_ref()
    }

    /// Returns the version of the configuration that worked before the stable configuration.
    pub fn previous(&self) -> Option<Timestamp> {
        self.record.earlier.last().copied()
    }

    /// Returns whether the target's tasks are those of the stable definition, as after scaling or a
    /// rollback.
    pub fn is_proven(&self) -> bool {
        self.has_proven(self.app())
    }

    /// Returns whether the tasks of `app` are those of the stable definition.
    pub fn has_proven(&self, app: &App) -> bool {
        self.stable().is_some_and(|stable| stable.config_version() == app.config_version())
    }

    /// Returns whether the target replaces the tasks of a definition that worked.
    pub fn is_release(&self) -> bool {
        self.stable.is_some() && !self.is_proven()
    }

    /// Makes the target the stable definition, once its instances have shown that it works.
    pub(super) fn update_stable(&mut self, cx: &mut Context) {
        let app = self.app().clone();
        if self.record.stable == Some(app.version) || !self.has_worked() {
            return;
        }

        let earlier = &mut self.record.earlier;
        let restores = self.record.restores.take();
        let old = self.stable.replace(app.clone()).filter(|old| !old.same_configuration(&app));
        match (old, restores) {
            (None, _) => {}
            // A further rollback must not return to a configuration that a rollback has left.
            (Some(_), Some(restored)) if earlier.last() >= Some(&restored) => {
                earlier.retain(|version| *version < restored);
            }
            (Some(old), _) => {
                earlier.push(old.version);
                earlier.drain(..earlier.len().saturating_sub(EARLIER_MAX));
            }
        }
        self.save(cx);
    }

    /// A release works when it has replaced the instances of the stable definition. Further
    /// instances are a matter of scaling, which is never undone. A definition without instances
    /// proves nothing.
    fn has_worked(&self) -> bool {
        if self.lacks_deploy_run() {
            return self.runs().last().is_some_and(|run| run.state == RunState::Succeeded);
        }
        if self.kind() == Kind::Job || self.is_proven() {
            return true;
        }

        let done = self.instances.count(Mark::Done);
        let Some(stable) = &self.stable else { return done > 0 };
        let needed = stable.max_instances().min(self.capacity().desired).max(1);
        let is_waiting =
            self.record.pause.is_some() && !self.capacity().is_reached(&self.instances);
        done >= needed && self.instances.count(Mark::Stale) == 0 && !is_waiting
    }
}
