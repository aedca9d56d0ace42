//! Logs and temporary files on a small disk.

use super::*;
use mainstay_testkit::{Disk, saw, until};
use std::{io::Write, os::unix::fs::PermissionsExt};

const MB: u64 = 1 << 20;

fn small_disk() -> Option<Disk> {
    let disk = Disk::mount("ext4", 800)?;
    std::fs::set_permissions(disk.path().parent().unwrap(), PermissionsExt::from_mode(0o711))
        .unwrap();
    Some(disk)
}

/// The size that `disk list` shows.
fn used(shop: &Shop, kind: &str) -> u64 {
    let disks = shop.m.cli(&["disk", "list"]);
    let uses = disks.as_array().unwrap().iter().flat_map(|disk| disk["uses"].as_array().unwrap());
    uses.filter(|found| found["kind"] == kind).map(|found| found["bytes"].as_u64().unwrap()).sum()
}

fn has_reclaimed(shop: &Shop) -> bool {
    saw(field_values(&shop.m.cli(&["alert", "list"]), "kind")).contains(&"space_reclaimed".into())
}

/// Leaves about this much free.
fn fill(disk: &Disk, left: u64) {
    let mut filler = std::fs::File::create(disk.path().join("filler")).unwrap();
    let megabyte = vec![1; MB as usize];
    for _ in 0..disk.free().saturating_sub(left) / MB {
        filler.write_all(&megabyte).unwrap();
    }
    filler.sync_all().unwrap();
}

#[test]
fn binary_logs_stay_within_the_disk() {
    let Some(disk) = small_disk() else { return };
    let Ok(engine_dir) = repository_root().join(".deps/mariadb").canonicalize() else {
        mainstay_testkit::missing(
            "mariadb is not unpacked; scripts/setup.sh test mariadb fetches it",
        );
        return;
    };
    let mut m = Mainstay::start_in(&disk.path());
    m.kill();
    m.flags.extend(["--engine-dir".to_string(), engine_dir.display().to_string()]);
    m.up();
    m.cli(&[
        "cluster",
        "create",
        "shop",
        "--engine",
        "mariadb",
        "--set",
        "innodb_log_file_size=32MB",
    ]);
    let shop = Shop { m, engine: "mariadb" };
    until("the files are small", || {
        saw(shop.sql("select @@max_binlog_size")).parse::<u64>().unwrap() < 32 * MB
    });
    shop.sql("create table t (id int primary key, n int, v text); insert into t select seq, 0, repeat('x', 5000) from seq_1_to_1000");
    let update = |times: usize| shop.sql(&"update t set n = n + 1;".repeat(times));
    update(20);
    until("logs that nothing needs are deleted", || saw(used(&shop, "log")) < 100 * MB);
    shop.m.cli(&["disk", "free", "shop"]);
    assert!(used(&shop, "log") < MB);
    assert!(!has_reclaimed(&shop));

    create_user(&shop.m, "feed", "replication", &["--restart"]);
    update(15);
    shop.m.cli(&["disk", "free", "shop"]);
    assert!(used(&shop, "log") > 130 * MB, "a consumer of changes may need them");
    fill(&disk, 60 * MB);
    until("they give way", || has_reclaimed(&shop));
    assert!(used(&shop, "log") < 120 * MB);
    assert_eq!(shop.sql("select min(n) from t"), "35");
}

#[test]
fn temporary_files_and_the_wal_buffer_stay_within_the_disk() {
    const SORT: &str = "select count(*) from (select i || repeat('x', 1000) from generate_series(1, 900000) i order by 1) s";
    let Some(disk) = small_disk() else { return };
    let m = Mainstay::start_in(&disk.path());
    let elsewhere = tempfile::tempdir().unwrap();
    let storage = elsewhere.path().join("far");
    m.cli(&["storage", "add", "far", "--kind", "local", "--path", storage.to_str().unwrap()]);
    m.cli(&[
        "cluster",
        "create",
        "shop",
        "--engine",
        "postgres",
        "--pitr",
        "--backup-storage",
        "far",
        "--set",
        "max_wal_size=96MB",
    ]);
    let shop = Shop { m, engine: "postgres" };
    let login = shop.m.credentials("shop");
    until("the limit follows the disk", || saw(shop.sql("show temp_file_limit")).ends_with("MB"));
    let refused = shop.try_sql_as(&login, SORT);
    assert!(refused.err.contains("temp_file_limit"), "{refused:?}");
    shop.m.cli(&["cluster", "settings", "shop", "--set", "temp_file_limit=2GB"]);
    assert_eq!(shop.sql("show temp_file_limit"), "2GB");

    shop.sql("create table t (v text)");
    until("the recovery window begins", || {
        saw(shop.m.cli(&["cluster", "pitr", "shop"]))["from"].is_string()
    });
    std::fs::rename(&storage, elsewhere.path().join("away")).unwrap();
    for _ in 0..40 {
        shop.sql(
            "insert into t select repeat('x', 1000) from generate_series(1, 20000); truncate t",
        );
        // Mainstay checks the disk every second, and this one is smaller than any real one.
        std::thread::sleep(std::time::Duration::from_millis(500));
    }
    until("the gap is reported", || has_reclaimed(&shop));
    assert!(used(&shop, "wal_buffer") > 0);
    assert!(!storage.exists(), "a storage that is away was begun anew");
}

mod the_parts_add_up {
    use super::*;

    for_sql_engines!(compare_with_du);

    fn compare_with_du(engine: &'static str) {
        let Some(shop) = Shop::create(engine, &[]) else { return };
        let kinds = ["data", "log", "redo_log", "engine_files", "temporary_files", "server_logs"];
        let mut du = Command::new("du");
        du.args(["-s", "-B1"]).arg(shop.m.data().join("nodes"));
        until("the listed sizes are those of the node's directory", || {
            let listed: u64 = kinds.iter().map(|kind| used(&shop, kind)).sum();
            let output = decode_output(du.output().unwrap()).out;
            let measured: u64 = output.split_whitespace().next().unwrap().parse().unwrap();
            saw((listed, measured));
            listed.abs_diff(measured) < MB
        });
        if !shop.is_postgres() {
            assert!(used(&shop, "redo_log") >= 8 * MB);
        }
    }
}

#[test]
fn a_database_can_be_deleted_on_a_full_disk() {
    let Some(disk) = small_disk() else { return };
    let m = Mainstay::start_in(&disk.path());
    m.cli(&["cluster", "create", "shop", "--engine", "postgres"]);
    m.cli(&["database", "create", "shop", "junk"]);
    until("space is reserved", || m.cli(&["disk", "list"])[0]["reserve_bytes"].as_u64() > Some(0));
    fill(&disk, 0);
    // Mainstay runs as root here, for whom the file system keeps more.
    let rest = disk.path().join("rest");
    let mut filler = std::fs::File::create(&rest).unwrap();
    while filler.write_all(&[1; 4096]).is_ok() {}
    drop(filler);
    m.cli(&["disk", "list"]);
    assert!(m.cli(&["cluster", "credentials", "shop"])["url"].is_string());
    let repair = m.cli(&["cluster", "repair", "shop"]);
    assert_eq!(repair["remedies"][0]["command"], "mainstay disk release", "{repair}");
    std::fs::remove_file(rest).unwrap();
    m.cli(&["disk", "release"]);
    assert!(
        !field_values(
            &m.cli(&["database", "delete", "shop", "junk", "--skip-backup", "--yes"]),
            "name"
        )
        .contains(&"junk".into())
    );
    assert_eq!(m.cli(&["backup", "list"]).as_array().unwrap().len(), 0);
}
