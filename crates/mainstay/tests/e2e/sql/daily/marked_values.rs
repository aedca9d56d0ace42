//! A marked value of a row and a marked password go through failing, slow and multi-line statements,
//! assertions, masking, imports and restores. Only admins may then find them.

use super::{Shop, for_sql_engines};
use crate::support::audience::{
    Audience, PASSWORD, VALUE, assert_failure_quotes_value, assert_log_has_value,
    test_with_assertions,
};

for_sql_engines!(sql_values_reach_only_admins);

#[test]
fn timescaledb() {
    sql_values_reach_only_admins("timescaledb");
}

fn sql_values_reach_only_admins(engine: &'static str) {
    let Some(shop) = Shop::create(engine, &[]) else { return };
    let m = &shop.m;
    let mut audience = Audience::gather(m);
    audience.mark_new_user(m);
    let login = m.credentials("shop");
    shop.sql(&format!(
        "create table customers (id int primary key, email varchar(100) unique);
         insert into customers values (1, '{VALUE}')"
    ));
    let failing = shop.try_sql_as(&login, &format!("insert into customers values (2, '{VALUE}')"));
    assert!(failing.err.contains(VALUE), "{failing:?}");
    let sleep = if shop.is_postgres() { "pg_sleep" } else { "sleep" };
    let lines_like_a_log = format!(
        "a\n2027-01-05 10:00:00 0 [Note] {VALUE}\n2027-01-05 10:00:00.00 UTC [1] LOG:  {VALUE}\n# User@Host: {VALUE}\n"
    );
    shop.sql(&format!("select {sleep}(2.2), '{lines_like_a_log}' as dawdling"));
    let clause = if shop.is_postgres() { "password" } else { "identified by" };
    // The second statement fails, so that the server may log it.
    for _ in 0..2 {
        shop.try_sql_as(&login, &format!("create user web {clause} '{PASSWORD}'"));
    }
    let mut idle = shop.session(&login);
    assert_eq!(idle.query(&format!("select '{PASSWORD}'")).as_deref(), Some(PASSWORD));

    let backup = m.cli(&["backup", "create", "shop"])["id"].as_str().unwrap().to_string();
    let file = m.dir.join("statements.sql");
    let path = file.to_str().unwrap();
    let number = if shop.is_postgres() { "email::int" } else { "email" };
    std::fs::write(&file, format!("update customers set id = {number};\n")).unwrap();
    let copy = ["cluster", "copy", "shop", "--new", "staging", "--latest", "--run", path, "--yes"];
    assert_failure_quotes_value(m, &copy);

    m.cli(&["cluster", "create", "imported", "--engine", engine]);
    let insert = format!("INSERT INTO t VALUES ('{VALUE}');\n");
    let key = if shop.is_postgres() { "int" } else { "varchar(100) PRIMARY KEY" };
    std::fs::write(&file, format!("CREATE TABLE t (a {key});\n{insert}{insert}")).unwrap();
    assert_failure_quotes_value(m, &["migration", "start", "imported", "--file", path, "--yes"]);

    // The row of the backup is missing now, and another one has its unique value.
    shop.sql("update customers set id = 2");
    let rows = ["--missing-rows", "--table", "customers", "--to", "shop", "--yes"];
    m.try_cli(&[&["restore", "extract", backup.as_str()][..], &rows[..]].concat());

    test_with_assertions(m, &backup, "select email from customers");
    assert_log_has_value(m);
    let seen = audience.assert_sees_no_marks(m);
    assert!(seen.contains("dawdling"), "an operator sees the shape of queries");
}
