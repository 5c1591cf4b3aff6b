//! Resizes of containers on a simulated host.

use mezzo_agent_container::{ContainerEvent, Resize};
use mezzo_agent_core::Input;
use mezzo_types::ContainerId;

use crate::fact::Fact;
use crate::world::{MS, SimEvent, World};

impl World {
    /// Changes the container at once and answers later, so that the agent can die in between. A
    /// failure restores the old size, which an earlier run of the agent may have changed.
    pub(crate) fn begin_resize(&mut self, number: usize, id: ContainerId, resize: &Resize) {
        let agent = &mut self.agents[number];
        let delay = agent.rng.skewed(MS, 2_000 * MS);
        let fails = agent.rng.chance(30);
        let Some(container) =
            agent.host.containers.get_mut(&id).filter(|container| container.is_running())
        else {
            return;
        };

        let resources = if fails { &resize.from.resources } else { &resize.to.resources };
        container.resources.clone_from(resources);
        self.monitor.observe(&Fact::ContainerResized { agent: number, container: &id, resources });

        let event =
            SimEvent::ResizeEnds { agent: number, starts: agent.starts, container: id, fails };
        self.queue.push(self.now_ns + delay, event);
        self.observe_load(number);
    }

    pub(crate) fn end_resize(
        &mut self,
        number: usize,
        starts: u64,
        container: ContainerId,
        fails: bool,
    ) {
        if self.agents[number].starts == starts {
            let event = if fails {
                ContainerEvent::UpdateFailed {
                    container,
                    message: "simulated resize failure".to_owned(),
                }
            } else {
                ContainerEvent::Updated { container, resize_seq: 0 }
            };
            self.agent_input(number, Input::Container(event));
        }
    }
}
