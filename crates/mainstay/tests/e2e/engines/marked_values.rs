//! A marked value and a marked password go through failing requests, logins, imports, assertions
//! and restores of the engines without SQL. Only admins may then find them.

use super::keycloak::Admin;
use crate::support::{
    Credentials, Mainstay,
    audience::{
        Audience, PASSWORD, VALUE, assert_failure_quotes_value, assert_log_has_value,
        fail_assertion, test_with_assertions,
    },
    clients::{Client, curl, etcdctl, run_when_unlocked, start_with_engine},
};
use mainstay_testkit::until;
use serde_json::json;

fn create_shop(m: &Mainstay, engine: &str, flags: &[&str]) -> Audience {
    m.cli(&[&["cluster", "create", "shop", "--engine", engine], flags].concat());
    Audience::gather(m)
}

/// Backs the cluster up, restores it in place, and returns the backup's ID.
fn back_up_and_restore(m: &Mainstay) -> String {
    let backup = m.cli(&["backup", "create", "shop"])["id"].as_str().unwrap().to_string();
    run_when_unlocked(m, &["restore", "run", &backup, "--to", "shop", "--yes"]);
    backup
}

/// Writes a file beside the data directory, and returns its path.
fn write_file(m: &Mainstay, name: &str, content: &str) -> String {
    let path = m.dir.join(name);
    std::fs::write(&path, content).unwrap();
    path.display().to_string()
}

/// Starts a migration whose source, a cluster of another installation, refuses the marked password.
fn import_with_wrong_password(m: &Mainstay, engine: &str, scheme: &str) {
    let source = start_with_engine(engine).unwrap();
    source.cli(&["cluster", "create", "old", "--engine", engine]);
    let Credentials { user, host, port, .. } = source.credentials("old");
    let from = format!("{scheme}://{user}@{host}:{port}");
    let file = write_file(m, "password", PASSWORD);
    let start = ["migration", "start", "shop", "--from", &from, "--password-file", &file, "--yes"];
    let refused = m.try_cli(&start);
    let text = format!("{refused:?}");
    assert!(refused.code != 0 && text.contains("password") && !text.contains(PASSWORD), "{text}");
}

/// Returns a client of a new user, and one that has the marked password instead of that user's.
fn user_and_impostor(m: &Mainstay, audience: &mut Audience) -> (Client, Client) {
    let user = Client { login: audience.mark_new_user(m), ..Client::for_cluster(m, "shop") };
    let mut impostor = user.clone();
    impostor.login.password = PASSWORD.into();
    (user, impostor)
}

fn keys_reach_only_admins(m: &Mainstay, engine: &str) {
    let mut audience = create_shop(m, engine, &["--set", "slowlog-log-slower-than=0"]);
    let login = audience.mark_new_user(m);
    m.redis("shop", &["SET", "customer", VALUE]);
    m.redis("shop", &["SET", "note", &format!("a\n1:M 05 Jan 2027 10:00:00.000 * {VALUE}")]);
    let backup = back_up_and_restore(m);
    login.redis(&["INCRBY", "customer", VALUE]);
    login.redis(&["AUTH", "web", PASSWORD]);
    let keys = ["--keys", "*", "--missing-keys", "--to", "shop", "--yes"];
    m.try_cli(&[&["restore", "extract", backup.as_str()][..], &keys[..]].concat());
    test_with_assertions(m, &backup, "GET customer");
    // The slow log keeps only its newest entries.
    m.redis("shop", &["SET", "customer", VALUE]);
    assert_log_has_value(m);
    audience.assert_sees_no_marks(m);
}

#[test]
fn valkey() {
    let Some(m) = start_with_engine("valkey") else { return };
    keys_reach_only_admins(&m, "valkey");
}

#[test]
fn redis() {
    keys_reach_only_admins(&Mainstay::start(), "redis");
}

#[test]
fn etcd() {
    let Some(m) = start_with_engine("etcd") else { return };
    let mut audience = create_shop(&m, "etcd", &[]);
    import_with_wrong_password(&m, "etcd", "etcd");
    let file = write_file(&m, "snapshot.db", &VALUE.repeat(1000));
    assert_ne!(m.try_cli(&["migration", "start", "shop", "--file", &file, "--yes"]).code, 0);

    let (user, impostor) = user_and_impostor(&m, &mut audience);
    let put = |client: &Client, args: &[&str]| {
        etcdctl(&client.login, "http", &[&["put"][..], args].concat())
    };
    until("the user writes", || put(&user, &["customer", VALUE]));
    let backup = back_up_and_restore(&m);
    until("the user writes again", || put(&user, &[VALUE, VALUE]));
    // The server logs the key of a request that fails.
    assert_eq!(put(&user, &[VALUE, VALUE, "--lease=1234"]), None);
    assert_eq!(put(&impostor, &["customer", VALUE]), None);
    test_with_assertions(&m, &backup, "get customer");
    assert_log_has_value(&m);
    audience.assert_sees_no_marks(&m);
}

#[test]
fn rabbitmq() {
    let Some(m) = start_with_engine("rabbitmq") else { return };
    let mut audience = create_shop(&m, "rabbitmq", &[]);
    let policy = json!({
        "vhost": "/", "name": "short", "pattern": "^none$", "apply-to": "all", "priority": 0,
        "definition": { "max-length": VALUE },
    });
    let definitions = json!({ "vhosts": [{ "name": "/" }], "policies": [policy] });
    let file = write_file(&m, "definitions.json", &definitions.to_string());
    assert_failure_quotes_value(&m, &["migration", "start", "shop", "--file", &file, "--yes"]);

    let (_, impostor) = user_and_impostor(&m, &mut audience);
    let owner = Client::for_cluster(&m, "shop");
    until("it has the queue", || owner.amqp(&["declare orders"]));
    let backup = back_up_and_restore(&m);
    until("it takes a message", || owner.amqp(&[&format!("publish orders {VALUE}")]));
    // The server logs the arguments of a declaration that fails.
    assert_eq!(owner.amqp(&[&format!("declare orders {VALUE}")]), None);
    assert_eq!(impostor.amqp(&["read orders"]), None);
    fail_assertion(&m, &backup, "queues", VALUE);
    assert_log_has_value(&m);
    audience.assert_sees_no_marks(&m);
}

#[test]
fn opensearch() {
    let Some(m) = start_with_engine("opensearch") else { return };
    let mut audience = create_shop(&m, "opensearch", &[]);
    import_with_wrong_password(&m, "opensearch", "http");

    let (_, impostor) = user_and_impostor(&m, &mut audience);
    let owner = Client::for_cluster(&m, "shop");
    let path = format!("/customers/_doc/{VALUE}?refresh=true");
    let document = json!({ "email": VALUE, "age": 1 }).to_string();
    until("it takes a document", || owner.http("PUT", &path, &document));
    let backup = back_up_and_restore(&m);
    until("it has the document", || owner.http("GET", &format!("/customers/_doc/{VALUE}"), ""));
    assert_eq!(owner.http("PUT", &path, &json!({ "age": VALUE }).to_string()), None);
    assert_eq!(impostor.http("GET", "/customers", ""), None);
    fail_assertion(&m, &backup, "count customers", VALUE);
    // The server's refusal of this query quotes the value.
    let query = format!("count customers ({VALUE}");
    let add = ["--add", "refused", "--query", &query, "--expect", "equals 1"];
    assert_failure_quotes_value(&m, &[&["cluster", "assertions", "shop"], &add[..]].concat());
    audience.assert_sees_no_marks(&m);
}

#[test]
fn kafka() {
    let Some(m) = start_with_engine("kafka") else { return };
    let mut audience = create_shop(&m, "kafka", &[]);
    import_with_wrong_password(&m, "kafka", "kafka");

    let (_, impostor) = user_and_impostor(&m, &mut audience);
    let owner = Client::for_cluster(&m, "shop");
    let publish = format!("publish orders {VALUE}");
    until("it takes a message", || owner.kafka(&["declare orders", &publish]));
    let backup = back_up_and_restore(&m);
    until("it takes another message", || owner.kafka(&[&publish]));
    assert_eq!(owner.kafka(&[&format!("declare refunds 1 retention.ms={VALUE}")]), None);
    assert_eq!(impostor.kafka(&["topics"]), None);
    fail_assertion(&m, &backup, "offsets orders", VALUE);
    audience.assert_sees_no_marks(&m);
}

#[test]
fn keycloak() {
    let Some(m) = start_with_engine("keycloak") else { return };
    let audience = create_shop(&m, "keycloak", &[]);
    let dump = format!("CREATE TABLE t (a int);\nINSERT INTO t VALUES ('{VALUE}');\n");
    let file = write_file(&m, "keycloak.sql", &dump);
    assert_failure_quotes_value(&m, &["migration", "start", "shop", "--file", &file, "--yes"]);

    let admin = Admin::for_cluster(&m, "shop");
    let log_in = || admin.token("master", &admin.login.user, &admin.login.password);
    until("the administrator logs in", log_in);
    let password = json!({ "type": "password", "value": PASSWORD });
    let user = json!({ "username": VALUE, "enabled": true, "credentials": [password] }).to_string();
    curl(
        &admin.url,
        "POST",
        "/admin/realms/master/users",
        &["-H", &admin.bearer(), "--json", &user],
    );
    let backup = back_up_and_restore(&m);
    until("the user logs in", || admin.token("master", VALUE, PASSWORD));
    // The server logs the name of a login that fails.
    assert_eq!(admin.token("master", VALUE, "wrong"), None);
    test_with_assertions(&m, &backup, "SELECT username FROM user_entity WHERE username <> 'admin'");
    assert_log_has_value(&m);
    audience.assert_sees_no_marks(&m);
}
