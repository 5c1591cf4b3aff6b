//! HEARTBEAT events to connected frameworks.

use mezzo_proto::v1::scheduler::{Event, event};
use mezzo_types::{Now, Position};

use crate::input::StreamId;
use crate::master::Master;
use crate::timers::Timer;

impl Master {
    /// Sends a HEARTBEAT event and schedules the next heartbeat.
    pub(crate) fn heartbeat(&mut self, now: Now, stream: StreamId) {
        let Some(id) = self.frameworks.of_stream(stream).cloned() else { return };
        let due = now.plus(self.config.heartbeat_interval);
        if let Some(framework) = self.frameworks.get_mut(&id) {
            framework.heartbeat_due_ns = due;
        }
        self.timers.set(due, Timer::Heartbeat(stream));
        let event = Event { r#type: Some(event::Type::Heartbeat as i32), ..Event::default() };
        self.send_event(stream, event, Position(0));
    }
}
