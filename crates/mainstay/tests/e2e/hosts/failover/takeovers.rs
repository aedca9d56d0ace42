//! Automatic failover between three hosts, with real etcd, judged by the durability checker. All
//! failures are in `failures`.

use crate::{
    sql::{
        promotions::{archive_outlives_host, promote_with},
        rewind::last_rebuild,
    },
    support::{
        Mainstay,
        durability::{CheckedLoad, signal, start_fleet, wait_for_candidates},
        files,
        fleet::{FIRST_HOST, Fleet, placement},
        lease, unpacked_dir,
    },
};
use mainstay_testkit::{saw, until};
use rustix::process::Signal;
use std::{
    fs::Permissions,
    os::unix::fs::PermissionsExt,
    path::{Path, PathBuf},
    thread::sleep,
    time::Duration,
};

fn begin(engine: &'static str, is_direct: bool) -> Option<(Fleet, CheckedLoad)> {
    let fleet = start_fleet(&[engine], None)?;
    let checked = CheckedLoad::start(&fleet, engine, is_direct);
    wait_for_candidates(&fleet.m, engine, 2);
    Some((fleet, checked))
}

/// The takeover is recorded and told, and the old primary becomes a replica by itself, by a rewind
/// or with its data kept aside.
fn mend(m: &Mainstay, old: &str, data: &Path) {
    let cluster = old.rsplit_once('-').unwrap().0;
    until("the old primary is fenced", || {
        m.nodes(cluster).iter().any(|node| node["name"] == old && node["status"] == "fenced")
    });
    until("it is told", || {
        m.cli(&["alert", "list"]).to_string().contains(&format!("{old} or its host failed"))
    });
    wait_for_candidates(m, cluster, 2);
    let is_aside = |file: &PathBuf| {
        file.components().any(|part| part.as_os_str().to_string_lossy().starts_with("old-op_"))
    };
    let rebuild = last_rebuild(m);
    assert_eq!(rebuild["method"] == "rewind", cluster == "postgres", "{rebuild}");
    let has_lost_nothing = rebuild["method"] != "copy" && rebuild["kept_in"].is_null();
    assert!(
        has_lost_nothing || files(&data.join("nodes")).iter().any(is_aside),
        "the data of {old} is gone"
    );
    let timeline = &m.cli(&["cluster", "show", cluster, "--explain-failover"])["timeline"];
    let seconds: Option<Vec<f64>> =
        timeline["steps"].as_array().unwrap().iter().map(|step| step["seconds"].as_f64()).collect();
    assert!(timeline["from"] == old, "{timeline}");
    assert!(timeline["under_way"] == false, "{timeline}");
    assert!(seconds.is_some_and(|all| all[0] > lease().as_secs_f64()), "{timeline}");
}

#[test]
fn postgres_loses_nothing_whichever_host_fails() {
    let Some((mut fleet, checked)) = begin("postgres", true) else { return };
    let Fleet { m, b, .. } = &mut fleet;
    assert!(
        m.cli(&["cluster", "credentials", "postgres"])["all_hosts_url"]
            .as_str()
            .unwrap()
            .contains(",10.77.0.2:")
    );
    checked.expect_takeover("the primary's host is cut off", || b.set_link_up(false));
    b.set_link_up(true);
    mend(m, "postgres-1", &b.data);

    checked.load.note_fault("a planned promotion");
    let promote = ["node", "promote", "postgres", "postgres-3", "--yes"];
    until("a planned promotion", || {
        m.try_cli(&promote).code == 0 || placement(m, "postgres").ends_with('*')
    });
    wait_for_candidates(m, "postgres", 2);
    checked.expect_takeover("the first host loses power, with the primary", || m.cut_power());
    m.up();
    mend(m, "postgres-3", &m.data());
    assert!(
        m.cli(&["backup", "list", "postgres"])
            .to_string()
            .contains("after a failover without data loss")
    );
    checked.assert_passes();
}

#[test]
fn the_primary_stays_through_the_loss_of_etcd_but_not_of_its_agent() {
    let Some((mut fleet, checked)) = begin("valkey", true) else { return };
    let Fleet { m, b, c, .. } = &mut fleet;
    let before = checked.primary();
    let majority = [b.pids("bin/etcd"), c.pids("bin/etcd")].concat();
    signal(&majority, Signal::STOP);
    sleep(lease() + Duration::from_secs(4));
    assert_eq!(checked.primary(), before);
    let refused = m.try_cli(&["node", "promote", "valkey", "valkey-2", "--yes"]);
    assert!(refused.code != 0, "{}", refused.err);
    assert!(refused.err.contains("etcd does not answer"), "{}", refused.err);
    m.cli(&["coordination", "rebuild"]);
    until("etcd runs anew", || {
        m.cli(&["coordination", "show"])["sentence"] == "etcd runs on three hosts"
    });
    wait_for_candidates(m, "valkey", 2);
    assert_eq!(checked.primary(), before);

    let agent = b.pids("agent run");
    checked.expect_takeover("the primary's agent is stopped", || signal(&agent, Signal::STOP));
    // The client on the old primary's own address has time to write to it.
    sleep(Duration::from_secs(3));
    signal(&agent, Signal::CONT);
    mend(m, "valkey-1", &b.data);
    checked.assert_passes();
}

#[test]
fn a_takeover_is_finished_after_a_rebuild_of_etcd() {
    let Some((fleet, checked)) = begin("postgres", false) else { return };
    let Fleet { m, b, c, .. } = &fleet;
    // A promotion fails while PostgreSQL cannot create replication slots.
    let nodes = [m.data(), c.data.clone()].map(|data| std::fs::read_dir(data.join("nodes")));
    let nodes = nodes.into_iter().flat_map(Result::unwrap).map(|node| node.unwrap().path());
    let nodes = nodes.filter(|node| node.join("data").is_dir());
    let slot_dirs = Vec::from_iter(nodes.map(|node| node.join("data/pg_replslot")));
    let set_mode = |mode| {
        for dir in &slot_dirs {
            std::fs::set_permissions(dir, Permissions::from_mode(mode)).unwrap();
        }
    };
    set_mode(0o500);
    let old = checked.primary();
    checked.load.note_fault("etcd is rebuilt before the new primary is promoted");
    b.set_link_up(false);
    until("a replica has the role", || !placement(m, "postgres").contains("@b*"));
    b.set_link_up(true);
    until("the rebuild is accepted", || m.try_cli(&["coordination", "rebuild"]).code == 0);
    until("etcd runs anew", || {
        m.cli(&["coordination", "show"])["sentence"] == "etcd runs on three hosts"
    });
    assert_eq!(checked.load.next_primary(Duration::from_secs(2)), None);
    set_mode(0o700);
    checked.wait_for_other_than(&old);
    wait_for_candidates(m, "postgres", 2);
    assert_eq!(checked.assert_passes().lost, 0);
}

#[test]
fn strict_writes_wait_for_a_replica_and_operations_leave_failover_working() {
    let Some(mut fleet) = start_fleet(&["postgres"], None) else { return };
    let Fleet { m, b, .. } = &mut fleet;
    let shop = "postgres";
    wait_for_candidates(m, shop, 2);
    m.psql(shop, "create table w(n bigint primary key)");
    let backup = m.cli(&["backup", "create", shop]);
    m.cli(&["cluster", "delete", shop, "--skip-final-backup", "--yes"]);
    m.cli(&["cluster", "undelete", shop, "--yes"]);
    wait_for_candidates(m, shop, 2);
    m.cli(&["restore", "run", backup["id"].as_str().unwrap(), "--to", shop, "--yes"]);
    let on = |m: &Mainstay, host: &str| {
        m.nodes(shop).into_iter().find(|n| n["host"] == host).unwrap()["name"]
            .as_str()
            .unwrap()
            .to_string()
    };
    m.cli(&["node", "promote", shop, &on(m, "b"), "--yes"]);
    m.cli(&["cluster", "replication", shop, "strict"]);
    m.cli(&["node", "remove", shop, &on(m, "a"), "--yes"]);
    wait_for_candidates(m, shop, 1);

    let successor = on(m, "c");
    b.cut_power();
    until("the replica takes over", || placement(m, shop).contains(&format!("{successor}@c*")));
    let login = m.credentials(shop);
    let write = std::thread::spawn(move || {
        login.psql("insert into w values (1) returning current_setting('cluster_name')").out
    });
    until("it is told", || m.cli(&["alert", "list"]).to_string().contains("writes are waiting"));
    assert!(!write.is_finished(), "a write ended without any replica");
    b.start(m);
    wait_for_candidates(m, shop, 1);
    assert_eq!(write.join().unwrap().trim(), successor);
}

/// Returns the sentence about the writes that the takeover has lost.
fn takes_over_once_all_replicas_answer(engine: &'static str, program: &str) -> Option<String> {
    let (mut fleet, checked) = begin(engine, false)?;
    let Fleet { m, b, c, .. } = &mut fleet;
    let old = checked.primary();
    checked.load.note_fault("a replica loses power, and then the primary its data");
    c.cut_power();
    sleep(Duration::from_secs(1));
    let servers = b.pids_by_name(program);
    signal(&servers, Signal::STOP);
    for node in std::fs::read_dir(b.data.join("nodes")).unwrap().flatten() {
        files(&node.path().join("data"))
            .iter()
            .for_each(|file| std::fs::remove_file(file).unwrap());
    }
    signal(&servers, Signal::KILL);
    until("it is told", || {
        saw(m.cli(&["alert", "list"]).to_string()).contains("when all replicas answer")
    });
    sleep(lease());
    assert!(placement(m, engine).contains("@b*"), "{}", placement(m, engine));
    c.start(m);
    until("a replica has the role", || !placement(m, engine).contains("@b*"));
    checked.wait_for_other_than(&old);
    wait_for_candidates(m, engine, 2);
    let shown = m.cli(&["cluster", "show", engine, "--explain-failover"]);
    assert_eq!(checked.assert_passes().lost, 0);
    Some(shown["timeline"].to_string())
}

#[test]
fn postgres_takes_over_from_a_primary_without_data() {
    let Some(told) = takes_over_once_all_replicas_answer("postgres", "postgres") else { return };
    assert!(told.contains("No acknowledged write was lost"), "{told}");
}

#[test]
fn mariadb_takes_over_from_a_primary_without_data() {
    let Some(told) = takes_over_once_all_replicas_answer("mariadb", "mariadbd") else { return };
    assert!(!told.contains("No acknowledged write was lost"), "{told}");
}

#[test]
#[ignore = "it takes minutes; make soak runs it"]
fn mysql_takes_over_from_a_primary_without_data() {
    takes_over_once_all_replicas_answer("mysql", "mysqld");
}

fn survives_a_power_cut(engine: &'static str, (mut fleet, checked): (Fleet, CheckedLoad)) {
    let Fleet { m, b, .. } = &mut fleet;
    checked.expect_takeover("the primary's host loses power", || b.cut_power());
    b.start(m);
    mend(m, &format!("{engine}-1"), &b.data);
    checked.assert_passes();
}

#[test]
fn postgres_survives_a_power_cut() {
    let Some(begun) = begin("postgres", false) else { return };
    survives_a_power_cut("postgres", begun);
}

#[test]
fn mariadb_survives_a_power_cut() {
    begin("mariadb", true).into_iter().for_each(|begun| survives_a_power_cut("mariadb", begun));
}

#[test]
#[ignore = "it takes minutes; make soak runs it"]
fn mysql_survives_a_power_cut() {
    begin("mysql", true).into_iter().for_each(|begun| survives_a_power_cut("mysql", begun));
}

#[test]
#[ignore = "it takes minutes; make soak runs it"]
fn no_statement_fails_in_planned_promotions_across_hosts() {
    let Some(fleet) = start_fleet(&["postgres", "valkey"], None) else { return };
    for cluster in ["postgres", "valkey"] {
        wait_for_candidates(&fleet.m, cluster, 2);
        let checked = CheckedLoad::start(&fleet, cluster, false);
        promote_with(&fleet.m, cluster, || checked.load.note_fault("promotion"));
        let report = checked.assert_passes();
        assert_eq!((report.failed, report.unknown, report.lost), (0, 0, 0));
    }
}

#[test]
#[ignore = "it takes minutes; make soak runs it"]
fn an_external_etcd_takes_the_place_of_the_managed_one() {
    let (Some(mut fleet), Some(dir)) = (start_fleet(&["valkey"], None), unpacked_dir("etcd"))
    else {
        return;
    };
    wait_for_candidates(&fleet.m, "valkey", 2);
    let checked = CheckedLoad::start(&fleet, "valkey", true);
    let own = fleet.m.dir.join("own-etcd");
    let made = rcgen::generate_simple_self_signed([FIRST_HOST.to_string()]).unwrap();
    let [certificate, key] = [("crt", made.cert.pem()), ("key", made.signing_key.serialize_pem())]
        .map(|(kind, pem)| {
            std::fs::write(own.with_extension(kind), pem).unwrap();
            own.with_extension(kind).display().to_string()
        });
    let url = format!("https://{FIRST_HOST}:2379");
    let mut command = std::process::Command::new(dir.join("usr/bin/etcd"));
    command.arg("--data-dir").arg(&own).args([
        "--listen-client-urls",
        &url,
        "--advertise-client-urls",
        &url,
        "--client-cert-auth",
    ]);
    command.args([
        "--cert-file",
        &certificate,
        "--key-file",
        &key,
        "--trusted-ca-file",
        &certificate,
    ]);
    let _etcd = crate::support::Session::spawn(command);

    fleet.m.kill();
    fleet.m.flags.extend(
        [
            "--etcd",
            &url,
            "--etcd-ca",
            &certificate,
            "--etcd-cert",
            &certificate,
            "--etcd-key",
            &key,
        ]
        .map(String::from),
    );
    fleet.m.up();
    until("it is used", || {
        fleet.m.cli(&["coordination", "show"])["sentence"]
            .as_str()
            .unwrap()
            .contains("has only 1 of the three members")
    });
    wait_for_candidates(&fleet.m, "valkey", 2);
    assert_eq!(fleet.c.pids("bin/etcd"), []);
    survives_a_power_cut("valkey", (fleet, checked));
}

#[test]
fn the_second_before_the_loss_of_a_host_is_restored_for_postgres() {
    let Some(mut fleet) = start_fleet(&[], None) else { return };
    archive_outlives_host(&mut fleet, "postgres", None);
}

fn archive_of_mysql_family(engine: &str) {
    let (Some(etcd), Some(dir)) = (unpacked_dir("etcd"), unpacked_dir(engine)) else { return };
    let flags = [&etcd, &dir].map(|dir| format!("--engine-dir={}", dir.display()));
    let Some(mut fleet) =
        Fleet::start_with(&[&flags[0], &flags[1]], &["--endpoint-address", FIRST_HOST])
    else {
        return;
    };
    archive_outlives_host(&mut fleet, engine, Some(dir.join("usr/bin").join(engine)));
}

#[test]
fn the_second_before_the_loss_of_a_host_is_restored_for_mariadb() {
    archive_of_mysql_family("mariadb");
}

#[test]
#[ignore = "soak"]
fn the_second_before_the_loss_of_a_host_is_restored_for_mysql() {
    archive_of_mysql_family("mysql");
}
