//! Hosts that are added and upgraded over SSH.

use crate::{
    hosts::voting::survives_host_loss,
    support::{
        binary,
        cloud::{Cloud, FIRST_HOST, assert_refused},
        decode_output,
    },
};
use mainstay_testkit::until;
use serde_json::{Value, json};
use std::{fs, process::Command};

/// The user's key, in the place where `ssh` looks for it.
fn usual_key(c: &Cloud) -> String {
    let file = c.m.dir.join(".ssh/id_ed25519");
    fs::create_dir_all(file.parent().unwrap()).unwrap();
    assert!(
        Command::new("ssh-keygen")
            .args(["-q", "-t", "ed25519", "-N", "", "-f"])
            .arg(&file)
            .status()
            .unwrap()
            .success()
    );
    fs::read_to_string(file.with_extension("pub")).unwrap().trim().into()
}

fn login(user: &str, host: &Value) -> String {
    format!(
        "--ssh {user}@{} --fingerprint {}",
        host["address"].as_str().unwrap(),
        host["fingerprint"].as_str().unwrap()
    )
}

#[track_caller]
fn run_on(host: &Value, script: &str) -> String {
    let ran = decode_output(
        Command::new("nsenter")
            .args(["--target", &host["pid"].to_string(), "--net", "--mount", "sh", "-ec", script])
            .output()
            .unwrap(),
    );
    assert_eq!(ran.code, 0, "{ran:?}");
    ran.out.trim().into()
}

#[test]
fn what_cannot_become_a_host_is_refused_and_stays_as_it_is() {
    let Some(c) = Cloud::start("hetzner", false, &["--host-address", FIRST_HOST]) else { return };
    let key = usual_key(&c);
    let stranger = c.control("host", json!({}));
    let other = c.control("host", json!({ "authorized_key": key }));
    let address = other["address"].as_str().unwrap();
    let fingerprint = other["fingerprint"].as_str().unwrap();
    assert_refused(
        c.try_cli(&format!("host add db2 --ssh root@{address} --yes")),
        &[&format!("--fingerprint {fingerprint}")],
    );
    assert_refused(
        c.try_cli(&format!(
            "host add db2 --ssh {address} --fingerprint {}",
            stranger["fingerprint"].as_str().unwrap()
        )),
        &["man-in-the-middle"],
    );
    assert_refused(
        c.try_cli(&format!("host add db2 {}", login("root", &stranger))),
        &[c.cli("host ssh-key")["public_key"].as_str().unwrap(), "--key-file"],
    );
    assert_refused(
        c.try_cli(&format!("host add db2 --ssh {address}:23 --fingerprint {fingerprint}")),
        &["no SSH connection"],
    );
    let plain = c.control("host", json!({ "user": "ada", "authorized_key": key }));
    assert_refused(
        c.try_cli(&format!("host add db2 {}", login("ada", &plain))),
        &["sudo without a password"],
    );
    let arm = c.control("host", json!({ "authorized_key": key, "architecture": "aarch64" }));
    assert_refused(
        c.try_cli(&format!("host add db2 {}", login("root", &arm))),
        &["aarch64", "host token"],
    );
    for (distribution, why) in [("ubuntu-22.04", "3.3.25+dfsg"), ("rocky", "neither etcd nor apt")]
    {
        let host =
            c.control("host", json!({ "authorized_key": key, "distribution": distribution }));
        assert_refused(
            c.try_cli(&format!("host add db2 {}", login("root", &host))),
            &[why, "engine install --from", "--no-etcd"],
        );
    }
    let file = c.m.dir.join(".ssh/id_ed25519.pub");
    assert_refused(
        c.try_cli(&format!("host add db2 {} --key-file {}", login("root", &other), file.display())),
        &["private key"],
    );

    // The key of the machine is in known_hosts.
    fs::write(
        c.m.dir.join(".ssh/known_hosts"),
        format!("{address} {}\n", run_on(&other, "cat /etc/ssh/ssh_host_ed25519_key.pub")),
    )
    .unwrap();
    assert!(
        c.cli(&format!("host add db2 --ssh {address} --dry-run"))["summary"][1]
            .as_str()
            .unwrap()
            .contains("is not stored")
    );
    for host in [&other, &arm] {
        assert_eq!(
            run_on(
                host,
                "grep -c mainstay ~root/.ssh/authorized_keys || true; ls /usr/local/bin/mainstay 2>/dev/null || true"
            ),
            "0"
        );
    }
    assert_eq!(c.cli("host list").as_array().unwrap().len(), 1);
}

#[test]
fn a_removed_host_refuses_the_key() {
    let Some(c) = Cloud::start("hetzner", true, &["--host-address", FIRST_HOST]) else { return };
    let key = usual_key(&c);
    let own = c.cli("host ssh-key")["public_key"].as_str().unwrap().to_string();
    let [b, d] = [(); 2]
        .map(|()| c.control("host", json!({ "user": "ada", "sudo": true, "authorized_key": key })));
    for (name, host) in [("b", &b), ("d", &d)] {
        c.cli(&format!("host add {name} {} --no-etcd", login("ada", host)));
    }
    let file = "/home/ada/.ssh/authorized_keys";
    run_on(&b, &format!("printf '%s\\n%s' '# {own}' '{key} mainstay' >>{file}"));
    let shown = || run_on(&b, &format!("stat -c '%u %a' {file}; cat {file}"));
    let before = shown();
    c.cli("host remove b --dry-run");
    assert_eq!(shown(), before);

    assert!(c.cli("host remove b --yes")["ssh_key_left"].is_null());
    assert!(shown() != before, "{}", shown());
    assert!(shown() == before.replace(&format!("restrict {own}\n"), ""), "{}", shown());
    fs::remove_file(c.m.dir.join(".ssh/id_ed25519")).unwrap();
    assert_refused(
        c.try_cli(&format!("host add again {}", login("ada", &b))),
        &["does not accept Mainstay's key"],
    );

    c.control("power", json!({ "address": d["address"], "on": false }));
    let removed = c.try_cli("host remove d --yes");
    assert!(removed.code == 0, "{removed:?}");
    assert!(removed.err.contains("may still accept"), "{removed:?}");
    assert!(removed.err.contains(&own), "{removed:?}");
    assert_eq!(c.cli("host list").as_array().unwrap().len(), 1);
}

#[test]
fn hosts_behind_nat_fail_over() {
    let Some(c) = Cloud::start(
        "hetzner",
        true,
        &["--host-address", FIRST_HOST, "--endpoint-address", FIRST_HOST],
    ) else {
        return;
    };
    let password = c.m.dir.join("password");
    fs::write(&password, "it's secret\n").unwrap();
    let b = c.control(
        "host",
        json!({ "nat": true, "user": "ada", "sudo": true, "password": "it's secret" }),
    );
    let added =
        c.cli(&format!("host add b {} --password-file {}", login("ada", &b), password.display()));
    assert!(added["address"] == b["address"], "{added}");
    assert!(added["listen_address"].as_str().unwrap().starts_with("10.99."), "{added}");
    assert_refused(
        c.try_cli(&format!("host add again {}", login("ada", &b))),
        &["already the host b"],
    );
    c.cli(&format!(
        "host add c {}",
        login("root", &c.control("host", json!({ "nat": true, "authorized_key": usual_key(&c) })))
    ));
    let first = c.cli("host list")[0]["name"].as_str().unwrap().to_string();
    c.cli(&format!("cluster create shop --engine postgres --replicas 2 --host b,c,{first}"));
    until("it survives a host", || survives_host_loss(&c.m, "shop"));
    let through_b = crate::support::Credentials {
        host: b["address"].as_str().unwrap().into(),
        ..c.m.credentials("shop")
    };
    assert_eq!(through_b.psql("create table t as select 1 i").code, 0);
    c.control("power", json!({ "address": b["address"], "on": false }));
    until("writes go on", || c.m.credentials("shop").psql("insert into t values (2)").code == 0);
    assert_eq!(c.m.psql("shop", "select count(distinct i) from t"), "2");
    assert!(!c.cli("audit list").to_string().contains("it's secret"));
}

#[test]
fn the_program_is_uploaded_upgraded_and_rolled_back() {
    // The first host gets its address from the first SSH connection.
    let Some(mut c) = Cloud::start("hetzner", false, &["--machine-timeout=15s"]) else { return };
    let key = usual_key(&c);
    let [b, d] = [(); 2].map(|()| c.control("host", json!({ "authorized_key": key })));
    assert_refused(
        c.try_cli(&format!("host add b {} --address 203.0.113.200", login("root", &b))),
        &["does not answer at 203.0.113.200"],
    );
    assert_eq!(
        run_on(&b, "grep . ~root/.ssh/authorized_keys"),
        key,
        "Mainstay's key is gone, and the user's stays"
    );
    assert_eq!(c.cli("host list").as_array().unwrap().len(), 1);
    for (name, host) in [("b", &b), ("d", &d)] {
        assert_eq!(c.cli(&format!("host add {name} {}", login("root", host)))["status"], "ready");
    }
    assert_eq!(c.cli("host list")[0]["address"], FIRST_HOST);

    c.m.program = c.m.dir.join("next").to_str().unwrap().into();
    fs::copy(binary(), &c.m.program).unwrap();
    std::io::Write::write_all(
        &mut fs::File::options().append(true).open(&c.m.program).unwrap(),
        b"next",
    )
    .unwrap();
    c.m.kill();
    c.m.up();
    let is_new =
        |host| run_on(host, "tail -c 4 /usr/local/bin/mainstay | grep -ac next || true") == "1";

    // Its agent does not start with this option, in any version.
    run_on(&b, "echo 'MAINSTAY_OPTIONS=--bogus' >/etc/default/mainstay");
    assert_refused(
        c.try_cli("host upgrade"),
        &["host b and those after it", "previous version again", "--bogus"],
    );
    assert_eq!([is_new(&b), is_new(&d)], [false, false]);
    run_on(&b, "echo >/etc/default/mainstay");

    let change = "cd /etc/ssh; rm ssh_host_ed25519_key*; ssh-keygen -qN '' -t ed25519 -f ssh_host_ed25519_key";
    let fingerprint =
        run_on(&d, &format!("{change}; ssh-keygen -lf ssh_host_ed25519_key.pub | cut -d ' ' -f 2"));
    assert_refused(c.try_cli("host upgrade"), &["man-in-the-middle", "host set d --ssh"]);
    assert_refused(
        c.try_cli(&format!("host set d --ssh {}", d["address"].as_str().unwrap())),
        &["man-in-the-middle", "--fingerprint"],
    );
    assert_refused(c.try_cli(&format!("host set d {}", login("root", &b))), &["is not host d"]);
    c.cli(&format!(
        "host set d {}",
        login("root", &json!({ "address": d["address"], "fingerprint": fingerprint }))
    ));
    assert!(c.cli("host upgrade").as_array().unwrap().iter().all(|host| host["status"] == "ready"));
    assert_eq!([is_new(&b), is_new(&d)], [true, true]);
    assert_eq!(c.cli("host upgrade")["numbers"]["hosts"], 0);
}
