//! The suite `costs`: the operations of real daemons keep their budgets
//! (`docs/development/costs.md`).
//!
//! - `calls`: selects the system calls whose number does not depend on timing
//! - `suite`: the operations

mod calls;
mod suite {
    mod agent;
    mod master;
    mod router;
}

fn words(line: &str) -> Vec<&str> {
    line.split_whitespace().collect()
}
