//! Requests that last longer than `preStop.wait`.

use std::io::{self, Read, Write};
use std::net::TcpStream;

use serde_json::json;

use super::{Fixture, WEB_SERVER, routed, wait, web_server, with};

/// More than the socket buffers between instance and client can hold.
const FILE_BYTES: u64 = 64 << 20;

#[test]
fn instance_finishes_download_before_it_is_killed() {
    let fixture = Fixture::start();
    let cmd = format!("truncate --size={FILE_BYTES} file; {WEB_SERVER}");
    let fields =
        json!({ "cmd": cmd, "cpus": 1, "mem": 256, "mezzo": { "routes": [{ "host": "web" }] } });
    fixture.deploy(&with(web_server("/web", 2, "text"), fields));
    // A deployment through `/v2` can end before the router knows its instances.
    wait("the route", || routed(fixture.marathon.router_address(), "web"));

    let mut download = TcpStream::connect(fixture.marathon.router_address()).unwrap();
    download.write_all(b"GET /file HTTP/1.0\r\nHost: web\r\n\r\n").unwrap();
    let mut status = [0; 12];
    download.read_exact(&mut status).unwrap();
    assert!(status.ends_with(b" 200"), "{}", status.escape_ascii());

    fixture.expect(200, "PUT", "/v2/apps/web", &json!({ "instances": 0 }));
    wait("the end of the idle instance", || {
        (fixture.cluster.master_metric("master/tasks_killed").ok()? > 0.0).then_some(())
    });
    wait("the scheduler to notice", || (fixture.task_ids("/web").len() < 2).then_some(()));
    assert_eq!(fixture.task_ids("/web").len(), 1);
    assert!(io::copy(&mut download, &mut io::sink()).unwrap() > FILE_BYTES);
    fixture.wait_until_deployed();
}
