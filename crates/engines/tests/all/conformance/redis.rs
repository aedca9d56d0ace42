//! Tests that copies of Redis and Valkey have the same values and expiry times, also between
//! versions, or report that they differ.

use crate::conformance::fixture::*;
use mainstay_drivers::{
    engine::Node,
    extract::{ExtractAction, ExtractSpec},
    migration::{Migrator, SourceDatabase},
    progress::Progress,
    runtime::{InstanceId, ToolCommand},
};
use mainstay_model::{
    ErrorKind,
    migration::{SourceTls, describe_blockers},
};
use redis::{
    FromRedisValue, IntoConnectionInfo, RedisResult, Value, aio::MultiplexedConnection, cmd,
};
use std::time::{Duration, Instant};

const NAME: &str = "mainstay_redis";
/// An expiry time in the year 2100.
const FAR_EXPIRY: &str = "4102444800000";

/// Statements that each change one thing of what [`Client::fill`] writes.
const CHANGES: [&str; 17] = [
    "SET text other",
    "DEL text",
    "SET more x",
    "SET more x PXAT 4102444800000",
    "PEXPIREAT lasts 4102444800001",
    "PERSIST lasts",
    "PEXPIREAT text 4102444800000",
    "LSET list 7 other",
    "LMOVE list list LEFT RIGHT",
    "SMOVE set small m1",
    "ZINCRBY scores 0.000000001 m7",
    "HSET hash m7 other",
    "PFADD visitors c",
    "XDEL stream 1-1",
    "XACK stream group 1-1",
    "XGROUP SETID stream group 0",
    "XSETID stream 9-9",
];
const CHANGES_OF_FIELDS: [&str; 2] =
    ["HPERSIST hash FIELDS 1 m1", "HPEXPIREAT hash 4102444800001 FIELDS 1 m1"];

struct Client(MultiplexedConnection);

impl Client {
    async fn connect(node: &Node) -> Client {
        let login = redis::RedisConnectionInfo::default()
            .set_username("mainstay")
            .set_password(node.plan.accounts.admin.reveal());
        let address = redis::ConnectionAddr::Tcp(node.plan.address.to_string(), node.plan.port);
        let client =
            redis::Client::open(address.into_connection_info().unwrap().set_redis_settings(login))
                .unwrap();
        let config = redis::AsyncConnectionConfig::new()
            .set_response_timeout(Some(DEFAULT_TIMEOUT))
            .set_connection_timeout(Some(DEFAULT_TIMEOUT));
        Client(client.get_multiplexed_async_connection_with_config(&config).await.unwrap())
    }

    async fn try_query<T: FromRedisValue>(&mut self, statement: &str) -> RedisResult<T> {
        let words: Vec<_> = statement.split(' ').collect();
        cmd(words[0]).arg(&words[1..]).query_async(&mut self.0).await
    }

    async fn query<T: FromRedisValue>(&mut self, statement: &str) -> T {
        self.try_query(statement).await.unwrap_or_else(|e| panic!("{statement}: {e}"))
    }

    async fn run(&mut self, statements: &[&str]) {
        for statement in statements {
            self.query::<()>(statement).await;
        }
    }

    async fn has_expiring_fields(&mut self) -> bool {
        self.try_query::<()>("HPEXPIRETIME nothing FIELDS 1 f").await.is_ok()
    }

    /// Writes keys of every type, small and too large for a compact encoding. Returns their number.
    async fn fill(&mut self) -> u64 {
        let many = |item: fn(u32) -> String| (0..600).map(item).collect::<Vec<_>>().join(" ");
        let members = many(|n| format!("m{n}"));
        let pairs = many(|n| format!("m{n} {n}"));
        let scores = many(|n| format!("{n}.1 m{n}"));
        self.run(&[
            &format!("RPUSH list {members}"),
            &format!("SADD set {members}"),
            &format!("HSET hash {pairs}"),
        ])
        .await;
        self.run(&[
            &format!("ZADD scores {scores} -0 zero inf top"),
            &format!("SET lasts x PXAT {FAR_EXPIRY}"),
        ])
        .await;
        self.run(&[
            "SET text ä\0\n",
            "SADD small a 1",
            "SADD numbers 3 1",
            "ZADD few 0.1 a",
            "HSET pair a 1",
            "PFADD visitors a b",
        ])
        .await;
        self.run(&[
            "XADD stream 1-1 a 1",
            "XADD stream 2-1 a 2 a 3",
            "XGROUP CREATE stream group 0",
        ])
        .await;
        self.run(&[
            "XREADGROUP GROUP group reader STREAMS stream >",
            "SELECT 3",
            "SET text far",
            "SELECT 0",
        ])
        .await;
        if self.has_expiring_fields().await {
            self.run(&[
                &format!("HPEXPIREAT hash {FAR_EXPIRY} FIELDS 1 m1"),
                &format!("HPEXPIREAT pair {FAR_EXPIRY} FIELDS 1 a"),
            ])
            .await;
        }
        13
    }

    /// Reads these keys as an application sees them.
    async fn read_back(&mut self) -> Vec<String> {
        let mut all = vec![];
        for question in [
            "GET text",
            "PEXPIRETIME lasts",
            "PEXPIRETIME text",
            "LRANGE list 0 -1",
            "SORT_RO set ALPHA",
            "PFCOUNT visitors",
        ] {
            all.push(format!("{:?}", self.query::<Value>(question).await));
        }
        for question in [
            "XRANGE stream - +",
            "XPENDING stream group",
            "HMGET hash m1 m7 m599",
            "HLEN hash",
            "DBSIZE",
        ] {
            all.push(format!("{:?}", self.query::<Value>(question).await));
        }
        all.push(format!("{:?}", self.query::<Vec<f64>>("ZMSCORE scores m7 m599 top").await));
        all.push(
            self.try_query::<Vec<i64>>("HPEXPIRETIME hash FIELDS 1 m1")
                .await
                .map_or(-1, |times| times[0])
                .to_string(),
        );
        all
    }
}

fn migration(fixture: &Fixture) -> Option<&dyn Migrator> {
    fixture.engine.capabilities().migration.filter(|_| fixture.engine.info().url_scheme == "redis")
}

fn source(node: &Node) -> SourceDatabase {
    let address = node.plan.address;
    let port = node.plan.port;
    let password = node.plan.accounts.admin.clone();
    let host = address.to_string();
    let database = String::new();
    let user = "mainstay".into();
    SourceDatabase {
        host,
        address,
        port,
        database,
        user,
        password,
        tls: SourceTls::Off,
        ca: None,
        max_retained: None,
        options: Default::default(),
    }
}

fn extract_spec(pattern: &str) -> ExtractSpec {
    ExtractSpec {
        database: None,
        name: Some(pattern.into()),
        rename: None,
        replace: true,
        missing_keys: false,
        stage: NAME.into(),
    }
}

/// Starts a backup of the node as an isolated instance beside it.
async fn open_backup(fixture: &Fixture, node: &Node, snapshot: &str) -> Node {
    fixture.restore_beside(node, snapshot, "opened").await.unwrap();
    let isolated = fixture.isolated_node(node, "opened").await;
    let instance = InstanceId(format!("{}.opened", node.plan.id));
    fixture.launch(&isolated, &instance, Some(0)).await;
    fixture.wait_for(&isolated, &instance, is_ready).await;
    isolated
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_backup_restores_after_the_last_field_of_a_hash_has_expired() {
    on_newest(async |fixture| {
        let Some(_) = migration(fixture) else { return };
        let node = fixture.primary("fields").await;
        let mut client = Client::connect(&node).await;
        client.fill().await;
        let before = client.read_back().await;
        let expires = if client.has_expiring_fields().await {
            "HPEXPIRE login 1500 FIELDS 1 token"
        } else {
            "PEXPIRE login 1500"
        };
        client
            .run(&[
                "SELECT 3",
                "HSET login token x",
                expires,
                "SELECT 0",
                "HSET login token x",
                expires,
            ])
            .await;
        let backup = fixture.backup(&node).await;
        assert_eq!(backup.facts.exact["keys.db0"], 13);
        eventually("the hash has expired", async || {
            Client::connect(&node).await.query::<u64>("EXISTS login").await == 0
        })
        .await;

        let isolated = open_backup(fixture, &node, &backup.snapshot).await;
        eventually("the restored hashes are gone", async || {
            let checks =
                saw(fixture.backups().check_restore(&isolated, &backup.facts).await.unwrap());
            assert!(checks.iter().all(|check| check.ok), "{checks:?}");
            checks[0].detail.starts_with("13 keys")
        })
        .await;
        assert!(
            fixture
                .backups()
                .run_test_checks(&isolated, &backup.facts)
                .await
                .unwrap()
                .iter()
                .all(|check| check.ok)
        );
        let mut lossy = backup.facts.clone();
        lossy.exact.extend([("keys.db0".into(), 14), ("keys.db3".into(), 2)]);
        assert!(
            fixture.backups().check_restore(&isolated, &lossy).await.unwrap()[0].failed(),
            "a key that is lost has not expired"
        );
        assert_eq!(
            Client::connect(&fixture.restore_to_new_cluster("back", &backup.snapshot).await)
                .await
                .read_back()
                .await,
            before
        );
    })
    .await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn extracted_keys_are_compared_with_the_backup() {
    on_newest(async |fixture| {
        let (Some(_), Some(extract)) = (migration(fixture), fixture.engine.capabilities().extract)
        else {
            return;
        };
        let node = fixture.primary("keys").await;
        let mut client = Client::connect(&node).await;
        client.fill().await;
        let before = client.read_back().await;
        client
            .run(&[
                &format!("SET brief x PXAT {FAR_EXPIRY}"),
                "SELECT 1",
                "SETRANGE large 8000000 x",
                "SET small x",
                "SELECT 0",
            ])
            .await;
        let isolated = open_backup(fixture, &node, &fixture.backup(&node).await.snapshot).await;
        client.run(&["FLUSHALL", "SET text newer"]).await;
        let copied =
            extract.copy(&isolated, &node, &extract_spec("*"), &Progress::default()).await.unwrap();
        assert_eq!((copied.rows, copied.left_out), (13, vec![]));
        client.run(&[&format!("PEXPIREAT {NAME}:new:brief 1")]).await;
        for action in [ExtractAction::Publish, ExtractAction::Finish] {
            extract.apply_action(&node, &extract_spec("*"), action).await.unwrap();
        }
        assert_eq!(client.read_back().await, before);

        // The cluster accepts each key, and evicts it.
        client.run(&["CONFIG SET maxmemory 6mb maxmemory-policy allkeys-random"]).await;
        let large = ExtractSpec { database: Some("1".into()), ..extract_spec("large") };
        assert_eq!(
            expect_error(
                extract.copy(&isolated, &node, &large, &Progress::default()).await,
                "evicted"
            )
            .kind,
            ErrorKind::Integrity
        );
    })
    .await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_migration_notices_each_change_of_a_value_or_an_expiry_time() {
    on_newest(async |fixture| {
        let Some(migration) = migration(fixture) else { return };
        let old = fixture.primary("old").await;
        let new = fixture.primary("new").await;
        let live = migration.live().unwrap();
        let progress = Progress::default();
        let source = source(&old);
        let mut source_client = Client::connect(&old).await;
        let mut target_client = Client::connect(&new).await;
        let keys = source_client.fill().await;
        let of_fields = if source_client.has_expiring_fields().await { &CHANGES_OF_FIELDS[..] } else { &[] };
        for change in CHANGES.iter().chain(of_fields).filter(|change| !change.starts_with('X') || change.starts_with("XDEL")) {
            live.follow(&new, &source, NAME, None, &progress).await.unwrap();
            target_client.run(&[change]).await;
            assert_eq!(expect_error(live.verify(&new, &source, NAME, &progress).await, change).kind, ErrorKind::Integrity);
        }
        source_client.run(&["ACL SETUSER reports on", "CONFIG SET notify-keyspace-events Ex"]).await;
        let mark = migration.stop_writes(&new, &source).await.unwrap();
        for change in CHANGES.iter().chain(of_fields) {
            migration.copy(&new, &source, &progress).await.unwrap();
            target_client.run(&[change]).await;
            assert_eq!(expect_error(migration.compare(&new, &source, &mark, false).await, change).kind, ErrorKind::Integrity);
        }
        migration.copy(&new, &source, &progress).await.unwrap();
        source_client.run(&["PFCOUNT visitors"]).await;
        let arrived = migration.compare(&new, &source, &mark, false).await.unwrap();
        assert_eq!(arrived.rows, Some(keys));
        assert!(matches!(&arrived.notes[..], [users, setting] if users.contains("reports") && setting.contains("notify")), "{arrived:?}");
    })
    .await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_source_is_compared_while_it_changes() {
    on_newest(async |fixture| {
        let Some(migration) = migration(fixture) else { return };
        let old = fixture.primary("old").await;
        let new = fixture.primary("new").await;
        let live = migration.live().unwrap();
        let progress = Progress::default();
        let source = source(&old);
        let mut source_client = Client::connect(&old).await;
        source_client.fill().await;
        let many = "for n=1,5000 do redis.call('SET','k'..n,n) redis.call('XADD','long',n..'-1','n',n) end".replace(' ', "\n");
        source_client.run(&[&format!("EVAL {many} 0"), "XGROUP CREATE long group 0", "SWAPDB 0 3"]).await;
        live.follow(&new, &source, NAME, None, &progress).await.unwrap();
        source_client.run(&["SWAPDB 0 3"]).await;
        let fields = if source_client.has_expiring_fields().await { "HPEXPIRE brief 9 FIELDS 1 f" } else { "PEXPIRE brief 9" };
        let writes = async {
            for n in 0u64.. {
                let own = [format!("SET k{} x PX {}", n % 5000, 1 + n % 3000), format!("HSET hash m7 {n}"), format!("RPUSH list {n}")];
                let all =
                    ["ZINCRBY scores 0.1 m7", "XADD stream * a b", "XREADGROUP GROUP group reader STREAMS stream >", "HSET brief f 1"];
                for statement in own.iter().map(String::as_str).chain(all).chain([fields, "DEL brief", "DEL k0"]) {
                    if let Err(e) = source_client.try_query::<()>(statement).await {
                        return assert_eq!(e.code(), Some("NOREPLICAS"), "{e}");
                    }
                }
            }
        };
        let cutover = async {
            let verified = live.verify(&new, &source, NAME, &progress).await.unwrap();
            Client::connect(&old).await.run(&["XREADGROUP GROUP group reader COUNT 3 STREAMS long >"]).await;
            let started = Instant::now();
            let mark = live.cut_over(&new, &source, NAME, &verified.mark).await.unwrap();
            migration.compare(&new, &source, &mark, true).await.unwrap();
            mainstay_testkit::assert_fast("the cutover", started.elapsed(), Duration::from_secs(2));
            eprintln!("the cutover took {:?}: {mark}", started.elapsed());
            mark
        };
        let ((), mark) = tokio::join!(writes, cutover);
        migration.compare(&new, &source, &mark, false).await.unwrap();
        let mut target_client = Client::connect(&new).await;
        assert_eq!(target_client.query::<Value>("XPENDING long group").await, source_client.query::<Value>("XPENDING long group").await);
        eventually("what is brief has expired", async || Client::connect(&new).await.read_back().await == Client::connect(&old).await.read_back().await).await;
    })
    .await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn another_version_is_copied_exactly_or_refused_by_the_check() {
    on_newest(async |fixture| {
        let Some(migration) = migration(fixture) else { return };
        let new = fixture.primary("new").await;
        let is_later = LATER.iter().any(|(_, engine, major)| {
            *engine == new.plan.engine && new.plan.version.starts_with(major)
        });
        for name in
            ["redis", "valkey", "redis8", "valkey9"].into_iter().take(if is_later { 4 } else { 2 })
        {
            let Some(other) = fixture_for(name).await else { continue };
            let old = other.primary("old").await;
            let source = source(&old);
            let mut source_client = Client::connect(&old).await;
            let mut target_client = Client::connect(&new).await;
            source_client.run(&["SELECT 3", "SET text x"]).await;
            let dump: Vec<u8> = source_client.query("DUMP text").await;
            let is_readable = cmd("RESTORE")
                .arg("text")
                .arg(0)
                .arg(dump)
                .arg("REPLACE")
                .exec_async(&mut target_client.0)
                .await
                .is_ok();
            migration.clear_target(&new).await.unwrap();
            let found =
                describe_blockers(&migration.check(&new, Some(&source)).await.unwrap().checks);
            assert_eq!(
                (found.is_none(), target_client.query("DBSIZE").await),
                (is_readable, 0),
                "{name}: {found:?}"
            );
            if is_readable {
                source_client.run(&["SELECT 0"]).await;
                source_client.fill().await;
                let mark = migration.stop_writes(&new, &source).await.unwrap();
                migration.copy(&new, &source, &Progress::default()).await.unwrap();
                assert_eq!(
                    migration.compare(&new, &source, &mark, false).await.unwrap().rows,
                    Some(13),
                    "{name}"
                );
                assert_eq!(
                    target_client.read_back().await,
                    source_client.read_back().await,
                    "{name}"
                );
            }
        }
    })
    .await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_dump_loads_as_the_server_loads_it_and_an_empty_one_is_refused() {
    on_newest(async |fixture| {
        let Some(migration) = migration(fixture) else { return };
        let old = fixture.primary("old").await;
        let new = fixture.primary("new").await;
        let file = fixture.dir.path().join("dump");
        let load = async |dump: &[u8]| {
            std::fs::write(&file, dump).unwrap();
            migration.load_dump(&new, &file, &Progress::default()).await
        };
        let mut source_client = Client::connect(&old).await;
        let mut target_client = Client::connect(&new).await;
        let head = &b"REDIS0004\xfe\x00"[..];
        let key = b"\x00\x06colour\x05green";
        let expired = b"\xfc\x01\0\0\0\0\0\0\0\x00\x01a\x01b";
        let notes = load(&[head, key, expired, b"\xff"].concat()).await.unwrap();
        assert!(matches!(&notes[..], [first, second] if first.contains("no checksum") && second.contains("1 key")), "{notes:?}");
        assert_eq!((target_client.query("GET colour").await, migration.count_target(&new).await.unwrap().rows), ("green".to_string(), Some(1)));
        for (dump, expected) in [
            (vec![], "not a complete"),
            ([head, key].concat(), "not a complete"),
            ([head, b"\x00\x01a\x09b\xff"].concat(), "cannot load"),
            ([head, b"\xff"].concat(), "no keys"),
            ([head, expired, b"\xff"].concat(), "have expired"),
            (b"REDIS0009\xfa\x0caof-preamble\xc0\x01\xff12345678*1\r\n$4\r\nPING\r\n".to_vec(), "append-only"),
        ] {
            let refusal = expect_error(load(&dump).await, expected);
            assert!(refusal.message.contains(expected), "{refusal:?}");
        }

        let keys = source_client.fill().await;
        source_client.run(&["SAVE"]).await;
        let saved = std::fs::read(old.paths.data.join("dump.rdb")).unwrap();
        assert_eq!(load(&saved).await.unwrap(), [""; 0]);
        assert_eq!((target_client.read_back().await, migration.count_target(&new).await.unwrap().rows), (source_client.read_back().await, Some(keys)));
        // Valkey 9 may send its client an old format, which has no fields that expire.
        source_client.run(&["DEL pair", "HDEL hash m1"]).await;
        let at =
            ["-h", &old.plan.address.to_string(), "-p", &old.plan.port.to_string(), "--user", "mainstay", "--rdb", "-"].map(String::from);
        let piped = ToolCommand {
            program: old.installed.bin_dir.join(format!("{}-cli", old.plan.engine)),
            args: at.into(),
            env: [("REDISCLI_AUTH".into(), old.plan.accounts.admin.reveal().into())].into(),
            working_dir: "/".into(),
            user: None,
            stdin: vec![],
            timeout: DEFAULT_TIMEOUT,
            background: false,
            sandbox: None,
            offline: false,
        };
        load(&fixture.runtime.exec(piped).await.unwrap().stdout).await.unwrap();
        assert_eq!(target_client.read_back().await, source_client.read_back().await);
    })
    .await;
}
