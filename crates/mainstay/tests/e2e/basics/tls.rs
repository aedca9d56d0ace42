//! TLS at the endpoint, with the engines' own clients.

use crate::support::{CommandOutput, Mainstay, decode_output};
use mainstay_testkit::until;
use std::process::{Command, Stdio};

fn psql(url: &str, what: &str) -> CommandOutput {
    decode_output(
        Command::new("psql")
            .args([url, "-Atqc", what])
            .env("PGCONNECT_TIMEOUT", "12")
            .stdin(Stdio::null())
            .output()
            .unwrap(),
    )
}

#[test]
fn clients_speak_tls_and_verify_the_endpoint() {
    let m = Mainstay::start();
    m.cli(&["cluster", "create", "books", "--engine", "postgres"]);
    m.cli(&["cluster", "create", "kv-one", "--engine", m.redis_engine()]);
    let ca = m.dir.join("ca.pem");
    let pem = m.try_cli(&["cluster", "ca-certificate"]);
    assert!(pem.code == 0, "{} {}", pem.out, pem.err);
    assert!(pem.out.starts_with("-----BEGIN CERTIFICATE-----"), "{} {}", pem.out, pem.err);
    std::fs::write(&ca, &pem.out).unwrap();

    let shown = m.cli(&["cluster", "credentials", "books"]);
    let plain = shown["url"].as_str().unwrap();
    let tls = shown["tls_url"].as_str().expect("the endpoint offers TLS");
    let verified = tls.replace("ca.pem", ca.to_str().unwrap());
    for url in [verified.as_str(), &format!("{plain}?sslmode=require")] {
        let output = psql(url, "\\conninfo");
        assert!(output.code == 0, "{url}: {} {}", output.out, output.err);
        assert!(output.out.contains("SSL connection"), "{url}: {} {}", output.out, output.err);
    }
    for url in [plain, &format!("{plain}?sslmode=disable")] {
        assert_eq!(psql(url, "select 'served'").out.trim(), "served", "{url}");
    }
    // The CA of another installation: the client says so itself.
    let other = Mainstay::start();
    let stranger = tls.replace("ca.pem", other.data().join("tls/ca.pem").to_str().unwrap());
    let refused = psql(&stranger, "select 1");
    assert!(refused.code != 0, "{}", refused.err);
    assert!(refused.err.contains("certificate verify failed"), "{}", refused.err);
    // The client does not wait for the gateway to read its alert.
    let log = || std::fs::read_to_string(m.data().join("agent/gateway.log")).unwrap();
    until("the gateway logs the reason", || log().contains("does not trust the certificate"));

    let login = m.credentials("kv-one");
    assert_eq!(
        login.redis(&["--tls", "--cacert", ca.to_str().unwrap(), "set", "a", "1"]).out.trim(),
        "OK"
    );
    assert_eq!(login.redis(&["get", "a"]).out.trim(), "1");
}
