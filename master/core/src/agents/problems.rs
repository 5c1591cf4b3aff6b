//! The problems that agents report about their machines. They reach all schedulers, so their size
//! and rate are limited.

use std::num::NonZeroU64;

use mezzo_limits::Rate;
use mezzo_proto::v1;
use mezzo_types::{AgentId, AgentProblems, Now};

use crate::input::LinkId;
use crate::master::Master;

/// Rate of reports on one connection. An agent checks its machine only every few seconds. Beyond
/// the rate, the connection is closed, and the agent reconnects.
const REPORT_RATE: Rate = Rate { per_second: NonZeroU64::MIN, burst: 60 };

/// Maximum number of agents whose problems keep their messages. The conditions of all agents must
/// fit into the queue of a scheduler that subscribes. Further problems refer to the agent's log.
const DESCRIBED_AGENTS_MAX: usize = 1000;

impl Master {
    pub(super) fn update_problems(
        &mut self,
        now: Now,
        link: LinkId,
        id: &AgentId,
        reported: &[v1::AgentProblem],
    ) {
        let Some(agent) = self.agents.get_mut(id) else { return };
        if !agent.problem_reports.try_take(now.mono_ns, REPORT_RATE, 1) {
            // Ignoring the report would leave a stale condition. The next registration carries the
            // current problems.
            let message =
                "the agent reports problems more than once per second; it must register again";
            return self.refuse_link(link, message, false);
        }
        let problems = self.read_problems(reported);
        self.change_condition(now, id, |condition| condition.problems = problems);
    }

    pub(super) fn read_problems(&self, reported: &[v1::AgentProblem]) -> AgentProblems {
        let mut problems = AgentProblems::from_proto(reported);
        if self.conditions.problem_count() >= DESCRIBED_AGENTS_MAX {
            problems.replace_messages("see the agent's log");
        }
        problems
    }
}
