//! Cases that only RabbitMQ has: what becomes of a queue whose client asks for nothing, and who can
//! log in.

use crate::{fixture::*, voting_probes::Script};
use mainstay_drivers::engine::Node;
use mainstay_model::{
    Secret, Time,
    db_user::{DbAccess, DbAccount, DbUser},
    health::EngineWarningKind,
};
use reqwest::Method;
use serde_json::{Value, json};

/// More often than RabbitMQ's own limit allows.
const OFTEN: u32 = 30;

/// The management API, as the customer.
async fn manage(node: &Node, method: Method, path: &str, body: Value) -> Value {
    let plan = &node.plan;
    let who = &node.plan.accounts.user;
    let port = plan.port.checked_add(10_000).unwrap_or_else(|| plan.port - 10_000);
    let client = reqwest::Client::builder().no_proxy().tls_certs_only([]).build().unwrap();
    let request = client.request(method, format!("http://{}:{port}/api/{path}", plan.address));
    let request = if body.is_null() { request } else { request.json(&body) };
    let answer = request.basic_auth(&who.user, Some(who.password.reveal())).send().await.unwrap();
    let status = answer.status();
    let text = answer.text().await.unwrap();
    assert!(status.is_success(), "{path}: {status} {text}");
    serde_json::from_str(&text).unwrap_or_default()
}

/// Declares the queue without a type.
async fn type_of(node: &Node, queue: &str) -> Value {
    Script::to("amqp", node, "").await.must(&format!("declare {queue} default")).await;
    manage(node, Method::GET, &format!("queues/%2F/{queue}?disable_stats=true"), Value::Null).await
        ["type"]
        .clone()
}

/// Of a message that is always returned, up to [`OFTEN`].
async fn deliveries(client: &mut Script, queue: &str, arguments: &str) -> u32 {
    client.must(&format!("declare {queue} quorum {arguments}")).await;
    client.must(&format!("publish {queue} job")).await;
    client.must(&format!("requeue {queue} {OFTEN}")).await.parse().unwrap()
}

async fn assert_limits(node: &Node) {
    let mut client = Script::to("amqp", node, "").await;
    assert_eq!(deliveries(&mut client, "endless", "").await, OFTEN);
    assert_eq!(deliveries(&mut client, "bounded", "").await, OFTEN);
    assert_eq!(deliveries(&mut client, "by-argument", "x-delivery-limit=2").await, 3);
    assert_eq!(deliveries(&mut client, "by-policy", "").await, 5);
    let mut client = Script::to("amqp", node, "/shop").await;
    assert_eq!(deliveries(&mut client, "endless", "").await, OFTEN);
    assert_eq!(deliveries(&mut client, "by-operator", "").await, 7);
}

async fn set_policies(node: &Node) {
    manage(node, Method::PUT, "vhosts/shop", json!({ "description": "theirs", "tags": "a,b" }))
        .await;
    for (path, queue, definition) in [
        ("policies/%2F", "bounded", json!({ "max-length": 100 })),
        ("policies/%2F", "by-policy", json!({ "delivery-limit": 4 })),
        ("operator-policies/shop", "by-operator", json!({ "delivery-limit": 6 })),
    ] {
        manage(
            node,
            Method::PUT,
            &format!("{path}/{queue}"),
            json!({ "pattern": queue, "definition": definition }),
        )
        .await;
    }
}

async fn restart_with(bed: &Bed, node: &mut Node, queue_type: &str) {
    node.plan.settings.insert("default_queue_type".into(), queue_type.into());
    bed.restart(node).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn queues_keep_their_messages_and_their_type_also_after_a_restore() {
    on_voting(async |bed| {
        if bed.engine.info().name != "rabbitmq" {
            return;
        }
        let mut node = bed.primary("source").await;
        assert_eq!(type_of(&node, "first").await, "quorum");
        restart_with(bed, &mut node, "classic").await;
        let mut client = Script::to("amqp", &node, "").await;
        client.must("declare celery default x-max-priority=10").await;
        client.must("publish celery task").await;
        assert_eq!(client.must("work celery").await, "task");
        assert_eq!(type_of(&node, "plain").await, "classic");
        set_policies(&node).await;
        assert_limits(&node).await;
        let stored = bed.backup(&node).await;
        bed.stop(&node).await;

        let mut copy = bed.restored("copy", &stored.snapshot).await;
        assert_limits(&copy).await;
        // The control plane gives a new cluster the settings of its source.
        restart_with(bed, &mut copy, "classic").await;
        assert_eq!(
            [type_of(&copy, "plain").await, type_of(&copy, "new").await],
            ["classic", "classic"]
        );
        restart_with(bed, &mut copy, "quorum").await;
        assert_eq!(type_of(&copy, "newer").await, "quorum");
        let shop = manage(&copy, Method::GET, "vhosts/shop", Value::Null).await;
        assert_eq!(
            [&shop["default_queue_type"], &shop["description"], &shop["tags"]],
            [&json!("quorum"), &json!("theirs"), &json!(["a", "b"])]
        );
    })
    .await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_cluster_of_an_earlier_version_loses_the_limit_and_keeps_its_type() {
    on_voting(async |bed| {
        if bed.engine.info().name != "rabbitmq" {
            return;
        }
        let mut node = bed.primary("earlier").await;
        for path in
            ["operator-policies/%2F/zz-no-delivery-limit", "global-parameters/mainstay-queue-type"]
        {
            manage(&node, Method::DELETE, path, Value::Null).await;
        }
        assert_eq!(deliveries(&mut Script::to("amqp", &node, "").await, "old", "").await, 21);
        bed.restart(&node).await;
        assert_eq!(deliveries(&mut Script::to("amqp", &node, "").await, "old", "").await, OFTEN);
        assert_eq!(type_of(&node, "plain").await, "quorum");
        restart_with(bed, &mut node, "classic").await;
        assert_eq!(
            [type_of(&node, "plain").await, type_of(&node, "new").await],
            ["quorum", "classic"]
        );
    })
    .await;
}

async fn admits(node: &Node, user: &str, password: &str, path: &str) -> bool {
    Script::login("amqp", node, user, password, path).await.is_ok()
}

async fn warnings(bed: &Bed, node: &Node) -> Vec<EngineWarningKind> {
    let checks = bed.engine.capabilities().health.unwrap();
    let report = checks.check_health(node, Time::default()).await.unwrap();
    report.warnings.iter().map(|warning| warning.kind).collect()
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn imported_definitions_keep_guest_out_and_a_refused_login_is_reported() {
    on_voting(async |bed| {
        if bed.engine.info().name != "rabbitmq" {
            return;
        }
        let node = bed.primary("imported").await;
        let upkeep = bed.engine.capabilities().maintenance.unwrap();
        let stock = json!({
            "users": [{ "name": "guest", "password": "guest", "tags": ["administrator"], "limits": {} }],
            "permissions": [{ "user": "guest", "vhost": "/", "configure": ".*", "write": ".*", "read": ".*" }],
        });
        manage(&node, Method::POST, "definitions", stock).await;
        assert_eq!(warnings(bed, &node).await, [EngineWarningKind::KnownPassword]);
        assert!(!admits(&node, "guest", "guest", "").await);

        manage(&node, Method::DELETE, "user-limits/guest/max-connections", Value::Null).await;
        assert!(admits(&node, "guest", "guest", "").await);
        upkeep.maintain(&node).await.unwrap();
        assert!(!admits(&node, "guest", "guest", "").await);
        assert!(warnings(bed, &node).await.is_empty());

        for _ in 0..5 {
            manage(&node, Method::DELETE, "users/guest", Value::Null).await;
            let at_once = (0..8).map(|_| upkeep.maintain(&node));
            futures::future::try_join_all(at_once).await.unwrap();
        }
        let guest = manage(&node, Method::GET, "users/guest", Value::Null).await;
        assert_eq!(guest["limits"]["max-connections"], 0, "{guest}");

        let theirs = json!({ "users": [{ "name": "admin", "password": "theirs", "tags": ["administrator"] }] });
        manage(&node, Method::POST, "definitions", theirs).await;
        assert_eq!(warnings(bed, &node).await, [EngineWarningKind::LoginRefused]);
        bed.keeper().ensure(&node).await.unwrap();
        assert!(warnings(bed, &node).await.is_empty());
        manage(&node, Method::DELETE, "permissions/%2F/admin", Value::Null).await;
        assert_eq!(warnings(bed, &node).await, [EngineWarningKind::LoginRefused]);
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
        let mut client = Script::login("amqp", node, name, PASSWORD, "/shop").await.unwrap();
        for (command, is_allowed) in commands.into_iter().zip(expected) {
            assert_eq!(client.ask(command).await.is_ok(), is_allowed, "{name}: {command}");
        }
    }
    assert!(!admits(node, "owner", PASSWORD, "").await);
    assert!(admits(node, "reader", PASSWORD, "").await);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn users_keep_to_their_virtual_hosts_also_after_a_restore() {
    on_voting(async |bed| {
        if bed.engine.info().name != "rabbitmq" {
            return;
        }
        let mut node = bed.primary("users").await;
        let capabilities = bed.engine.capabilities();
        let users = capabilities.users.unwrap();
        capabilities.databases.unwrap().create(&node, "shop").await.unwrap();
        for bad in [
            account("guest", DbAccess::Owner, &[]),
            account("mainstay", DbAccess::Owner, &[]),
            account("admin", DbAccess::Owner, &[]),
            account("follower", DbAccess::Replication, &[]),
            account("lost", DbAccess::Owner, &["absent"]),
        ] {
            refused(users.check_new(&node, &bad.user).await, &bad.user.name);
        }
        for new in [
            account("owner", DbAccess::Owner, &["shop"]),
            account("writer", DbAccess::ReadWrite, &["shop"]),
            account("reader", DbAccess::ReadOnly, &[]),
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
        manage(&node, Method::PUT, "vhosts/later", json!({})).await;
        capabilities.maintenance.unwrap().maintain(&node).await.unwrap();
        assert!(admits(&node, "reader", PASSWORD, "/later").await);
        assert!(!admits(&node, "owner", PASSWORD, "/later").await);
        let stored = bed.backup(&node).await;

        let mut open = Script::login("amqp", &node, "disabled", PASSWORD, "").await.unwrap();
        open.must("declare theirs").await;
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
        assert!(open.ask("declare theirs").await.is_err(), "an open connection goes on");
        assert!(!admits(&node, "deleted", PASSWORD, "").await);

        bed.stop(&node).await;
        bed.restore_beside(&node, &stored.snapshot, "restored").await.unwrap();
        bed.swap(&node, "restored", "before-restore");
        bed.start(&node).await;
        assert_rights(&node).await;
        for name in ["deleted", "disabled", "limited"] {
            assert!(!admits(&node, name, PASSWORD, "").await, "{name} came in");
        }
        assert!(admits(&node, "limited", PASSWORD, "/shop").await);
        assert!(admits(&node, "limited_alt", "new", "/shop").await);
        assert!(warnings(bed, &node).await.is_empty());
        manage(&node, Method::DELETE, "users/writer", Value::Null).await;
        assert_eq!(warnings(bed, &node).await, [EngineWarningKind::LoginRefused]);
    })
    .await;
}
