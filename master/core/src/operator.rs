//! Operator requests that change the cluster, and the cluster settings that operators control.
//!
//! | module | contents |
//! |---|---|
//! | here | `mezzo explain`, killing or resizing a task, and tearing down a framework |
//! | `command` | the operator commands that change roles, machines, agents and masters |
//! | `weights`, `quota` | settings of roles |
//! | `maintenance` | the schedule of machines that will be down |
//! | `masters` | the masters of the cluster and the version of the registry format |

mod command;
mod maintenance;
mod masters;
mod quota;
mod weights;

use mezzo_authorization::Action;
use mezzo_master_allocator::Subject;
use mezzo_proto::v1;
use mezzo_types::{FrameworkId, Now, TaskId};

pub use self::command::OperatorCommand;
pub(crate) use self::command::Outcome;
pub(crate) use self::maintenance::Maintenance;
pub(crate) use self::masters::Masters;
pub use self::masters::{
    FIRST_FORMAT, MASTERS_MAX, NEWEST_FORMAT, OLDEST_FORMAT, OLDEST_RELEASE, TooNew, TooOld,
    check_known, check_supported,
};
pub(crate) use self::quota::Quotas;
pub(crate) use self::weights::Weights;
use crate::authorization::may_manage;
use crate::effect::Answer;
use crate::input::RequestId;
use crate::master::Master;
use crate::operations::Requester;
use crate::refusal::{Refusal, conflict, invalid};
use crate::tasks::Task;

impl Master {
    /// Answers `mezzo explain` without changing state.
    pub(crate) fn explain(&mut self, now: Now, request: RequestId, subject: &Subject) {
        let unknown = || {
            Refusal::not_found(match subject {
                Subject::Framework(id) => {
                    format!("there is no framework '{id}': `mezzo frameworks` lists the frameworks")
                }
                Subject::Role(role) => format!("no framework is in the role '{role}' or below it"),
                Subject::Agent(id) => {
                    format!("there is no registered agent '{id}': `mezzo agents` lists the agents")
                }
            })
        };

        let mut explanation = self.allocator.explain(subject).ok_or_else(unknown);
        if let Ok(explanation) = &mut explanation {
            crate::preemption::explain_pause(explanation, &self.agents);
            self.allocator.add_offer_holders(now, explanation, &self.occupancy());
            for holder in explanation.claims.iter_mut().flat_map(|claim| &mut claim.offer_holders) {
                if let Some(framework) = self.frameworks.get(&holder.framework) {
                    holder.name = crate::size::shortened(&framework.info().name);
                }
            }
        }

        self.output.reply(
            request,
            explanation.map(|found| {
                Answer::Explanation(now, Box::new(found), self.availability.histories())
            }),
        );
    }

    /// Kills a task for an operator. The framework receives the usual terminal update.
    pub(crate) fn operator_kill(
        &mut self,
        principal: Option<&str>,
        framework: Option<FrameworkId>,
        task: &TaskId,
        policy: Option<v1::KillPolicy>,
    ) -> Result<Answer, Refusal> {
        let found =
            self.find_task(Action::TeardownFrameworks, "kill", principal, framework, task)?;
        let framework = found.framework.clone();
        let agent = found.agent.clone();
        self.request_kill(&framework, task, policy);
        Ok(Answer::Killing { framework, agent })
    }

    /// Begins a resize for an operator. Unless this fails, `request` is answered when the resize
    /// has ended.
    pub(crate) fn operator_resize(
        &mut self,
        now: Now,
        request: RequestId,
        principal: Option<&str>,
        framework: Option<FrameworkId>,
        task: &TaskId,
        size: v1::TaskSize,
    ) -> Result<(), Refusal> {
        let framework = self
            .find_task(Action::ResizeTasks, "resize", principal, framework, task)?
            .framework
            .clone();
        self.resize(now, &framework, task, size, Requester::Operator { request, principal })
            .map(drop)
    }

    /// Finds a task to which the operator may apply `action`. `verb` names the action in errors.
    fn find_task(
        &self,
        action: Action,
        verb: &str,
        principal: Option<&str>,
        framework: Option<FrameworkId>,
        task: &TaskId,
    ) -> Result<&Task, Refusal> {
        let owners: Vec<FrameworkId> = match framework {
            Some(id) => vec![id],
            // Ignore tasks that this operator may not act on. A denial would reveal the task and
            // its owner, which the ACLs may hide from the operator.
            None => self
                .frameworks
                .iter()
                .filter(|f| {
                    f.tasks().contains(task)
                        && may_manage(&self.acls, action, principal, Some(f), Some(task)).is_ok()
                })
                .map(|f| f.id().clone())
                .collect(),
        };

        let owner = match owners.as_slice() {
            [owner] => owner,
            [] => {
                return Err(Refusal::not_found(format!(
                    "no live task that you may {verb} has the id '{task}': `mezzo ps` lists the tasks"
                )));
            }
            candidates => {
                return Err(conflict!(
                    "{} frameworks have a task '{task}': specify the framework, one of {}",
                    candidates.len(),
                    candidates.iter().map(|id| format!("'{id}'")).collect::<Vec<_>>().join(", ")
                ));
            }
        };

        let entry = self.frameworks.get(owner);
        // The answer must not reveal whether a hidden task exists. A grant's decision depends on
        // the task's role, so the tasks of other roles count as missing.
        let entry = match may_manage(&self.acls, action, principal, entry, Some(task)) {
            Ok(()) => entry,
            Err(denied) if denied.depends_on_role() => None,
            Err(denied) => return Err(denied.into()),
        };
        let Some(found) = entry.and_then(|entry| entry.tasks().get(task)) else {
            return Err(Refusal::not_found(format!(
                "framework '{owner}' has no live task '{task}': `mezzo ps` lists the tasks"
            )));
        };
        Ok(found)
    }

    /// Removes a framework. An open stream receives an ERROR event and is closed.
    pub(crate) fn operator_teardown(
        &mut self,
        now: Now,
        request: RequestId,
        principal: Option<&str>,
        framework: &FrameworkId,
    ) {
        let Some(entry) = self.frameworks.get(framework) else {
            let refusal =
                invalid!("No framework found with ID '{framework}': `mezzo frameworks` lists them");
            self.output.reply(request, Err(refusal));
            return;
        };
        if let Err(denied) =
            may_manage(&self.acls, Action::TeardownFrameworks, principal, Some(entry), None)
        {
            self.output.reply(request, Err(denied.into()));
            return;
        }

        if let Some(stream) = entry.stream() {
            self.send_error(stream, "Framework was torn down by an operator".to_owned());
        }
        let position = self.remove_framework(now, framework);
        self.output.reply_after(request, Ok(Answer::Done), position);
    }
}
