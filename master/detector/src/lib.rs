//! The failure detector: decides which agents the leading master suspects, without I/O.
//!
//! ```text
//!           late heartbeat,                 failed probe,
//!           closed link, election           10 s of silence          brake, rate
//! answering ──────────────────────▶ overdue ───────────────▶ suspect ───────────▶ spares allowed
//! ```
//!
//! Unless the brake applies, an agent that is suspect, or overdue for 2 s, is also *unconfirmed*.
//! Routers, stable addresses and DNS all follow this one verdict, and prefer other agents' tasks.
//!
//! Only a message from the agent leads back. The shell exchanges the heartbeats, runs the probes,
//! and passes the detector's findings to the master's core. A detector lives for one term, so a
//! timer of an earlier leadership cannot accuse an agent.
//!
//! | module | contents |
//! |---|---|
//! | `detector` | [`Detector`]: the silence and the probes of each agent |
//! | `probes` | the limit on concurrent probes |
//! | `clearance` | the suspects on which DNS and frameworks may act |
//! | `brake` | the state in which most agents are silent |
//! | `schedule` | agents by time |
//! | `timing` | intervals and timeouts |

mod brake;
mod clearance;
mod detector;
mod probes;
mod schedule;
#[cfg(test)]
mod tests;
mod timing;

pub use detector::{Detector, Effect, Roster};
pub use probes::{Probe, Verdict};
pub use timing::{HEARTBEAT_GRACE, LATENESS_MAX, heartbeat_interval};
