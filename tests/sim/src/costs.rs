//! The exact costs of operations in the cores (`docs/develop/testing.md`).
//!
//! - `cluster`: the cores of a master, the app scheduler and many agents
//! - `meter`: counts the work of a core
//! - `suite`: counts instructions with Valgrind, in the suite `costs`
//!
//! Each operation runs among 100 and among 5,000 agents, and no count may grow by more than 10 %.
//! Recording a budget does not lift this rule. The instructions that Valgrind counts show loops of
//! about 170 instructions per agent or more.

mod cluster;
mod meter;
mod suite;

use anyhow::Result;
use mezzo_tests_budgets::{AGENTS_FEW, AGENTS_MANY, Counts, Floor, Operation};

use self::cluster::Cluster;

fn check(name: &str, operation: fn(&mut Cluster) -> Result<Counts>) -> Result<()> {
    let measure = |agents| {
        let mut cluster = Cluster::start(agents)?;
        Floor::default().measure(|| operation(&mut cluster))
    };

    let few = measure(AGENTS_FEW)?;
    Counts::check_growth(&few, &measure(AGENTS_MANY)?)?;
    Operation::of_cores(name).check(|| Ok(few.clone()))
}

#[test]
fn launch_keeps_its_budget_in_any_cluster() -> Result<()> {
    check("launch", Cluster::add_instance)
}

#[test]
fn replacement_keeps_its_budget_in_any_cluster() -> Result<()> {
    check("replacement", Cluster::fail_instance)
}
