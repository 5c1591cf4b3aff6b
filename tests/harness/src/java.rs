//! Runs Java programs on Mesos' jar and our JNI library: [`JavaProgram`].

use std::ffi::OsString;
use std::path::{Path, PathBuf};
use std::process::Command;

use anyhow::{Context, Result, ensure};
use tempfile::TempDir;

use crate::{binary, output};

/// Path of the script that downloads Mesos' jars into the directory that it gets as its argument.
pub const MESOS_JARS_INSTALLER: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/src/mesos_jars.sh");

/// A compiled source file. Its classes are removed on drop.
pub struct JavaProgram {
    main_class: OsString,
    classes: TempDir,
    jars: PathBuf,
    library: PathBuf,
}

impl JavaProgram {
    /// Compiles `source` against the newest jar in `jars`.
    ///
    /// # Errors
    /// Fails if the source does not compile, or the library is not built.
    pub fn compile(source: &Path, jars: PathBuf) -> Result<Self> {
        let main_class = source.file_stem().context("the source has no name")?.to_owned();
        let classes = TempDir::new()?;
        let library = binary("libmezzo_jni.so")?;
        let program = Self { main_class, classes, jars, library };
        let mut javac = Command::new("javac");
        javac.args(["-J-XX:TieredStopAtLevel=1", "-d"]).args([program.classes.path(), source]);
        let compiled = output(javac.env("CLASSPATH", program.class_path("1.11.0")))?;
        ensure!(compiled.status.success(), "{}", String::from_utf8_lossy(&compiled.stderr));
        Ok(program)
    }

    /// Returns the command that runs the program with the jar of Mesos `version`, which is 1.11.0
    /// or 1.4.3.
    pub fn command(&self, version: &str) -> Command {
        let mut java = Command::new("java");
        java.arg("-XX:TieredStopAtLevel=1").arg(&self.main_class);
        java.env("CLASSPATH", self.class_path(version));
        java.env("MESOS_NATIVE_JAVA_LIBRARY", &self.library);
        java
    }

    fn class_path(&self, version: &str) -> String {
        let classes = self.classes.path().display();
        let jars = self.jars.display();
        format!("{classes}:{jars}/mesos-{version}.jar:{jars}/protobuf-java-3.25.5.jar")
    }
}
