//! A machine that runs `mezzo.exe` under Wine.

use std::collections::BTreeSet;
use std::io::Write;
use std::path::PathBuf;
use std::process::{Child, Command, Output, Stdio};

use mezzo_tests_harness::{Machine, binary, end_of, output, output_of, scaled_timeout};

use crate::images::succeeded;

/// The program that the suite builds, relative to Cargo's target directory.
const PROGRAM: &str = "client/x86_64-pc-windows-gnu/debug/mezzo.exe";
const SOURCES: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/clients/windows");

pub struct Laptop {
    pub machine: Machine,
    /// The subcommands that have been started.
    pub used: BTreeSet<String>,
    program: PathBuf,
}

impl Laptop {
    pub fn boot(machine: Machine) -> Laptop {
        let program =
            binary(PROGRAM).expect("`cargo xtask test --suite client` builds the program");
        let laptop = Laptop { machine, used: BTreeSet::new(), program };
        std::fs::create_dir_all(laptop.path("")).unwrap();

        // Start Wine's background processes now, so that they do not inherit the pipes of a
        // command.
        for (program, flag) in [("wineserver", "--persistent"), ("wineboot", "--init")] {
            let mut command = laptop.command(program);
            command
                .arg(flag)
                .current_dir(laptop.machine.directory())
                .stdout(Stdio::null())
                .stderr(Stdio::null());
            assert!(end_of(&mut laptop.start(&mut command)).unwrap().success(), "{program} failed");
        }

        let library = laptop.path("windows/system32/bcryptprimitives.dll");
        if !library.exists() {
            let mut compiler = Command::new("x86_64-w64-mingw32-gcc");
            compiler
                .current_dir(SOURCES)
                .args(["-shared", "bcryptprimitives.c", "-o"])
                .arg(library);
            succeeded(&output(&mut compiler).unwrap());
        }
        laptop
    }

    /// Returns the Unix path of a file on the drive `C:`, whose root is the working directory of
    /// all commands.
    pub fn path(&self, path: &str) -> PathBuf {
        self.machine.directory().join("wine/drive_c").join(path)
    }

    /// Starts `mezzo.exe` with pipes. Spaces separate the arguments.
    pub fn spawn(&mut self, line: &str) -> Child {
        eprintln!("mezzo.exe {line}");
        self.used.extend(line.split(' ').next().map(str::to_owned));
        self.start(self.command("wine").arg(&self.program).args(line.split(' ')))
    }

    pub fn pipe(&mut self, input: &[u8], line: &str) -> Output {
        let mut child = self.spawn(line);
        child.stdin.take().unwrap().write_all(input).unwrap();
        output_of(child).unwrap()
    }

    /// Runs a command that must succeed, and returns its stdout.
    #[track_caller]
    pub fn run(&mut self, line: &str) -> String {
        let output = self.pipe(b"", line);
        succeeded(&output);
        String::from_utf8(output.stdout).unwrap()
    }

    #[track_caller]
    pub fn assert_prints(&mut self, line: &str, text: &str) {
        let stdout = self.run(line);
        assert!(stdout.contains(text), "`{line}` did not print {text:?}: {stdout}");
    }

    pub fn use_console(&self) {
        let mut python = self.command("python3");
        python
            .arg(format!("{SOURCES}/console.py"))
            .arg(&self.program)
            .arg(scaled_timeout(60).as_secs().to_string());
        succeeded(&output_of(self.start(&mut python)).unwrap());
    }

    fn command(&self, program: &str) -> Command {
        let home = self.machine.directory();
        let mut command = Command::new(program);
        command.env_clear().env("PATH", std::env::var_os("PATH").unwrap()).env("LC_ALL", "C.UTF-8");
        command.env("HOME", home).env("TMPDIR", home).env("WINEPREFIX", home.join("wine"));
        // The overrides keep Wine from offering to download .NET and a browser.
        command.env("WINEDEBUG", "-all").env("WINEDLLOVERRIDES", "mscoree,mshtml=");
        command
            .current_dir(self.path(""))
            .stdin(Stdio::piped())
            .stdout(Stdio::piped())
            .stderr(Stdio::piped());
        command
    }

    fn start(&self, command: &mut Command) -> Child {
        self.machine.host().run(|| command.spawn()).expect("the program should start")
    }
}

impl Drop for Laptop {
    fn drop(&mut self) {
        // This ends only the processes of this laptop's `WINEPREFIX`.
        let _ = output(self.command("wineserver").arg("--kill"));
    }
}
