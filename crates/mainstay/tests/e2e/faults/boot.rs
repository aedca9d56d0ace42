//! What a machine may lack after a boot: its firewall rules, its data disk, or an address.

use crate::support::{CommandOutput, Mainstay, binary, decode_output, fleet::own_network};
use mainstay_testkit::{saw, until};
use std::{os::unix::process::CommandExt, process::Command};

fn runs(line: &str) -> bool {
    let mut words = line.split(' ');
    Command::new(words.next().unwrap())
        .args(words)
        .output()
        .is_ok_and(|output| output.status.success())
}

/// Runs `test` in a network namespace without a way out, so that its rules and addresses are its
/// own.
fn in_own_network(test: fn()) {
    let Some(_entered) = own_network().filter(|_| runs("nft list tables")) else {
        return mainstay_testkit::skipped(
            "a network of its own needs root, iproute2, nft and a kernel with nftables",
        );
    };
    test();
}

/// As a person on the machine asks, who names no server.
fn status(m: &Mainstay, marker: &str) -> CommandOutput {
    let mut command = Command::new(binary());
    command.arg("--data-dir").arg(m.data()).arg("status").env("MAINSTAY_SERVICE_MARKER", marker);
    decode_output(command.output().unwrap())
}

fn down(m: &mut Mainstay) {
    let stopped = decode_output(
        Command::new(binary())
            .args(["down", "--engines", "--data-dir"])
            .arg(m.data())
            .output()
            .unwrap(),
    );
    assert_eq!(stopped.code, 0, "{stopped:?}");
    m.wait_for_exit();
}

#[test]
fn firewall_rules_come_back_after_a_flush_and_a_boot() {
    in_own_network(|| {
        let mut m = Mainstay::start();
        m.cli(&[
            "cluster",
            "create",
            "cache",
            "--engine",
            m.redis_engine(),
            "--allow",
            "192.0.2.0/24",
            "--yes",
        ]);
        let node = m.nodes("cache").remove(0);
        let connects = |uid: u32| {
            let open =
                format!("exec 3<>/dev/tcp/{}/{}", node["address"].as_str().unwrap(), node["port"]);
            Command::new("bash")
                .args(["-c", &open])
                .uid(uid)
                .current_dir("/")
                .output()
                .unwrap()
                .status
                .success()
        };
        assert_eq!([connects(0), connects(54_321)], [true, false]);

        assert!(runs("nft flush ruleset"));
        until("the rules are back", || !connects(54_321));

        m.cut_power();
        assert!(runs("nft flush ruleset"));
        m.spawn();
        until("the node runs again", || {
            let is_running = connects(0);
            assert!(!connects(54_321), "the node started before its rules were set");
            is_running
        });
    });
}

#[test]
fn the_service_waits_for_its_data_and_starts_anew_only_on_purpose() {
    let outside = tempfile::tempdir().unwrap();
    let marker = outside.path().join("installation.json").to_string_lossy().into_owned();
    let mut m = Mainstay::start_through(
        &["env", &format!("MAINSTAY_SERVICE_MARKER={marker}")],
        binary(),
        &[],
    );
    m.cli(&["cluster", "create", "cache", "--engine", m.redis_engine()]);
    let credentials = m.credentials("cache");
    m.redis("cache", &["set", "kept", "yes"]);
    down(&mut m);

    let disk = m.dir.join("disk");
    std::fs::rename(m.data(), &disk).unwrap();
    std::fs::create_dir(m.data()).unwrap();
    m.spawn();
    until("it says that it waits", || saw(m.log()).contains("Mainstay waits for its data"));
    let told = status(&m, &marker);
    assert!(told.code == 7, "{told:?}");
    assert!(told.err.contains("had an installation"), "{told:?}");
    assert!(told.err.contains(&marker), "{told:?}");
    // This fails unless the directory is still empty.
    std::fs::rename(&disk, m.data()).unwrap();
    until("the cluster has its data", || credentials.redis(&["get", "kept"]).out.trim() == "yes");

    down(&mut m);
    std::fs::remove_dir_all(m.data()).unwrap();
    std::fs::remove_file(&marker).unwrap();
    m.up();
    assert_eq!(m.cli(&["cluster", "list"]), serde_json::json!([]));
}

#[test]
fn databases_start_without_the_address_of_the_dashboard() {
    const ADDRESS: &str = "10.77.9.1";
    in_own_network(|| {
        let mut m = Mainstay::start();
        m.cli(&["cluster", "create", "cache", "--engine", m.redis_engine()]);
        let credentials = m.credentials("cache");
        down(&mut m);
        // Only the flag is made from this URL: the server speaks HTTPS there.
        m.url = format!("http://{ADDRESS}:8420");
        m.flags
            .extend(["--endpoint-address", ADDRESS, "--host-address", ADDRESS].map(String::from));
        assert!(runs(&format!("ip address add {ADDRESS}/32 dev lo")));
        m.spawn();
        until("Mainstay answers at the address", || status(&m, "").code == 0);
        down(&mut m);

        assert!(runs(&format!("ip address delete {ADDRESS}/32 dev lo")));
        m.spawn();
        until("the cluster answers", || credentials.redis(&["ping"]).out.trim() == "PONG");
        let told = status(&m, "");
        assert!(told.code == 7, "{told:?}");
        assert!(told.err.contains(&format!("{ADDRESS} is on no interface")), "{told:?}");
        assert!(runs(&format!("ip address add {ADDRESS}/32 dev lo")));
        until("Mainstay answers again", || status(&m, "").code == 0);
    });
}
