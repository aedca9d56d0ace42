//! Tests migrations into Dragonfly's stub: from a real Redis or Valkey, from its RDB file, and from
//! another stub.

use super::{dragonfly::primary_with, experimental::dragonfly_fixture, *};
use mainstay_drivers::migration::{MigrationPreflight, Migrator, SourceDatabase};
use mainstay_model::{
    ErrorCode,
    migration::{SourceTls, describe_blockers},
};

const NAME: &str = "mainstay_test";

fn migrator(fixture: &Fixture) -> &dyn Migrator {
    fixture.engine.capabilities().migration.unwrap()
}

fn source(node: &Node) -> SourceDatabase {
    SourceDatabase {
        host: node.plan.address.to_string(),
        address: node.plan.address,
        port: node.plan.port,
        database: String::new(),
        user: "mainstay".into(),
        password: node.plan.accounts.admin.clone(),
        tls: SourceTls::Off,
        ca: None,
        max_retained: None,
        options: Default::default(),
    }
}

async fn assert_preflight_passes(
    fixture: &Fixture,
    node: &Node,
    source: &SourceDatabase,
) -> MigrationPreflight {
    let preflight = migrator(fixture).check(node, Some(source)).await.unwrap();
    assert_eq!(describe_blockers(&preflight.checks), None);
    preflight
}

/// Kills and restarts the node, and returns the keys of its first database.
async fn keys_after_crash(fixture: &Fixture, node: &Node) -> Vec<String> {
    fixture.runtime.kill(&instance_id(node)).await;
    fixture.start(node).await;
    let mut keys: Vec<String> = run(node, "KEYS *").await;
    keys.sort();
    keys
}

/// Starts a server of Redis, or of Valkey if the machine has no Redis, with three keys.
async fn redis_with_keys() -> (Fixture, Node) {
    let fixture = redis_fixtures().await.remove(0);
    let node = fixture.primary("old").await;
    let mut connection = client(&node).await;
    for words in ["SET plain 42", "SET late x PXAT 9000000000000", "SELECT 3", "SET other y EX 900"]
    {
        try_run::<()>(&mut connection, words).await.unwrap();
    }
    (fixture, node)
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn redis_is_followed_and_what_dragonfly_lacks_is_named() {
    let (_redis, old) = redis_with_keys().await;
    let library = "#!lua name=shop\nredis.register_function('one', function() return 1 end)";
    let mut connection = client(&old).await;
    cmd("FUNCTION").arg("LOAD").arg(library).query_async::<()>(&mut connection).await.unwrap();
    let fixture = dragonfly_fixture().await;
    let new = fixture.primary("new").await;
    let source = source(&old);
    let progress = Progress::default();

    let preflight = assert_preflight_passes(&fixture, &new, &source).await;
    assert!(preflight.supports_live);
    assert!(preflight.checks.iter().any(|check| check.detail.contains("lacks 1 function")));

    let live = migrator(&fixture).live().unwrap();
    live.follow(&new, &source, NAME, None, &progress).await.unwrap();
    let notes = live.verify(&new, &source, NAME, &progress).await.unwrap().arrived.notes;
    for words in ["lacks 1 function", "8.5 years"] {
        assert!(notes.iter().any(|note| note.contains(words)), "{notes:?}");
    }
    run::<()>(&old, "SET last z").await;
    let mark = live.cut_over(&new, &source, NAME, "").await.unwrap();
    assert!(try_run::<()>(&mut connection, "SET refused x").await.is_err());
    let arrived = migrator(&fixture).compare(&new, &source, &mark, true).await.unwrap();
    assert_eq!(arrived.rows, Some(4));
    live.detach(&new, NAME).await.unwrap();
    live.clean_up_source(&new, &source, NAME, None).await.unwrap();
    assert_eq!(keys_after_crash(&fixture, &new).await, ["last", "late", "plain"]);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn dragonfly_is_copied_while_its_writers_wait() {
    let fixture = dragonfly_fixture().await;
    let old = fixture.primary("old").await;
    let new = fixture.primary("new").await;
    run::<()>(&old, "SET kept x").await;
    let source = source(&old);
    let migration = migrator(&fixture);

    let wrong = SourceDatabase { password: Secret::new("wrong"), ..source.clone() };
    let weak = SourceDatabase {
        user: "default".into(),
        password: Secret::new(USER_PASSWORD),
        ..source.clone()
    };
    for (login, words) in [(wrong, "logging in"), (weak, "+client")] {
        let checks = migration.check(&new, Some(&login)).await.unwrap().checks;
        assert!(describe_blockers(&checks).unwrap().contains(words), "{checks:?}");
    }
    let preflight = assert_preflight_passes(&fixture, &new, &source).await;
    let before = preflight.source_state.as_deref();
    assert!(!preflight.supports_live);
    assert_eq!(migration.allow_writes_command(&new, &source, before), "CLIENT UNPAUSE");

    let mut connection = client(&old).await;
    let mark = migration.stop_writes(&new, &source).await.unwrap();
    let writer = tokio::spawn(async move { try_run::<()>(&mut connection, "SET held x").await });
    migration.copy(&new, &source, &Progress::default()).await.unwrap();
    assert_eq!(migration.compare(&new, &source, &mark, false).await.unwrap().rows, Some(1));
    assert!(!writer.is_finished());
    assert_eq!(keys_after_crash(&fixture, &new).await, ["kept"]);

    migration.allow_writes(&new, &source, before).await.unwrap();
    writer.await.unwrap().unwrap();
    let changed = migration.compare(&new, &source, &mark, false).await.unwrap_err();
    assert_eq!(changed.code, ErrorCode::SourceChanged);
    migration.clear_target(&new).await.unwrap();
    assert!(keys_after_crash(&fixture, &new).await.is_empty());
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn data_that_does_not_fit_dragonfly_is_refused() {
    let fixture = dragonfly_fixture().await;
    let old = fixture.primary("old").await;
    let new = primary_with(&fixture, "new", "maxmemory", "256MB").await;
    for words in ["SET a 300MB", "SET b 300MB"] {
        run::<()>(&old, words).await;
    }
    let source = source(&old);
    let checks = migrator(&fixture).check(&new, Some(&source)).await.unwrap().checks;
    assert!(describe_blockers(&checks).unwrap().contains("maxmemory"), "{checks:?}");
    let full = migrator(&fixture).copy(&new, &source, &Progress::default()).await.unwrap_err();
    assert_eq!(full.code, ErrorCode::NoRoom);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_rdb_file_is_loaded_into_dragonfly_unless_it_is_damaged_or_a_part() {
    let (redis, old) = redis_with_keys().await;
    redis.capture_rdb(&old, redis.dir.path()).await.unwrap();
    let good = std::fs::read(redis.dir.path().join("dump.rdb")).unwrap();
    let fixture = dragonfly_fixture().await;
    let new = fixture.primary("new").await;
    let file = fixture.dir.path().join("upload");
    let load = async |content: Vec<u8>| {
        std::fs::write(&file, content).unwrap();
        migrator(&fixture).load_dump(&new, &file, &Progress::default()).await
    };

    let mut damaged = [good.clone(), vec![b'a'; 40]].concat();
    damaged[good.len() - 10] ^= 1;
    let part = std::fs::read(new.paths.data.join("dump-0000.dfs")).unwrap();
    let newer = [b"REDIS0099\xff".as_slice(), &[0; 8]].concat();
    for (content, words) in
        [(damaged, "checksum is wrong"), (part, "SAVE RDB"), (newer, "cannot load this file")]
    {
        let refusal = load(content).await.unwrap_err();
        assert!(refusal.message.contains(words), "{refusal}");
    }

    load(good).await.unwrap();
    assert!(!new.paths.root.join("migration").exists());
    assert_eq!(migrator(&fixture).count_target(&new).await.unwrap().rows, Some(3));
    assert_eq!(keys_after_crash(&fixture, &new).await, ["late", "plain"]);
    assert_eq!(run::<String>(&new, "GET plain").await, "42");
}
