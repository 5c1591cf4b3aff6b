//! Certificates for the clients of services.

use std::fs;
use std::path::PathBuf;

use anyhow::Result;
use mezzo_sdk::Master;
use mezzo_tests_harness::{ServiceCluster, ServiceTestbed};

/// Returns the file with the newest certificate.
pub fn trusted_file(cluster: &impl ServiceTestbed) -> PathBuf {
    cluster.directory().join("trusted.pem")
}

/// Writes a new self-signed certificate for 127.0.0.1 to the [`trusted_file`]. Returns the
/// certificate with its key.
pub fn issue(cluster: &impl ServiceTestbed) -> Result<String> {
    let issued = rcgen::generate_simple_self_signed(["127.0.0.1".to_owned()])?;
    fs::write(trusted_file(cluster), issued.cert.pem())?;
    Ok(issued.cert.pem() + &issued.signing_key.serialize_pem())
}

/// Stores a [new certificate](issue) as the service's secret `tls`. Returns the file to trust.
pub fn store(cluster: &ServiceCluster, service: &str) -> Result<PathBuf> {
    let secret = issue(cluster)?;
    let address = cluster.master.address();
    let role = format!("services/{service}");
    cluster.as_client(|| {
        let runtime = tokio::runtime::Runtime::new()?;
        let master = runtime.block_on(Master::connect(address))?;
        runtime.block_on(master.set_secret(&role, "tls", secret))?;
        anyhow::Ok(())
    })?;
    Ok(trusted_file(cluster))
}
