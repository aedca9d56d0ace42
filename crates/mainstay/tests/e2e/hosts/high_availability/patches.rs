//! Mainstay restarts its own PostgreSQL and etcd after their packages were updated.

use super::{HOSTS, Installation};
use crate::support::{
    binary,
    durability::{CheckedLoad, wait_for_candidates},
    fleet::{FIRST_HOST, Fleet},
    minio::Minio,
    unpacked_dir,
};
use jiff::{Timestamp, tz::TimeZone};
use mainstay_testkit::until;
use std::{fs, os::unix::fs::PermissionsExt, path::Path, process::Command};

/// Counts the processes that run the deleted file of a program.
fn count_outdated(program: &Path) -> usize {
    let deleted = format!("{} (deleted)", program.display());
    let processes = fs::read_dir("/proc").unwrap().flatten();
    let programs = processes.filter_map(|process| fs::read_link(process.path().join("exe")).ok());
    programs.filter(|program| *program == Path::new(&deleted)).count()
}

#[test]
fn its_own_postgres_and_etcd_are_restarted_in_the_window() {
    let Some((etcd, postgres)) = unpacked_dir("etcd").zip(unpacked_dir("postgresql17")) else {
        return;
    };
    // Files in `/dev/shm`, where tests may have their directories, never count as those of a package.
    let packages = tempfile::tempdir_in("/var/tmp").unwrap();
    fs::set_permissions(&packages, fs::Permissions::from_mode(0o755)).unwrap();
    let copied = Command::new("cp").arg("-a").args([&etcd, &postgres, packages.path()]).status();
    assert!(copied.unwrap().success());
    let [etcd, postgres] = ["etcd", "postgresql17"].map(|name| packages.path().join(name));
    let flags = [&etcd, &postgres].map(|dir| format!("--engine-dir={}", dir.display()));
    let up_flags = ["--endpoint-address", FIRST_HOST];
    let fleet = Fleet::start_program(binary(), &[&flags[0], &flags[1]], &up_flags, None);
    let Some((fleet, minio)) = fleet.zip(Minio::start_at(FIRST_HOST)) else { return };
    let installation = Installation { minio, fleet, added: Default::default() };
    let m = &installation.fleet.m;
    let create = "cluster create postgres --engine postgres --version 15 --replicas 2 --host b,c,a";
    m.cli(&Vec::from_iter(create.split(' ')));
    wait_for_candidates(m, "postgres", 2);
    installation.add_storage("vault", &installation.minio);
    let hour = Timestamp::now().to_zoned(TimeZone::UTC).hour();
    let window = |from: i8| format!("--window={}-{}", (hour + from) % 24, (hour + from + 3) % 24);
    let shown = m.cli(&["control-plane", "ha", "on", &window(5), "--time-zone=UTC"]);
    assert!(shown["version"].as_str().unwrap().starts_with("17."), "{shown}");
    let checked = CheckedLoad::start(&installation.fleet, "postgres", false);

    let programs = [etcd.join("usr/bin/etcd"), postgres.join("usr/lib/postgresql/17/bin/postgres")];
    for program in &programs {
        let new = program.with_extension("new");
        fs::copy(program, &new).unwrap();
        fs::rename(new, program).unwrap();
    }
    // Each node looks for replaced files twice a minute.
    std::thread::sleep(std::time::Duration::from_secs(35));
    assert_eq!(count_outdated(&programs[0]), HOSTS.len());
    m.cli(&["control-plane", "ha", "on", &window(0)]);
    let last = until("the window has a result", || {
        let shown = installation.json(installation.leader(), "control-plane ha show");
        Some(shown["last_maintenance"].clone()).filter(|last| last.is_object())
    });
    assert_eq!(last["result"], "done", "{last}");
    assert_eq!(count_outdated(&programs[1]), 0);
    until("every member of etcd has restarted", || count_outdated(&programs[0]) == 0);
    let leader = installation.wait_until_ready();
    let alerts = installation.json(leader, "alert list --state=all").to_string();
    assert!(!alerts.contains("primary_lost") && !alerts.contains("maintenance_"), "{alerts}");
    checked.assert_passes();
}
