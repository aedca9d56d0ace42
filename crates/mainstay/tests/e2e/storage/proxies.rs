//! Requests to buckets, webhooks and providers go through the proxy in Mainstay's environment. The
//! host names in the test do not resolve.

use crate::support::{Mainstay, binary};
use std::{
    io::{BufRead, BufReader, Write},
    net::TcpListener,
    sync::mpsc,
};

#[test]
fn requests_go_to_the_proxy_and_its_password_stays_secret() {
    let proxy = TcpListener::bind("127.0.0.1:0").unwrap();
    let variable = format!("https_proxy=http://user:hunter2@{}", proxy.local_addr().unwrap());
    let (record, requests) = mpsc::channel();
    std::thread::spawn(move || {
        for mut stream in proxy.incoming().flatten() {
            let head: Vec<String> = BufReader::new(&stream)
                .lines()
                .map_while(Result::ok)
                .take_while(|line| !line.is_empty())
                .collect();
            let _ = record.send(head.join("\n"));
            let _ = stream.write_all(b"HTTP/1.1 403 Forbidden\r\n\r\n");
        }
    });
    let m = Mainstay::start_through(
        &["env", "-u", "no_proxy", "-u", "NO_PROXY", &variable],
        binary(),
        &[],
    );
    let secret = m.dir.join("secret");
    std::fs::write(&secret, "a-secret-of-some-length").unwrap();
    m.try_cli(&["notifier", "add", "ops", "--kind", "webhook", "--url", "https://hook.invalid/in"]);
    let file = secret.display();
    for (host, command) in [
        ("hook", "notifier test ops".to_owned()),
        (
            "api",
            format!(
                "provider add cloud --kind hetzner --endpoint https://api.invalid --token-file {file}"
            ),
        ),
        (
            "s3",
            format!(
                "storage add far --kind s3 --endpoint https://s3.invalid --bucket backups --access-key AK --secret-key-file {file}"
            ),
        ),
    ] {
        let output = m.try_cli(&command.split(' ').collect::<Vec<_>>());
        assert!(output.code != 0, "{}", output.err);
        assert!(!output.err.contains("hunter2"), "{}", output.err);
        let is_tunnel = |head: String| {
            head.starts_with(&format!("CONNECT {host}.invalid:443"))
                && head.contains("dXNlcjpodW50ZXIy")
        };
        assert!(requests.try_iter().any(is_tunnel), "{command}: {}", output.err);
    }
    assert!(!m.log().contains("hunter2"));
}
