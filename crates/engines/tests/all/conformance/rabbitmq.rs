//! Tests that apply only to RabbitMQ: the defaults of a queue that is declared without arguments,
//! and who can log in.

use crate::conformance::{fixture::*, voting_profiles::ScriptClient};
use mainstay_drivers::engine::Node;
use mainstay_model::{
    Secret, Time,
    db_user::{DbAccess, DbAccount, DbUser},
    health::EngineWarningKind,
};
use reqwest::Method;
use serde_json::{Value, json};

/// More redeliveries than RabbitMQ's default limit allows.
const MAX_DELIVERIES: u32 = 30;

/// Calls the management API as the cluster's user.
async fn call_api(node: &Node, method: Method, path: &str, body: Value) -> Value {
    let plan = &node.plan;
    let user = &node.plan.accounts.user;
    let port = plan.port.checked_add(10_000).unwrap_or_else(|| plan.port - 10_000);
    let client = reqwest::Client::builder().no_proxy().tls_certs_only([]).build().unwrap();
    let request = client.request(method, format!("http://{}:{port}/api/{path}", plan.address));
    let request = if body.is_null() { request } else { request.json(&body) };
    let answer = request.basic_auth(&user.user, Some(user.password.reveal())).send().await.unwrap();
    let status = answer.status();
    let text = answer.text().await.unwrap();
    assert!(status.is_success(), "{path}: {status} {text}");
    serde_json::from_str(&text).unwrap_or_default()
}

/// Declares the queue without a type, and returns the type that it got.
async fn type_of(node: &Node, queue: &str) -> Value {
    ScriptClient::connect("amqp", node, "")
        .await
        .expect_ok(&format!("declare {queue} default"))
        .await;
    call_api(node, Method::GET, &format!("queues/%2F/{queue}?disable_stats=true"), Value::Null)
        .await["type"]
        .clone()
}

/// Counts the deliveries of a message that is always requeued, up to [`MAX_DELIVERIES`].
async fn count_deliveries(client: &mut ScriptClient, queue: &str, arguments: &str) -> u32 {
    client.expect_ok(&format!("declare {queue} quorum {arguments}")).await;
    client.expect_ok(&format!("publish {queue} job")).await;
    client.expect_ok(&format!("requeue {queue} {MAX_DELIVERIES}")).await.parse().unwrap()
}

async fn assert_limits(node: &Node) {
    let mut client = ScriptClient::connect("amqp", node, "").await;
    assert_eq!(count_deliveries(&mut client, "endless", "").await, MAX_DELIVERIES);
    assert_eq!(count_deliveries(&mut client, "bounded", "").await, MAX_DELIVERIES);
    assert_eq!(count_deliveries(&mut client, "by-argument", "x-delivery-limit=2").await, 3);
    assert_eq!(count_deliveries(&mut client, "by-policy", "").await, 5);
    let mut client = ScriptClient::connect("amqp", node, "/shop").await;
    assert_eq!(count_deliveries(&mut client, "endless", "").await, MAX_DELIVERIES);
    assert_eq!(count_deliveries(&mut client, "by-operator", "").await, 7);
}

async fn set_policies(node: &Node) {
    call_api(node, Method::PUT, "vhosts/shop", json!({ "description": "theirs", "tags": "a,b" }))
        .await;
    for (path, queue, definition) in [
        ("policies/%2F", "bounded", json!({ "max-length": 100 })),
        ("policies/%2F", "by-policy", json!({ "delivery-limit": 4 })),
        ("operator-policies/shop", "by-operator", json!({ "delivery-limit": 6 })),
    ] {
        call_api(
            node,
            Method::PUT,
            &format!("{path}/{queue}"),
            json!({ "pattern": queue, "definition": definition }),
        )
        .await;
    }
}

async fn restart_with(fixture: &Fixture, node: &mut Node, queue_type: &str) {
    node.plan.settings.insert("default_queue_type".into(), queue_type.into());
    fixture.restart(node).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn queues_keep_their_messages_and_their_type_also_after_a_restore() {
    on_voting(async |fixture| {
        if fixture.engine.info().name != "rabbitmq" {
            return;
        }
        let mut node = fixture.primary("source").await;
        assert_eq!(type_of(&node, "first").await, "quorum");
        restart_with(fixture, &mut node, "classic").await;
        let mut client = ScriptClient::connect("amqp", &node, "").await;
        client.expect_ok("declare celery default x-max-priority=10").await;
        client.expect_ok("publish celery task").await;
        assert_eq!(client.expect_ok("work celery").await, "task");
        assert_eq!(type_of(&node, "plain").await, "classic");
        set_policies(&node).await;
        assert_limits(&node).await;
        let stored = fixture.backup(&node).await;
        fixture.stop(&node).await;

        let mut copy = fixture.restore_to_new_cluster("copy", &stored.snapshot).await;
        assert_limits(&copy).await;
        // The control plane gives a new cluster the settings of its source.
        restart_with(fixture, &mut copy, "classic").await;
        assert_eq!(
            [type_of(&copy, "plain").await, type_of(&copy, "new").await],
            ["classic", "classic"]
        );
        restart_with(fixture, &mut copy, "quorum").await;
        assert_eq!(type_of(&copy, "newer").await, "quorum");
        let shop = call_api(&copy, Method::GET, "vhosts/shop", Value::Null).await;
        assert_eq!(
            [&shop["default_queue_type"], &shop["description"], &shop["tags"]],
            [&json!("quorum"), &json!("theirs"), &json!(["a", "b"])]
        );
    })
    .await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_cluster_of_an_earlier_version_loses_the_limit_and_keeps_its_type() {
    on_voting(async |fixture| {
        if fixture.engine.info().name != "rabbitmq" {
            return;
        }
        let mut node = fixture.primary("earlier").await;
        for path in
            ["operator-policies/%2F/zz-no-delivery-limit", "global-parameters/mainstay-queue-type"]
        {
            call_api(&node, Method::DELETE, path, Value::Null).await;
        }
        assert_eq!(
            count_deliveries(&mut ScriptClient::connect("amqp", &node, "").await, "old", "").await,
            21
        );
        fixture.restart(&node).await;
        assert_eq!(
            count_deliveries(&mut ScriptClient::connect("amqp", &node, "").await, "old", "").await,
            MAX_DELIVERIES
        );
        assert_eq!(type_of(&node, "plain").await, "quorum");
        restart_with(fixture, &mut node, "classic").await;
        assert_eq!(
            [type_of(&node, "plain").await, type_of(&node, "new").await],
            ["quorum", "classic"]
        );
    })
    .await;
}

async fn can_log_in(node: &Node, user: &str, password: &str, path: &str) -> bool {
    ScriptClient::login("amqp", node, user, password, path).await.is_ok()
}

async fn warnings(fixture: &Fixture, node: &Node) -> Vec<EngineWarningKind> {
    let checks = fixture.engine.capabilities().health.unwrap();
    let report = checks.check_health(node, Time::default()).await.unwrap();
    report.warnings.iter().map(|warning| warning.kind).collect()
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn imported_definitions_keep_guest_out_and_a_refused_login_is_reported() {
    on_voting(async |fixture| {
        if fixture.engine.info().name != "rabbitmq" {
            return;
        }
        let node = fixture.primary("imported").await;
        let maintenance = fixture.engine.capabilities().maintenance.unwrap();
        let stock = json!({
            "users": [{ "name": "guest", "password": "guest", "tags": ["administrator"], "limits": {} }],
            "permissions": [{ "user": "guest", "vhost": "/", "configure": ".*", "write": ".*", "read": ".*" }],
        });
        call_api(&node, Method::POST, "definitions", stock).await;
        assert_eq!(warnings(fixture, &node).await, [EngineWarningKind::KnownPassword]);
        assert!(!can_log_in(&node, "guest", "guest", "").await);

        call_api(&node, Method::DELETE, "user-limits/guest/max-connections", Value::Null).await;
        assert!(can_log_in(&node, "guest", "guest", "").await);
        maintenance.maintain(&node).await.unwrap();
        assert!(!can_log_in(&node, "guest", "guest", "").await);
        assert!(warnings(fixture, &node).await.is_empty());

        for _ in 0..5 {
            call_api(&node, Method::DELETE, "users/guest", Value::Null).await;
            let at_once = (0..8).map(|_| maintenance.maintain(&node));
            futures::future::try_join_all(at_once).await.unwrap();
        }
        let guest = call_api(&node, Method::GET, "users/guest", Value::Null).await;
        assert_eq!(guest["limits"]["max-connections"], 0, "{guest}");

        let theirs = json!({ "users": [{ "name": "admin", "password": "theirs", "tags": ["administrator"] }] });
        call_api(&node, Method::POST, "definitions", theirs).await;
        assert_eq!(warnings(fixture, &node).await, [EngineWarningKind::LoginRefused]);
        fixture.account_manager().ensure(&node).await.unwrap();
        assert!(warnings(fixture, &node).await.is_empty());
        call_api(&node, Method::DELETE, "permissions/%2F/admin", Value::Null).await;
        assert_eq!(warnings(fixture, &node).await, [EngineWarningKind::LoginRefused]);
    })
    .await;
}

/// The password of all managed users.
const PASSWORD: &str = "secret";

fn account(name: &str, access: DbAccess, vhosts: &[&str]) -> DbAccount {
    let databases = vhosts.iter().map(ToString::to_string).collect();
    let user = DbUser { databases, ..DbUser::new(name.into(), access, Time::default()) };
    DbAccount::new(user, Secret::new(PASSWORD))
}

async fn assert_rights(node: &Node) {
    let commands = ["declare jobs", "publish jobs one", "read jobs"];
    for (name, expected) in [
        ("owner", [true, true, true]),
        ("writer", [false, true, true]),
        ("reader", [false, false, true]),
    ] {
        let mut client = ScriptClient::login("amqp", node, name, PASSWORD, "/shop").await.unwrap();
        for (command, is_allowed) in commands.into_iter().zip(expected) {
            assert_eq!(client.query(command).await.is_ok(), is_allowed, "{name}: {command}");
        }
    }
    assert!(!can_log_in(node, "owner", PASSWORD, "").await);
    assert!(can_log_in(node, "reader", PASSWORD, "").await);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn users_keep_to_their_virtual_hosts_also_after_a_restore() {
    on_voting(async |fixture| {
        if fixture.engine.info().name != "rabbitmq" {
            return;
        }
        let mut node = fixture.primary("users").await;
        let capabilities = fixture.engine.capabilities();
        let users = capabilities.users.unwrap();
        capabilities.databases.unwrap().create(&node, "shop").await.unwrap();
        for bad in [
            account("guest", DbAccess::Owner, &[]),
            account("mainstay", DbAccess::Owner, &[]),
            account("admin", DbAccess::Owner, &[]),
            account("follower", DbAccess::Replication, &[]),
            account("lost", DbAccess::Owner, &["absent"]),
            account("analyst", DbAccess::ReadOnly, &[]),
        ] {
            expect_error(users.check_new(&node, &bad.user).await, &bad.user.name);
        }
        let mut consumer = account("reader", DbAccess::ReadOnly, &[]);
        consumer.user.is_consumer = true;
        for new in [
            account("owner", DbAccess::Owner, &["shop"]),
            account("writer", DbAccess::ReadWrite, &["shop"]),
            consumer,
            account("deleted", DbAccess::Owner, &[]),
            account("disabled", DbAccess::Owner, &[]),
            account("limited", DbAccess::Owner, &[]),
        ] {
            users.check_new(&node, &new.user).await.unwrap();
            let name = new.user.name.clone();
            node.plan.accounts.set(&name, Some(new));
            users.apply(&node, &name).await.unwrap();
        }
        assert_rights(&node).await;
        call_api(&node, Method::PUT, "vhosts/later", json!({})).await;
        capabilities.maintenance.unwrap().maintain(&node).await.unwrap();
        assert!(can_log_in(&node, "reader", PASSWORD, "/later").await);
        assert!(!can_log_in(&node, "owner", PASSWORD, "/later").await);
        let stored = fixture.backup(&node).await;

        let mut open = ScriptClient::login("amqp", &node, "disabled", PASSWORD, "").await.unwrap();
        open.expect_ok("declare theirs").await;
        let mut disabled = account("disabled", DbAccess::Owner, &[]);
        disabled.user.disabled = true;
        let limited = account("limited", DbAccess::Owner, &["shop"]);
        let rotated = limited.rotate_with_overlap(
            Secret::new("new"),
            Time::default(),
            Some("limited_alt".into()),
        );
        for (name, changed) in
            [("deleted", None), ("disabled", Some(disabled)), ("limited", Some(rotated))]
        {
            node.plan.accounts.set(name, changed);
            users.apply(&node, name).await.unwrap();
            users.enforce(&node, name).await.unwrap();
        }
        assert!(open.query("declare theirs").await.is_err(), "an open connection goes on");
        assert!(!can_log_in(&node, "deleted", PASSWORD, "").await);

        fixture.stop(&node).await;
        fixture.restore_beside(&node, &stored.snapshot, "restored").await.unwrap();
        fixture.swap_data_dir(&node, "restored", "before-restore");
        fixture.start(&node).await;
        assert_rights(&node).await;
        for name in ["deleted", "disabled", "limited"] {
            assert!(!can_log_in(&node, name, PASSWORD, "").await, "{name} came in");
        }
        assert!(can_log_in(&node, "limited", PASSWORD, "/shop").await);
        assert!(can_log_in(&node, "limited_alt", "new", "/shop").await);
        assert!(warnings(fixture, &node).await.is_empty());
        call_api(&node, Method::DELETE, "users/writer", Value::Null).await;
        assert_eq!(warnings(fixture, &node).await, [EngineWarningKind::LoginRefused]);
    })
    .await;
}
