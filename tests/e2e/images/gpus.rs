//! GPUs in an image. The driver is a small library, and the GPUs are device nodes without a driver.

use std::fs;
use std::process::Command;

use super::{Fixture, succeeded};

const BUILD_DRIVER: &str = "
    echo 'int version(void) { return 550; }' | cc -xc - -shared -fPIC -Wl,-soname,libcuda.so.1 -o libcuda.so.550.1
    ln -s libcuda.so.550.1 libcuda.so.1
    echo 'int version(void); int main(void) { return version() != 550; }' | cc -xc - -xnone libcuda.so.1 -o uses-cuda
    mknod -m 666 gpu0 c 195 240; mknod -m 666 gpu1 c 195 241; mknod -m 666 card c 195 242";

#[test]
fn image_gets_devices_and_libraries_from_the_cdi_specification() -> anyhow::Result<()> {
    let directory = tempfile::tempdir()?;
    let host = directory.path().display().to_string();
    succeeded(&Command::new("sh").args(["-ec", BUILD_DRIVER]).current_dir(&host).output()?);
    let install =
        format!("cp {host}/uses-cuda bin; cp --parents $(ldd /bin/true | grep -o '/[^ ]*') .");
    let fixture = Fixture::start(&[
        "--isolation=cpu,memory,pids,namespaces,devices,confinement,seccomp,gpus",
        &format!("--gpu-devices={host}/gpu0"),
        &format!("--cdi-spec-dirs={host}"),
    ])
    .with_image(&install, &[]);

    fs::write(format!("{host}/broken.json"), "{")?;
    let output = fixture.try_shell(&["--gpus=1"], "! uses-cuda");
    succeeded(&output);
    assert!(String::from_utf8_lossy(&output.stderr).contains("gets no driver libraries"));

    let yaml = include_str!("gpus.yaml").replace("HOST", &host);
    let json = serde_norway::from_str::<serde_json::Value>(&yaml)?.to_string();
    let flags = ["--gpus=1", "--user=app", "--read-only", "--env=LD_LIBRARY_PATH=/own"];
    // A denied device would fail with "Operation not permitted".
    let script = "uses-cuda; cat /dev/dri/by-path/* 2>&1 | grep -q 'No such device'
        echo /dev/nvidia[0-9] $NVIDIA_CTK_LIBCUDA_DIR $LD_LIBRARY_PATH";
    for (name, specification) in [("nvidia.yaml", &yaml), ("nvidia.json", &json)] {
        let path = directory.path().join(name);
        fs::write(&path, specification)?;
        assert_eq!(
            fixture.shell(&flags, script),
            "/dev/nvidia0 /opt/driver /own:/usr/local/nvidia/lib64"
        );

        fs::write(&path, specification.replace("550.1", "535.1"))?;
        fixture.assert_refused(&flags, "generate the specification again");
        fs::remove_file(path)?;
    }
    Ok(())
}
