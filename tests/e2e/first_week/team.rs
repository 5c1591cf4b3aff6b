//! The machines of the story, and the shells on them: [`Team`].

use std::collections::BTreeMap;
use std::fs;
use std::path::Path;

use anyhow::{Context, Result, ensure};
use mezzo_tests_harness::{JoinedCluster, Machine, retry};
use tempfile::TempDir;

use super::internet::Internet;
use super::page::{Command, Page, Step};
use super::substitutions::Substitutions;
use crate::apps::dev::{Dev, mezzo};

/// The prompt of the machine that runs `mezzo cluster init`.
const MASTER: &str = "root@master1";
const DEVELOPER: &str = "ann@laptop";
/// Precedes the exit code at the end of a shell's output.
const EXIT_MARK: &str = "exit code: ";

/// Each prompt, such as `ann@laptop`, gets its own machine when a page first uses it.
pub(super) struct Team {
    /// The cluster of `mezzo dev`, which runs until the end of its page.
    dev: Option<Dev>,
    machines: BTreeMap<String, Machine>,
    pub(super) internet: Internet,
    cluster: JoinedCluster,
    substitutions: Substitutions,
    /// The app's source, and the working directory of all shells.
    checkout: TempDir,
}

impl Team {
    /// Runs `mezzo cluster init` ahead of its page, because the harness creates the network with
    /// the first master.
    pub(super) fn new() -> Result<Self> {
        let mut cluster = JoinedCluster::init(&[])?;
        let internet = Internet::start(&mut cluster)?;
        internet.prepare_home(&cluster.first)?;
        for (name, value) in &internet.variables {
            cluster.first.set_variable(name, value);
            cluster.set_variable(name, value);
        }

        Ok(Self {
            dev: None,
            machines: BTreeMap::new(),
            substitutions: internet.substitutions(),
            internet,
            cluster,
            checkout: tempfile::tempdir()?,
        })
    }

    /// Takes the steps of `page`. Returns the documented lines that no output had, so that one run
    /// finds all of them.
    pub(super) fn follow(&mut self, page: &Page) -> Result<Vec<String>> {
        println!("\n# {}", page.path);

        let mut differences = Vec::new();
        for step in page.steps()? {
            match step {
                Step::File { name, content } => {
                    fs::write(self.checkout.path().join(name), content)?;
                }
                Step::Message(line) => self.wait_for_message(&line)?,
                Step::Command(command) => {
                    let place = format!("{}: `{}`", page.path, command.line);
                    let missing = self.run(&command).context(place.clone())?;
                    differences.extend(missing.iter().map(|line| format!("{place} lacks {line}")));
                }
            }
        }

        drop(self.dev.take());
        Ok(differences)
    }

    /// Returns the app's answer to the developer.
    pub(super) fn read_notes(&self) -> Result<String> {
        self.machine(DEVELOPER)?.script("curl --fail notes.example.org")
    }

    /// Runs the script `session` in a terminal of the developer, and returns what it has printed.
    /// Writes the terminal's screens to `recording`, as an animated SVG file.
    pub(super) fn record(&self, session: &Path, recording: &Path) -> Result<String> {
        // termtosvg stops at the end of its input, and a pipe that it also writes has no end.
        let script = format!(
            r#"PATH=$(dirname "$(hash -t mezzo)"):$PATH
            mkfifo "$HOME/keyboard"
            termtosvg '{recording}' --command '{session}' --template window_frame \
                --screen-geometry 110x26 --loop-delay 4000 <> "$HOME/keyboard""#,
            recording = recording.display(),
            session = session.display(),
        );
        self.shell(DEVELOPER, &script, false)
    }

    pub(super) fn diagnosis(&self) -> String {
        let master = &self.cluster.first;
        master.diagnosis([master].into_iter().chain(self.machines.values()))
    }

    /// Returns the documented lines that the output lacks.
    fn run(&mut self, command: &Command) -> Result<Vec<String>> {
        let prompt = self.substitutions.apply(&command.prompt);
        let line = self.substitutions.apply(&command.line);
        println!("{prompt}$ {line}");
        self.add_machine(&prompt)?;

        let output = match Vec::from_iter(line.split_whitespace()).as_slice() {
            ["mezzo", "dev"] => self.start_dev(&prompt)?,
            ["mezzo", "cluster", "init"] => self.cluster.instructions.clone(),
            ["mezzo", "cluster", "join", token] => self.join(&prompt, token)?,
            ["export", assignment] => self.export(&prompt, assignment)?,
            _ if command.is_repeated() => retry("the documented output", || {
                let output = self.shell(&prompt, &line, command.must_fail())?;
                let missing = self.substitutions.compare(&command.output, &output);
                ensure!(missing.is_empty(), "{missing:?} is not in:\n{output}");
                Ok(output)
            })?,
            _ => self.shell(&prompt, &line, command.must_fail())?,
        };
        print!("{output}");

        // The schedulers learn of a login a moment later, but sooner than a person can type.
        if line.starts_with("mezzo login ") || line.starts_with("export MEZZO_LOGIN=") {
            retry("the new login", || self.shell(&prompt, "mezzo app ls", false))?;
        }
        Ok(self.substitutions.compare(&command.output, &output))
    }

    fn add_machine(&mut self, prompt: &str) -> Result<()> {
        if self.machine(prompt).is_ok() {
            return Ok(());
        }

        let (_, name) = prompt.split_once('@').context("the prompt names no machine")?;
        let mut machine = self.cluster.machine()?;
        machine.set_name(name);
        self.internet.prepare_home(&machine)?;
        self.machines.insert(prompt.to_owned(), machine);
        Ok(())
    }

    fn machine(&self, prompt: &str) -> Result<&Machine> {
        if prompt == MASTER {
            return Ok(&self.cluster.first);
        }
        self.machines.get(prompt).with_context(|| format!("no page has used {prompt}"))
    }

    /// Returns stdout and stderr together, as a terminal shows them.
    fn shell(&self, prompt: &str, line: &str, must_fail: bool) -> Result<String> {
        let checkout = self.checkout.path().display();
        let script = format!("cd '{checkout}'; set +e; {{ {line}\n}} 2>&1; echo {EXIT_MARK}$?");
        let transcript = self.machine(prompt)?.script(&script)?;

        let (output, code) = transcript.rsplit_once(EXIT_MARK).context("the shell has ended")?;
        let expected = if must_fail { "1" } else { "0" };
        ensure!(code.trim() == expected, "expected the exit code {expected}:\n{transcript}");
        Ok(output.to_owned())
    }

    fn start_dev(&mut self, prompt: &str) -> Result<String> {
        let machine = self.machine(prompt)?;
        let mut command = mezzo(&["dev", "--data-dir"]);
        command.arg(machine.directory().join("dev")).envs(self.internet.variables.clone());

        // `Dev` consumes and checks the line with which the command reports its start.
        self.dev = Some(machine.host().run(|| Dev::spawn(&mut command)));
        Ok("ready 127.0.0.1:5050\n".to_owned())
    }

    /// Joins with `--foreground`, because the machines have no systemd.
    fn join(&mut self, prompt: &str, token: &str) -> Result<String> {
        let machine = self.machines.remove(prompt).context("the first master cannot join")?;
        let mut machine = self.cluster.join_machine(machine, token, &[])?;
        let output = machine.wait_until_ready()?;
        self.machines.insert(prompt.to_owned(), machine);
        Ok(output)
    }

    fn export(&mut self, prompt: &str, assignment: &str) -> Result<String> {
        let (name, value) = assignment.split_once('=').context("`export` needs NAME=VALUE")?;
        let machine = self.machines.get_mut(prompt).context("the master keeps no variables")?;
        machine.set_variable(name, value);
        Ok(String::new())
    }

    fn wait_for_message(&mut self, line: &str) -> Result<()> {
        let text = retry(&format!("the message `{line}`"), || {
            let messages = self.internet.chat.messages();
            let texts = messages.iter().filter_map(|message| message["text"].as_str());
            let text = Vec::from_iter(texts.flat_map(str::lines).map(without_reminder)).join("\n");
            let missing = self.substitutions.compare(&[line.to_owned()], &text);
            ensure!(missing.is_empty(), "the chat has:\n{text}");
            Ok(text)
        })?;
        println!("the chat has:\n{text}");
        Ok(())
    }
}

/// The end of a problem repeats the problem if an earlier message has reported it. Whether the two
/// share a message depends on timing, so the pages show the short form.
fn without_reminder(line: &str) -> &str {
    line.split_once(". Was: ").map_or(line, |(resolution, _)| resolution)
}
