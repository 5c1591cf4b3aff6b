//! Tests of JWT verification. To avoid testing the JWT library only against itself, `openssl` signs
//! some of the tokens.

use std::io::Write;
use std::process::{Command, Stdio};
use std::time::{SystemTime, UNIX_EPOCH};

use base64::Engine;
use base64::prelude::BASE64_URL_SAFE_NO_PAD as BASE64;
use http::HeaderValue;
use jsonwebtoken::{Algorithm, EncodingKey, Header, encode};
use mezzo_access::TokenKeys;
use serde_json::{Value, json};

const SECRET: &str = "correct horse battery staple";

fn openssl(arguments: &[&str], input: &[u8]) -> Vec<u8> {
    let mut command = Command::new("openssl");
    let command = command.args(arguments).stdin(Stdio::piped()).stdout(Stdio::piped());
    let mut openssl = command.stderr(Stdio::null()).spawn().expect("openssl");
    openssl.stdin.take().expect("a pipe").write_all(input).expect("reads");
    let output = openssl.wait_with_output().expect("ends");
    assert!(output.status.success(), "{arguments:?}");
    output.stdout
}

fn in_an_hour() -> u64 {
    SystemTime::now().duration_since(UNIX_EPOCH).expect("after 1970").as_secs() + 3600
}

/// Returns the signing input: the encoded header and claims.
fn unsigned(algorithm: &str, claims: &Value) -> String {
    let header = json!({ "alg": algorithm, "typ": "JWT" });
    format!("{}.{}", BASE64.encode(header.to_string()), BASE64.encode(claims.to_string()))
}

fn hs256(claims: &Value) -> String {
    sign(&unsigned("HS256", claims))
}

fn sign(text: &str) -> String {
    let key = format!("key:{SECRET}");
    let arguments = ["dgst", "-sha256", "-mac", "HMAC", "-macopt", &key, "-binary"];
    format!("{text}.{}", BASE64.encode(openssl(&arguments, text.as_bytes())))
}

struct Issuers {
    keys: TokenKeys,
    rsa: std::path::PathBuf,
    ec: EncodingKey,
    _directory: tempfile::TempDir,
}

fn issuers() -> Issuers {
    let directory = tempfile::tempdir().expect("a directory");
    let rsa = directory.path().join("rsa.pem");
    std::fs::write(&rsa, openssl(&["genrsa", "2048"], b"")).expect("written");
    let modulus = openssl(&["rsa", "-in", &rsa.display().to_string(), "-noout", "-modulus"], b"");
    let modulus = String::from_utf8(modulus).expect("text");
    let digits = modulus.trim().strip_prefix("Modulus=").expect("a number").as_bytes();
    let byte = |pair: &[u8]| {
        u8::from_str_radix(std::str::from_utf8(pair).expect("digits"), 16).expect("hexadecimal")
    };
    let modulus: Vec<u8> = digits.chunks(2).map(byte).collect();

    let pair = rcgen::KeyPair::generate_for(&rcgen::PKCS_ECDSA_P256_SHA256).expect("P-256");
    let point = pair.public_key_raw();

    let set = json!({ "keys": [
        { "kty": "oct", "k": BASE64.encode(SECRET) },
        { "kty": "RSA", "n": BASE64.encode(modulus), "e": "AQAB" },
        { "kty": "EC", "crv": "P-256", "x": BASE64.encode(&point[1..33]), "y": BASE64.encode(&point[33..]) },
    ] });
    let file = directory.path().join("keys.json");
    std::fs::write(&file, set.to_string()).expect("written");
    let keys = TokenKeys::read(&file).expect("valid");

    Issuers {
        keys,
        rsa,
        ec: EncodingKey::from_ec_der(&pair.serialize_der()),
        _directory: directory,
    }
}

#[test]
fn accepts_only_valid_tokens_signed_by_known_key() {
    let Issuers { keys, rsa, ec, _directory } = issuers();
    let verify = |token: &str| {
        let header = HeaderValue::from_str(&format!("Bearer {token}")).expect("a header");
        keys.principal(&header).ok().map(|principal| principal.to_string())
    };
    let claims = json!({ "sub": "ops", "aud": "mezzo", "exp": in_an_hour() });
    let ops = Some("ops".to_owned());

    assert_eq!(verify(&hs256(&claims)), ops);
    let text = unsigned("RS256", &claims);
    let signature =
        openssl(&["dgst", "-sha256", "-sign", &rsa.display().to_string()], text.as_bytes());
    assert_eq!(verify(&format!("{text}.{}", BASE64.encode(signature))), ops);
    assert_eq!(verify(&encode(&Header::new(Algorithm::ES256), &claims, &ec).expect("signed")), ops);

    for (case, claims) in [
        ("an expired token", json!({ "sub": "ops", "aud": "mezzo", "exp": 1_000_000_000 })),
        ("a token without expiry", json!({ "sub": "ops", "aud": "mezzo" })),
        ("an empty subject", json!({ "sub": "", "aud": "mezzo", "exp": in_an_hour() })),
        ("no audience", json!({ "sub": "ops", "exp": in_an_hour() })),
        ("another audience", json!({ "sub": "ops", "exp": in_an_hour(), "aud": "shop" })),
    ] {
        assert_eq!(verify(&hs256(&claims)), None, "{case}");
    }

    let header = json!({ "alg": "HS256", "crit": ["device"], "device": "phone" }).to_string();
    let with_extension = format!("{}.{}", BASE64.encode(header), BASE64.encode(claims.to_string()));
    assert_eq!(
        verify(&sign(&with_extension)),
        None,
        "a token with an unknown critical extension should be rejected"
    );

    // The signature is missing, wrong, or turned off by the algorithm "none".
    let good = hs256(&claims);
    let (signing_input, _) = good.rsplit_once('.').expect("three parts");
    assert_eq!(verify(signing_input), None);
    assert_eq!(verify(&format!("{signing_input}.{}", BASE64.encode([0; 32]))), None);
    assert_eq!(verify(&format!("{}.", unsigned("none", &claims))), None);

    // Algorithm confusion: the public RSA key is used as an HMAC secret.
    let public_key = openssl(&["rsa", "-in", &rsa.display().to_string(), "-pubout"], b"");
    let forged =
        encode(&Header::new(Algorithm::HS256), &claims, &EncodingKey::from_secret(&public_key));
    assert_eq!(verify(&forged.expect("signed")), None);
}
