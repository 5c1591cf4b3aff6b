//! Offer constraints and `mezzo explain`.

use std::time::Duration;

use mezzo_sdk::v1::scheduler::attribute_constraint::{self, predicate, selector};
use mezzo_sdk::v1::scheduler::offer_constraints::{RoleConstraints, role_constraints::Group};
use mezzo_sdk::v1::scheduler::{AttributeConstraint, OfferConstraints};
use mezzo_sdk::{Event, Events, Framework, Scheduler, v1};
use mezzo_tests_harness::{Cluster, Daemon, Options};
use serde_json::Value;

/// Returns offer constraints that select the agents whose rack matches `regex`.
fn on_racks(regex: &str) -> OfferConstraints {
    let regex = regex.to_owned();
    let rack = AttributeConstraint {
        selector: attribute_constraint::Selector {
            selector: Some(selector::Selector::AttributeName("rack".to_owned())),
        },
        predicate: attribute_constraint::Predicate {
            predicate: Some(predicate::Predicate::TextMatches(predicate::TextMatches { regex })),
        },
    };

    let groups = vec![Group { attribute_constraints: vec![rack] }];
    let role_constraints = [("*".to_owned(), RoleConstraints { groups })].into();
    OfferConstraints { role_constraints }
}

async fn next_offers(events: &mut Events) -> Vec<v1::Offer> {
    loop {
        if let Event::Offers(offers) =
            events.next().await.expect("the subscription should stay open")
        {
            return offers;
        }
    }
}

/// Returns the first row of `mezzo explain`.
fn explain(cluster: &Cluster, subject: &[&str]) -> Value {
    let arguments = [&["--output", "json", "explain"], subject].concat();
    let output = cluster.mezzo(&arguments).expect("mezzo should run");
    assert!(output.status.success(), "{output:?}");
    let rows: Value = serde_json::from_slice(&output.stdout).expect("the JSON should parse");
    rows[0].clone()
}

#[tokio::test]
async fn constraints_filter_offers_and_explain_gives_reason() {
    let flags = |values: [&str; 2]| values.map(str::to_owned).to_vec();
    let agent_flags = flags(["--attributes=rack:r1", "--domain=eu/a"]);
    let master_flags = flags(["--log-level=info,mezzo::allocation=trace", "--domain=eu/b"]);
    let options = Options { master_flags, agent_flags, ..Options::default() };
    let cluster = Cluster::start(options).expect("the cluster should start");
    let picky = || Framework::new("picky", "root");
    let connected = Scheduler::connect(cluster.address(), picky()).await;
    let (calls, mut events) = connected.expect("the framework should subscribe");

    let offers = next_offers(&mut events).await;
    let framework = &offers[0].framework_id.value;
    let agent = &offers[0].agent_id.value;
    let domain = offers[0].domain.clone();
    assert_eq!(
        domain,
        Some(mezzo_types::parse_domain("eu/a").expect("the domain should be valid"))
    );

    let row = explain(&cluster, &["agent", agent]);
    assert_eq!(
        (&row["framework"], &row["reason"]),
        (&framework.as_str().into(), &"this agent has no free resources".into())
    );
    assert_eq!(row["dominant_share"], 1.0, "offered resources should count towards the share");

    let result = calls.update_framework(picky(), vec![], Some(on_racks("r("))).await;
    let error = result.expect_err("an invalid regular expression should be refused").to_string();
    assert!(error.contains("'r(', which cannot be used"), "{error}");

    // The new constraints exclude the agent's rack, r1.
    calls
        .update_framework(picky(), vec![], Some(on_racks("r[2-9]")))
        .await
        .expect("UPDATE_FRAMEWORK should succeed");
    calls
        .decline(vec![offers[0].id.clone()], Some(Duration::ZERO))
        .await
        .expect("DECLINE should succeed");

    let row = explain(&cluster, &["framework", framework]);
    assert_eq!(row["reason"], "excluded by the framework's offer constraints");
    let skip_message = format!(
        "did not offer the agent to a framework agent={agent} framework={framework} role=* why=the \
         offer constraints exclude the agent"
    );
    assert!(cluster.count_log_lines(Daemon::Master, &skip_message) > 0, "{}", cluster.logs());
    assert_eq!((&row["agents"], &row["example_agent_id"]), (&1.into(), &agent.as_str().into()));

    calls
        .update_framework(picky(), vec![], Some(on_racks("r[1-9]")))
        .await
        .expect("UPDATE_FRAMEWORK should succeed");
    assert_eq!(next_offers(&mut events).await[0].agent_id.value, *agent);

    let unknown = cluster.mezzo(&["explain", "role", "nobody"]).expect("mezzo should run");
    let stderr = String::from_utf8_lossy(&unknown.stderr).into_owned();
    assert!(stderr.contains("no framework is in the role 'nobody'"), "{stderr}");
}
