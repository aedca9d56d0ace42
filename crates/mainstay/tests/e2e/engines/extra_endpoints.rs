//! The extra endpoint: RabbitMQ's management page with `curl`, and ClickHouse's native protocol
//! with `clickhouse-driver`.

use crate::support::{
    CommandOutput, Mainstay,
    clients::{restore, run_when_unlocked, start_with_engine},
    decode_output,
};
use serde_json::Value;
use std::{net::TcpStream, process::Command};

/// The only address in the allow-list. Clients come from 127.0.0.1 unless they choose this one.
const ALLOWED: &str = "127.0.0.77";
/// What `curl` prints as the status if it gets no response.
const NO_RESPONSE: &str = "000";
const NATIVE_CLIENT: &str = "\
import os, sys
from clickhouse_driver import Client
print(Client.from_url(os.environ['CLIENT_URL']).execute(sys.argv[1]))";

/// Creates `shop`, and turns its extra endpoint on. Returns that endpoint's host and port.
fn create_and_turn_on(m: &Mainstay, engine: &str) -> (String, u16) {
    let before = m.cli(&["cluster", "create", "shop", "--engine", engine])["endpoints"].clone();
    assert!(before["extra"]["title"].is_string(), "{before}");
    assert!(before["extra"]["endpoint"].is_null(), "{before}");
    assert!(login(m).is_null());
    run_when_unlocked(m, &["cluster", "extra-endpoint", "shop", "on"]);
    let after = m.cli(&["cluster", "show", "shop"])["endpoints"].clone();
    assert_eq!(after["read_write"], before["read_write"]);
    let endpoint = &after["extra"]["endpoint"];
    assert_eq!(endpoint["host"], before["read_write"]["host"], "{after}");
    (text(&endpoint["host"]), endpoint["port"].as_u64().unwrap() as u16)
}

fn login(m: &Mainstay) -> Value {
    m.cli(&["cluster", "credentials", "shop"])["extra"].clone()
}

fn text(value: &Value) -> String {
    value.as_str().unwrap_or_else(|| panic!("not a string: {value}")).to_string()
}

fn ca_certificate(m: &Mainstay) -> tempfile::NamedTempFile {
    let ca = tempfile::NamedTempFile::new().unwrap();
    let pem = m.try_cli(&["cluster", "ca-certificate"]);
    std::fs::write(ca.path(), pem.out).unwrap();
    ca
}

/// The HTTP status of a request. `more` are further arguments.
fn status(url: &str, more: &[&str]) -> String {
    let mut curl = Command::new("curl");
    curl.args(["--silent", "--noproxy", "*", "--max-time", "20", "--output", "/dev/null"]);
    curl.args(["--write-out", "%{http_code}", url]).args(more);
    decode_output(curl.output().unwrap()).out
}

fn native(url: &str, sql: &str) -> CommandOutput {
    let mut python = Command::new("/usr/bin/python3");
    python.args(["-c", NATIVE_CLIENT, sql]).env("CLIENT_URL", url);
    decode_output(python.output().unwrap())
}

#[track_caller]
fn assert_answers(url: &str) {
    let answer = native(url, "SELECT 6 * 7");
    assert_eq!(answer.out.trim(), "[(42,)]", "{answer:?}");
}

#[track_caller]
fn assert_refused(url: &str, reason: &str) {
    let answer = native(url, "SELECT 6 * 7");
    assert!(answer.err.contains(reason), "{answer:?}");
}

#[test]
fn rabbitmqs_management_page_is_behind_the_allow_list_and_tls() {
    let Some(m) = start_with_engine("rabbitmq") else { return };
    let (host, port) = create_and_turn_on(&m, "rabbitmq");
    let page = format!("http://{host}:{port}");
    let whoami = format!("{}/api/whoami", text(&login(&m)["url"]));
    assert_eq!(status(&page, &[]), "200");
    assert_eq!(status(&whoami, &[]), "200");
    assert_eq!(status(&format!("{page}/api/whoami"), &["--user", "guest:guest"]), "401");

    run_when_unlocked(&m, &["db-user", "create", "shop", "worker", "--access", "owner"]);
    let worker = m.cli(&["db-user", "credentials", "shop", "worker"]);
    assert!(worker["extra"].is_null(), "it cannot log in there: {}", worker["extra"]);

    let allowed = ["--interface", ALLOWED];
    run_when_unlocked(&m, &["cluster", "allow", "shop", "--set", ALLOWED, "--yes"]);
    assert_eq!(status(&whoami, &[]), NO_RESPONSE);
    assert_eq!(status(&whoami, &allowed), "200");

    run_when_unlocked(&m, &["cluster", "tls", "shop", "require", "--yes"]);
    assert_eq!(status(&whoami, &allowed), "403");
    let ca = ca_certificate(&m);
    let verified = ["--interface", ALLOWED, "--cacert", ca.path().to_str().unwrap()];
    let whoami = format!("{}/api/whoami", text(&login(&m)["url"]));
    assert!(whoami.starts_with("https://"), "{whoami}");
    assert_eq!(status(&whoami, &verified), "200");

    run_when_unlocked(&m, &["cluster", "extra-endpoint", "shop", "off"]);
    assert!(TcpStream::connect((host.as_str(), port)).is_err(), "{page} is still open");
}

#[test]
fn clickhouses_native_protocol_follows_its_cluster() {
    let mut python = Command::new("/usr/bin/python3");
    if decode_output(python.args(["-c", "import clickhouse_driver"]).output().unwrap()).code != 0 {
        mainstay_testkit::missing("the package python3-clickhouse-driver is not installed");
        return;
    }
    let Some(m) = start_with_engine("clickhouse") else { return };
    let (host, port) = create_and_turn_on(&m, "clickhouse");
    let url = text(&login(&m)["url"]);
    assert_answers(&url);
    assert_refused(&format!("clickhouse://app:wrong@{host}:{port}"), "Code: 516");
    assert_refused(&format!("clickhouse://default@{host}:{port}"), "Code: 516");

    m.cli(&["schedule", "pause", "shop"]);
    let backup = m.cli(&["backup", "create", "shop"]);
    restore(&m, &backup, "--to", "shop");
    assert_answers(&url);

    run_when_unlocked(&m, &["cluster", "allow", "shop", "--set", ALLOWED, "--yes"]);
    assert_refused(&url, "not in the allow-list");
    run_when_unlocked(&m, &["cluster", "allow", "shop", "--clear", "--yes"]);
    run_when_unlocked(&m, &["cluster", "tls", "shop", "require", "--yes"]);
    assert_refused(&url, "this cluster requires TLS");
    let ca = ca_certificate(&m);
    assert_answers(&format!("{}&ca_certs={}", text(&login(&m)["url"]), ca.path().display()));

    run_when_unlocked(&m, &["cluster", "delete", "shop", "--skip-final-backup", "--yes"]);
    assert!(TcpStream::connect((host.as_str(), port)).is_err(), "{host}:{port} is still open");
}
