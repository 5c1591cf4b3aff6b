//! The form of `--volume` for external volumes: `NAME:TARGET:driver=DRIVER[,OPTION…]`.

/// A volume of a Docker volume plugin. The master or the scheduler validates the names.
#[derive(Debug, Default, PartialEq)]
pub(crate) struct ExternalVolumeFlag<'a> {
    pub(crate) name: &'a str,
    pub(crate) target: &'a str,
    pub(crate) driver: &'a str,
    pub(crate) options: Vec<(String, String)>,
    pub(crate) read_only: bool,
    pub(crate) shared: bool,
}

/// An invalid external volume in `--volume`.
#[derive(Debug, PartialEq, thiserror::Error)]
pub(crate) enum ExternalVolumeError {
    #[error("unknown option '{0}'; beside driver=DRIVER, use ro, rw, shared or opt=KEY=VALUE")]
    UnknownOption(String),
    #[error("driver= needs the name of a volume plugin, such as rclone")]
    NoPlugin,
}

impl<'a> ExternalVolumeFlag<'a> {
    /// Returns `None` if `text` names no driver.
    pub(crate) fn parse(text: &'a str) -> Result<Option<Self>, ExternalVolumeError> {
        let [name, target, list] = Vec::from_iter(text.splitn(3, ':'))[..] else { return Ok(None) };
        let Some(driver) = list.split(',').find_map(|item| item.strip_prefix("driver=")) else {
            return Ok(None);
        };
        if matches!(driver, "" | "local") {
            return Err(ExternalVolumeError::NoPlugin);
        }

        let mut flag = ExternalVolumeFlag { name, target, driver, ..Self::default() };
        for item in list.split(',') {
            match Vec::from_iter(item.splitn(3, '='))[..] {
                ["driver", named] if named == driver => {}
                ["ro" | "rw"] => flag.read_only = item == "ro",
                ["shared"] => flag.shared = true,
                ["opt", key, value] => flag.options.push((key.to_owned(), value.to_owned())),
                _ => return Err(ExternalVolumeError::UnknownOption(item.to_owned())),
            }
        }
        Ok(Some(flag))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn value_of_option_may_contain_separators() {
        let flag =
            ExternalVolumeFlag::parse("a:/b:ro,opt=remote=s3:x=y,driver=rclone").unwrap().unwrap();
        assert_eq!(
            (flag.name, flag.target, flag.driver, flag.read_only),
            ("a", "/b", "rclone", true)
        );
        assert_eq!(flag.options, [("remote".to_owned(), "s3:x=y".to_owned())]);
        assert_eq!(ExternalVolumeFlag::parse("image://host:5000/a:1:/b:ro"), Ok(None));
        for text in ["a:/b:driver=", "a:/b:driver=x,size=5", "a:/b:driver=x,driver=y"] {
            ExternalVolumeFlag::parse(text).expect_err(text);
        }
    }
}
