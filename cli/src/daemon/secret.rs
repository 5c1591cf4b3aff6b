//! `mezzo hash-secret`.

use std::io::Read;

use crate::output::failure::Failure;
use crate::output::print_text;

/// Maximum length of a secret in bytes. Longer input is probably the wrong file.
const SECRET_BYTES_MAX: u64 = 4096;

pub(crate) fn hash() -> Result<(), Failure> {
    let mut secret = String::new();
    let result = std::io::stdin().take(SECRET_BYTES_MAX + 1).read_to_string(&mut secret);
    result.map_err(|error| Failure::from_error("could not read the secret from stdin", &error))?;

    // Strip the newline of a typed secret.
    let secret = secret.strip_suffix('\n').unwrap_or(&secret);
    if secret.is_empty() || secret.len() as u64 > SECRET_BYTES_MAX {
        return Err(Failure::new("the secret on stdin must be between 1 and 4096 bytes long")
            .hint("printf %s \"$SECRET\" | mezzo hash-secret"));
    }

    let hash = mezzo_access::hash_secret(secret)
        .map_err(|error| Failure::new(format!("could not hash the secret: {error}")))?;
    print_text(&format!("{hash}\n"))
}
