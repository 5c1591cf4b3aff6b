//! The parts of the scheduler on which operations act.

use crate::context::Context;
use crate::sets::Sets;
use crate::workloads::Workloads;

/// Access for reading.
#[derive(Clone, Copy)]
pub(crate) struct View<'a> {
    pub sets: &'a Sets,
    pub workloads: &'a Workloads,
    pub cx: &'a Context,
}

/// Access for stopping tasks, and for changing volumes.
pub(crate) struct Parts<'a> {
    pub sets: &'a Sets,
    pub workloads: &'a mut Workloads,
    pub cx: &'a mut Context,
}

impl Parts<'_> {
    pub fn view(&self) -> View<'_> {
        View { sets: self.sets, workloads: self.workloads, cx: self.cx }
    }
}
