//! The flags for configuration files.

use mezzo_apps_model::ConfigFile;

use super::Draft;
use crate::arguments::local_file::read_file_flag;
use crate::output::failure::Failure;

#[derive(Debug, clap::Args)]
pub(super) struct FileFlags {
    /// Send a local text file to the tasks; may be repeated. Users who may change the app can
    /// read the file.
    ///
    /// A relative PATH is in the sandbox; an absolute PATH needs an image. OPTIONS are separated by
    /// commas: template replaces {{ NAME }} by the task's variable, which may be a secret;
    /// mode=0755 sets the permissions; container=NAME selects one container of a pod. An update
    /// keeps the earlier options, unless --file-rm names the same PATH.
    #[arg(long, value_name = "LOCAL:PATH[:OPTIONS]", value_parser = read_file_flag)]
    file: Vec<ConfigFile>,

    /// Remove a file that --file or --secret-file added; may be repeated.
    #[arg(long, value_name = "PATH")]
    file_rm: Vec<String>,
}

impl FileFlags {
    pub(super) fn write(&self, draft: &mut Draft) -> Result<(), Failure> {
        if self.file.is_empty() && self.file_rm.is_empty() {
            return Ok(());
        }

        let mut files = draft.files().to_vec();
        for path in &self.file_rm {
            if files.iter().any(|file| file.path == *path) {
                files.retain(|file| file.path != *path);
            } else if !draft.remove_secret_file(path) {
                let problem = format!("invalid --file-rm {path}: the definition has no such file");
                return Err(Failure::new(problem).hint("`mezzo app show NAME` lists the files"));
            }
        }

        // A file keeps its position, so that sending the same content again restarts nothing.
        for new in &self.file {
            match files.iter_mut().find(|old| old.has_same_target(new)) {
                // A forgotten `template` would make the placeholder of a password the password.
                Some(old) => {
                    old.content.clone_from(&new.content);
                    old.base64 = new.base64;
                    old.template |= new.template;
                    old.mode = new.mode.or(old.mode);
                }
                None => files.push(new.clone()),
            }
        }

        draft.changes.mezzo.files = Some(files);
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use mezzo_apps_model::App;

    use super::*;

    fn file(path: &str, content: &str) -> ConfigFile {
        ConfigFile { path: path.to_owned(), content: content.to_owned(), ..ConfigFile::default() }
    }

    fn update(sent: Vec<ConfigFile>, removed: &[&str]) -> Option<Vec<ConfigFile>> {
        let mut stored = App::default();
        stored.mezzo.files = vec![file("a", "1"), file("b", "1")];
        let mut draft = Draft::update(stored);

        let file_rm = removed.iter().map(|&path| path.to_owned()).collect();
        FileFlags { file: sent, file_rm }.write(&mut draft).ok()?;
        draft.changes.mezzo.files
    }

    #[test]
    fn new_content_keeps_the_options() {
        let script =
            |content| ConfigFile { template: true, mode: "755".parse().ok(), ..file("a", content) };
        assert_eq!(update(vec![script("2"), file("a", "3")], &["b"]), Some(vec![script("3")]));
    }

    #[test]
    fn replaces_adds_and_removes_files() {
        let expected = vec![file("a", "2"), file("b", "1"), file("c", "2")];
        assert_eq!(update(vec![file("c", "2"), file("a", "2")], &[]), Some(expected));
        assert_eq!(update(Vec::new(), &["a", "b"]), Some(Vec::new()));
        assert_eq!(update(Vec::new(), &["c"]), None);
    }
}
