//! Tests that apply only to Kafka. One backup serves many checks, because each start of a broker
//! takes long.

use crate::conformance::{fixture::*, profiles::Session, voting_profiles::ScriptClient};
use mainstay_drivers::{engine::Node, progress::Progress};
use mainstay_model::{
    Secret, Time,
    db_user::{DbAccess, DbAccount, DbUser},
};
use serde_json::Value;
use std::path::Path;

/// With so small an index, a segment holds only a few batches.
const SETTINGS: [&str; 7] = [
    "cleanup.policy=compact",
    "max.compaction.lag.ms=86400000",
    "min.insync.replicas=1",
    "segment.index.bytes=120",
    "index.interval.bytes=0",
    "message.timestamp.type=LogAppendTime",
    "leader.replication.throttled.replicas=0:1",
];

fn message(key: u32, value: &str) -> String {
    format!("{key:020}{value}")
}

async fn fill(client: &mut ScriptClient) {
    client.expect_ok(&format!("declare tuned 1 {}", SETTINGS.join(" "))).await;
    for key in 0..40 {
        client.expect_ok(&format!("publish tuned {key}")).await;
    }
    client
        .expect_ok(
            "declare state 1 cleanup.policy=compact segment.ms=100 min.cleanable.dirty.ratio=0",
        )
        .await;
    client.expect_ok(&format!("publish state {} {}", message(1, "old"), message(2, "old"))).await;
    client.expect_ok("declare window 1").await;
    client.expect_ok("publish window old").await;
    client.expect_ok("declare scratch 2").await;
    client.expect_ok("publish scratch gone").await;

    client.expect_ok("commit readers tuned 7").await;
    client.expect_ok("commit readers scratch 1").await;
    client.expect_ok("configure unborn consumer.session.timeout.ms=55000").await;
    client.expect_ok("configure workers share.auto.offset.reset=earliest").await;
    // Two of its partitions stay empty, and the group has no offset in them.
    client.expect_ok("declare jobs 3").await;
    client.expect_ok(&format!("publish jobs {}", message(0, "done"))).await;
    assert_eq!(client.expect_ok("share workers jobs 1").await, message(0, "done"));
    client.expect_ok(&format!("publish jobs {}", message(0, "waits"))).await;
}

/// The test client reads as the group `reader`, which only the user of that name may use.
const USERS: [(&str, DbAccess); 3] =
    [("reader", DbAccess::ReadOnly), ("writer", DbAccess::ReadWrite), ("owner", DbAccess::Owner)];

fn add_users(node: &mut Node) {
    for (name, access) in USERS {
        let keys = vec!["shop.*".into()];
        let user = DbUser { keys, ..DbUser::new(name.into(), access, Time(0)) };
        node.plan.accounts.set(name, Some(DbAccount::new(user, Secret::new("their-secret"))));
    }
}

async fn log_in(node: &Node, name: &str) -> ScriptClient {
    let mut theirs = node.clone();
    theirs.plan.accounts.user.user = name.into();
    theirs.plan.accounts.user.password = Secret::new("their-secret");
    ScriptClient::connect("kafka", &theirs, "").await
}

async fn assert_refused(client: &mut ScriptClient, command: &str) {
    let answer = client.run(command).await.expect_err(command);
    assert!(answer.contains("AUTHORIZATION_FAILED"), "{command}: {answer}");
}

/// The writer adds `shop.paid` to `shop.orders`, which then has `expected`.
async fn assert_rights(node: &Node, expected: &str) {
    let mut owner = log_in(node, "owner").await;
    owner.expect_ok("declare shop.orders 1").await;
    assert_refused(&mut owner, "declare other 1").await;
    assert_refused(&mut owner, "delete window").await;
    assert_refused(&mut owner, "tune log.cleaner.threads=2").await;

    let mut writer = log_in(node, "writer").await;
    writer.expect_ok("transaction commit shop.orders shop.paid").await;
    writer.expect_ok("commit shop.billing shop.orders 1").await;
    assert_refused(&mut writer, "transaction commit shop.orders other").await;
    assert_refused(&mut writer, "publish window theirs").await;
    assert_refused(&mut writer, "delete shop.orders").await;

    let mut reader = log_in(node, "reader").await;
    eventually("the commit is visible", async || {
        saw(reader.expect_ok("read shop.orders").await) == expected
    })
    .await;
    assert!(reader.run("read window").await.is_err());
    assert!(reader.run("publish shop.orders theirs").await.is_err());
}

/// Checks that disabled and deleted users lose their rights. Data that is put back, as by the undo
/// of a restore, may have users that the plan lacks.
async fn assert_rights_end(fixture: &Fixture, node: &mut Node) {
    let mut writer = log_in(node, "writer").await;
    let mut owner = log_in(node, "owner").await;
    let mut disabled = node.plan.accounts.find("writer").unwrap().clone();
    disabled.user.disabled = true;
    node.plan.accounts.set("writer", Some(disabled));
    fixture.engine.capabilities().users.unwrap().apply(node, "writer").await.unwrap();
    assert_refused(&mut writer, "setting shop.orders retention.ms").await;
    owner.expect_ok("setting shop.orders retention.ms").await;
    node.plan.accounts.set("owner", None);
    fixture.account_manager().ensure(node).await.unwrap();
    assert_refused(&mut owner, "setting shop.orders retention.ms").await;
}

/// Makes Kafka delete messages that the backup has not read yet.
async fn delete_unread_messages(client: &mut ScriptClient) {
    client.expect_ok("delete scratch").await;
    client.expect_ok("publish window new").await;
    client.expect_ok("trim window 1").await;
    eventually("the old value is compacted", async || {
        client.expect_ok(&format!("publish state {}", message(1, "new"))).await;
        tokio::time::sleep(std::time::Duration::from_millis(500)).await;
        !saw(client.expect_ok("read state").await).contains(&message(1, "old"))
    })
    .await;
}

async fn assert_complete(copy: &Node, tuned: &str) {
    let mut client = ScriptClient::connect("kafka", copy, "").await;
    for (name, value) in SETTINGS
        .iter()
        .filter_map(|setting| setting.split_once('='))
        .chain([("min.compaction.lag.ms", "0")])
    {
        assert_eq!(client.expect_ok(&format!("setting tuned {name}")).await, value, "{name}");
    }
    assert_eq!(client.expect_ok("offsets tuned").await, tuned);
    let state = client.expect_ok("read state").await;
    assert!(state.contains(&message(1, "new")), "{state}");
    assert!(state.contains(&message(2, "old")), "{state}");
    assert_eq!(client.expect_ok("offsets window").await, "1:new");
    assert_eq!(client.expect_ok("committed readers tuned").await, "7");
    assert_eq!(client.expect_ok("setting unborn consumer.session.timeout.ms group").await, "55000");
    assert_eq!(client.expect_ok("share workers jobs 1").await, message(0, "waits"));
}

async fn assert_retention_follows(fixture: &Fixture, copy: &mut Node) {
    const HOUR_MS: u64 = 3_600_000;
    let mut client = ScriptClient::connect("kafka", copy, "").await;
    assert_eq!(client.expect_ok("setting window retention.ms").await, (169 * HOUR_MS).to_string());
    copy.plan.settings.insert("log.retention.ms".into(), "30d".into());
    fixture.account_manager().refuse_clients(copy).await.unwrap();
    fixture.restart(copy).await;
    let mut client = ScriptClient::connect("kafka", copy, "").await;
    eventually("the restored topic follows the cluster", async || {
        saw(client.expect_ok("setting window retention.ms").await) == (720 * HOUR_MS).to_string()
    })
    .await;
}

fn read_json(path: &Path) -> Value {
    serde_json::from_slice(&std::fs::read(path).unwrap()).unwrap()
}

/// Rewrites the topic list as earlier versions wrote it, with a setting that Kafka refuses.
fn write_old_invalid_list(data: &Path) {
    let path = data.join("topics.json");
    let mut list = read_json(&path);
    list.as_object_mut()
        .unwrap()
        .retain(|name, _| ["topics", "partitions", "groups"].contains(&name.as_str()));
    list["topics"]["window"]["settings"]["segment.ms"] = "0".into();
    std::fs::write(path, list.to_string()).unwrap();
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn settings_groups_users_and_keys_that_were_compacted_meanwhile_come_back() {
    on_voting(async |fixture| {
        if fixture.engine.info().name != "kafka" {
            return;
        }
        let mut node = fixture.primary("source").await;
        let progress = Progress::default();
        let mut client = ScriptClient::connect("kafka", &node, "").await;
        fill(&mut client).await;
        add_users(&mut node);
        for (name, _) in USERS {
            fixture.engine.capabilities().users.unwrap().apply(&node, name).await.unwrap();
        }
        assert_rights(&node, "shop.paid").await;
        let source = fixture.backups().capture(&node, &progress).await.unwrap();
        delete_unread_messages(&mut client).await;
        let stored = fixture.store_snapshot(&node, source, &progress).await.unwrap();
        assert_eq!(stored.facts.deleted_meanwhile, ["the topic scratch"]);
        let tuned = client.expect_ok("offsets tuned").await;
        drop(client);
        fixture.stop(&node).await;

        let mut copy = fixture.restore_to_new_cluster("copy", &stored.snapshot).await;
        assert_complete(&copy, &tuned).await;
        add_users(&mut copy);
        fixture.account_manager().ensure(&copy).await.unwrap();
        // The restart in this must end the refusal, and leave the users their rights.
        assert_retention_follows(fixture, &mut copy).await;
        assert_rights(&copy, "shop.paid shop.paid").await;
        assert_rights_end(fixture, &mut copy).await;
        fixture.stop(&copy).await;
        let error = expect_error(
            fixture.restore_altered(&node, &stored.snapshot, "wrong", write_old_invalid_list).await,
            "a wrong setting",
        );
        assert!(error.message.contains("window"), "{error:?}");
        assert!(error.message.contains("segment.ms"), "{error:?}");
    })
    .await;
}

/// Moves the topics and groups of the backup in `from` to the one in `into`, with `prefix` before
/// their names.
fn merge(from: &Path, prefix: &str, into: &Path) {
    let mut other = read_json(&from.join("topics.json"));
    let mut list = read_json(&into.join("topics.json"));
    for offsets in other["groups"].as_object_mut().unwrap().values_mut() {
        for offset in offsets.as_array_mut().unwrap() {
            offset["topic"] = format!("{prefix}{}", offset["topic"].as_str().unwrap()).into();
        }
    }
    for kind in ["topics", "partitions", "groups"] {
        for (name, value) in other[kind].as_object().unwrap() {
            list[kind][format!("{prefix}{name}")] = value.clone();
        }
    }
    std::fs::write(into.join("topics.json"), list.to_string()).unwrap();
    for folder in std::fs::read_dir(from).unwrap().flatten().filter(|entry| entry.path().is_dir()) {
        let target = into.join(folder.file_name());
        std::fs::create_dir_all(&target).unwrap();
        for partition in std::fs::read_dir(folder.path()).unwrap().flatten() {
            let name = format!("{prefix}{}", partition.file_name().to_str().unwrap());
            std::fs::rename(partition.path(), target.join(name)).unwrap();
        }
    }
}

/// The backups are restored side by side in one broker, as each restore starts three.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn twenty_backups_under_transactional_producers_restore_only_whole_transactions() {
    on_voting(async |fixture| {
        if fixture.engine.info().name != "kafka" {
            return;
        }
        let node = fixture.primary("source").await;
        let progress = Progress::default();
        let mut client = ScriptClient::connect("kafka", &node, "").await;
        client.expect_ok("pay").await;
        let mut snapshots = vec![];
        for number in 0..20 {
            let source = fixture.backups().capture(&node, &progress).await.unwrap();
            if number % 4 == 1 {
                // The backup has to move to a later cut.
                tokio::time::sleep(std::time::Duration::from_millis(300)).await;
                client.expect_ok("trim window -1").await;
            }
            snapshots
                .push(fixture.store_snapshot(&node, source, &progress).await.unwrap().snapshot);
        }
        client.expect_ok("rest").await;
        drop(client);
        fixture.stop(&node).await;

        let mut fetched = vec![];
        for (number, snapshot) in snapshots.iter().enumerate() {
            let isolated = fixture.isolated_node(&node, &format!("backup{number}")).await;
            fixture.fetch(&isolated, snapshot).await.unwrap();
            fetched.push((format!("backup{number}."), isolated.paths.data));
        }
        let copy = fixture.node("copy");
        fixture.create_dirs(&copy).await;
        let add_all = |data: &Path| {
            for (prefix, from) in &fetched {
                merge(from, prefix, data);
            }
        };
        fixture.restore_altered(&copy, &snapshots[0], "restored", add_all).await.unwrap();
        fixture.swap_data_dir(&copy, "restored", "before-restore");
        fixture.start(&copy).await;

        let mut client = ScriptClient::connect("kafka", &copy, "").await;
        let mut counts = Vec::<u32>::new();
        for (prefix, _) in &fetched {
            counts.push(client.expect_ok(&format!("audit {prefix}")).await.parse().unwrap());
        }
        assert!(counts[0] >= 3, "{counts:?}");
        assert!(counts.is_sorted(), "{counts:?}");
        assert!(counts[19] >= counts[0] + 20, "the producers were idle: {counts:?}");
    })
    .await;
}
