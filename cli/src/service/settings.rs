//! Values of parameters, from the command line or from files.

use std::{fs, io};

use mezzo_services_core::Values;

use crate::output::failure::Failure;

#[derive(Debug, clap::Args)]
pub(super) struct Settings {
    /// Value of a parameter. May be repeated.
    #[arg(long, value_name = "NAME=VALUE", value_parser = parse_setting)]
    set: Vec<(String, String)>,
    /// File with the value of a parameter, such as a password, or - for standard input. May be
    /// repeated.
    #[arg(long, value_name = "NAME=FILE", value_parser = parse_setting)]
    set_file: Vec<(String, String)>,
}

impl Settings {
    /// Returns all values. The value of a file lacks its final line breaks.
    pub(super) fn values(self) -> Result<Values, Failure> {
        let mut values =
            Values::from_iter(self.set.into_iter().map(|(name, value)| (name, value.into())));
        for (name, path) in self.set_file {
            let text = if path == "-" {
                io::read_to_string(io::stdin())
            } else {
                fs::read_to_string(&path)
            };
            let text = text
                .map_err(|error| Failure::from_error(format!("could not read {path}"), &error))?;

            if values.contains_key(&name) {
                return Err(Failure::new(format!("the parameter '{name}' has two values"))
                    .hint("pass either --set or one --set-file for it"));
            }
            values.insert(name, text.trim_end_matches(['\r', '\n']).into());
        }
        Ok(values)
    }
}

fn parse_setting(text: &str) -> Result<(String, String), &'static str> {
    let (name, value) = text.split_once('=').ok_or("use NAME=VALUE, for example brokers=3")?;
    Ok((name.to_owned(), value.to_owned()))
}
