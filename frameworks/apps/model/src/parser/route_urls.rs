//! Reads the routes that a definition gives as host names or URLs.

use serde_json::{Value, json};

use crate::{Invalid, Route};

/// Replaces each URL with an object, and removes the final slashes of paths.
pub(super) fn expand(app: &mut Value) -> Result<(), Invalid> {
    let Some(Value::Array(routes)) = app.pointer_mut("/mezzo/routes") else { return Ok(()) };

    let mut errors = Invalid::default();
    for (index, route) in routes.iter_mut().enumerate() {
        if let Some(url) = route.as_str() {
            match url.parse::<Route>() {
                Ok(parsed) => *route = json!(parsed),
                Err(error) => errors.add(format_args!("/mezzo/routes({index})"), error),
            }
        } else if let Some(Value::String(path)) = route.get_mut("path") {
            *path = path.trim_end_matches('/').to_owned();
        }
    }
    errors.into_result()
}
