//! The run with which a job with `runOnDeploy` proves a new configuration.

use mezzo_apps_model::App;
use mezzo_apps_model::api::RunState;
use mezzo_instances::Stop;

use super::Workload;
use crate::context::Context;

impl Workload {
    /// Starts the run of `app`, unless its configuration is in effect or has succeeded. Call it
    /// before `app` takes effect.
    pub(super) fn start_deploy_run(&mut self, app: &App, is_new: bool, cx: &mut Context) {
        if !is_new && app.config_version() == self.app().config_version() {
            return;
        }
        self.record.pause = None;
        // The success of an earlier run must not count for this configuration.
        self.record.runs.stop(&mut self.instances, Stop::Retire, cx);
        if !self.has_proven(app) {
            self.record.runs.start(cx.time());
        }
    }

    /// Returns whether the target is a job with `runOnDeploy` whose configuration has not succeeded
    /// yet.
    pub(super) fn lacks_deploy_run(&self) -> bool {
        self.app().mezzo.runs_on_deploy() && !self.is_proven()
    }

    /// Describes the end of the last run, if the job's dependents now wait for a user.
    pub fn failed_deploy_run(&self) -> Option<String> {
        if !self.lacks_deploy_run() {
            return None;
        }
        let run = self.runs().last()?;
        match run.state {
            RunState::Failed => Some(format!("run {} failed", run.number)),
            RunState::Stopped => Some(format!("run {} was stopped", run.number)),
            RunState::Active | RunState::Succeeded => None,
        }
    }
}
