//! The suite `costs`: the operations of real daemons keep their budgets
//! (`docs/develop/testing.md`).
//!
//! - `calls`: selects the system calls whose number does not depend on timing
//! - `suite`: the operations
//!
//! The kernel needs `CONFIG_FTRACE_SYSCALLS`, and the tests must run in the initial PID namespace.
//! The master's syncs depend on batching, so the tests of the cores count its writes instead. A
//! measurement is the minimum of four runs, so the tests do not see work that is rarer than that.
//!
//! Two tests elsewhere check that an operation stays on its fast path:
//! `packets_skip_filter_chains_unless_container_has_filter_or_limit` in `agent/network`, and
//! `launches_and_checks_do_not_write_to_cgroup_procs` in `agent/containerizer`.

mod calls;
mod suite {
    mod agent;
    mod master;
    mod router;
}

fn words(line: &str) -> Vec<&str> {
    line.split_whitespace().collect()
}
