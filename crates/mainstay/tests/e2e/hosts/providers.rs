//! Machines of providers, at a mock whose machines are test hosts.

use crate::{
    builds::bundle,
    hosts::voting::survives_host_loss,
    support::cloud::{Cloud, FIRST_HOST, assert_refused, http},
};
use mainstay_testkit::{saw, until};
use serde_json::{Value, json};
use std::collections::BTreeSet;

macro_rules! for_each_provider {
    ($($test:ident),*) => {
        $(mod $test {
            #[test]
            fn hetzner() {
                super::$test("hetzner");
            }
            #[test]
            fn digitalocean() {
                super::$test("digitalocean");
            }
            #[test]
            fn ec2() {
                super::$test("ec2");
            }
        })*
    };
}

for_each_provider!(
    a_host_comes_and_goes,
    refusals_leave_no_machine,
    kills_and_lost_replies_leave_the_exact_number
);

fn a_host_comes_and_goes(kind: &'static str) {
    let Some(c) = Cloud::with_provider(kind, &[]) else { return };
    c.assert_machine_count(0);
    assert_eq!(c.cli("provider check cloud")["ok"], true);
    assert!(c.cli("provider regions").as_array().unwrap().len() >= 3, "more than a page");
    let plans = c.cli(&format!("provider plans --region {}", c.fact("region").to_uppercase()));
    let plan =
        plans.as_array().unwrap().iter().find(|plan| plan["name"] == c.fact("plan")).unwrap();
    let cost = plan["price"]["per_month"]
        .as_f64()
        .map_or("an unknown amount".into(), |price| format!("{price:.2}"));
    assert!(kind == "ec2" || !plan["price"].is_null());
    assert!(
        c.cli(&format!("host add db2 {} --dry-run", c.machine_flags()))["summary"][0]
            .as_str()
            .unwrap()
            .contains(&cost)
    );
    assert_eq!(c.state()["created"], 0);

    // Only EC2 has the second fault, and only DigitalOcean the third. EC2's image is Ubuntu's, and
    // DigitalOcean's stays Debian's.
    let distribution = (kind == "hetzner").then_some("rocky");
    let faults = json!({
        "rate_limit": 2,
        "unknown_group": { "firewall": 4, "create": 2 },
        "unknown_key": { "read": 2, "create": 1 },
        "distribution": distribution,
    });
    c.control("faults", faults);
    let no_etcd = if kind == "hetzner" { "--no-etcd" } else { "" };
    let host = c.cli(&format!("host add db2 {} {no_etcd}", c.machine_flags()));
    check_order_details(&c, kind);
    assert_eq!(
        (&host["status"], &host["region"], &host["machine"]["plan"]),
        (&json!("ready"), &json!(c.fact("region")), &plan["name"])
    );
    let own = format!("{FIRST_HOST}/32");
    let between = json!({ "ports": "8421-8424", "sources": [own, format!("{}/32", host["address"].as_str().unwrap())] });
    assert_eq!(c.state()["firewall"], json!([{ "ports": "22", "sources": [own] }, between]));
    c.assert_machine_count(1);
    assert_eq!(
        c.cli("host upgrade")["numbers"]["hosts"],
        0,
        "the host key that Mainstay has kept is the machine's"
    );

    assert_refused(
        c.try_cli(&format!("provider set cloud {}", c.credentials("other_account_token"))),
        &["another account"],
    );
    assert_refused(c.try_cli("provider remove cloud --yes"), &["has 1 machine"]);
    assert_refused(c.try_cli("provider destroy-machine db2 --yes"), &["host remove db2 --destroy"]);
    let key = c.cli("host ssh-key")["public_key"].clone();
    let has_key = || {
        c.control("authorized_keys", json!({ "address": host["address"] }))["lines"]
            .as_array()
            .unwrap()
            .contains(&key)
    };
    assert!(has_key());
    let removed = c.try_cli("host remove db2 --yes");
    assert!(removed.err.contains(&cost), "{removed:?}");
    assert!(removed.json()["ssh_key_left"].is_null(), "{removed:?}");
    assert!(!has_key(), "{removed:?}");
    assert_eq!(c.cli("provider machines")[0]["status"], "no_host");
    c.control("faults", json!({ "pending_events": 2 }));
    c.cli("provider destroy-machine db2 --yes");
    c.assert_machine_count(0);
    nothing_is_left(&c);
    c.cli("provider remove cloud --yes");
    assert!(!c.m.log().contains(c.fact("token")));
    assert!(!c.cli("audit list").to_string().contains(c.fact("token")));
    if !c.is_described() {
        mainstay_testkit::skipped(
            "the requests were not checked against the provider's description; see tests/cloud/description.py",
        );
    }
}

/// Of the only machine, and of the plan for a second one.
fn check_order_details(c: &Cloud, kind: &str) {
    let machine = c.running_machines().remove(0);
    if kind == "ec2" {
        assert_eq!(
            (&machine["is_encrypted"], &machine["cpu_credits"]),
            (&json!(true), &json!("standard"))
        );
    } else {
        let keys = machine["root_keys"].as_array().unwrap();
        assert!(keys.len() == 1, "{machine}");
        assert!(keys[0] != c.cli("host ssh-key")["public_key"], "{machine}");
    }
    let plan = c.cli(&format!("host add db3 {} --dry-run", c.machine_flags()));
    let (field, text) = match kind {
        "hetzner" => ("summary", "different physical servers"),
        "ec2" => ("summary", "different availability zones"),
        _ => ("warnings", "may share a physical server"),
    };
    assert!(plan[field].to_string().contains(text), "{plan}");
}

#[track_caller]
fn nothing_is_left(c: &Cloud) {
    let state = c.state();
    assert_eq!((&state["ssh_keys"], &state["placement_groups"]), (&json!([]), &json!([])));
}

/// The faults that only this provider has, and what the error says.
fn own_refusals(kind: &str) -> Vec<(Value, &'static str)> {
    match kind {
        "hetzner" => vec![
            (json!({ "key_quota": true }), "SSH key for new machines could not be registered"),
            (
                json!({ "group_quota": true }),
                "placement group for new machines could not be created",
            ),
            (
                json!({ "failing_action": "create_server" }),
                "could not create or start the machine (action_failed",
            ),
            (
                json!({ "failing_action": "start_server" }),
                "could not create or start the machine (action_failed",
            ),
        ],
        "digitalocean" => vec![
            (json!({ "key_quota": true }), "limit of SSH keys"),
            (json!({ "no_key_scopes": true }), "ssh_key:read"),
        ],
        _ => vec![],
    }
}

fn refusals_leave_no_machine(kind: &'static str) {
    let flags =
        ["--host-address", FIRST_HOST, "--machine-timeout=6s", "--task-period=unknown_machines=2s"];
    let Some(c) = Cloud::start(kind, true, &flags) else { return };
    let add = || c.try_cli(&format!("host add db2 {}", c.machine_flags()));
    assert_refused(c.add_provider("wrong"), &["rejected the credentials", "nothing was saved"]);
    assert_eq!(c.add_provider("read_only_token").code, 0);
    assert_refused(add(), &["write access"]);
    c.cli(&format!("provider set cloud {} --max-machines 0", c.credentials("token")));
    assert_refused(add(), &["--max-machines 1"]);
    c.cli("provider set cloud --max-machines 5");
    assert_refused(
        c.try_cli("host add db2 --provider cloud --region nowhere --plan x"),
        &["the regions are"],
    );
    for plan in
        [c.fact("sold_out_plan"), c.fact("arm_plan")].into_iter().filter(|plan| !plan.is_empty())
    {
        assert_refused(
            c.try_cli(&format!(
                "host add db2 --provider cloud --region {} --plan {plan}",
                c.fact("region")
            )),
            &[plan, "provider plans"],
        );
    }
    assert_eq!(c.state()["created"], 0);
    for (fault, text) in [
        ("quota", "limit"),
        ("sold_out", "provider cloud"),
        ("never_boots", "to boot"),
        ("wrong_host_key", "host key"),
    ] {
        c.control("faults", json!({ fault: true }));
        assert_refused(add(), &[text]);
        c.assert_machine_count(0);
    }
    for (faults, text) in own_refusals(kind) {
        c.control("faults", faults);
        assert_refused(add(), &[text]);
        c.assert_machine_count(0);
        nothing_is_left(&c);
    }

    c.control("faults", json!({}));
    assert_eq!(add().code, 0);
    let machine = c.running_machines().remove(0);
    c.control("unlabel", json!({ "id": machine["id"] }));
    assert_refused(
        c.try_cli("host remove db2 --destroy --yes"),
        &["does not have Mainstay's labels"],
    );
    c.control("plant", json!({ "installation": machine["labels"]["mainstay-installation"] }));
    // A search that runs meanwhile may find only one of the two.
    until("the alert names the machine and the volume", || {
        let alerts = saw(c.cli("alert list"));
        let alert = alerts.as_array()?.iter().find(|alert| alert["kind"] == "unknown_machines")?;
        let sentence = alert["sentence"].as_str()?;
        (sentence.contains("machine planted") && sentence.contains("volume")).then_some(())
    });
    let foreign = c
        .cli("provider machines")
        .as_array()
        .unwrap()
        .iter()
        .find(|machine| machine["status"] == "foreign")
        .cloned()
        .unwrap();
    assert_refused(
        c.try_cli(&format!("provider destroy-machine {} --yes", foreign["id"].as_str().unwrap())),
        &["no record of"],
    );
    assert_eq!((c.running_machines().len(), &c.state()["touched_bystanders"]), (1, &json!([])));
}

/// The steps in which Mainstay must be killed.
const KILLED_STEPS: [&str; 5] = ["create", "boot", "host_key", "install", "join"];

/// Makes the steps that `is_awaited` selects pause before their end, so that no poll misses them.
fn pause_steps(c: &Cloud, is_awaited: impl Fn(&str) -> bool) {
    for step in KILLED_STEPS {
        let file = c.m.dir.join(format!("add_host.{step}.done"));
        let _ = std::fs::remove_file(&file);
        if is_awaited(step) {
            std::fs::write(file, "").unwrap();
        }
    }
}

/// Kills Mainstay once in each step that it sees running, and returns those steps and the end.
fn kill_in_each_step(c: &mut Cloud, operation: &Value) -> (Vec<String>, Value) {
    let url = format!("{}/api/v1/operations/{}", c.m.url, operation["id"].as_str().unwrap());
    let token = std::fs::read_to_string(c.m.data().join("admin.token")).unwrap();
    let mut killed = vec![];
    let began = std::time::Instant::now();
    loop {
        let now = http(&url, token.trim(), None).unwrap();
        assert!(began.elapsed().as_secs() < 240, "{now}");
        if ["succeeded", "failed", "stuck"].iter().any(|end| now["status"] == *end) {
            pause_steps(c, |_| false);
            return (killed, now);
        }
        let running = now["steps"]
            .as_array()
            .unwrap()
            .iter()
            .find(|step| step["status"] == "running" || step["status"] == "undoing");
        if let Some(step) = running
            .map(|step| format!("{} {}", step["status"], step["name"]).replace('"', ""))
            .filter(|s| !killed.contains(s))
        {
            c.m.kill();
            killed.push(step);
            pause_steps(c, |step| !killed.contains(&format!("running {step}")));
            c.m.spawn();
            while !c.m.is_ready() {
                assert!(began.elapsed().as_secs() < 240, "{}", c.m.log());
            }
        }
    }
}

fn kills_and_lost_replies_leave_the_exact_number(kind: &'static str) {
    let Some(mut c) = Cloud::with_provider(kind, &["--machine-timeout=15s"]) else { return };
    let begin =
        |c: &Cloud, name: &str| c.cli(&format!("host add {name} {} --no-wait", c.machine_flags()));
    c.m.kill();
    c.m.flags.push(format!("--pause-dir={}", c.m.dir.display()));
    c.m.up();
    pause_steps(&c, |_| true);
    let operation = begin(&c, "killed");
    let (steps, end) = kill_in_each_step(&mut c, &operation);
    println!("killed in {steps:?}");
    assert_eq!(end["status"], "succeeded", "{end}");
    assert!(
        KILLED_STEPS.iter().all(|step| steps.contains(&format!("running {step}"))),
        "{steps:?}"
    );
    c.assert_machine_count(1);

    // The machine exists, its reply is lost, it is not listed yet, and Mainstay is killed.
    c.control("faults", json!({ "drop_reply": { "create": 1, "firewall": 1 }, "list_late": 5 }));
    let operation = begin(&c, "unanswered");
    until("the machine exists", || c.running_machines().len() == 2);
    c.m.kill();
    c.m.up();
    c.cli(&format!("operation watch {}", operation["id"].as_str().unwrap()));
    c.control("faults", json!({ "drop_request": { "create": 1 } }));
    c.cli(&format!("host add unheard {}", c.machine_flags()));
    c.assert_machine_count(3);
    assert_eq!(c.state()["created"], 3);
    let placements: BTreeSet<String> = c
        .running_machines()
        .iter()
        .filter_map(|machine| machine["placement"].as_str().map(String::from))
        .collect();
    let expected = [("hetzner", 1), ("digitalocean", 0), ("ec2", 3)];
    assert!(
        expected.contains(&(kind, placements.len())),
        "one group, or three zones: {placements:?}"
    );

    c.control("faults", json!({ "never_boots": true, "drop_reply": { "destroy": 1 } }));
    let operation = begin(&c, "undone");
    let (steps, end) = kill_in_each_step(&mut c, &operation);
    assert!(end["status"] == "failed", "{steps:?} {end}");
    assert!(steps.contains(&"undoing create".into()), "{steps:?} {end}");
    c.assert_machine_count(3);

    for (left, name, faults) in
        [(2, "killed", json!({})), (1, "unanswered", json!({ "drop_reply": { "destroy": 1 } }))]
    {
        c.control("faults", faults);
        let operation =
            c.cli(&format!("host remove {name} --destroy --yes --no-wait"))["operation"].clone();
        c.m.kill();
        c.m.up();
        c.cli(&format!("operation watch {}", operation["id"].as_str().unwrap()));
        c.assert_machine_count(left);
    }
    c.control("faults", json!({ "drop_request": { "destroy": 1 } }));
    c.cli("host remove unheard --destroy --yes");
    c.assert_machine_count(0);
    assert_eq!(c.state()["created"], 4);
}

#[test]
fn a_full_security_group_still_closes_removed_addresses() {
    let Some(c) = Cloud::with_provider("ec2", &["--endpoint-address", FIRST_HOST]) else { return };
    c.cli("cluster create shop --engine postgres --allow 198.51.100.1");
    c.cli(&format!("host add db2 {} --no-etcd", c.machine_flags()));
    let sources = || -> Vec<Value> {
        c.state()["firewall"]
            .as_array()
            .unwrap()
            .iter()
            .flat_map(|rule| rule["sources"].as_array().unwrap().clone())
            .collect()
    };
    let is_open = |last: u8| sources().contains(&json!(format!("198.51.100.{last}/32")));
    assert!(is_open(1));
    c.control("faults", json!({ "rule_quota": sources().len() }));
    c.cli("cluster allow shop --set 198.51.100.2 --yes");
    until("one address has replaced the other", || is_open(2) && !is_open(1));

    c.cli("cluster allow shop --set 198.51.100.3,198.51.100.4 --yes");
    let alert = until("it is told", || {
        c.cli("alert list")
            .as_array()
            .unwrap()
            .iter()
            .find(|a| a["kind"] == "firewall_outdated")
            .cloned()
    });
    assert!(alert["sentence"].as_str().unwrap().contains("Service Quotas"), "{alert}");
    assert!(!is_open(2), "{alert}");
    c.assert_machine_count(1);
}

#[test]
fn a_cluster_gets_machines_and_the_firewall_follows_its_allow_list() {
    let dir = tempfile::tempdir().unwrap();
    let file = bundle(dir.path(), "postgres@18");
    let Some(c) = Cloud::with_provider("hetzner", &["--endpoint-address", FIRST_HOST]) else {
        return;
    };
    assert_refused(
        c.try_cli(&format!("cluster create shop --engine clickhouse {}", c.machine_flags())),
        &["need a build"],
    );
    c.cli(&format!("engine install --from {}", file.display()));
    let operation = c.cli(&format!(
        "cluster create shop --engine postgres --replicas 1 {} --no-wait --accept-vulnerabilities postgresql-2026-11",
        c.machine_flags()
    ));
    let waiting = c.cli("cluster show shop");
    assert_eq!(
        (&waiting["status"], &waiting["nodes"][0]["host"]),
        (&json!("creating"), &json!("unknown"))
    );
    c.cli(&format!("operation watch {}", operation["id"].as_str().unwrap()));
    c.m.psql("shop", "create table t as select generate_series(1, 100) i");
    c.cli(&format!("node add shop {}", c.machine_flags()));
    c.assert_machine_count(3);
    assert!(c.state()["placement_groups"].as_array().unwrap().len() == 1);
    assert!(c.running_machines().iter().all(|m| m["placement"].is_string()));
    until("it survives a host", || survives_host_loss(&c.m, "shop"));

    let address = c.running_machines()[0]["address"].as_str().unwrap().to_string();
    let login = crate::support::Credentials { host: address, ..c.m.credentials("shop") };
    let to = format!("{}:{}", login.host, login.port).parse().unwrap();
    let is_open =
        || std::net::TcpStream::connect_timeout(&to, std::time::Duration::from_millis(500)).is_ok();
    assert!(!is_open(), "an empty allow-list opens nothing");
    assert!(
        c.cli("cluster show shop")["warnings"].to_string().contains("firewall lets no client in")
    );
    let allowed = c.try_cli(&format!("cluster allow shop --set {FIRST_HOST} --yes"));
    assert!(allowed.code == 0, "{allowed:?}");
    assert!(!allowed.err.contains("your own IP address"), "{allowed:?}");
    until("the firewall is open", is_open);
    assert_eq!(login.psql("select count(*) from t").out.trim(), "100");

    c.cli("node remove shop shop-3 --destroy --yes");
    c.assert_machine_count(2);
    assert!(c.try_cli("node remove shop shop-2 --yes").err.contains("per month"));
    assert!(c.try_cli("cluster delete shop --yes --skip-final-backup").err.contains("per month"));
    c.assert_machine_count(2);
    assert!(
        c.cli("provider machines")
            .as_array()
            .unwrap()
            .iter()
            .all(|machine| machine["status"] == "idle")
    );

    // Of two machines, one has a node of another cluster.
    let [shared, own] = ["1", "2"].map(|number| format!("cloud-{}-{number}", c.fact("region")));
    c.cli(&format!("cluster create blog --engine postgres --replicas 1 --host {shared},{own}"));
    c.cli(&format!("cluster create wiki --engine postgres --host {shared}"));
    c.m.psql("blog", "create table t as select 1 i");
    let plan = c.cli("cluster delete blog --destroy --dry-run");
    let line = plan["summary"][1].as_str().unwrap();
    assert!(line.contains(&own), "{plan}");
    assert!(line.contains("per month"), "{plan}");
    assert!(plan["warnings"].to_string().contains(&shared), "{plan}");
    c.cli("cluster protect blog on");
    assert_refused(c.try_cli("cluster delete blog --destroy --yes"), &["protect"]);
    c.cli("cluster protect blog off --yes");
    let deleted = c.try_cli("cluster delete blog --destroy --yes");
    assert!(deleted.code == 0, "{deleted:?}");
    assert!(
        deleted.err.contains(&format!("still paid for: machine {shared} stays")),
        "{deleted:?}"
    );
    c.assert_machine_count(1);
    c.cli("cluster delete wiki --destroy --skip-final-backup --yes");
    c.assert_machine_count(0);
    nothing_is_left(&c);
    c.cli("cluster undelete blog");
    assert_eq!(c.m.psql("blog", "select count(*) from t"), "1");
    let log = c.m.log();
    assert!(!log.contains("ERROR"), "{log}");
    assert!(!log.contains("was removed"), "{log}");
}
