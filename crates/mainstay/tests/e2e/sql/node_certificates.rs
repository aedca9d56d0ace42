//! Certificates of nodes that speak TLS themselves, with MariaDB's own client as the judge.

use crate::support::{CommandOutput, Credentials, Mainstay, decode_output, files, unpacked_dir};
use mainstay_testkit::until;
use std::{
    io::Read,
    net::TcpListener,
    path::{Path, PathBuf},
    process::{Command, Stdio},
    sync::Arc,
};

pub fn ask(dir: &Path, login: &Credentials, options: &[&str], sql: &str) -> CommandOutput {
    let mut client = Command::new(dir.join("usr/bin/mariadb"));
    client.args([
        "--no-defaults",
        "-N",
        "--ssl-verify-server-cert",
        "-u",
        &login.user,
        "-h",
        &login.host,
        "-e",
        sql,
    ]);
    client.arg(format!("--port={}", login.port)).args(options);
    decode_output(client.env("MYSQL_PWD", &login.password).stdin(Stdio::null()).output().unwrap())
}

fn certificate_file(m: &Mainstay) -> PathBuf {
    files(&m.data().join("nodes"))
        .into_iter()
        .find(|file| file.ends_with("run/certificate.pem"))
        .expect("the node has a certificate")
}

#[test]
fn mariadb_gets_new_ones_without_a_restart_and_cannot_pose_as_the_api() {
    let Some(dir) = unpacked_dir("mariadb") else { return };
    let mut m = Mainstay::start_with(&[
        "--engine-dir",
        dir.to_str().unwrap(),
        "--task-period",
        "node_certificates=1s",
    ]);
    m.cli(&["cluster", "create", "shop", "--engine", "mariadb"]);
    let login = m.credentials("shop");
    let ca = m.data().join("tls/ca.pem");
    let with_ca = format!("--ssl-ca={}", ca.display());
    let verified = ask(&dir, &login, &[&with_ca], "SELECT 1");
    assert_eq!(verified.code, 0, "{}", verified.err);

    // As a cluster of an earlier version has it: the node starts with a self-signed certificate.
    m.kill();
    m.flags.extend(["--disable-task".into(), "node_certificates".into()]);
    m.up();
    std::fs::remove_file(certificate_file(&m)).unwrap();
    m.cli(&["cluster", "restart", "shop"]);
    assert_ne!(ask(&dir, &login, &[&with_ca], "SELECT 1").code, 0);
    let before = ask(&dir, &login, &[], "SELECT @@gtid_binlog_pos");
    assert_eq!(before.code, 0, "{}", before.err);
    let server = |m: &Mainstay| {
        m.processes()
            .into_iter()
            .find(|(_, command)| command.contains("mariadbd"))
            .expect("it runs")
            .0
    };
    let pid = server(&m);

    m.kill();
    m.flags.truncate(m.flags.len() - 2);
    m.up();
    until("the node shows a certificate of the CA", || {
        ask(&dir, &login, &[&with_ca], "SELECT 1").code == 0
    });
    assert_eq!(server(&m), pid);
    // Clients without the CA still verify it with their password.
    let after = ask(&dir, &login, &[], "SELECT @@gtid_binlog_pos");
    assert_eq!((after.code, after.out.trim()), (0, before.out.trim()), "{}", after.err);

    refused_as_api(&m, &login.host, &ca);
}

/// A server of this test shows the node's certificate, at the address that it is valid for.
fn refused_as_api(m: &Mainstay, address: &str, ca: &Path) {
    let file = certificate_file(m);
    let (chain, key) = mainstay_gateway::read_certificate(&file, &file).unwrap();
    let config = Arc::new(mainstay_gateway::server_config(chain, key).unwrap());
    let listener = TcpListener::bind((address, 0)).unwrap();
    let url = format!("https://{}", listener.local_addr().unwrap());
    let (heard, requests) = std::sync::mpsc::channel();
    std::thread::spawn(move || {
        for socket in listener.incoming().flatten() {
            let mut stream = rustls::StreamOwned::new(
                rustls::ServerConnection::new(config.clone()).unwrap(),
                socket,
            );
            if stream.read_exact(&mut [0]).is_ok() {
                heard.send(()).unwrap();
            }
        }
    });
    let refused = decode_output(
        m.command(&["cluster", "list"])
            .env("MAINSTAY_SERVER", url)
            .env("MAINSTAY_SERVER_CA", ca)
            .output()
            .unwrap(),
    );
    assert!(refused.code != 0, "{}", refused.err);
    assert!(refused.err.contains("belongs to a database node"), "{}", refused.err);
    assert!(requests.try_recv().is_err(), "it was sent a request");
}
