//! The documented dump of MariaDB and MySQL, and the sessions of their read-only users.

use super::{Shop, create_user};
use crate::support::clients::repository_root;
use mainstay_testkit::until;
use std::process::Command;

const OBJECTS: &str = "
    create table t (n int primary key); insert into t values (1); create table calls (n int auto_increment primary key);
    create trigger doubled before insert on t for each row set new.n = new.n * 2;
    create function seven() returns int deterministic return 7;
    create procedure counted() select count(*) from t;
    create event nightly on schedule every 1 day disable do delete from t";

const WRITING_VIEW: &str = "delimiter //
    create function noted() returns int modifies sql data begin insert into calls values (); return 1; end //
    create view writing as select noted() as n //";

#[test]
fn mariadb() {
    a_dump_has_the_objects_of_other_definers("mariadb", "mariadb-dump", &[]);
}

#[test]
fn mysql() {
    a_dump_has_the_objects_of_other_definers(
        "mysql",
        "mysqldump",
        &["--set-gtid-purged=OFF", "--get-server-public-key"],
    );
}

fn a_dump_has_the_objects_of_other_definers(engine: &'static str, tool: &str, flags: &[&str]) {
    let Some(shop) = Shop::create(engine, &[]) else { return };
    let m = &shop.m;
    shop.sql_as(&create_user(m, "author", "owner", &[]), OBJECTS);
    let own = m.credentials("shop");
    shop.assert_denied(&own, "select * from mysql.user");
    let file = m.dir.join("shop.sql");
    let mut dump = Command::new(repository_root().join(format!(".deps/{engine}/usr/bin/{tool}")));
    dump.args(["--no-defaults", "--single-transaction", "--routines", "--events"]).args(flags);
    dump.args(["-u", &own.user, "-h", &own.host, "-P", &own.port.to_string()])
        .env("MYSQL_PWD", &own.password);
    let output =
        dump.arg(format!("--result-file={}", file.display())).arg(&own.database).output().unwrap();
    assert!(output.status.success(), "{output:?}");

    m.cli(&["cluster", "create", "copy", "--engine", engine]);
    m.cli(&["migration", "start", "copy", "--file", file.to_str().unwrap(), "--yes"]);
    let copy = m.credentials("copy");
    assert_eq!(
        shop.sql_as(&copy, "insert into t values (2); select max(n) + seven() from t"),
        "11"
    );
    assert_eq!(shop.sql_as(&copy, "call counted()"), "2");
    assert_eq!(shop.sql_as(&copy, "select event_name from information_schema.events"), "nightly");

    a_view_does_not_write_for_a_read_only_user(&shop);
}

fn a_view_does_not_write_for_a_read_only_user(shop: &Shop) {
    shop.sql(WRITING_VIEW);
    let reader = create_user(&shop.m, "reader", "read-only", &[]);
    assert_ne!(shop.try_sql_as(&reader, "select n from writing").code, 0);
    shop.m.cli(&["cluster", "restart", "shop"]);
    until("it answers", || shop.try_sql_as(&reader, "select 1").code == 0);
    assert_ne!(shop.try_sql_as(&reader, "select n from writing").code, 0);
    assert_eq!(shop.sql("select count(*) from calls"), "0");
    assert_eq!(shop.sql("select n from writing"), "1");
}
