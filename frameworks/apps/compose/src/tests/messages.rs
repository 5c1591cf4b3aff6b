//! The lines that `mezzo app apply` prints.

use std::path::Path;

use super::ports::closed_cluster;
use super::{apps, read, read_in};
use crate::{translate, yaml_documents};

const TYPICAL_FILE: &str = r#"
version: "3.8"
name: shop
x-app: &app
  image: shop/app:1
  build: .
  platform: linux/amd64
  restart: unless-stopped
  environment: {DATABASE_URL: "postgres://db/${DB_NAME:-shop}"}
  volumes: ["./uploads:/uploads"]
  networks: [front, back]
  depends_on: {db: {condition: service_healthy}}
  logging: {driver: json-file, options: {max-size: 10m, max-file: "1"}}
services:
  web: {<<: *app, container_name: shop_web, ports: ["8000:80"]}
  worker: {<<: *app, command: work, restart: on-failure}
  db:
    image: postgres
    shm_size: 256mb
    ports: ["127.0.0.1:5432:5432"]
    volumes: ["data:/var/lib/postgresql/data"]
    networks: [back]
    healthcheck: {test: [CMD, pg_isready], interval: 5s}
  debug: {image: busybox, profiles: [debug]}
networks: {front: , back: {internal: true}}
volumes: {data: {labels: [backup=daily]}}
"#;

#[test]
fn typical_file_gets_only_the_line_about_private_ports() {
    let options = closed_cluster();
    let translation = translate(yaml_documents(TYPICAL_FILE).unwrap(), &options);

    assert_eq!(apps(&translation).len(), 3);
    assert_eq!(translation.messages.warning_lines(), [""; 0]);
    let line = translation.publication.private_ports_line(&options.routing).unwrap();
    assert!(line.starts_with("private: ") && line.contains("web:80"), "{line}");
}

#[test]
fn prints_each_kind_once_with_its_services() {
    let translation = read(
        r#"
        services:
          a: {image: $ONE$TWO/a, cpuset: "0", pids_limit: 9}
          a.b: {image: $ONE/a, cpuset: "0"}
          c: {image: c, cpu_shares: 2}
        "#,
    );

    let lines = translation.messages.warning_lines();
    let starts = [
        "services.c.cpu_shares, services.{a.b,a}.cpuset: has no effect",
        "services.a.pids_limit: has no effect",
        "variables: not set, and therefore empty: ONE, TWO",
    ];
    assert_eq!(lines.len(), starts.len(), "{lines:#?}");
    assert!(lines.iter().zip(starts).all(|(line, start)| line.starts_with(start)), "{lines:#?}");
}

#[test]
fn project_is_unnamed_if_only_its_directory_names_it() {
    for (name, expected) in [("", true), ("name: deploy", false)] {
        let text = format!("{name}\nservices: {{a: {{image: a}}}}");
        assert_eq!(read_in(Path::new("/blog/deploy"), &text).is_unnamed, expected);
    }
}
