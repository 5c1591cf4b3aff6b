//! The SDK's connections to a cluster that `mezzo cluster init` has set up.

use anyhow::Result;
use mezzo_sdk::{Framework, Identity, IdentityFlags, Master, Scheduler, Transport};
use mezzo_tests_harness::Machine;

use crate::launch::{Driver, runtime};

/// The name of the framework.
pub const FRAMEWORK: &str = "bench";

/// Runs `work` on a master's `machine`, with a framework and an operator's client that act as an
/// administrator.
pub fn run_on<T: Send>(
    machine: &Machine,
    work: impl AsyncFnOnce(Driver, Master) -> Result<T> + Send,
) -> Result<T> {
    // The threads of the runtime inherit the machine's network namespace.
    machine.host().run(|| {
        runtime()?.block_on(async {
            let (driver, master) = connect(machine).await?;
            work(driver, master).await
        })
    })
}

async fn connect(machine: &Machine) -> Result<(Driver, Master)> {
    let file = |name| Some(machine.config_dir().join("admin").join(name));
    let identity = Identity::read(&IdentityFlags {
        tls_ca: file("ca.pem"),
        tls_cert: file("cert.pem"),
        tls_key: file("key.pem"),
        ..IdentityFlags::default()
    })?;
    let address = machine.master_address();
    let master = Master::connect_as(identity.clone(), Transport::Grpc, &address).await?;
    let scheduler = Scheduler::new(address, Framework::new(FRAMEWORK, "nobody"));
    Ok((Driver::subscribe(scheduler.identity(identity)).await?, master))
}
