//! Parsers of flag values. Clap shows their errors after the flag and its value.

use std::net::{AddrParseError, SocketAddr};
use std::time::Duration;

use mezzo_types::{format_duration, format_size, parse_duration, parse_size};

pub(super) fn duration_at_least(
    min: Duration,
) -> impl Fn(&str) -> Result<Duration, String> + Clone {
    move |text| match parse_duration(text) {
        Ok(duration) if duration < min => Err(format!("must be at least {}", format_duration(min))),
        parsed => parsed.map_err(|error| error.to_string()),
    }
}

pub(super) fn duration_at_most(max: Duration) -> impl Fn(&str) -> Result<Duration, String> + Clone {
    move |text| match parse_duration(text) {
        Ok(duration) if duration > max => Err(format!("must be at most {}", format_duration(max))),
        parsed => parsed.map_err(|error| error.to_string()),
    }
}

pub(super) fn size_at_least(min: u64) -> impl Fn(&str) -> Result<u64, String> + Clone {
    move |text| match parse_size(text) {
        Ok(size) if size < min => Err(format!("must be at least {}", format_size(min))),
        parsed => parsed.map_err(|error| error.to_string()),
    }
}

/// Parses `IP` or `IP:PORT`.
pub(super) fn parse_resolver(text: &str) -> Result<SocketAddr, AddrParseError> {
    text.parse().or_else(|_| text.parse().map(|ip| SocketAddr::new(ip, mezzo_agent_dns::PORT)))
}

pub(super) fn parse_fraction(text: &str) -> Result<f64, String> {
    match text.parse::<f64>() {
        Ok(fraction) if (0.0..=1.0).contains(&fraction) => Ok(fraction),
        _ => Err("must be a number from 0 to 1, such as 0.1".to_owned()),
    }
}

/// Reads the value of a flag, from a file if it begins with `file://`, as Mesos does.
pub(super) fn text_or_file(text: &str) -> Result<String, String> {
    match text.strip_prefix("file://") {
        None => Ok(text.to_owned()),
        Some(path) => std::fs::read_to_string(path)
            .map(|content| content.trim().to_owned())
            .map_err(|error| format!("could not read {path}: {error}")),
    }
}

/// A user of this machine.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct LocalUser {
    pub name: String,
    pub uid: u32,
}

/// Parses a user name or a numeric user id.
pub(super) fn local_user(text: &str) -> Result<LocalUser, String> {
    let found = nix::unistd::User::from_name(text)
        .map_err(|errno| format!("could not look up user '{text}': {errno}"))?;
    let uid = match found {
        Some(user) => user.uid.as_raw(),
        None => text.parse().map_err(|_| {
            format!(
                "user '{text}' does not exist on this machine; name the user that runs the master"
            )
        })?,
    };
    Ok(LocalUser { name: text.to_owned(), uid })
}

/// Environment variables as name-value pairs.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Variables(pub Vec<(String, String)>);

impl Variables {
    pub(super) fn to_json(&self) -> String {
        let to_entry = |(name, value): &(String, String)| (name.clone(), value.clone().into());
        serde_json::Value::Object(self.0.iter().map(to_entry).collect()).to_string()
    }
}

/// Parses a JSON object of strings. Text that does not begin with `{` is the path of a file.
pub(super) fn environment_variables(text: &str) -> Result<Variables, String> {
    let json = if text.trim_start().starts_with('{') {
        text.to_owned()
    } else {
        let path = text.strip_prefix("file://").unwrap_or(text);
        std::fs::read_to_string(path).map_err(|error| format!("could not read {path}: {error}"))?
    };
    let object: std::collections::BTreeMap<String, serde_json::Value> =
        serde_json::from_str(&json).map_err(|error| format!("not a JSON object: {error}"))?;

    let variable = |(name, value): (String, serde_json::Value)| match value {
        serde_json::Value::String(value) if !name.is_empty() && !name.contains(['=', '\0']) => {
            Ok((name, value))
        }
        serde_json::Value::String(_) => Err(format!(
            "invalid variable name '{name}': must not be empty or contain '=' or a zero byte"
        )),
        value => {
            Err(format!("the value of '{name}' is {value}; it must be a string, such as \"1\""))
        }
    };
    Ok(Variables(object.into_iter().map(variable).collect::<Result<_, _>>()?))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn finds_local_users_by_name_and_number() {
        let root = LocalUser { name: "root".to_owned(), uid: 0 };
        assert_eq!(local_user("root"), Ok(root));
        assert_eq!(local_user("4000000").map(|user| user.uid), Ok(4_000_000));
        assert!(local_user("no-such-user").expect_err("unknown").contains("does not exist"));
    }

    #[test]
    fn validates_variables_and_fractions() {
        let variables = |text| environment_variables(text).map(|parsed| parsed.0);
        let pairs = variables(r#"{"A": "1", "B": ""}"#).unwrap();
        assert_eq!(pairs, [("A".to_owned(), "1".to_owned()), ("B".to_owned(), String::new())]);
        for (bad, reason) in
            [(r#"{"A": 1}"#, "must be a string"), ("{", "JSON"), ("/nowhere", "read")]
        {
            assert!(variables(bad).unwrap_err().contains(reason), "{bad}");
        }

        assert_eq!(parse_fraction("0.25"), Ok(0.25));
        for bad in ["", "1.1", "-0.1", "NaN", "10%"] {
            parse_fraction(bad).expect_err(bad);
        }
    }
}
