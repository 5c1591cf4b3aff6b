//! Finding and calling the masters, agents and schedulers.
//!
//! | module | purpose |
//! |---|---|
//! | `context` | named contexts, and `mezzo context` |
//! | `scheduler` | the HTTP client of `mezzo app` and `mezzo service` |
//! | `impact` | the schedulers' view of a call to a master or an agent |
//! | `agent_calls` | calls to one agent or to all agents |
//! | `find` | lookup of tasks, agents and frameworks |
//! | `diagnosis` | probes that explain why the masters are unavailable |
//! | `local_machine` | the advice for a user who has named no cluster |

pub(crate) mod agent_calls;
pub(crate) mod context;
pub(crate) mod diagnosis;
pub(crate) mod find;
pub(crate) mod impact;
pub(crate) mod local_machine;
pub(crate) mod scheduler;
