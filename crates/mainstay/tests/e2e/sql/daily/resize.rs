//! Resizing under a steady writer.

use super::{Shop, assert_refused, for_sql_engines};
use crate::support::{Load, Mainstay, redis_load};
use std::collections::BTreeSet;

for_sql_engines!(no_write_is_lost);

fn no_write_is_lost(engine: &'static str) {
    let Some(shop) = Shop::create(engine, &["--replicas", "1"]) else { return };
    let shop = std::sync::Arc::new(shop);
    let login = std::sync::OnceLock::new();
    let m = &shop.m;
    let writer = shop.clone();
    let mut session = None;
    shop.sql("create table w (n bigint primary key)");
    let load = Load::start(move |n| {
        let open = session.get_or_insert_with(|| {
            writer.session(login.get_or_init(|| writer.m.credentials("shop")))
        });
        let is_acknowledged =
            open.query(&format!("insert into w values ({n}); select {n}")) == Some(n.to_string());
        session = session.take().filter(|_| is_acknowledged);
        is_acknowledged
    });
    let cache = || {
        shop.sql(if shop.is_postgres() {
            "select pg_size_bytes(current_setting('shared_buffers'))"
        } else {
            "select @@innodb_buffer_pool_size"
        })
    };
    let caches = ["1GB", "2GB"].map(|memory| {
        load.wait_for_writes(20);
        m.cli(&[
            "cluster", "resize", "shop", "--cpus", "1", "--memory", memory, "--disk", "5GB",
            "--yes",
        ]);
        cache().parse::<u64>().unwrap()
    });
    load.wait_for_writes(20);
    let written = BTreeSet::from_iter(load.end());
    let stored: BTreeSet<u64> =
        shop.sql("select n from w").lines().map(|n| n.parse().unwrap()).collect();
    assert_eq!(written.difference(&stored).count(), 0, "acknowledged and lost");
    assert!(caches[0] < caches[1], "{caches:?}");
    assert!(caches[1] < 2 << 30, "{caches:?}");
    let shown = m.cli(&["cluster", "show", "shop"]);
    assert!(shown["status"] == "running", "{shown}");
    assert!(shown["size"]["cpus"] == 1, "{shown}");
    assert_refused(m, &["cluster", "resize", "shop", "--cpus", "9999", "--yes"], "too small");
}

#[test]
fn keys_must_fit_and_a_window_is_waited_for() {
    let m = Mainstay::start_with(&["--task-period=maintenance=1s"]);
    m.cli(&["cluster", "create", "shop", "--engine", m.redis_engine(), "--replicas", "1"]);
    let maxmemory = || {
        m.redis("shop", &["INFO", "memory"])
            .lines()
            .find(|line| line.starts_with("maxmemory:"))
            .map(String::from)
    };
    let resize = |flags: &[&'static str]| {
        [&["cluster", "resize", "shop", "--cpus", "1", "--disk", "5GB", "--yes"], flags].concat()
    };
    m.redis("shop", &["SETRANGE", "huge", "200000000", "x"]);
    assert_refused(&m, &resize(&["--memory", "256MiB"]), "memory");
    m.redis("shop", &["DEL", "huge"]);

    let load = redis_load(m.credentials("shop"));
    let before = maxmemory();
    m.cli(&resize(&["--memory", "1GB"]));
    assert_ne!(maxmemory(), before);
    assert_eq!(
        m.cli(&["node", "add", "shop", "--memory", "2GiB"])["size"]["memory_bytes"],
        2_u64 << 30
    );

    let window = |hours: [i64; 2]| {
        let [from, to] = hours.map(|hours| {
            (jiff::Timestamp::now() + jiff::SignedDuration::from_hours(hours))
                .strftime("%H:%M")
                .to_string()
        });
        m.cli(
            &[
                &resize(&["--memory", "512MiB", "--time-zone", "UTC"])[..],
                &["--window", &format!("{from}-{to}")],
            ]
            .concat(),
        );
    };
    let shown = || m.cli(&["cluster", "show", "shop"]);
    window([3, 5]);
    std::thread::sleep(std::time::Duration::from_secs(2));
    assert!(shown()["maintenance"]["begins_at"].is_string(), "{}", shown());
    assert!(shown()["size"]["memory_bytes"] != 512 << 20, "{}", shown());
    window([-1, 1]);
    mainstay_testkit::until("it is resized", || {
        let now = mainstay_testkit::saw(shown());
        now["size"]["memory_bytes"] == 512 << 20
            && now["maintenance"].is_null()
            && now["status"] == "running"
    });
    load.wait_for_writes(20);
    let written = load.end();
    let stored = m.redis("shop", &["KEYS", "w:*"]);
    let stored = BTreeSet::from_iter(stored.lines());
    assert!(written.iter().all(|n| stored.contains(format!("w:{n}").as_str())));
}
