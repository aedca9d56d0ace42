//! Tables of other storage engines than InnoDB stop neither backups nor replication.

use super::Shop;
use crate::{
    storage::pitr::{format_micros, wait_until_restorable},
    support::{
        Credentials,
        clients::{kill_node, node_id, run_when_unlocked, wait_until_running},
    },
};
use mainstay_testkit::{saw, until};

impl Shop {
    /// Waits until the query has this result on the read-only endpoint.
    #[track_caller]
    fn wait_on_replica(&self, query: &str, expected: &str) {
        let endpoint = &self.m.cli(&["cluster", "show", "shop"])["endpoints"]["read_only"];
        let reader = Credentials {
            host: endpoint["host"].as_str().unwrap().into(),
            port: endpoint["port"].as_u64().unwrap() as u16,
            ..self.m.credentials("shop")
        };
        let query = format!("select @@global.read_only + 0; {query}");
        until(&format!("the replica answers {expected:?}"), || {
            saw(self.try_sql_as(&reader, &query)).out.trim() == format!("1\n{expected}")
        });
    }

    /// Restores the current moment from `backup`, in place.
    fn restore_now(&self, backup: &serde_json::Value, flags: &[&str]) {
        let moment = jiff::Timestamp::now().as_microsecond();
        wait_until_restorable(&self.m, "shop", moment);
        let until = format_micros(moment);
        let backup = backup["id"].as_str().unwrap();
        let restore = ["restore", "run", backup, "--until", &until, "--to", "shop", "--yes"];
        run_when_unlocked(&self.m, &[&restore[..], flags].concat());
    }
}

#[test]
fn mysql_keeps_the_rows_of_every_storage_engine() {
    let Some(shop) = Shop::create("mysql", &["--pitr"]) else { return };
    let m = &shop.m;
    shop.sql(
        "create database empty_one; create database `old-app`;
         create table `old-app`.`search.log` (n int primary key, t text, fulltext (t)) engine = MyISAM row_format = fixed;
         create table part (n int) engine = MyISAM; create table whole (n int) engine = MERGE union = (part);
         create table broken (n int) engine = MERGE union = (missing);
         create table sheet (n int not null) engine = CSV; create table attic (n int) engine = ARCHIVE;
         insert into `old-app`.`search.log` values (1, 'needle'); insert into part values (1);
         insert into sheet values (1); insert into attic values (1)",
    );
    let rows = "select (select sum(n) from `old-app`.`search.log` where match (t) against ('needle' in boolean mode)),
        (select sum(n) from whole), (select sum(n) from sheet), (select sum(n) from attic)";
    run_when_unlocked(m, &["node", "add", "shop"]);
    shop.wait_on_replica(rows, "1\t1\t1\t1");
    let backup = m.cli(&["backup", "create", "shop"]);
    shop.sql(
        "update `old-app`.`search.log` set n = 2; update part set n = 3; update sheet set n = 4;
         insert into attic values (4); create table empty_one.later (n int) engine = MyISAM",
    );
    shop.wait_on_replica(rows, "2\t3\t4\t5");
    shop.restore_now(&backup, &[]);
    assert_eq!(shop.sql(rows), "2\t3\t4\t5");
    shop.wait_on_replica(rows, "2\t3\t4\t5");
}

#[test]
fn mariadb_replicates_beside_memory_tables() {
    replicates_beside_memory_tables("mariadb");
}

#[test]
fn mysql_replicates_beside_memory_tables() {
    replicates_beside_memory_tables("mysql");
}

fn replicates_beside_memory_tables(engine: &'static str) {
    let Some(shop) = Shop::create(engine, &["--pitr"]) else { return };
    let m = &shop.m;
    shop.sql(
        "create table orders (id int auto_increment primary key);
         create table `hits``ä` (id int primary key, n int, f float) engine = MEMORY;
         insert into `hits``ä` values (1, 0, 1 / 3)",
    );
    let write = || shop.sql("update `hits``ä` set n = n + 1; insert into orders values ()");
    let mode = match engine {
        "mysql" => "if(@@init_replica <> '', @@replica_exec_mode, 'STRICT')",
        _ => "@@slave_exec_mode",
    };
    let state = format!("select count(*), (select sum(n) from `hits``ä`), {mode} from orders");
    run_when_unlocked(m, &["node", "add", "shop"]);
    write();
    shop.wait_on_replica(&state, "1\t1\tSTRICT");
    run_when_unlocked(m, &["node", "restart", "shop", "shop-2", "--yes"]);
    write();
    shop.wait_on_replica(&state, "2\t2\tSTRICT");
    kill_node(m, &node_id(m, "shop", "shop-2"));
    write();
    shop.wait_on_replica(&state, "3\t3\tSTRICT");

    // The rows of a table with such a trigger are not copied, and the others replicate all the same.
    shop.sql(
        "create trigger noted after insert on `hits``ä` for each row insert into orders values ()",
    );
    run_when_unlocked(m, &["node", "restart", "shop", "shop-2", "--yes"]);
    write();
    shop.wait_on_replica(&state, "4\tNULL\tIDEMPOTENT");
    // The restarts have left the replica with an old estimate of rows, which looks like a loss.
    shop.sql("drop trigger noted; analyze table orders");

    // The backup is read from the replica. It cannot be replayed if that has logged anything itself.
    wait_until_running(m, "shop", 2);
    shop.sql("create event purge_orders on schedule every 1 day starts '2037-01-01' disable do delete from orders");
    let backup = m.cli(&["backup", "create", "shop"]);
    write();
    shop.restore_now(&backup, &["--allow-data-loss"]);
    assert_eq!(shop.sql("select status from information_schema.events"), "DISABLED");
    shop.sql("insert into `hits``ä` values (1, 0, 0)");
    write();
    shop.wait_on_replica(&state, "6\t1\tSTRICT");
}
