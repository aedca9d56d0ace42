//! Disaster recovery from off-site storages: an S3 bucket, an SFTP directory, and Borg repositories
//! over SSH. The data directory and all processes are gone. Each storage alone, with a recovery
//! key, is enough to restore everything, to any point in time.

use crate::support::{
    CommandOutput, Mainstay, binary, decode_output, lose_data_dir,
    storage_servers::{Bucket, SshHost},
};
use mainstay_testkit::until;
use serde_json::{Value, json};
use std::{
    collections::BTreeMap,
    os::unix::fs::PermissionsExt,
    path::PathBuf,
    process::{Command, Stdio},
};

/// Everything people entrusted to Mainstay, by what they would recognise it by.
fn memory(m: &Mainstay) -> BTreeMap<&'static str, Vec<Value>> {
    let verbs: [(&str, &[&str], &[&str]); 7] = [
        ("clusters", &["cluster", "list"], &["id", "name", "engine", "allow_list"]),
        (
            "schedules",
            &["schedule", "list"],
            &["id", "name", "cluster", "hours", "time_zone", "retention", "enabled"],
        ),
        ("storages", &["storage", "list"], &["id", "kind"]),
        ("tokens", &["token", "list"], &["name", "role"]),
        ("groups", &["group", "list"], &["id", "name", "members"]),
        ("notifiers", &["notifier", "list"], &["id", "name", "kind", "target"]),
        (
            "backups",
            &["backup", "list"],
            &["id", "cluster", "description", "position", "created_at"],
        ),
    ];
    let told = |(what, verb, fields): (&'static str, &[&str], &[&str])| {
        let all = m.cli(verb);
        let mut rows: Vec<Value> = all
            .as_array()
            .unwrap()
            .iter()
            .map(|o| fields.iter().map(|f| o[f].clone()).collect())
            .collect();
        rows.retain(|r| what != "tokens" || r[0] != "administrator");
        rows.sort_by_key(Value::to_string);
        (what, rows)
    };
    verbs.into_iter().map(told).collect()
}

/// A storage on another machine: its name, and the flags that lead there.
struct Far {
    name: &'static str,
    flags: Vec<String>,
}

struct Day {
    m: Mainstay,
    far: Vec<Far>,
    key: PathBuf,
    kit: PathBuf,
    control_plane_kit: PathBuf,
    token: String,
}

impl Day {
    /// `recover`, where no server is known and nothing else is: the address typed, and the key.
    fn recover(&self, from: &Far, args: &[&str]) -> CommandOutput {
        let key =
            if args.contains(&"--control-plane") { &self.control_plane_kit } else { &self.key };
        self.asked(
            from.flags
                .iter()
                .map(String::as_str)
                .chain(["--key", key.to_str().unwrap()])
                .chain(args.iter().copied())
                .collect(),
        )
    }

    /// With the kit, which knows all of that.
    fn recover_by_kit(&self, args: &[&str]) -> CommandOutput {
        self.asked(
            ["--key", self.control_plane_kit.to_str().unwrap()]
                .into_iter()
                .chain(args.iter().copied())
                .collect(),
        )
    }

    fn asked(&self, args: Vec<&str>) -> CommandOutput {
        let mut c = Command::new(binary());
        c.arg("recover").arg("--data-dir").arg(self.m.data()).args(args);
        c.args(["--output", "json"])
            .env_remove("MAINSTAY_SERVER")
            .env_remove("MAINSTAY_TOKEN")
            .stdin(Stdio::null());
        decode_output(c.output().unwrap())
    }

    /// Two clusters and all that belongs to them, backed up to the far storages alone.
    fn before(m: Mainstay, far: Vec<Far>) -> Day {
        for place in &far {
            m.cli(
                &["storage", "add", place.name]
                    .into_iter()
                    .chain(place.flags.iter().map(String::as_str))
                    .collect::<Vec<_>>(),
            );
        }
        let storages: Vec<&str> = far.iter().flat_map(|place| ["--storage", place.name]).collect();
        m.cli(&["cluster", "create", "pg-one", "--engine", "postgres"]);
        m.cli(&["cluster", "create", "kv-one", "--engine", m.redis_engine()]);
        m.cli(&["cluster", "allow", "kv-one", "--set", "127.0.0.0/8"]);
        let nightly = "schedule set pg-one --name nightly --days mon,thu --hours 4 --time-zone Europe/Berlin --retention-days 9";
        m.cli(&nightly.split(' ').chain(storages.iter().copied()).collect::<Vec<_>>());
        m.cli(&["schedule", "pause", "pg-one", "--name", "nightly"]);
        m.cli(&["group", "create", "shop", "pg-one", "kv-one"]);
        m.cli(&[
            "notifier",
            "add",
            "ops",
            "--kind",
            "webhook",
            "--url",
            "http://127.0.0.1:9/hook",
            "--events",
            "restore_done",
        ]);
        let token = m.cli(&["token", "create", "robot", "--role", "viewer"])["token"]
            .as_str()
            .unwrap()
            .to_string();
        m.psql("pg-one", "create table t(i int primary key)");
        m.redis("kv-one", &["mset", "a", "1", "b", "2"]);
        m.cli(&[
            "cluster",
            "assertions",
            "pg-one",
            "--add",
            "rows",
            "--query",
            "select count(*) from t",
            "--expect",
            "at least 1",
        ]);
        m.cli(
            &["cluster", "pitr", "on", "pg-one", "--keep-days", "3"]
                .into_iter()
                .chain(storages.iter().copied())
                .collect::<Vec<_>>(),
        );
        m.cli(
            &["backup", "create", "kv-one", "--description", "before it all went"]
                .into_iter()
                .chain(storages)
                .collect::<Vec<_>>(),
        );
        let key = m.dir.join("recovery.key");
        let kit = m.dir.join("recovery.kit");
        let control_plane_kit = m.dir.join("control-plane.kit");
        Day { m, far, key, kit, control_plane_kit, token }
    }

    fn exports_its_keys(&self) {
        self.m.cli(&["project", "recovery-key", "default", "--file", self.key.to_str().unwrap()]);
        self.m.cli(&[
            "project",
            "recovery-key",
            "default",
            "--file",
            self.kit.to_str().unwrap(),
            "--with-storages",
        ]);
        self.m.cli(&[
            "backup",
            "control-plane",
            "--save-kit",
            self.control_plane_kit.to_str().unwrap(),
        ]);
    }

    /// What `backup control-plane --now` left in the far storages.
    fn copied(&self) {
        let all = self.m.cli(&["backup", "control-plane", "--now"]);
        for place in &self.far {
            let far = all
                .as_array()
                .unwrap()
                .iter()
                .find(|s| s["storage"] == place.name)
                .unwrap_or_else(|| panic!("{all}"));
            assert!(far["last_at"].is_string(), "{far}");
            assert!(far["error"].is_null(), "{far}");
            assert!(far["late"] == false, "{far}");
        }
    }

    /// Each of the storages has the log up to there.
    fn reaches(&self, moment: &str) {
        let wanted: jiff::Timestamp = moment.parse().unwrap();
        let there = |s: &Value| {
            s["to"].as_str().is_some_and(|to| to.parse::<jiff::Timestamp>().unwrap() >= wanted)
        };
        until("the window reaches the moment", || {
            let window = self.m.cli(&["cluster", "pitr", "show", "pg-one"]);
            there(&window) && window["storages"].as_array().unwrap().iter().all(there)
        });
    }
}

fn the_kit_is_for_its_owner(day: &Day) {
    assert_eq!(day.kit.metadata().unwrap().permissions().mode() & 0o777, 0o600);
    let kit: Value = serde_json::from_slice(&std::fs::read(&day.kit).unwrap()).unwrap();
    for place in &day.far {
        let far =
            kit["storages"].as_array().unwrap().iter().find(|s| s["name"] == place.name).unwrap();
        assert!(
            far["secret_key"].is_string() || far["ssh_key"].is_string(),
            "{:?}",
            far.as_object().unwrap().keys()
        );
        if far["kind"] == "borg" {
            let exported = |k: &Value| {
                k["key_export"].as_str().is_some_and(|e| e.starts_with("BORG_KEY "))
                    && k["error"].is_null()
            };
            assert!(kit["borg"].as_array().unwrap().iter().filter(|k| exported(k)).count() >= 2);
            let is_of_wal = |k: &&Value| k["repository"].as_str().unwrap().ends_with(".log");
            assert_eq!(
                kit["borg"]
                    .as_array()
                    .unwrap()
                    .iter()
                    .filter(is_of_wal)
                    .filter(|k| exported(k))
                    .count(),
                1
            );
        }
    }
    assert!(kit["by_hand"].as_array().unwrap().len() >= 2);
    let acts = day.m.cli(&["audit", "list"]);
    assert!(
        acts.as_array()
            .unwrap()
            .iter()
            .any(|a| a["action"] == "exportRecoveryKit" && a["result"] == "done")
    );
    assert!(!acts.to_string().contains(kit["key"].as_str().unwrap()));
    assert!(!day.m.log().contains(kit["key"].as_str().unwrap()));
    let again = day.m.try_cli(&[
        "project",
        "recovery-key",
        "default",
        "--file",
        day.kit.to_str().unwrap(),
        "--with-storages",
    ]);
    assert_eq!(again.code, 4, "no file is overwritten: {}", again.err);
    let robot = day
        .m
        .command(&["project", "recovery-key", "default", "--file", "/nowhere/x", "--with-storages"])
        .env("MAINSTAY_TOKEN", &day.token)
        .output();
    assert_eq!(decode_output(robot.unwrap()).code, 5);
}

/// The server's clock, in words that `--until` takes.
fn moment(m: &Mainstay, cluster: &str) -> String {
    std::thread::sleep(std::time::Duration::from_millis(300));
    let now = m.psql(
        cluster,
        "select to_char(clock_timestamp() at time zone 'UTC', 'YYYY-MM-DD\"T\"HH24:MI:SS.US\"Z\"')",
    );
    std::thread::sleep(std::time::Duration::from_millis(300));
    now
}

const ROWS: &str = "select string_agg(i::text, ',' order by i) from t";

/// With nothing but the way to this storage and the key: what there was is there again, and a
/// moment of the log comes out of this storage, also of what was written after the last copy of the
/// control plane.
fn back_from(
    day: &mut Day,
    at: usize,
    before: &BTreeMap<&'static str, Vec<Value>>,
    moment: &str,
    rows: &str,
) {
    let place = &day.far[at];
    let found = day.recover(place, &[]);
    assert_eq!(found.code, 0, "{}", found.err);
    let found = found.json();
    let opens = |name: &str| {
        found
            .as_array()
            .unwrap()
            .iter()
            .any(|f| f["cluster"].as_str().unwrap_or("-") == name && f["opens"] == true)
    };
    assert!(["kv-one", "pg-one"].into_iter().all(opens), "{found}");
    assert!(!opens("control-plane"), "{found}");
    // The last one by the kit, which knows them all.
    let is_last = at + 1 == day.far.len();
    let back = if is_last {
        day.recover_by_kit(&["--control-plane"])
    } else {
        day.recover(place, &["--control-plane"])
    };
    assert_eq!(back.code, 0, "{}", back.err);
    let output = back.json();
    assert!(
        ["kv-one", "pg-one"]
            .iter()
            .all(|name| output["clusters"].as_array().unwrap().contains(&json!(name))),
        "{output}"
    );
    // A recovered Mainstay backs itself up, so only the first recovery finds WAL that it did not know.
    if at == 0 {
        assert!(output["log_parts"].as_u64().unwrap() >= 1, "{output}");
    }
    if is_last {
        assert!(output["lost_copies"] == 0, "{output}");
        assert!(output["unseen"] == json!([]), "{output}");
    }
    day.m.up();
    let m = &day.m;
    let name = day.far[at].name;
    until("what is lost is said", || {
        m.cli(&["cluster", "show", "pg-one"])["status"] == "unreachable"
    });
    let after = memory(m);
    for (what, rows) in before {
        let missing: Vec<&Value> = rows.iter().filter(|row| !after[what].contains(row)).collect();
        assert!(
            missing.is_empty(),
            "{what} from {name}: {missing:?} is missing of {:?}",
            after[what]
        );
    }
    let as_robot = m
        .command(&["cluster", "list", "--output", "json"])
        .env("MAINSTAY_TOKEN", &day.token)
        .output()
        .unwrap();
    assert!(as_robot.status.success(), "a token of before still lets in");
    let new = format!("pg-{name}");
    m.cli(&[
        "restore",
        "run",
        "--until",
        moment,
        "--from-cluster",
        "pg-one",
        "--new",
        &new,
        "--storage",
        name,
    ]);
    assert_eq!(m.psql(&new, ROWS), rows, "{moment} from {name}");
}

/// In place, from whichever storage is chosen; and it goes on as if nothing had been.
fn all_in_place(day: &Day, kv: &str, (moment, rows): (&str, &str)) {
    let m = &day.m;
    let window = m.cli(&["cluster", "pitr", "show", "pg-one"]);
    assert_eq!((window["keep_days"].as_i64(), &window["gaps"]), (Some(3), &json!([])), "{window}");
    for how in
        [["--until", moment, "--to", "pg-one", "--yes"], [kv, "--to", "kv-one", "--yes", "--wait"]]
    {
        let restored = m.cli(&["restore", "run"].into_iter().chain(how).collect::<Vec<_>>());
        assert_eq!(restored["status"], "completed", "{restored}");
    }
    assert_eq!(
        (m.psql("pg-one", ROWS), m.redis("kv-one", &["get", "b"])),
        (rows.into(), "2".into())
    );
    assert_eq!(
        m.cli(&["backup", "create", "pg-one", "--storage", day.far[0].name])["status"],
        "completed"
    );
    day.copied();
    // What was between the end and the restore is shown as what it is.
    until("a new window begins", || {
        m.cli(&["cluster", "pitr", "show", "pg-one"])["gaps"]
            .as_array()
            .is_some_and(|g| g.len() == 1)
    });
}

#[test]
fn a_bucket_or_sftp_alone_brings_everything_back() {
    each_far_storage_alone_brings_everything_back(false);
}

#[test]
#[ignore = "it takes minutes; make soak runs it"]
fn so_does_borg() {
    each_far_storage_alone_brings_everything_back(true);
}

fn each_far_storage_alone_brings_everything_back(with_borg: bool) {
    let m = Mainstay::start();
    let bucket = Bucket::start(&m.dir);
    let host = SshHost::start();
    let far = [
        bucket.as_ref().map(|b| Far { name: "bucket", flags: b.flags() }),
        host.as_ref().map(|h| Far { name: "attic", flags: h.sftp_flags() }),
        host.as_ref().filter(|_| with_borg).map(|h| Far { name: "vault", flags: h.borg_flags() }),
    ];
    let far: Vec<Far> = far.into_iter().flatten().collect();
    if far.is_empty() {
        return;
    }
    let mut day = Day::before(m, far);
    day.m.psql("pg-one", "insert into t values (1)");
    let first = moment(&day.m, "pg-one");
    day.reaches(&first);
    day.exports_its_keys();
    the_kit_is_for_its_owner(&day);
    let before = memory(&day.m);
    let kv = day.m.cli(&["backup", "list", "kv-one"])[0]["id"].as_str().unwrap().to_string();
    day.copied();
    // The log goes on after the last copy of the control plane.
    day.m.psql("pg-one", "insert into t values (2)");
    let second = moment(&day.m, "pg-one");
    day.m.psql("pg-one", "insert into t values (3)");
    let third = moment(&day.m, "pg-one");
    day.reaches(&third);
    let wanted = [(first, "1"), (second.clone(), "1,2"), (third, "1,2,3")];
    for (at, (moment, rows)) in wanted.iter().enumerate().take(day.far.len()) {
        lose_data_dir(&mut day.m);
        back_from(&mut day, at, &before, moment, rows);
    }
    all_in_place(&day, &kv, (&second, "1,2"));
    assert_eq!(bucket.map_or(0, |b| b.unfinished_uploads()), 0);
}
