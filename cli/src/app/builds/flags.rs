//! The flags of builds, in Docker's notation.

use std::collections::BTreeMap;
use std::path::PathBuf;

use mezzo_builds::{Build, BuildSecret, Dockerfile, NamedContext, SecretSource};

use super::names::image_name;

/// The flags with which `create` and `update` build the image of an app or a job.
#[derive(Debug, clap::Args)]
#[command(next_help_heading = "Build")]
pub(in crate::app) struct BuildFlags {
    /// Build the image in the cluster from this directory, unless its files have not changed. The
    /// flags of the build are not stored, so repeat them in each update.
    #[arg(long, value_name = "DIR", conflicts_with_all = ["image", "always_pull", "pull_secret"])]
    build: Option<PathBuf>,

    /// Dockerfile to use [default: DIR/Dockerfile]
    #[arg(long, value_name = "FILE", requires = "build")]
    dockerfile: Option<PathBuf>,

    /// Value of an ARG; may be repeated. Without a value, the local variable is used.
    #[arg(long, value_name = "NAME[=VALUE]", requires = "build", value_parser = parse_argument)]
    build_arg: Vec<BuildArgument>,

    /// Stage of the Dockerfile to build [default: the last stage]
    #[arg(long, value_name = "STAGE", requires = "build")]
    build_target: Option<String>,

    /// Local file or variable for `RUN --mount=type=secret`; may be repeated.
    #[arg(long, value_name = SECRET_FORM, requires = "build", value_parser = parse_secret)]
    build_secret: Vec<(String, SecretSource)>,

    /// Look for newer base images, even if no file has changed.
    #[arg(long, requires = "build")]
    build_pull: bool,

    /// Run all steps of the Dockerfile, even if no file has changed.
    #[arg(long, requires = "build")]
    no_cache: bool,
}

impl BuildFlags {
    /// Returns the build for the app whose id ends with `app_name`, if `--build` is given.
    pub(in crate::app) fn build(&self, app_name: &str) -> Option<Build> {
        Some(Build {
            name: image_name(app_name),
            context: self.build.clone()?,
            dockerfile: self.dockerfile.clone().map(Dockerfile::Path).unwrap_or_default(),
            args: values(&self.build_arg),
            target: self.build_target.clone(),
            secrets: self.build_secret.iter().cloned().collect(),
            no_cache: self.no_cache,
            pull: self.build_pull,
            ..Build::default()
        })
    }
}

pub(super) const SECRET_FORM: &str = "id=ID,src=FILE|env=NAME";

/// An `ARG`. Without a value, the Dockerfile's default applies.
#[derive(Clone, Debug)]
pub(super) struct BuildArgument {
    name: String,
    value: Option<String>,
}

/// Returns the arguments that have a value. The last value of a name counts.
pub(super) fn values(arguments: &[BuildArgument]) -> BTreeMap<String, String> {
    let given = |argument: &BuildArgument| Some((argument.name.clone(), argument.value.clone()?));
    arguments.iter().filter_map(given).collect()
}

pub(super) fn parse_argument(text: &str) -> Result<BuildArgument, String> {
    let (name, value) = match text.split_once('=') {
        Some((name, value)) => (name, Some(value.to_owned())),
        None => (text, std::env::var(text).ok()),
    };
    if name.is_empty() {
        return Err("the name before the = is missing".to_owned());
    }
    Ok(BuildArgument { name: name.to_owned(), value })
}

/// Without `src` and `env`, the id names a variable if that is set, and otherwise a file.
pub(super) fn parse_secret(text: &str) -> Result<(String, SecretSource), String> {
    let usage = || "use id=ID,src=FILE or id=ID,env=NAME".to_owned();
    let mut fields = BTreeMap::new();
    for field in text.split(',') {
        match field.split_once('=').ok_or_else(usage)? {
            ("source", path) => fields.insert("src", path),
            (key @ ("id" | "src" | "env" | "type"), value) => fields.insert(key, value),
            _ => return Err(usage()),
        };
    }

    let field = |key: &str| fields.get(key).copied();
    let id = field("id").filter(|id| !id.is_empty()).ok_or_else(usage)?;
    let variable = |name: &str| match std::env::var_os(name) {
        Some(value) => Ok(SecretSource::Value(BuildSecret(value.into_encoded_bytes()))),
        None => Err(format!("the variable {name} is not set")),
    };

    let source = match (field("type"), field("src"), field("env")) {
        (None, None, None) => variable(id).unwrap_or_else(|_| SecretSource::File(id.into())),
        (None | Some("file"), path, None) => SecretSource::File(path.unwrap_or(id).into()),
        (None | Some("env"), None, name) | (Some("env"), name, None) => {
            variable(name.unwrap_or(id))?
        }
        _ => return Err(usage()),
    };
    Ok((id.to_owned(), source))
}

pub(super) fn parse_context(text: &str) -> Result<(String, NamedContext), String> {
    let usage = || "use NAME=DIR or NAME=docker-image://IMAGE".to_owned();
    let (name, source) = text.split_once('=').ok_or_else(usage)?;
    let context = match source.split_once("://") {
        _ if name.is_empty() => return Err(usage()),
        Some(("docker-image", image)) => NamedContext::Image(image.to_owned()),
        Some(_) => return Err(usage()),
        None => NamedContext::Directory(source.into()),
    };
    Ok((name.to_owned(), context))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn secret_comes_from_a_file_or_a_variable() {
        let file = |path: &str| SecretSource::File(path.into());
        let path = SecretSource::Value(BuildSecret(std::env::var("PATH").unwrap().into()));

        for (text, source) in [
            ("id=a,src=key", file("key")),
            ("type=file,source=key,id=a", file("key")),
            ("id=no-such-variable", file("no-such-variable")),
            ("id=a,env=PATH", path.clone()),
            ("type=env,id=a,src=PATH", path.clone()),
            ("id=PATH", path),
        ] {
            assert_eq!(parse_secret(text).unwrap().1, source, "{text}");
        }
        for text in ["a", "src=key", "id=a,src=key,env=PATH", "id=a,env=no-such-variable"] {
            assert!(parse_secret(text).is_err(), "{text}");
        }
    }

    #[test]
    fn argument_without_a_value_or_a_variable_is_left_out() {
        let arguments =
            ["A=1", "A=2=3", "no-such-variable"].map(|text| parse_argument(text).unwrap());
        assert_eq!(values(&arguments), [("A".to_owned(), "2=3".to_owned())].into());
    }
}
