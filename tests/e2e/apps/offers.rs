//! Apps in a cluster that is large enough for demands to limit the offers.

use std::collections::BTreeSet;

use anyhow::Result;
use mezzo_proto::internal::v1::agent_link_client::AgentLinkClient;
use mezzo_proto::internal::v1::agent_to_master::Message;
use mezzo_proto::internal::v1::{AgentToMaster, Register};
use mezzo_proto::v1;
use mezzo_types::Resources;
use serde_json::{Value, json};
use tokio_stream::StreamExt;
use tonic::transport::Channel;

use super::{Fixture, items, sleeper, text, wait, with};

const FAKE_AGENTS: u32 = 200;

/// Registers agents that never start their tasks. Only `fake150` is in the rack `small`.
async fn add_fake_agents(master: &str) -> Result<()> {
    let channel = Channel::from_shared(format!("http://{master}"))?.connect().await?;
    let resources: Resources = "cpus:4;mem:1024;disk:1024;ports:[31000-31099]".parse()?;

    for number in 0..FAKE_AGENTS {
        let rack = if number == 150 { "small" } else { "large" };
        let rack = json!({ "name": "rack", "type": "TEXT", "text": { "value": rack } });
        let info = v1::AgentInfo {
            hostname: format!("fake{number}"),
            resources: resources.to_proto(),
            attributes: vec![mezzo_proto::json::from_slice(rack.to_string().as_bytes())?],
            ..v1::AgentInfo::default()
        };
        let register = Register {
            agent_info: Some(info),
            boot_id: format!("boot{number}"),
            release: env!("CARGO_PKG_VERSION").to_owned(),
            ip: "127.0.0.1".to_owned(),
            ..Register::default()
        };

        let first = AgentToMaster { message: Some(Message::Register(Box::new(register))) };
        let outgoing = tokio_stream::once(first).chain(tokio_stream::pending());
        let link = AgentLinkClient::new(channel.clone()).connect(outgoing).await?;
        let mut incoming = link.into_inner();
        tokio::spawn(async move { while let Ok(Some(_)) = incoming.message().await {} });
    }
    Ok(())
}

/// Creates or updates an app, waits until it has `count` tasks, and returns their hosts.
fn place(fixture: &Fixture, id: &str, count: u32, fields: Value) -> BTreeSet<String> {
    fixture.expect(200, "PUT", "/v2/apps?force=true", &json!([with(sleeper(id, count), fields)]));
    wait(&format!("{count} tasks of {id}"), || {
        let response = fixture.get(&format!("/v2/apps{id}/tasks"));
        let tasks = items(&response["tasks"]);
        let hosts = tasks.iter().map(|task| text(&task["host"]).to_owned());
        (tasks.len() == count as usize).then(|| hosts.collect())
    })
}

#[test]
fn few_offers_place_spread_and_explain_apps() -> Result<()> {
    let fixture = &Fixture::start();
    let metric = |name| fixture.cluster.master_metric(name).expect("the metric should exist");
    let runtime = tokio::runtime::Runtime::new()?;
    runtime.block_on(add_fake_agents(fixture.cluster.address()))?;
    wait("all agents", || (metric("master/slaves_active") > f64::from(FAKE_AGENTS)).then_some(()));

    // This app keeps waiting while the next apps are placed.
    let in_small_rack = json!([["rack", "IS", "small"]]);
    let huge = with(sleeper("/huge", 1), json!({ "cpus": 5, "constraints": in_small_rack }));
    fixture.expect(200, "PUT", "/v2/apps", &json!([huge]));
    wait("the explanation", || {
        let explanation = fixture.get("/mezzo/v1/explain/huge");
        let summary = text(&explanation["summary"]);
        (summary.contains("not enough cpus") && summary.contains("193 more not offered"))
            .then_some(())
    });

    assert_eq!(place(fixture, "/web", 3, json!({})).len(), 3);
    assert!(
        place(fixture, "/picky", 1, json!({ "constraints": in_small_rack })).contains("fake150")
    );
    let summary = &fixture.get("/v2/queue")["queue"][0]["processedOffersSummary"];
    let offers = summary["processedOffersCount"].as_u64();
    assert!(matches!(offers, Some(1..100)), "{summary}");

    // While an app waits, the rest of a used offer returns alone, and could take both instances.
    fixture.expect(200, "DELETE", "/v2/apps/huge?force=true", &Value::Null);
    let by_rack = json!({ "constraints": [["rack", "GROUP_BY"]] });
    place(fixture, "/one-by-one", 1, by_rack.clone());
    for id in ["/one-by-one", "/at-once"] {
        assert!(place(fixture, id, 2, by_rack.clone()).contains("fake150"), "{id}");
    }

    place(
        fixture,
        "/logs",
        FAKE_AGENTS + 1,
        json!({ "instances": 1, "mezzo": { "instances": "every" } }),
    );
    Ok(())
}
