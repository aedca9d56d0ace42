//! The control plane with its database in PostgreSQL, and a standby that takes over.

use crate::support::{
    Mainstay, decode_output,
    durability::{CheckedLoad, start_fleet, wait_for_candidates},
    fleet::{FIRST_HOST, Fleet, Machine},
};
use mainstay_testkit::until;
use serde_json::Value;

/// A Mainstay of its own runs the PostgreSQL for the other one's database. It lasts through a power
/// cut of the first host.
fn database() -> (Mainstay, String) {
    let other = Mainstay::start_with(&["--endpoint-address", FIRST_HOST]);
    other.cli(&["cluster", "create", "store", "--engine", "postgres"]);
    let file = other.dir.join("store.url");
    std::fs::write(
        &file,
        format!("{}\r\n", other.cli(&["cluster", "credentials", "store"])["url"].as_str().unwrap()),
    )
    .unwrap();
    (other, file.display().to_string())
}

/// `null` if the command fails.
fn on(host: &Machine, args: &[&str]) -> Value {
    let output =
        decode_output(host.mainstay().args(args).args(["--output", "json"]).output().unwrap());
    eprint!("{}", if output.code == 0 { "" } else { &output.err });
    if output.code == 0 { output.json() } else { Value::Null }
}

fn hosts(list: &Value) -> String {
    let one = |h: &Value| {
        format!(
            "{}{} {}",
            h["name"].as_str().unwrap(),
            if h["first"] == true { "*" } else { "" },
            h["status"].as_str().unwrap()
        )
    };
    let mut all: Vec<_> = list.as_array().into_iter().flatten().map(one).collect();
    all.sort();
    all.join(", ")
}

#[test]
fn a_standby_takes_over_with_backups_and_operations() {
    let Some(mut fleet) = start_fleet(&["postgres"], None) else { return };
    let (_other, file) = database();
    let vault = fleet.m.dir.join("vault");
    fleet.m.cli(&["storage", "add", "vault", "--kind", "local", "--path", vault.to_str().unwrap()]);
    fleet.m.cli(&["schedule", "set", "postgres", "--storage", "vault"]);
    assert!(fleet.m.try_cli(&["host", "set", "c", "--standby", "on"]).err.contains("--store-file"));
    fleet.m.kill();
    fleet.m.flags.extend(["--store-file".into(), file]);
    fleet.m.up();
    wait_for_candidates(&fleet.m, "postgres", 2);
    let checked = CheckedLoad::start(&fleet, "postgres", false);
    let Fleet { m, b, c, .. } = &mut fleet;
    m.cli(&["host", "set", "c", "--standby", "on"]);
    until("the standby watches", || c.show(m)["status_reason"].is_null());
    let before = m.cli(&["backup", "create", "postgres", "--storage", "vault"]);

    checked.load.note_fault("the first host loses power");
    m.cut_power();
    until("c leads", || hosts(&on(c, &["host", "list"])) == "a unreachable, b ready, c* ready");
    assert!(on(c, &["audit", "list"]).to_string().contains("host c is now the first host"));
    assert!(on(b, &["host", "list"]).is_null());
    assert_eq!(
        on(c, &["backup", "create", "postgres", "--storage", "vault"])["status"],
        "completed"
    );
    assert!(on(c, &["backup", "create", "postgres", "--storage", "local"]).is_null());
    assert!(!c.data.join("storages/local").exists());
    assert_eq!(
        decode_output(c.mainstay().args(["storage", "retire", "local", "--yes"]).output().unwrap())
            .code,
        0
    );
    assert!(!on(c, &["backup", "create", "postgres", "--storage", "local"]).is_null());
    let restored = on(c, &["restore", "run", before["id"].as_str().unwrap(), "--new", "again"]);
    assert!(!restored.is_null());
    assert!(on(c, &["cluster", "show", "again"])["status"] == "running");

    m.spawn();
    until("a is an agent", || hosts(&on(c, &["host", "list"])) == "a ready, b ready, c* ready");
    until("its node can be promoted", || {
        !on(c, &["node", "promote", "postgres", "postgres-3", "--yes"]).is_null()
    });
    assert!(on(c, &["audit", "verify"]).is_object());

    checked.load.note_fault("the control plane on c is killed");
    c.kill_agent();
    until("a leads again", || m.is_ready());
    c.start(m);
    wait_for_candidates(m, "postgres", 2);
    assert_eq!(hosts(&m.cli(&["host", "list"])), "a* ready, b ready, c ready");
    checked.assert_passes();
    is_recovered_from_its_own_backup(m, &vault);
}

fn is_recovered_from_its_own_backup(m: &Mainstay, vault: &std::path::Path) {
    m.cli(&["backup", "control-plane", "--now"]);
    let key = m.dir.join("control-plane.kit");
    let dir = m.dir.join("recovered");
    m.cli(&["backup", "control-plane", "--save-kit", key.to_str().unwrap()]);
    let mut recover = std::process::Command::new(crate::support::binary());
    recover
        .args(["recover", "--control-plane", "--yes", "--from"])
        .arg(vault)
        .arg("--key")
        .arg(&key)
        .arg("--data-dir")
        .arg(&dir);
    let output = decode_output(recover.output().unwrap());
    assert!(output.code == 0, "{} {}", output.out, output.err);
    assert!(dir.join("mainstay.db").exists(), "{} {}", output.out, output.err);
}
