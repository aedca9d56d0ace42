//! Pebble, a small ACME server, on loopback. Its DNS server resolves every name to 127.0.0.1.

use crate::support::decode_output;
use mainstay_testkit::{missing, reserve_port, until};
use serde_json::json;
use std::{
    fs::File,
    net::TcpStream,
    path::PathBuf,
    process::{Child, Command, Stdio},
};
use tempfile::TempDir;

/// Pebble's policy forbids this name.
pub const FORBIDDEN_NAME: &str = "forbidden.test";

pub fn free_port() -> u16 {
    reserve_port([127, 0, 0, 1])
}

pub fn is_installed() -> bool {
    let is_installed = Command::new("pebble").arg("--help").output().is_ok();
    if !is_installed {
        missing("Pebble is not installed; scripts/setup.sh test apt:pebble installs it");
    }
    is_installed
}

pub struct Pebble {
    /// The URL of the ACME directory.
    pub directory: String,
    /// The port at which Pebble validates HTTP challenges.
    pub http_port: u16,
    _servers: [Server; 2],
    dir: TempDir,
}

impl Pebble {
    /// Starts Pebble, which validates TLS challenges at `tls_port`.
    pub fn start(tls_port: u16, lifetime_seconds: u64) -> Pebble {
        let dir = tempfile::tempdir().unwrap();
        let file = |name: &str| dir.path().join(name);
        let https = rcgen::generate_simple_self_signed(vec!["127.0.0.1".to_string()]).unwrap();
        std::fs::write(file("https.pem"), https.cert.pem()).unwrap();
        std::fs::write(file("https.key"), https.signing_key.serialize_pem()).unwrap();
        let [acme, management, dns, dns_management] =
            [(); 4].map(|()| format!("127.0.0.1:{}", free_port()));
        let http_port = free_port();
        let config = json!({ "pebble": {
            "listenAddress": acme,
            "managementListenAddress": management,
            "certificate": file("https.pem"),
            "privateKey": file("https.key"),
            "httpPort": http_port,
            "tlsPort": tls_port,
            "domainBlocklist": [FORBIDDEN_NAME],
            "certificateValidityPeriod": lifetime_seconds,
        } });
        std::fs::write(file("pebble.json"), config.to_string()).unwrap();

        let mut resolver = Command::new("pebble-challtestsrv");
        resolver.args([
            "-dns01",
            &dns,
            "-management",
            &dns_management,
            "-defaultIPv6=",
            "-http01=",
            "-https01=",
            "-tlsalpn01=",
        ]);
        let mut ca = Command::new("pebble");
        ca.arg("-config").arg(file("pebble.json")).args(["-dnsserver", &dns]);
        // Pebble would otherwise delay validations, refuse good nonces and skip challenges, all at
        // random.
        ca.env("PEBBLE_VA_NOSLEEP", "1")
            .env("PEBBLE_WFE_NONCEREJECT", "0")
            .env("PEBBLE_AUTHZREUSE", "0");
        ca.env_remove("PEBBLE_VA_ALWAYS_VALID");
        let servers = [(resolver, "dns.log"), (ca, "pebble.log")]
            .map(|(command, log)| Server::start(command, file(log)));
        for address in [&dns, &acme, &management] {
            until("Pebble listens", || TcpStream::connect(address.as_str()));
        }

        let mut download = curl();
        download
            .arg("--cacert")
            .arg(file("https.pem"))
            .arg(format!("https://{management}/roots/0"))
            .arg("--output")
            .arg(file("root.pem"));
        let downloaded = decode_output(download.output().unwrap());
        assert_eq!(downloaded.code, 0, "{downloaded:?}");
        Pebble { directory: format!("https://{acme}/dir"), http_port, _servers: servers, dir }
    }

    /// The certificate of Pebble's own HTTPS server.
    pub fn https_certificate(&self) -> PathBuf {
        self.dir.path().join("https.pem")
    }

    /// The root of the certificates that Pebble issues.
    pub fn root(&self) -> PathBuf {
        self.dir.path().join("root.pem")
    }

    /// Returns the number of orders that Pebble has received, including those that it refused.
    pub fn orders(&self) -> usize {
        std::fs::read_to_string(self.dir.path().join("pebble.log"))
            .unwrap()
            .matches("POST /order-plz")
            .count()
    }
}

pub fn curl() -> Command {
    let mut curl = Command::new("curl");
    curl.args(["--silent", "--show-error", "--fail", "--noproxy", "*", "--max-time", "30"]);
    curl
}

struct Server(Child);

impl Server {
    fn start(mut command: Command, log: PathBuf) -> Server {
        Server(command.stdin(Stdio::null()).stdout(File::create(log).unwrap()).spawn().unwrap())
    }
}

impl Drop for Server {
    fn drop(&mut self) {
        let _ = self.0.kill();
        let _ = self.0.wait();
    }
}
