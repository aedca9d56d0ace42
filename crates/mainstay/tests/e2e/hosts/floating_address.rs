//! One name and one floating address for all hosts, with keepalived as the manual sets it up.

use crate::support::{
    binary, decode_output,
    durability::{start_fleet_with, wait_for_candidates},
    fleet::Fleet,
};
use mainstay_testkit::{saw, until};
use std::process::{Child, Command, Stdio};

const FLOATING: &str = "10.77.0.9";
const NAME: &str = "db.shop.test";

struct Keepalived(Child);

impl Keepalived {
    /// On the host at `10.77.0.n`, with the manual's configuration for `10.0.0.1`.
    fn start(mut command: Command, dir: &std::path::Path, n: u8, interface: &str) -> Keepalived {
        let manual = include_str!("../../../../../docs/hosts/one-address.md");
        let config = manual.split("```").find(|block| block.contains("vrrp_instance")).unwrap();
        let mut hosts = [1, 2, 3];
        hosts.swap(0, usize::from(n) - 1);
        let own =
            |(written, meant): (u8, u8)| (format!("10.0.0.{written}"), format!("10.77.0.{meant}"));
        let config = [1, 2, 3, 9]
            .into_iter()
            .zip(hosts.into_iter().chain([9]))
            .map(own)
            .fold(config.to_string(), |c, (a, b)| c.replace(&a, &b));
        let file = |ending: &str| dir.join(format!("keepalived-{n}.{ending}"));
        std::fs::write(file("conf"), config.replace("eth0", interface)).unwrap();
        command
            .args(["--dont-fork", "--log-console", "--vrrp", "-f"])
            .arg(file("conf"))
            .arg("-p")
            .arg(file("pid"))
            .arg("-r")
            .arg(file("vrrp"));
        Keepalived(
            command
                .stdout(Stdio::null())
                .stderr(std::fs::File::create(file("log")).unwrap())
                .spawn()
                .unwrap(),
        )
    }
}

impl Drop for Keepalived {
    fn drop(&mut self) {
        let _ = rustix::process::kill_process(
            rustix::process::Pid::from_child(&self.0),
            rustix::process::Signal::TERM,
        );
        let _ = self.0.wait();
    }
}

fn health(n: u8) -> String {
    decode_output(
        Command::new("curl")
            .args([
                "-s",
                "-m",
                "2",
                "--noproxy",
                "*",
                "-w",
                "%{http_code}",
                &format!("http://10.77.0.{n}:8425/"),
            ])
            .output()
            .unwrap(),
    )
    .out
}

#[test]
fn a_floating_address_follows_the_healthy_hosts() {
    if !std::path::Path::new("/usr/sbin/keepalived").exists() {
        return mainstay_testkit::missing("keepalived");
    }
    let flags = ["--endpoint-name", NAME, "--floating-address", FLOATING];
    let Some(mut fleet) = start_fleet_with(binary(), &["postgres", "valkey"], &flags, None) else {
        return;
    };
    let Fleet { m, b, c, .. } = &mut fleet;
    let login = m.cli(&["cluster", "credentials", "postgres"]);
    let kv = m.cli(&["cluster", "credentials", "valkey"]);
    assert!(kv["url"].as_str().unwrap().contains(&format!("@{NAME}:")), "{kv}");
    assert!(kv["all_hosts_url"].is_null(), "{kv}");
    assert_eq!(kv["addresses"].as_array().unwrap().len(), 3);
    assert_eq!(m.cli(&["cluster", "show", "postgres"])["endpoints"]["read_write"]["host"], NAME);
    let psql = |url: &str, at: Option<&str>, sql: &str| {
        let mut command = Command::new("psql");
        command
            .args([url, "-Atqc", sql])
            .current_dir(m.data().join("tls"))
            .env("PGCONNECT_TIMEOUT", "3");
        saw(decode_output(
            command
                .envs(at.map(|address| ("PGHOSTADDR", address)))
                .stdin(Stdio::null())
                .output()
                .unwrap(),
        ))
    };
    let tls_url = login["tls_url"].as_str().unwrap();
    let all_hosts_url = login["all_hosts_url"].as_str().unwrap();
    assert!(tls_url.contains("verify-full"), "{tls_url}");
    assert!(tls_url.contains(NAME), "{tls_url}");
    for n in 1..=3 {
        until("the host is healthy", || saw(health(n)) == "ok\n200");
        until("its certificate has the name", || {
            psql(tls_url, Some(&format!("10.77.0.{n}")), "select 1").code == 0
        });
    }
    assert_eq!(psql(all_hosts_url, None, "create table w(n int)").code, 0);
    wait_for_candidates(m, "postgres", 2);

    let program = "/usr/sbin/keepalived";
    let _on_c = Keepalived::start(c.command(program), &m.dir, 3, "eth0");
    let has_it =
        |mut ip: Command| decode_output(ip.arg("address").output().unwrap()).out.contains(FLOATING);
    let write = |what: &str| {
        until(what, || psql(tls_url, Some(FLOATING), "insert into w values (1)").code == 0)
    };
    until("c has the address", || has_it(c.command("ip")));
    let _on_b = Keepalived::start(b.command(program), &m.dir, 2, "eth0");
    write("a write goes through c");

    c.kill_agent();
    until("the address leaves a host without an agent", || {
        has_it(b.command("ip")) && !has_it(c.command("ip"))
    });
    write("a write goes through b");
    c.start(m);
    let _on_a = Keepalived::start(Command::new(program), &m.dir, 1, "br0");
    wait_for_candidates(m, "postgres", 2);

    // It has the address and the primary.
    b.set_link_up(false);
    write("a write goes through another host, to another primary");
    let own = || {
        decode_output(
            b.command("curl")
                .args([
                    "-s",
                    "-m",
                    "2",
                    "--noproxy",
                    "*",
                    "-w",
                    "%{http_code}",
                    "http://10.77.0.2:8425/",
                ])
                .output()
                .unwrap(),
        )
    };
    until("a host that is cut off is unhealthy", || saw(own()).out.ends_with("503"));
    b.set_link_up(true);
}
