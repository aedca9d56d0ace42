//! Tests the additional users of etcd, OpenSearch and ClickHouse, and their health checks.

use crate::conformance::fixture::{Fixture, as_peer, on_voting};
use mainstay_drivers::engine::Node;
use mainstay_model::{
    Secret, Time,
    credentials::Credentials,
    db_user::{DbAccess, DbAccount, DbUser},
    health::EngineWarningKind,
};

/// The statements with which one engine shows what its users can do.
struct Case {
    engine: &'static str,
    keys: &'static [&'static str],
    databases: &'static [&'static str],
    /// The cluster's user runs these first.
    set_up: &'static [&'static str],
    /// The statements that `read-only`, `read-write` and `owner` each add. The first statement of a
    /// level is refused below it.
    levels: [&'static [&'static str]; 3],
    /// Whether an owner can have the limit. Otherwise it has none, and reaches what is `outside`.
    limits_owners: bool,
    /// These are refused at every level.
    outside: &'static [&'static str],
    /// The server's refusal of a statement has these words.
    denial: &'static str,
}

/// The keys are `n/1` and `o/1`.
const ETCD: Case = Case {
    engine: "etcd",
    keys: &["n/*"],
    databases: &[],
    set_up: &[r#"kv/put {"key":"by8x","value":"MQ=="}"#],
    levels: [&[r#"kv/range {"key":"bi8x"}"#], &[r#"kv/put {"key":"bi8x","value":"MQ=="}"#], &[]],
    limits_owners: true,
    outside: &[
        r#"kv/range {"key":"by8x"}"#,
        r#"kv/range {"key":"AA==","range_end":"AA=="}"#,
        r#"kv/put {"key":"by8x","value":"MQ=="}"#,
        "auth/user/list {}",
    ],
    denial: "permission denied",
};

/// The second pattern would match the index of the accounts.
const OPENSEARCH: Case = Case {
    engine: "opensearch",
    keys: &["shop-*", "*security"],
    databases: &[],
    set_up: &["PUT /shop-a/_doc/1 {}", "PUT /other/_doc/1 {}"],
    levels: [
        &["GET /shop-a/_doc/1", "GET /shop-*/_search", "GET /_search", "GET /shop-a/_mapping"],
        &[r#"PUT /shop-a/_doc/2?refresh=true {"new":1}"#, "DELETE /shop-a/_doc/2"],
        &["PUT /shop-b", "DELETE /shop-b"],
    ],
    limits_owners: true,
    outside: &[
        "GET /other/_search",
        "PUT /other/_doc/2 {}",
        "PUT /another",
        r#"PUT /_all/_settings {"index.refresh_interval":"2s"}"#,
        r#"PUT /_index_template/all {"index_patterns":["other*"]}"#,
        "GET /.opendistro_security/_search",
        "GET /_plugins/_security/api/internalusers/",
    ],
    denial: "403 Forbidden",
};

const CLICKHOUSE: Case = Case {
    engine: "clickhouse",
    keys: &[],
    databases: &["absent", "shop"],
    set_up: &[
        "CREATE DATABASE shop",
        "CREATE TABLE shop.t (k UInt64) ENGINE MergeTree ORDER BY k",
        "CREATE DATABASE other",
        "CREATE TABLE other.t (k UInt64) ENGINE MergeTree ORDER BY k",
    ],
    levels: [
        &["SELECT * FROM shop.t"],
        &["INSERT INTO shop.t VALUES (1)"],
        &["CREATE TABLE shop.u (k UInt64) ENGINE MergeTree ORDER BY k", "DROP TABLE shop.u"],
    ],
    limits_owners: false,
    outside: &[
        "SELECT * FROM other.t",
        "INSERT INTO other.t VALUES (1)",
        "ALTER TABLE shop.t DELETE WHERE k = 2",
        "CREATE DATABASE another",
        "CREATE DICTIONARY shop.d (k UInt64, v UInt64) PRIMARY KEY k \
         SOURCE(CLICKHOUSE(DB 'other' TABLE 't')) LAYOUT(FLAT()) LIFETIME(0)",
        "SYSTEM RELOAD USERS",
    ],
    denial: "ACCESS_DENIED",
};

/// A user's first password is its name and `1`.
fn account(case: &Case, name: &str, access: DbAccess) -> DbAccount {
    let user = DbUser {
        keys: case.keys.iter().map(|key| key.to_string()).collect(),
        databases: case.databases.iter().map(|name| name.to_string()).collect(),
        ..DbUser::new(name.into(), access, Time(0))
    };
    DbAccount::new(user, Secret::new(format!("{name}1")))
}

fn login(name: &str, password: &str) -> Credentials {
    Credentials { user: name.into(), password: Secret::new(password), database: None }
}

/// Creates, changes or deletes a user with the calls of the control plane.
async fn set_account(fixture: &Fixture, node: &mut Node, name: &str, account: Option<DbAccount>) {
    let users = fixture.engine.capabilities().users.unwrap();
    match &account {
        Some(account) => users.check_new(node, &account.user).await.unwrap(),
        None => drop(users.check_removal(node, name).await.unwrap()),
    }
    node.plan.accounts.set(name, account);
    users.apply(node, name).await.unwrap();
    users.enforce(node, name).await.unwrap();
}

async fn assert_level(
    fixture: &Fixture,
    node: &Node,
    case: &Case,
    credentials: Credentials,
    level: usize,
) {
    let name = &credentials.user;
    let mut session =
        fixture.profile.login(node, &credentials).await.unwrap_or_else(|e| panic!("{name}: {e}"));
    let (own, higher) = case.levels.split_at(level + 1);
    for statement in own.concat() {
        session.run(statement).await.unwrap_or_else(|e| panic!("{name}, {statement}: {e}"));
    }
    if higher.is_empty() && !case.limits_owners {
        return;
    }
    for statement in higher.iter().filter_map(|level| level.first()).chain(case.outside) {
        let refusal = session.run(statement).await.err().unwrap_or_default();
        assert!(refusal.contains(case.denial), "{name}, {statement}: {refusal:?}");
    }
}

async fn assert_users(fixture: &Fixture, node: &Node, case: &Case) {
    assert_level(fixture, node, case, login("demoted", "demoted1"), 0).await;
    assert_level(fixture, node, case, login("writer", "writer1"), 1).await;
    assert_level(fixture, node, case, login("writer_alt", "writer2"), 1).await;
    assert_level(fixture, node, case, login("shop-owner", "shop-owner2"), 2).await;
    for name in ["shop-owner", "deleted", "disabled"] {
        let old = login(name, &format!("{name}1"));
        assert!(fixture.profile.login(node, &old).await.is_err(), "{name} came in");
    }
}

async fn warnings(fixture: &Fixture, node: &Node) -> Vec<EngineWarningKind> {
    let health = fixture.engine.capabilities().health.unwrap();
    let report = health.check_health(node, Time(0)).await.unwrap();
    report.warnings.iter().map(|warning| warning.kind).collect()
}

async fn assert_warnings(fixture: &Fixture, node: &Node) {
    assert_eq!(warnings(fixture, node).await, []);
    let mut changed = node.clone();
    changed.plan.accounts.user.password = Secret::new("another");
    assert_eq!(warnings(fixture, &changed).await, [EngineWarningKind::LoginRefused]);
    if node.plan.engine == OPENSEARCH.engine {
        // The plan has a second node, which does not run.
        let mut changed = node.clone();
        changed.plan.peers = Some(vec![as_peer(&fixture.sibling(node, 2))]);
        changed.plan.accounts.users[0].password = Secret::new("another");
        let both = [EngineWarningKind::TooFewCopies, EngineWarningKind::LoginRefused];
        assert_eq!(warnings(fixture, &changed).await, both);
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn users_have_their_current_rights_before_and_after_a_restore() {
    on_voting(async |fixture| {
        let engine = fixture.engine.info().name;
        let cases = [ETCD, OPENSEARCH, CLICKHOUSE];
        let Some(case) = cases.iter().find(|case| case.engine == engine) else { return };
        let mut node = fixture.primary("scoped").await;
        let mut client = fixture.client(&node).await;
        for statement in case.set_up {
            client.run(statement).await.unwrap_or_else(|e| panic!("{statement}: {e}"));
        }
        for name in ["demoted", "writer", "shop-owner", "deleted", "disabled"] {
            set_account(fixture, &mut node, name, Some(account(case, name, DbAccess::ReadWrite)))
                .await;
        }
        assert_level(fixture, &node, case, login("deleted", "deleted1"), 1).await;
        let snapshot = fixture.backup(&node).await.snapshot;

        let mut disabled = account(case, "disabled", DbAccess::ReadWrite);
        disabled.user.disabled = true;
        let mut owner = account(case, "shop-owner", DbAccess::Owner);
        owner.password = Secret::new("shop-owner2");
        let users = fixture.engine.capabilities().users.unwrap();
        if !case.limits_owners {
            assert!(users.check_new(&node, &owner.user).await.is_err(), "an owner got a limit");
            owner.user.databases.clear();
        }
        let second = users.second_login(&node, "writer").await.unwrap();
        let writer = account(case, "writer", DbAccess::ReadWrite);
        let writer = writer.rotate_with_overlap(Secret::new("writer2"), Time(1), second);
        for changed in [disabled, owner, writer, account(case, "demoted", DbAccess::ReadOnly)] {
            let name = changed.user.name.clone();
            set_account(fixture, &mut node, &name, Some(changed)).await;
        }
        set_account(fixture, &mut node, "deleted", None).await;
        assert_users(fixture, &node, case).await;
        assert_warnings(fixture, &node).await;

        let writer = login("writer", "writer1");
        fixture.account_manager().refuse_clients(&node).await.unwrap();
        assert!(fixture.profile.login(&node, &writer).await.is_err(), "a refused client came in");
        fixture.account_manager().ensure(&node).await.unwrap();
        assert_level(fixture, &node, case, writer, 1).await;
        fixture.stop(&node).await;

        let mut copy = fixture.node("copy");
        copy.plan.accounts.users = node.plan.accounts.users.clone();
        fixture.create_dirs(&copy).await;
        fixture.restore_beside(&copy, &snapshot, "restored").await.unwrap();
        fixture.swap_data_dir(&copy, "restored", "before-restore");
        fixture.start(&copy).await;
        fixture.account_manager().ensure(&copy).await.unwrap();
        assert_users(fixture, &copy, case).await;
    })
    .await;
}
