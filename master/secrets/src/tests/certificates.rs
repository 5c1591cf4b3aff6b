//! Reading the certificate of a route.

use mezzo_access::Principal;
use mezzo_master_core::RefusalKind;
use mezzo_proto::v1::secrets::ReadCertificate;

use super::*;

const CHAIN: &str = "-----BEGIN CERTIFICATE-----\nAAAA\n-----END CERTIFICATE-----\n";
const KEY: &str = "-----BEGIN EC PRIVATE KEY-----\nBBBB\n-----END EC PRIVATE KEY-----\n";

async fn read_as(
    principal: &str,
    is_confidential: bool,
    value: &str,
) -> Result<String, RefusalKind> {
    let secrets = Masters::new().lead("k");
    set(&secrets, "tls", value).await.unwrap();
    let caller = Caller::new(Some(Principal::new(principal)), Arc::default());
    let read = ReadCertificate { role: "shop".to_owned(), name: "tls".to_owned() };
    let call = Call { call: Some(Kind::ReadCertificate(read)) };
    let response = secrets.call(&caller, is_confidential, call).await;
    Ok(response.map_err(|refusal| refusal.kind)?.certificate.unwrap().pem)
}

#[tokio::test]
async fn only_app_scheduler_reads_certificate_on_confidential_connection() {
    let value = format!("password=1\n{}{CHAIN}password=2", KEY.trim());
    assert_eq!(read_as("marathon", true, &value).await, Ok(format!("{CHAIN}{KEY}")));
    assert_eq!(read_as("marathon", false, &value).await, Err(RefusalKind::Conflict));
    for principal in ["admin/m1", "services"] {
        assert_eq!(read_as(principal, true, &value).await, Err(RefusalKind::Denied));
    }
}

#[tokio::test]
async fn returns_no_value_that_is_not_certificate_with_key() {
    for value in ["password", CHAIN, KEY, &format!("{CHAIN}{KEY}{KEY}")] {
        assert_eq!(read_as("marathon", true, value).await, Err(RefusalKind::Invalid), "{value}");
    }
}
