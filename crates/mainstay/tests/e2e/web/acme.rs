//! `mainstay up --acme` with Pebble as the CA, and `curl` as the judge. Only [`restart`] gives that
//! flag, always with a directory on loopback.

use crate::support::{
    CommandOutput, Mainstay, binary, decode_output,
    pebble::{self, FORBIDDEN_NAME, Pebble, curl, free_port},
    test_flags,
};
use mainstay_testkit::{saw, until};
use serde_json::Value;
use std::{
    net::TcpStream,
    os::unix::fs::PermissionsExt,
    path::Path,
    process::{Command, Stdio},
};

const NAME: &str = "db.test";
const DAY_SECONDS: u64 = 86_400;

/// An installation that has had no HTTPS so far, and its port.
fn installation() -> (Mainstay, u16) {
    let m = Mainstay::start_through(
        &["env", "no_proxy=127.0.0.1", "NO_PROXY=127.0.0.1"],
        binary(),
        &[],
    );
    let port = m.url.rsplit(':').next().unwrap().parse().unwrap();
    (m, port)
}

/// Kills Mainstay and starts it with `--acme`. It waits for the command line, which trusts only
/// Mainstay's own CA.
fn restart(m: &mut Mainstay, pebble: &Pebble, public_url: &str, http_port: Option<u16>) {
    assert!(pebble.directory.starts_with("https://127.0.0.1:"));
    m.kill();
    let trusted = pebble.https_certificate();
    let acme = [
        "--acme",
        "--acme-directory",
        &pebble.directory,
        "--acme-directory-ca",
        trusted.to_str().unwrap(),
    ];
    let more = ["--acme-email", "ops@db.test", "--public-url", public_url];
    m.flags = test_flags().iter().chain(&acme).chain(&more).map(ToString::to_string).collect();
    m.flags.extend(http_port.map(|port| format!("--acme-http-port={port}")));
    m.spawn();
    until("the command line connects", || {
        (local(m, &["status"]).code == 0).then_some(()).ok_or_else(|| m.log())
    });
}

fn local(m: &Mainstay, args: &[&str]) -> CommandOutput {
    decode_output(
        Command::new(binary())
            .arg("--data-dir")
            .arg(m.data())
            .args(args)
            .stdin(Stdio::null())
            .output()
            .unwrap(),
    )
}

fn status(m: &Mainstay) -> Value {
    local(m, &["status", "--output", "json"]).json()
}

fn audit_count(m: &Mainstay, action: &str) -> usize {
    let entries = local(m, &["audit", "list", "--output", "json"]).json();
    entries.as_array().unwrap().iter().filter(|entry| entry["action"] == action).count()
}

/// The certificates with which `url` is served at `port`, if they lead to `root`.
fn chain(url: &str, port: u16, root: &Path) -> Result<String, CommandOutput> {
    let mut request = curl();
    request.args([
        "--connect-to",
        &format!("::127.0.0.1:{port}"),
        "--output",
        "/dev/null",
        "--write-out",
        "%{certs}",
    ]);
    let answer = decode_output(
        request.arg("--cacert").arg(root).arg(format!("{url}/healthz")).output().unwrap(),
    );
    if answer.code != 0 {
        return Err(answer);
    }
    assert!(answer.out.contains("BEGIN CERTIFICATE"), "{answer:?}");
    Ok(answer.out)
}

fn alert(m: &Mainstay, words: &str) -> Value {
    until("the alert says what failed", || {
        let alerts = status(m)["alerts"].as_array().unwrap().clone();
        alerts.into_iter().find(|alert| {
            alert["kind"] == "certificate_order_failed"
                && alert["sentence"].as_str().unwrap().contains(words)
        })
    })
}

#[test]
fn the_tls_challenge_gets_a_certificate_that_is_renewed_while_mainstay_serves() {
    if !pebble::is_installed() {
        return;
    }
    let (mut m, port) = installation();
    let pebble = Pebble::start(port, 36);
    let url = format!("https://{NAME}");
    restart(&mut m, &pebble, &url, None);
    let first = until("the certificate is served", || chain(&url, port, &pebble.root()));
    let process = std::fs::read_to_string(m.data().join("server.json")).unwrap();

    until("the certificate is renewed", || chain(&url, port, &pebble.root()).unwrap() != first);
    assert_eq!(std::fs::read_to_string(m.data().join("server.json")).unwrap(), process);
    until("both orders are in the audit log", || saw(audit_count(&m, "certificateIssued")) >= 2);
    assert_eq!(audit_count(&m, "certificateOrderFailed"), 0);

    // The next renewal fails, and after the expiry Mainstay's own CA takes over.
    drop(pebble);
    alert(&m, "the connection to the CA at 127.0.0.1:");
    until("the certificate has expired", || status(&m)["public_certificate"]["valid"] == false);
    chain(&url, port, &m.data().join("tls/ca.pem")).unwrap();
}

#[test]
fn the_http_challenge_gets_a_certificate_that_a_restart_keeps() {
    if !pebble::is_installed() {
        return;
    }
    let (mut m, port) = installation();
    let pebble = Pebble::start(free_port(), DAY_SECONDS);
    let url = format!("https://{NAME}:{port}");
    restart(&mut m, &pebble, &url, Some(pebble.http_port));
    until("the certificate is issued", || status(&m)["public_certificate"]["valid"] == true);
    let first = chain(&url, port, &pebble.root()).unwrap();
    assert!(
        TcpStream::connect(("127.0.0.1", pebble.http_port)).is_err(),
        "the port of the challenge is still open"
    );
    assert_eq!(
        std::fs::metadata(m.data().join("tls/acme.json")).unwrap().permissions().mode() & 0o777,
        0o600
    );
    let shown = local(&m, &["status"]);
    assert!(shown.out.contains("The public certificate for db.test is valid until"), "{shown:?}");

    restart(&mut m, &pebble, &url, Some(pebble.http_port));
    assert_eq!(chain(&url, port, &pebble.root()).unwrap(), first);
    let certificate = status(&m)["public_certificate"].clone();
    assert!(
        certificate["sentence"].as_str().unwrap().contains("Mainstay renews it at"),
        "{certificate}"
    );
    assert_eq!(pebble.orders(), 1);

    let other = format!("https://other.test:{port}");
    restart(&mut m, &pebble, &other, Some(pebble.http_port));
    until("another name gets its own certificate", || chain(&other, port, &pebble.root()));
    assert_eq!(pebble.orders(), 2);
}

#[test]
fn a_ca_that_refuses_locks_nobody_out_and_is_not_asked_again_at_once() {
    if !pebble::is_installed() {
        return;
    }
    let (mut m, port) = installation();
    let pebble = Pebble::start(free_port(), DAY_SECONDS);
    let forbidden = format!("https://{FORBIDDEN_NAME}:{port}");
    restart(&mut m, &pebble, &forbidden, Some(pebble.http_port));
    let raised = alert(&m, "forbidden by policy");
    assert!(
        raised["sentence"].as_str().unwrap().contains("use another name in --public-url"),
        "{raised}"
    );
    assert_eq!(audit_count(&m, "certificateOrderFailed"), 1);
    chain(&forbidden, port, &m.data().join("tls/ca.pem")).unwrap();

    restart(&mut m, &pebble, &forbidden, Some(pebble.http_port));
    assert_eq!(alert(&m, "forbidden by policy")["id"], raised["id"]);
    assert_eq!(status(&m)["public_certificate"]["valid"], false);
    assert_eq!(pebble.orders(), 1);

    // Pebble looks for the answer at another port.
    let url = format!("https://{NAME}:{port}");
    let wrong_port = free_port();
    restart(&mut m, &pebble, &url, Some(wrong_port));
    alert(&m, &format!("port 80 is forwarded to port {wrong_port}"));

    restart(&mut m, &pebble, &url, Some(pebble.http_port));
    until("the certificate is served", || chain(&url, port, &pebble.root()));
    until("the alert is resolved", || {
        !status(&m)["alerts"].to_string().contains("certificate_order_failed")
    });
}
