//! Refused tokens, false masters and repeated joins.

use std::fs;

use anyhow::Result;
use mezzo_enrollment::{Ca, Checks, Directory, Holder, Secret, Token, TokenKind, join};
use mezzo_proto::internal::v1::agent_link_client::AgentLinkClient;
use mezzo_proto::internal::v1::agent_to_master::Message;
use mezzo_proto::internal::v1::{AgentToMaster, Register};
use mezzo_proto::v1::AgentInfo;
use mezzo_sdk::{Identity, ServerKind};
use mezzo_tests_harness::JoinedCluster;

use super::{Curl, assert_contains, block_on, directory, unix_time, url, wait_until_after};

#[test]
fn refuses_bad_tokens_and_false_masters() -> Result<()> {
    let mut cluster = JoinedCluster::init(&[])?;
    let newcomer = cluster.machine()?;
    let first = &cluster.first;

    let create = |ttl| anyhow::Ok(cluster.token(&["agent", "--ttl", ttl])?.parse::<Token>()?);
    let expired = create("1s")?;
    let created = unix_time();
    let valid = create("1h")?;
    let revoked = create("1h")?;
    first.run(&["cluster", "token", "revoke", &revoked.secret.id()])?;
    wait_until_after(created)?;

    // The best impostor has a certificate from the right CA, and presents that CA as a master does.
    let scheduler = directory(first, Holder::AppScheduler)?;
    let file = |name| scheduler.path().join(name);
    fs::write(file("chain"), [fs::read(file("cert.pem"))?, fs::read(file("ca.pem"))?].concat())?;
    fs::rename(file("chain"), file("cert.pem"))?;
    let impostor = vec![format!("{}:8080", first.ip())];

    for (token, reason) in [
        (expired, "the token has expired"),
        (revoked, "the token was revoked"),
        (Token { secret: Secret::generate(), ..valid.clone() }, "do not know this token"),
        (Token { kind: TokenKind::Master, ..valid.clone() }, "the token is only for agents"),
        (
            Token { ca: Ca::generate()?.fingerprint(), ..valid.clone() },
            "not a master of this cluster",
        ),
        (Token { masters: impostor, ..valid }, "not a master of this cluster"),
    ] {
        let error = newcomer.error_of(&["cluster", "join", &token.to_string(), "--foreground"])?;
        assert_contains(&error, reason);
    }
    assert_eq!(first.rows(&["cluster", "ls"])?.len(), 1);
    Ok(())
}

#[test]
fn used_token_repeats_only_its_own_join() -> Result<()> {
    let cluster = JoinedCluster::init(&[])?;
    let token: Token = cluster.token(&["master"])?.parse()?;
    let machine = mezzo_enrollment::Machine { name: "m2".to_owned(), hosts: vec!["m2".to_owned()] };
    let path = |name: &str| cluster.first.directory().join(name);
    let join_into = |name| {
        let directories = [(Holder::Master, Directory::new(path(name)))];
        let outcome = block_on(&cluster.first, async || {
            join(&token, Some(&machine), &Checks::default(), &directories).await
        });
        outcome.map_or_else(|error| error.to_string(), |_| "joined".to_owned())
    };

    // Interrupt the join after the masters have answered.
    fs::create_dir_all(path("own/ca.pem"))?;
    assert_contains(&join_into("own"), "could not write");
    fs::remove_dir(path("own/ca.pem"))?;

    assert_contains(&join_into("thief"), "already used");
    assert_eq!(join_into("own"), "joined");
    assert_eq!(Directory::new(path("own")).ca()?.fingerprint(), token.ca);

    let forged = Token { secret: Secret::generate(), ..token.clone() };
    let own = [(Holder::Master, Directory::new(path("own")))];
    let replay = block_on(&cluster.first, async || {
        join(&forged, Some(&machine), &Checks::default(), &own).await
    });
    assert_contains(&replay.unwrap_err().to_string(), "do not know this token");
    Ok(())
}

#[test]
fn agent_cannot_join_or_register_as_another_machine() -> Result<()> {
    let cluster = JoinedCluster::init(&[])?;
    let token = cluster.token(&["agent"])?.parse()?;
    let first = &cluster.first;
    let hostname = first.ip().to_string();
    let own = Directory::new(first.directory().join("own"));
    let directories = [(Holder::Agent, own.clone())];
    let machine = |host: &str| mezzo_enrollment::Machine {
        name: "a1".to_owned(),
        hosts: vec![host.to_owned()],
    };

    block_on(first, async || {
        let refusal = join(&token, Some(&machine(&hostname)), &Checks::default(), &directories)
            .await
            .unwrap_err();
        assert_contains(&refusal.to_string(), "belongs to the machine");
        join(&token, Some(&machine("a1")), &Checks::default(), &directories).await?;

        let identity = Identity::read(&own.identity_flags())?;
        let endpoint = identity.endpoint(ServerKind::Master, first.master_address())?;
        let mut client = AgentLinkClient::new(identity.connect(endpoint).await?);

        let agent_info = Some(AgentInfo { hostname, ..AgentInfo::default() });
        let message =
            Some(Message::Register(Box::new(Register { agent_info, ..Register::default() })));
        let link = client.connect(tokio_stream::once(AgentToMaster { message })).await?;
        let refusal = link.into_inner().message().await.unwrap_err();
        assert_contains(refusal.message(), "belongs to the machine");
        Ok(())
    })
}

#[test]
fn only_administrators_manage_the_cluster() -> Result<()> {
    let mut cluster = JoinedCluster::init(&[])?;
    let laptop = cluster.add_user("eve", &["--permissions", "viewer"])?;

    let post = |client: &Curl, path: &str, body| {
        let url = url(&cluster.first, &format!("5050{path}"));
        client.run(&["--header", "Content-Type: application/json", "--data", body, &url])
    };
    let anonymous = Curl::new(&laptop, Holder::User, &[])?;
    let viewer = Curl::with_certificate(&laptop, Holder::User)?;
    let scheduler = Curl::with_certificate(&cluster.first, Holder::AppScheduler)?;

    let create = r#"{"type": "create_token", "purpose": "master", "ttl_secs": 60}"#;
    let list = r#"{"namespace": "mezzo.enrollment", "list": {}}"#;
    for (client, path, body, reason) in [
        (&anonymous, "/cluster/v1/admin", create, "authentication failed"),
        (&viewer, "/cluster/v1/admin", create, "only administrators"),
        (&scheduler, "/cluster/v1/admin", create, "only administrators"),
        (&anonymous, "/cluster/v1/roster", "", "authentication failed"),
        (&viewer, "/cluster/v1/roster", "", "only daemons"),
        (&anonymous, "/cluster/v1/renew", r#""unsigned""#, "invalid key"),
        (&scheduler, "/api/v1/state", list, "reserved"),
    ] {
        assert_contains(&post(client, path, body), reason);
    }
    Ok(())
}

#[test]
fn new_machine_takes_the_address_of_a_gone_agent() -> Result<()> {
    let mut cluster = JoinedCluster::init(&[])?;
    let token = cluster.token(&["agent"])?;
    let mut machine = cluster.join(&token)?;
    let first = &cluster.first;
    let old_id = first.rows(&["agents"])?[0]["agent_id"].as_str().unwrap().to_owned();
    let old_key = directory(&machine, Holder::Agent)?;

    machine.power_off()?;
    machine.reconnect()?;
    for variable in ["MEZZO_CONFIG_DIR", "MEZZO_WORK_DIR", "MEZZO_RUNTIME_DIR"] {
        machine.set_variable(variable, machine.directory().join(variable).to_str().unwrap());
    }
    assert_contains(&machine.start_again().unwrap_err().to_string(), "belongs to the machine");

    first.run(&["mark-agent-gone", &old_id])?;
    machine.start_again()?;
    first.run(&["run", "--", "true"])?;
    Curl::with_key_in(&machine, Holder::Agent, &old_key)?
        .wait_for("401", &url(first, "5050/version"))
}
