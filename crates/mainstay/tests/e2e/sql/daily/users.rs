//! Databases and users of the SQL engines, judged by what their servers allow.

use super::{Shop, assert_refused, create_user, field_values, for_sql_engines, login};
use crate::support::Credentials;
use mainstay_testkit::until;

for_sql_engines!(users_and_databases);

const ODD_DATABASE: &str = "Zoë's \"d_b\" `数据`";
const ODD_USER: &str = "Иван \"O'Neil\" @x";

fn users_and_databases(engine: &'static str) {
    let Some(shop) = Shop::create(engine, &["--replicas", "1"]) else { return };
    let m = &shop.m;
    shop.sql("create table early (n int primary key); insert into early values (1)");
    let [reader, writer, owner] =
        ["read-only", "read-write", "owner"].map(|access| create_user(m, access, access, &[]));
    access_covers_later_tables(&shop, [&reader, &writer, &owner]);
    let limited = databases_limit_users(&shop, &reader);
    for name in ["mainstay_admin", "read-only", &m.credentials("shop").user] {
        assert_refused(m, &["db-user", "create", "shop", name, "--access", "owner"], name);
    }
    assert_refused(m, &["db-user", "rotate", "shop", "readonly"], "did you mean read-only");

    m.cli(&["node", "promote", "shop", "shop-2", "--yes"]);
    m.cli(&["cluster", "resync", "shop", "--yes"]);
    assert_eq!(shop.sql_as(&limited, "select n from theirs"), "7");
    shop.assert_denied(
        &Credentials { database: reader.database.clone(), ..limited.clone() },
        "select n from early",
    );

    let mut open = shop.session(&writer);
    assert_eq!(open.query("select 1").as_deref(), Some("1"));
    m.cli(&["db-user", "disable", "shop", "read-write"]);
    assert_eq!(open.query("select 1"), None);
    shop.assert_denied(&writer, "select 1");
    m.cli(&["db-user", "enable", "shop", "read-write"]);
    shop.sql_as(&writer, "select 1");

    a_restore_has_the_users_of_today(&shop, [&reader, &writer], &limited);
}

fn access_covers_later_tables(shop: &Shop, [reader, writer, owner]: [&Credentials; 3]) {
    shop.sql_as(owner, "create schema later; create table later.t (n int primary key); alter table early add m int");
    shop.sql_as(writer, "insert into later.t values (2); update early set m = 5");
    assert_eq!(shop.sql_as(reader, "select n + (select m from early) from later.t"), "7");
    assert_eq!(shop.sql("select n from later.t"), "2");
    shop.assert_denied(reader, "insert into later.t values (3)");
    shop.assert_denied(reader, "create table mine (n int)");
    shop.assert_denied(writer, "create table mine (n int)");
    shop.assert_denied(writer, "drop table later.t");
    let passwords = if shop.is_postgres() {
        "update pg_authid set rolsuper = true"
    } else {
        "select * from mysql.user"
    };
    [reader, writer, owner].iter().for_each(|user| shop.assert_denied(user, passwords));
}

/// Returns a user who owns a table of another database.
fn databases_limit_users(shop: &Shop, reader: &Credentials) -> Credentials {
    let m = &shop.m;
    assert!(
        field_values(&m.cli(&["database", "create", "shop", ODD_DATABASE]), "name")
            .contains(&ODD_DATABASE.into())
    );
    assert_refused(m, &["database", "create", "shop", ODD_DATABASE], "already");
    assert_refused(
        m,
        &["database", "delete", "shop", &reader.database, "--yes"],
        "cannot be deleted",
    );
    assert_refused(
        m,
        &["db-user", "create", "shop", "lost", "--access", "owner", "--database", "nowhere"],
        "nowhere",
    );
    let limited = create_user(m, ODD_USER, "owner", &["--database", ODD_DATABASE]);
    assert_eq!((limited.user.as_str(), limited.database.as_str()), (ODD_USER, ODD_DATABASE));
    shop.sql_as(&limited, "create table theirs (n int primary key); insert into theirs values (7)");
    assert_eq!(
        shop.sql_as(
            &Credentials { database: ODD_DATABASE.into(), ..reader.clone() },
            "select n from theirs"
        ),
        "7"
    );
    limited
}

fn a_restore_has_the_users_of_today(
    shop: &Shop,
    [reader, writer]: [&Credentials; 2],
    limited: &Credentials,
) {
    let m = &shop.m;
    let backup = m.cli(&["backup", "create", "shop"]);
    let backup = backup["id"].as_str().unwrap();
    let rotated = login(&m.cli(&["db-user", "rotate", "shop", "read-only"]));
    shop.assert_denied(reader, "select 1");
    let newcomer = create_user(m, "newcomer", "read-only", &[]);
    for name in [ODD_USER, "read-write"] {
        assert!(
            !field_values(&m.cli(&["db-user", "delete", "shop", name, "--yes"]), "name")
                .contains(&name.into())
        );
    }
    shop.assert_denied(limited, "select 1");
    let in_odd = Credentials { database: ODD_DATABASE.into(), ..m.credentials("shop") };
    assert_eq!(
        shop.sql_as(&in_odd, "select n from theirs"),
        "7",
        "the tables of a deleted user stay"
    );
    let backups = m.cli(&["backup", "list", "shop"]).as_array().unwrap().len();
    assert!(
        !field_values(&m.cli(&["database", "delete", "shop", ODD_DATABASE, "--yes"]), "name")
            .contains(&ODD_DATABASE.into())
    );
    assert_eq!(m.cli(&["backup", "list", "shop"]).as_array().unwrap().len(), backups + 1);

    let plan = m.cli(&["restore", "plan", backup, "--to", "shop"]).to_string();
    assert!(plan.contains("read-write"), "{plan}");
    assert!(plan.contains("Иван"), "{plan}");
    m.cli(&["restore", "run", backup, "--to", "shop", "--yes"]);
    until("it answers", || shop.try_sql_as(&in_odd, "select n from theirs").out.trim() == "7");
    [&rotated, &newcomer]
        .iter()
        .for_each(|user| assert_eq!(shop.sql_as(user, "select n from later.t"), "2"));
    [reader, writer, limited].iter().for_each(|user| shop.assert_denied(user, "select 1"));
    assert!(
        field_values(&m.cli(&["db-user", "list", "shop"]), "name").contains(&"read-write".into())
    );

    m.cli(&["restore", "run", backup, "--new", "copy", "--yes"]);
    let inherited = login(&m.cli(&["db-user", "credentials", "copy", "read-only"]));
    assert_eq!(shop.sql_as(&inherited, "select n from later.t"), "2");
    shop.assert_denied(&Credentials { password: reader.password.clone(), ..inherited }, "select 1");
}

#[test]
fn users_survive_an_upgrade_and_its_undo() {
    let Some(m) = crate::storage::pitr::start_with_postgres17() else { return };
    m.cli(&["cluster", "create", "shop", "--engine", "postgres", "--version", "15"]);
    let shop = Shop { m, engine: "postgres" };
    let reader = create_user(&shop.m, "reader", "read-only", &[]);
    let owner = create_user(&shop.m, "app", "owner", &["--database", "shop"]);
    shop.sql_as(&owner, "create table t (n int); insert into t values (1)");
    shop.m.cli(&["backup", "create", "shop"]);
    for how in [&["--to", "17"][..], &["--undo"]] {
        shop.m.cli(&[&["cluster", "upgrade", "shop", "--yes"], how].concat());
        assert_eq!(shop.sql_as(&reader, "select n from t"), "1");
        shop.assert_denied(&reader, "delete from t");
        shop.sql_as(&owner, "alter table t add m int; create table u (n int)");
        assert!(
            shop.m.cli(&["cluster", "activity", "shop"])["top_queries"]["needs_setting"].is_null()
        );
    }
}
