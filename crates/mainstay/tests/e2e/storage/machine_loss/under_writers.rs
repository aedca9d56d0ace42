//! No write before the off-site restore point that Mainstay has shown is lost, on one host or on
//! three.

use super::{add_offsite, kit, now, offsite_point, row, time};
use crate::support::{
    CommandOutput, Credentials, Load, Mainstay, Session, binary,
    clients::{Client, repository_root},
    decode_output,
    fleet::Fleet,
    lose_data_dir,
    minio::Minio,
    sharded::ClusterClient,
};
use mainstay_model::Time;
use mainstay_testkit::{saw, until};
use parking_lot::Mutex;
use std::{collections::BTreeSet, sync::Arc, time::Duration};

const CLUSTERS: [&str; 3] = ["shop", "billing", "cache"];

/// Writes numbers with the login that the cluster had at first, and notes when each was
/// acknowledged.
struct Application {
    cluster: &'static str,
    login: Credentials,
    acknowledged: Arc<Mutex<Vec<(u64, Time)>>>,
    /// What was written before an off-site restore point.
    promised: BTreeSet<u64>,
}

impl Application {
    fn of(m: &Mainstay, cluster: &'static str) -> Application {
        let application = Application {
            cluster,
            login: m.credentials(cluster),
            acknowledged: Arc::default(),
            promised: BTreeSet::new(),
        };
        if cluster == "shop" {
            m.psql(cluster, "create table numbers (n bigint)");
        }
        application
    }

    fn mariadb(&self) -> Client {
        Client { kind: crate::support::clients::Kind::MySql, login: self.login.clone() }
    }

    fn write(&self, round: u64) -> Load {
        let cluster = self.cluster;
        let login = self.login.clone();
        let acknowledged = self.acknowledged.clone();
        let mariadb = self.mariadb();
        let mut follower = ClusterClient::new(login.clone());
        let mut session = None::<Session>;
        Load::start(move |n| {
            let n = round * 1_000_000 + n;
            let is_acknowledged = match cluster {
                "shop" => session
                    .get_or_insert_with(|| login.session())
                    .query(&format!("insert into numbers values ({n}) returning n"))
                    .is_some(),
                "billing" => mariadb.write(n),
                _ => follower
                    .try_call(&["SET", &format!("w:{n}"), &n.to_string()])
                    .is_ok_and(|reply| reply == "+OK"),
            };
            if is_acknowledged {
                acknowledged.lock().push((n, now()));
            } else {
                session = None;
            }
            std::thread::sleep(Duration::from_millis(50));
            is_acknowledged
        })
    }

    fn promise(&mut self, point: Time) {
        self.promised.extend(
            self.acknowledged.lock().drain(..).filter(|(_, at)| *at < point).map(|(n, _)| n),
        );
    }

    fn check(&self) {
        assert!(!self.promised.is_empty(), "{} was never promised anything", self.cluster);
        match self.cluster {
            "shop" => {
                let found = until("it answers", || {
                    Some(self.login.psql("select n from numbers")).filter(|output| output.code == 0)
                });
                let found: BTreeSet<u64> =
                    found.out.split_whitespace().map(|n| n.parse().unwrap()).collect();
                assert_eq!(
                    self.promised.difference(&found).collect::<Vec<_>>(),
                    Vec::<&u64>::new(),
                    "promised and lost"
                );
            }
            "billing" => self.mariadb().assert_contains(&self.promised),
            _ => ClusterClient::new(self.login.clone())
                .assert_contains("w", &Vec::from_iter(self.promised.clone())),
        }
    }
}

fn engine_dirs() -> [String; 3] {
    ["etcd", "mariadb", "valkey"].map(|engine| {
        format!(
            "--engine-dir={}",
            repository_root().join(".deps").join(engine).canonicalize().unwrap().display()
        )
    })
}

/// On the first host, with its view of the disks.
fn recover(m: &Mainstay) -> CommandOutput {
    let mut command = m.wrapped_command(binary());
    command
        .args(["recover", "--all", "--yes", "--output", "json", "--key"])
        .arg(kit(m))
        .arg("--data-dir")
        .arg(m.data());
    decode_output(command.args(engine_dirs()).output().unwrap())
}

/// With only the defaults and `--pitr`, and without the flags that other tests have.
fn deploy(m: &mut Mainstay, minio: &Minio, more: &[&str]) -> Vec<Application> {
    m.kill();
    m.flags
        .retain(|flag| !flag.starts_with("--disable-task") && !flag.starts_with("--task-period"));
    m.up();
    add_offsite(m, Some(minio));
    m.cli(&[&["cluster", "create", "shop", "--engine", "postgres", "--pitr"], more].concat());
    m.cli(&["cluster", "create", "billing", "--engine", "mariadb", "--pitr"]);
    m.cli(&["cluster", "create", "cache", "--engine", "valkey", "--shards", "3"]);
    CLUSTERS.map(|cluster| Application::of(m, cluster)).into()
}

/// Writes until a random moment, at which `lose` is called. Returns the restore points that
/// Mainstay showed just before.
fn write_until_loss(
    m: &mut Mainstay,
    applications: &mut [Application],
    round: u64,
    lose: impl FnOnce(&mut Mainstay),
) -> [Time; 3] {
    let loads: Vec<Load> =
        applications.iter().map(|application| application.write(round)).collect();
    loads.iter().for_each(|load| load.wait_for_writes(10));
    // Valkey notes the time of a backup in whole seconds.
    let began = now();
    until("the next second has begun", || now() > began.plus_seconds(1));
    until("the cache has a backup with writes", || {
        saw(m.try_cli(&["backup", "create", "cache"])).code == 0
    });
    for cluster in CLUSTERS {
        until("the writes reach the bucket", || offsite_point(m, cluster) >= Some(began));
    }
    std::thread::sleep(Duration::from_millis(rand::random_range(0..10_000)));
    let listed = m.cli(&["cluster", "list"]);
    let lost_at = now();
    lose(m);
    loads.into_iter().for_each(|load| drop(load.end()));
    let point = |name| {
        time(&listed.as_array().unwrap().iter().find(|cluster| cluster["name"] == name).unwrap()["offsite"]["to"]).unwrap()
    };
    let points = CLUSTERS.map(point);
    let ages = points.map(|point| lost_at.seconds_since(point));
    eprintln!("round {round}: the off-site restore points of {CLUSTERS:?} were {ages:.1?} s old");
    assert!(ages[0] <= 60.0);
    assert!(ages[1] <= 60.0);
    applications.iter_mut().zip(points).for_each(|(application, point)| application.promise(point));
    points
}

fn all_are_restored(back: &CommandOutput, points: [Time; 3]) {
    assert_eq!(back.code, 0, "{back:?}");
    eprintln!("the recovery took {:.0} s", back.json()["seconds"].as_f64().unwrap());
    for (cluster, point) in CLUSTERS.into_iter().zip(points) {
        assert!(
            time(&row(back, cluster)["data_as_of"]) >= Some(point),
            "{cluster}: {point} was shown: {back:?}"
        );
    }
}

#[test]
fn one_machine_is_lost_five_times() {
    let Some(minio) = Minio::start() else { return };
    let mut m = Mainstay::start_with(&engine_dirs().each_ref().map(String::as_str));
    let mut applications = deploy(&mut m, &minio, &[]);
    for round in 0..5 {
        let points = write_until_loss(&mut m, &mut applications, round, lose_data_dir);
        all_are_restored(&recover(&m), points);
        m.up();
        applications.iter().for_each(Application::check);
    }
    // Before it has stored anything new.
    lose_data_dir(&mut m);
    assert_eq!(recover(&m).code, 0);
    applications.iter().for_each(Application::check);
}

#[test]
fn on_three_hosts_the_first_is_lost_and_then_all() {
    let Some(mut fleet) = Fleet::start(&engine_dirs().each_ref().map(String::as_str)) else {
        return;
    };
    let Some(minio) = Minio::start() else { return };
    let Fleet { m, b, c, .. } = &mut fleet;
    let mut applications = deploy(m, &minio, &["--replicas", "2", "--host", "a,b,c"]);
    crate::support::durability::wait_for_candidates(m, "shop", 2);
    let is_billing_lost = m.nodes("billing")[0]["host"] == "a";
    write_until_loss(m, &mut applications, 0, lose_data_dir);
    let back = recover(m);
    assert_eq!(back.code, 0, "{back:?}");
    let results =
        CLUSTERS.map(|cluster| row(&back, cluster)["result"].as_str().unwrap().to_string());
    assert_eq!(
        results,
        ["left_alone", if is_billing_lost { "restored" } else { "left_alone" }, "left_alone"],
        "{back:?}"
    );
    m.up();
    applications.iter().for_each(Application::check);
    for cluster in CLUSTERS {
        until("all nodes run again", || {
            saw(m.cli(&["cluster", "show", cluster]))["status"] == "running"
        });
    }

    let points = write_until_loss(m, &mut applications, 1, |m| {
        for machine in [&mut *b, &mut *c] {
            machine.cut_power();
            std::fs::remove_dir_all(&machine.data).unwrap();
        }
        lose_data_dir(m);
    });
    all_are_restored(&recover(m), points);
    m.up();
    applications.iter().for_each(Application::check);
    assert_eq!(m.cli(&["host", "list"]).as_array().unwrap().len(), 1);
    let began = now();
    until("archiving goes on", || offsite_point(m, "shop") >= Some(began));
}
