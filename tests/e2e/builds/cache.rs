//! The cache of a role's builds.

use std::fs;

use anyhow::{Result, ensure};
use mezzo_builds::BuildTask;

use super::fixture::{Fixture, write_context};

/// Each version takes 4 MiB, unpacked and compressed. With the base image, four versions exceed the
/// size.
const CACHE_SIZE: &str = "17MB";
const DOCKERFILE: &str = "FROM busybox
RUN echo installing $((6 * 7)) | tee /dependencies
COPY version /
RUN head -c 2097152 /dev/urandom >/program
";
/// The output of the first `RUN`, which its text does not contain.
const INSTALLING: &str = "installing 42";

/// Each stage stores the file `text`, or the argument, in a way that Buildah's own keys overlook.
const INPUTS: &str = "ARG TEXT
FROM scratch AS source
COPY text /
FROM busybox AS stage
RUN --mount=type=bind,from=source,target=/source cp /source/text /stage
FROM busybox AS untyped
RUN --mount=target=/context cp /context/text /untyped
FROM busybox AS link
RUN --mount=type=bind,source=link,target=/source cp /source /link
FROM busybox
ARG TEXT
ENV ARGUMENT=$TEXT
COPY --from=stage /stage /results/
COPY --from=untyped /untyped /results/
COPY --from=link /link /results/
";

#[test]
fn cache_returns_no_result_of_other_sources() -> Result<()> {
    Fixture::with(1, |fixture| {
        write_context(&fixture.laptop, "app", INPUTS)?;
        fixture.laptop.script("ln -s text app/link")?;

        // The last two builds find the stage `source` in the cache. Their names make them run.
        for (name, text) in [("a", "one"), ("b", "two"), ("c", "one"), ("d", "two")] {
            fs::write(fixture.laptop.directory().join("app/text"), format!("{text}\n"))?;
            let image = fixture.build(&format!("app --name {name} --build-arg TEXT={text}"))?;

            let script = "echo $ARGUMENT; cat /results/*";
            let output = fixture.run(&format!("run --image {image} -- sh -c '{script}'"))?;
            ensure!(output == format!("{text}\n").repeat(4), "build {name}: {output}");
        }
        Ok(())
    })
}

#[test]
fn cache_keeps_dependencies_within_its_size_and_survives_damage() -> Result<()> {
    Fixture::with(0, |fixture| {
        fixture.cluster.set_variable("MEZZO_BUILD_CACHE_SIZE", CACHE_SIZE);
        fixture.add_agent()?;
        write_context(&fixture.laptop, "app", DOCKERFILE)?;
        let build = |version: u32| {
            fs::write(fixture.laptop.directory().join("app/version"), version.to_string())?;
            fixture.transcript("images build app --name app")
        };

        ensure!(build(1)?.contains(INSTALLING));
        let output = (2..=5).map(&build).collect::<Result<String>>()?;
        ensure!(output.contains("Removing old results"), "{output}");
        ensure!(!output.contains(INSTALLING), "{output}");

        // The machines share the boot id of the test, so the power loss is simulated in the files.
        let agent = &fixture.agents[0];
        let cache = agent.agent_work_dir().join("volumes/named/shop").join(BuildTask::CACHE_VOLUME);
        agent.script(&format!(
            "cd '{}'; echo earlier boot >verified; truncate --size 0 steps/*/files/dependencies",
            cache.display()
        ))?;

        let output = build(6)?;
        ensure!(output.contains("which is damaged") && output.contains(INSTALLING), "{output}");
        Ok(())
    })
}
