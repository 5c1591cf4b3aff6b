//! A scheduler resolves a tag, has the image downloaded, and launches it by its digest.

use mezzo_sdk::v1::{self, TaskState};
use mezzo_sdk::{AgentId, Image, ImageError, Master, Pod, Volume};
use mezzo_tests_harness::{Cluster, Options, Registry};
use mezzo_types::registry_digest;

use crate::framework::{Probe, task};
use crate::security::secrets_key::new_key;

fn image(name: &str, config: Option<v1::Secret>) -> v1::Image {
    let docker = v1::image::Docker { name: name.to_owned(), config, ..Default::default() };
    v1::Image { r#type: v1::image::Type::Docker.into(), docker: Some(docker), ..Default::default() }
}

fn stored_secret(name: &str) -> v1::Secret {
    let reference = Some(v1::secret::Reference { name: name.to_owned(), key: None });
    v1::Secret { r#type: Some(v1::secret::Type::Reference.into()), reference, value: None }
}

#[tokio::test]
async fn prepared_digest_runs_after_its_tag_has_moved_and_its_registry_is_down() {
    let (_key_file, key) = new_key().unwrap();
    let cluster =
        Cluster::start(Options { master_flags: vec![key], ..Options::default() }).unwrap();
    let mut registry = Registry::start_private().unwrap();
    let settings = ["--config.volume=/data", "--config.exposedports=80/tcp"];
    let name = registry.push_busybox("app", "touch first", &settings).unwrap();
    let master = Master::connect(cluster.address()).await.unwrap();
    let login = format!("registries/{}", registry.address());
    master.set_secret("shop", &login, registry.docker_config()).await.unwrap();
    master.set_secret("bank", "pull", registry.docker_config()).await.unwrap();

    // A role needs its own login or pull secret.
    let tagged = image(&name, None);
    let digest = master.resolve_image("shop", &tagged, &[]).await.unwrap().unwrap();
    let denied = master.resolve_image("bank", &tagged, &[]).await;
    assert!(matches!(denied, Err(ImageError::Refused(_))), "{denied:?}");
    let with_secret = image(&name, Some(stored_secret("pull")));
    assert_eq!(master.resolve_image("bank", &with_secret, &[]).await, Ok(Some(digest.clone())));
    assert_eq!(master.resolve_image("shop", &image("oci:/srv/app", None), &[]).await, Ok(None));
    assert_eq!(registry.downloads(), (0, 0));

    let inspected = master.inspect_image("shop", &tagged, &[]).await.unwrap();
    assert_eq!(inspected.digest.as_ref(), Some(&digest));
    assert_eq!(inspected.details.volumes, ["/data"]);
    assert_eq!(inspected.details.tcp_ports, [80]);

    registry.push_busybox("app", "touch second", &[]).unwrap();
    let agent = master.agents().await.unwrap().agents.remove(0).agent_info.id.unwrap();
    let agent = AgentId::from(agent.value.as_str());
    let pinned = format!("{name}@{digest}");
    let inspect = async |role| master.inspect_image(role, &image(&pinned, None), &[]).await;
    assert_eq!(inspect("shop").await.as_ref(), Ok(&inspected));
    master.pull_image("shop", &image(&pinned, None), &agent).await.unwrap();

    assert!(matches!(inspect("bank").await, Err(ImageError::Refused(_))));
    registry.stop().unwrap();
    assert_eq!(inspect("shop").await, Ok(inspected));
    let down = master.resolve_image("shop", &tagged, &[]).await;
    assert!(matches!(down, Err(ImageError::Unavailable(_))), "{down:?}");
    master.pull_image("shop", &image(&pinned, None), &agent).await.unwrap();

    let mut probe = Probe::connect_in_role(&cluster, "shop").await;
    let check = |id| task(id).image(Image::named(&pinned)).shell("test -e /first");
    probe.launch(check("single").volume(Volume::image(&pinned, "/tools")));
    probe.launch_pod(Pod::new("pod").task(check("member")));
    for id in ["single", "member"] {
        let ended = probe.until_ended(id).await;
        assert_eq!(ended.state(), TaskState::TaskFinished, "{ended:?}");
        let reported = ended.container_status.unwrap().image.unwrap();
        assert_eq!(registry_digest(&reported), Some(digest.as_str()));
    }

    registry.resume().unwrap();
    assert_ne!(master.resolve_image("shop", &tagged, &[agent]).await.unwrap().unwrap(), digest);
}
