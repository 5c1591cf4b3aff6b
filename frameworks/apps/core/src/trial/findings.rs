//! The obstacles that a trial has found, and the decision which of them refuse the plan.

use std::collections::BTreeSet;

use mezzo_apps_model::{Invalid, PathId};
use mezzo_toolkit::Mismatch;
use mezzo_types::ResourceName;

use super::PlannedApp;
use super::misfit::{Closest, field_of_resource};
use super::step::{Step, StepKind};
use crate::quota::Shortage;
use crate::workload::may_preempt_anywhere;
use crate::{Config, Listing};

/// Maximum number of warnings of one trial.
const WARNINGS_MAX: usize = 20;

const NO_AGENT: &str = "no agent is connected";

/// The reason why a step cannot be carried out.
pub(super) enum ObstacleCause {
    Agents(Closest),
    Quota(Shortage),
    /// The guarantees of other roles keep this resource.
    Withheld(ResourceName),
    /// The scheduler may create no volume now. The text has the remedy.
    Ban(String),
}

#[derive(Clone, Copy, PartialEq)]
enum Severity {
    /// The plan may be the remedy, or the obstacle may give way.
    Warning,
    Wait,
    Never,
}

struct Obstacle {
    app: PathId,
    field: &'static str,
    severity: Severity,
    /// The beginning of the message, such as `would wait`.
    verdict: String,
    reason: Reason,
    remedy: Option<String>,
}

enum Reason {
    Text(String),
    /// Its text depends on the roles that the caller may view.
    Quota(Shortage),
}

pub(crate) struct TrialFindings {
    obstacles: Vec<Obstacle>,
    /// True if some steps were not tried, because the trial had used up its checks.
    pub(super) is_incomplete: bool,
    changed: BTreeSet<PathId>,
    absent_count: usize,
    /// True if the master may evict other tasks to make room.
    may_preempt: bool,
}

impl TrialFindings {
    pub(super) fn new(
        services: &[PlannedApp],
        listing: &Listing,
        config: &Config,
    ) -> TrialFindings {
        let changed = services.iter().filter(|service| service.is_changed);
        TrialFindings {
            obstacles: Vec::new(),
            is_incomplete: false,
            changed: changed.map(|service| service.app.id.clone()).collect(),
            absent_count: listing.absent.len(),
            may_preempt: config.preempt,
        }
    }

    /// Adds the obstacles of a step. `is_lasting` says that the agents had no tasks.
    pub(super) fn add(&mut self, step: &Step, cause: ObstacleCause, is_lasting: bool) {
        let is_changed = step.instances.iter().any(|(app, _)| self.changed.contains(&app.id));
        let wait = |field, reason, remedy: Option<&str>| Obstacle {
            app: step.app.id.clone(),
            field,
            severity: Severity::Wait,
            verdict: describe_wait(step),
            reason,
            remedy: remedy.map(str::to_owned),
        };

        let mut obstacles = match cause {
            ObstacleCause::Agents(closest) if closest.misfits.is_empty() => {
                let text = if step.volume_agent.is_some() {
                    "that agent is unreachable"
                } else {
                    NO_AGENT
                };
                vec![wait("", Reason::Text(text.to_owned()), Some("check `mezzo agents`"))]
            }
            ObstacleCause::Agents(closest) => self.of_agents(step, &closest, is_lasting),
            ObstacleCause::Quota(shortage) => {
                let field = field_of_resource(shortage.resource());
                let remedy = "ask for less, or have the limit raised with `mezzo quota set`";
                vec![wait(field, Reason::Quota(shortage), Some(remedy))]
            }
            ObstacleCause::Withheld(resource) => {
                let text = format!("the guarantees of other roles keep the free {resource}");
                vec![wait(field_of_resource(&resource), Reason::Text(text), Some("add an agent"))]
            }
            ObstacleCause::Ban(text) => {
                vec![Obstacle { severity: Severity::Warning, ..wait("", Reason::Text(text), None) }]
            }
        };

        for obstacle in &mut obstacles {
            if !is_changed {
                obstacle.severity = Severity::Warning;
            }
            if step.kind == StepKind::StartFirst
                && !is_lasting
                && let Some(remedy) = &mut obstacle.remedy
            {
                remedy.insert_str(0, "let the update stop first, or ");
            }
        }
        self.obstacles.extend(obstacles);
    }

    fn of_agents(&self, step: &Step, closest: &Closest, is_lasting: bool) -> Vec<Obstacle> {
        let may_return = step.volume_agent.is_none() && self.absent_count > 0;
        let may_preempt = self.may_preempt
            && step.creation.is_none()
            && (step.volume_agent.is_some() || may_preempt_anywhere(step.app));

        let mut obstacles = Vec::new();
        for misfit in &closest.misfits {
            let mut text = closest.describe(&misfit.mismatch);
            let is_shortage = matches!(misfit.mismatch, Mismatch::Scalar { .. });
            if is_shortage && step.instances.len() > 1 {
                text += ", together with the instances that share its volumes";
            }
            if may_return {
                text += ", and some agents are unreachable";
            }

            let is_never = is_lasting && !may_return;
            let severity = if is_never {
                Severity::Never
            } else if is_shortage && !is_lasting && may_preempt {
                Severity::Warning
            } else {
                Severity::Wait
            };
            obstacles.push(Obstacle {
                app: misfit.app.clone(),
                field: misfit.field(),
                severity,
                verdict: if is_never { describe_never(step) } else { describe_wait(step) },
                reason: Reason::Text(text),
                remedy: misfit.remedy(is_lasting),
            });
        }
        obstacles
    }

    /// Returns the warnings for the author of the plan.
    ///
    /// # Errors
    /// Returns the obstacles that refuse the plan.
    pub fn judge(
        self,
        accepts_wait: bool,
        may_view_role: &dyn Fn(&str) -> bool,
    ) -> Result<Vec<String>, Invalid> {
        let mut invalid = Invalid::default();
        let mut warnings = Vec::new();
        for Obstacle { app, field, severity, verdict, reason, remedy } in self.obstacles {
            let mut text = format!("{verdict}: {}", reason.describe(may_view_role));
            if let Some(remedy) = remedy {
                text += &format!("; {remedy}");
            }

            if severity == Severity::Never {
                invalid.add_for_app(&app, field, text);
            } else if severity == Severity::Wait && !accepts_wait {
                invalid.add_for_app(&app, field, format!("{text}; --force accepts the wait"));
            } else if warnings.len() < WARNINGS_MAX {
                warnings.push(format!("{app} {text}"));
            }
        }

        warnings.dedup();
        if self.is_incomplete {
            warnings.push("the check of the agents ended early, so some apps may wait".to_owned());
        }
        invalid.into_result().map(|()| warnings)
    }
}

impl Reason {
    fn describe(self, may_view_role: &dyn Fn(&str) -> bool) -> String {
        match self {
            Reason::Text(text) => text,
            Reason::Quota(shortage) => shortage.describe(may_view_role),
        }
    }
}

fn describe_never(step: &Step) -> String {
    match step.volume_agent {
        Some(volume_agent) => {
            format!("cannot start on {}, which has its volumes", volume_agent.name())
        }
        None => "cannot start on any agent".to_owned(),
    }
}

fn describe_wait(step: &Step) -> String {
    let mut verdict = "would wait".to_owned();
    if step.kind == StepKind::StartFirst {
        verdict += " to start beside its old instance";
    }
    if let Some(volume_agent) = step.volume_agent {
        verdict += &format!(" on {}, which has its volumes", volume_agent.name());
    }
    verdict
}
