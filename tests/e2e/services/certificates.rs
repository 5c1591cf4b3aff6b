//! Certificates for the clients of services.

use std::fs;
use std::path::PathBuf;

use anyhow::Result;
use mezzo_sdk::Master;
use mezzo_tests_harness::ServiceCluster;

/// Returns the file with the newest certificate.
pub fn trusted_file(cluster: &ServiceCluster) -> PathBuf {
    cluster.master.directory().join("trusted.pem")
}

/// Stores a new self-signed certificate for 127.0.0.1 as the service's secret `tls`. Returns the
/// file to trust.
pub fn store(cluster: &ServiceCluster, service: &str) -> Result<PathBuf> {
    let issued = rcgen::generate_simple_self_signed(["127.0.0.1".to_owned()])?;
    let secret = issued.cert.pem() + &issued.signing_key.serialize_pem();

    let address = cluster.master.address();
    let role = format!("services/{service}");
    cluster.as_client(|| {
        let runtime = tokio::runtime::Runtime::new()?;
        let master = runtime.block_on(Master::connect(address))?;
        runtime.block_on(master.set_secret(&role, "tls", secret))?;
        anyhow::Ok(())
    })?;

    let file = trusted_file(cluster);
    fs::write(&file, issued.cert.pem())?;
    Ok(file)
}
