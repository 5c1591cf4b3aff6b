//! Tokens, and the requests that machines send before they have a certificate.

use base64::prelude::{BASE64_STANDARD, Engine};
use mezzo_enrollment::Token;
use mezzo_enrollment::api::{JoinRequest, SigningRequest};

/// A signing request for a P-256 key.
const SIGNING_REQUEST: &str = "\
    MIHGMG4CAQAwDDEKMAgGA1UEAwwBYTBZMBMGByqGSM49AgEGCCqGSM49AwEHA0IABEZqzMYvr+vuAmNFQWjXpIWb+BpI\
    NiMdsDKTVeI+slDbLQznLIMNKMe0Gjfmu2qneT6hGAmHWj5Tg+FxZ9UqyYCgADAKBggqhkjOPQQDAgNIADBFAiEA3mBW\
    dJF+29ZKydrOuxbhxMofVp5fdzqsLKMVRRqDKJsCIGLv3cV3QTFsU+o73/8G4M8g4lc0ROoiulcebQaq5NhD";

/// Reads the input as a token, as a signing request in DER, and as a join. Normalized names must be
/// stable.
pub(crate) fn requests(data: &[u8]) {
    let _ = String::from_utf8_lossy(data).parse::<Token>();
    let label = "CERTIFICATE REQUEST-----\n";
    let encoded = BASE64_STANDARD.encode(data);
    let _ = SigningRequest(format!("-----BEGIN {label}{encoded}\n-----END {label}")).verify();
    if let Ok(JoinRequest { machine: Some(machine), .. }) = serde_json::from_slice(data)
        && let Ok(normalized) = machine.normalized()
    {
        assert_eq!(normalized.normalized(), Ok(normalized));
    }
}

pub(crate) fn seeds() -> Vec<Vec<u8>> {
    let machine = serde_json::json!({ "name": "A1.example.org.", "hosts": ["[::ffff:10.0.0.1]"] });
    let join = serde_json::json!({ "secret": vec![0; 16], "machine": machine, "requests": {} });
    vec![
        format!("mezzo-agent-{}", "A".repeat(80)).into(),
        BASE64_STANDARD.decode(SIGNING_REQUEST).expect("the seed should be Base64"),
        join.to_string().into(),
    ]
}
