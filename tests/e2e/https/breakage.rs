//! Changes that would break a working HTTPS site.

use anyhow::Result;
use mezzo_tests_harness::{HttpsSite, JoinedCluster};

use super::{ADD_ROUTE, HOST, create_app, printed, words};
use crate::enrollment::assert_contains;

#[test]
fn changes_that_would_break_a_site_need_force() -> Result<()> {
    let mut cluster = JoinedCluster::init(&["--agent"])?;
    let ann = cluster.add_user("ann", &["--role", "shop"])?;
    let run = |line: &str| ann.run(&words(line));
    let refusal = |line: &str| ann.error_of(&words(line));
    let site = HttpsSite::generate(HOST)?;
    let visit = || ann.host().run(|| site.request(&cluster.first.https_address(), "GET", "/"));

    create_app(&ann)?;
    ann.run_with_input(&words("secret set tls"), site.pem())?;
    run(&format!("{ADD_ROUTE} --certificate tls --min-healthy-time 0 --wait"))?;
    let downgrade = format!("app update web --route {HOST}");
    assert_contains(&refusal(&downgrade)?, "keeps only HTTP routes");
    assert_contains(&printed(&ann, &format!("{downgrade} --dry-run"))?, "would stop working");
    assert_contains(&refusal("app update web --no-certificate")?, "and ACME is off");
    assert_contains(&refusal(&format!("domain free {HOST} --force"))?, "only administrators");

    // Any app of the host can name the secret.
    let holder = "app create holder --instances 0 --certificate tls --wait --route";
    run(&format!("{holder} https://{HOST}/other -- true"))?;
    run("app update web --no-certificate --wait")?;
    assert_contains(&refusal("app rm holder")?, "no route would name its secret");
    run("app rm holder --force --wait")?;

    // The site still depends on the secret, whose latest version a new route would deploy.
    let other = HttpsSite::generate("other.example.org")?;
    ann.run_with_input(&words("secret set tls"), other.pem())?;
    let new_route = format!("{holder} https://other.example.org -- true");
    assert_contains(&refusal(&new_route)?, "the latest version lacks this host");
    assert_eq!(visit()?.body, "hello\n");

    run(&format!("{downgrade} --force --wait"))?;
    assert!(visit().is_err());
    Ok(())
}
