//! Teams that share the disk of one agent. Each project has the app `db` with the volume `data`.

use std::path::Path;
use std::process::Output;

use anyhow::{Result, ensure};
use mezzo_tests_harness::{Cluster, Disk, Marathon, Options, retry};
use serde_json::{Value, json};

pub struct Teams {
    marathon: Marathon,
    pub cluster: Cluster,
    /// The image of the apps, in which the volume is at `/data`.
    pub image: Option<String>,
    _disk: Option<Disk>,
}

impl Teams {
    /// Starts an agent that offers `disk_mb`, after `mount` has mounted its work directory.
    pub fn start(
        disk_mb: u64,
        flags: &[&str],
        mount: impl FnOnce(&Path) -> Result<Option<Disk>>,
    ) -> Result<Self> {
        let resources = format!("cpus:16;mem:16384;disk:{disk_mb};ports:[31000-31999]");
        let mut cluster = Cluster::prepare(Options { resources, ..Options::default() })?;
        let disk = mount(&cluster.agent_work_dir())?;
        cluster.set_agent_flags(flags);
        cluster.start_master()?;
        cluster.start_agent()?;
        Ok(Teams {
            marathon: Marathon::start(cluster.address(), &[])?,
            cluster,
            image: None,
            _disk: disk,
        })
    }

    /// Deploys a project in the role of its name, and returns the id of its task.
    pub fn deploy(&self, project: &str, size_mb: Option<u64>) -> Result<String> {
        let mut apps = json!([{
            "id": format!("/{project}/db"), "role": project, "cmd": "exec sleep 6000",
            "cpus": 2, "mem": 1024,
            "mezzo": {"volumes": [{"name": "data", "path": "data", "size": size_mb}]},
        }]);
        if let Some(image) = &self.image {
            apps[0]["container"] = json!({"type": "DOCKER", "docker": {"image": image}});
            apps[0]["mezzo"]["volumes"][0]["path"] = json!("/data");
        }

        let reply = self.marathon.request("PUT", "/v2/apps?force=true", &apps)?;
        ensure!(reply.status == 200, "{reply:?}");

        retry("the deployment to end", || {
            ensure!(self.get("/v2/deployments")? == json!([]), "{}", self.explain(project)?);
            self.task(project)
        })
    }

    /// Returns the id of the project's running task.
    pub fn task(&self, project: &str) -> Result<String> {
        let task = &self.get(&format!("/v2/apps/{project}/db/tasks"))?["tasks"][0];
        ensure!(task["state"] == "TASK_RUNNING", "{task}");
        Ok(task["id"].as_str().unwrap_or_default().to_owned())
    }

    pub fn try_exec(&self, task: &str, script: &str) -> Result<Output> {
        self.cluster.mezzo(&["exec", task, "--", "sh", "-ec", script])
    }

    pub fn exec(&self, task: &str, script: &str) -> Result<()> {
        let output = self.try_exec(task, script)?;
        ensure!(output.status.success(), "`{script}` failed: {output:?}");
        Ok(())
    }

    pub fn explain(&self, project: &str) -> Result<String> {
        self.stdout(&["app", "explain", &format!("/{project}/db")])
    }

    /// Returns the output of `mezzo`, whatever its exit code.
    pub fn stdout(&self, arguments: &[&str]) -> Result<String> {
        Ok(String::from_utf8(self.cluster.mezzo(arguments)?.stdout)?)
    }

    /// Waits until `mezzo` prints `text`.
    pub fn until_printed(&self, arguments: &[&str], text: &str) -> Result<()> {
        retry(&format!("{arguments:?} to print {text:?}"), || {
            let output = self.stdout(arguments)?;
            ensure!(output.contains(text), "{output}");
            Ok(())
        })
    }

    /// Waits until a field of the project's volume is at least `mb`, and returns its value.
    pub fn until_volume(&self, project: &str, field: &str, mb: u64) -> Result<u64> {
        retry(&format!("{field} to reach {mb}"), || {
            let volume = &self.get(&format!("/mezzo/v1/volumes/{project}"))?[0];
            let value = volume[field].as_f64().unwrap_or_default() as u64;
            ensure!(value >= mb, "{volume}");
            Ok(value)
        })
    }

    pub fn metrics(&self) -> Result<String> {
        Ok(self.marathon.request("GET", "/metrics/prometheus", &Value::Null)?.body)
    }

    pub fn restart_agent(&mut self) -> Result<()> {
        self.cluster.kill_agent()?;
        self.cluster.start_agent()
    }

    fn get(&self, path: &str) -> Result<Value> {
        Ok(self.marathon.request("GET", path, &Value::Null)?.json())
    }
}

/// Mounts a large disk in a sparse file. Files from `fallocate` take no space of the host there.
pub fn sparse_disk(path: &Path, mib: u64) -> Result<Option<Disk>> {
    let options = ["-F", "-m", "0", "-O", "^has_journal", "-N", "65536"];
    Disk::formatted(path, mib, ("mkfs.ext4", &options)).map(Some)
}
