//! Tests the dump filter on whole dumps.

use super::*;
use crate::migration::{grant_statements::clauses, rights::AccountName};
use rand::{RngExt, SeedableRng, rngs::StdRng};

fn upload() -> Upload {
    Upload {
        database: "app".into(),
        is_only_database: false,
        only_innodb: true,
        was_utf16: false,
        client_output: None,
    }
}

fn run_filter(mut dump: DumpFilter, text: &[u8]) -> io::Result<(String, Vec<String>)> {
    let mut out = vec![];
    text.split_inclusive(|byte| *byte == b'\n').try_for_each(|line| dump.line(line, &mut out))?;
    dump.finish(&mut out)?;
    Ok((String::from_utf8_lossy(&out).into_owned(), dump.notes))
}

fn filter_upload(text: &str) -> io::Result<(String, Vec<String>)> {
    run_filter(DumpFilter::for_upload(Vendor::MySql, upload()), text.as_bytes())
}

#[test]
fn what_only_looks_like_a_statement_stays_as_it_is() {
    for text in [
        "INSERT INTO t VALUES ('DEFINER=`a`@`b`;\nCHANGE MASTER TO x;\n-- MySQL dump 10.13\n) ENGINE=MyISAM\\';\nsource a'), (\\N);\n",
        "/* GRANT ALL;\nsource a\n*/ CREATE TABLE t (engine char(9) CHECK (engine = 'MyISAM')) COMMENT 'ENGINE=MyISAM'; # it's\n",
        "CREATE TABLE t AS SELECT * FROM u WHERE engine = 'MyISAM';",
        "DELIMITER $$\nCREATE PROCEDURE p() BEGIN\nSET GLOBAL a = 1;\nFLUSH LOGS; START TRANSACTION; END$$\ndelimiter ;\n",
        "SET sql_mode = 'NO_BACKSLASH_ESCAPES';\nINSERT INTO t VALUES ('a\\');\nSET sql_mode = @saved;\nDO '\\';';\n",
        "DO 'a\\\nb;' --\tit's\n;\n",
        "DO 1;\nINSERT INTO t VALUES ('a\r\nb');\n",
        "-- Host: db    Database: shop\nCREATE VIEW v AS SELECT shop.id, EXTRACT(DAY FROM shop.at) FROM shop;",
        "CREATE EVENT e ON SCHEDULE EVERY 1 DAY DISABLE DO DO 1;",
        "SET FOREIGN_KEY_CHECKS = 0; SET FOREIGN_KEY_CHECKS = 1;",
        "CREATE DATABASE a; USE a; RENAME TABLE t TO app.t; CREATE DATABASE IF NOT EXISTS app;",
    ] {
        assert_eq!(filter_upload(text).unwrap(), (text.into(), vec![]));
    }
}

#[test]
fn each_change_has_a_note() {
    for (given, wanted, note) in [
        (
            "CREATE DEFINER=`a``b`@`%` PROCEDURE `p`() DO 1;",
            "CREATE DEFINER= CURRENT_USER  PROCEDURE `p`() DO 1;",
            "belong to",
        ),
        (
            "create definer = user@10.0.0.1 view v as select 1;",
            "create definer =  CURRENT_USER  view v as select 1;",
            "belong to",
        ),
        (
            "SET @@GLOBAL.GTID_PURGED='a:1,\nb:2';\nDO 1;",
            "\n\nDO 1;",
            "old server, such as its settings and its replication",
        ),
        (
            "DO 1;\nSET sql_log_bin = 0, @a = 1, GLOBAL b = 1, c = 2;",
            "DO 1;\nSET    @a = 1       ;",
            "first at line 2",
        ),
        ("DELIMITER //\nFLUSH LOGS; DO 1//", "DELIMITER //\n DO 1//", "old server"),
        ("GRANT ALL ON a.* TO b; CREATE USER c; DO 1;", "  DO 1;", "accounts"),
        (
            "create table t (n int) engine = 'myisam', ROW_FORMAT=FIXED;",
            "create table t (n int) engine = InnoDB ;",
            "InnoDB",
        ),
        (
            "/*!50003 SET sql_mode = 'ANSI,NO_AUTO_CREATE_USER' */ ;",
            "/*!50003 SET sql_mode = 'ANSI' */ ;",
            "NO_AUTO_CREATE_USER",
        ),
        (
            "ALTER DATABASE `old` CHARACTER SET latin1 ;",
            "ALTER DATABASE `app` CHARACTER SET latin1 ;",
            "old is replaced with app",
        ),
        (
            "CREATE TABLE t (n int DEFAULT nextval(`old`.`s`));",
            "CREATE TABLE t (n int DEFAULT nextval(`app`.`s`));",
            "replaced",
        ),
        (
            "-- Database: `a`\nCREATE VIEW v AS SELECT a.a.n FROM (a.a);",
            "-- Database: `a`\nCREATE VIEW v AS SELECT `app`.a.n FROM (`app`.a);",
            "replaced",
        ),
        (
            "-- Database: a\nCREATE PROCEDURE p() DELETE FROM a.t;",
            "-- Database: a\nCREATE PROCEDURE p() DELETE FROM a.t;",
            "fails until",
        ),
        ("USE mysql;\nDROP TABLE user;\nUSE app;\nDO 2;", "\n\nUSE app;\nDO 2;", "own databases"),
        (
            "use shop\nDO 1;",
            "CREATE DATABASE IF NOT EXISTS `shop`;use shop;\nDO 1;",
            "shop is created",
        ),
        ("DO 1;\r\nDO 'a\r\nb';\r\n", "DO 1;\nDO 'a\nb';\n", "CR LF"),
        ("SET SESSION innodb_strict_mode = 1; DO 1;", " DO 1;", "innodb_strict_mode"),
        ("DO 1\n", "DO 1\n;", "no delimiter"),
        ("SET FOREIGN_KEY_CHECKS = 0;", "SET FOREIGN_KEY_CHECKS = 0;", "cut off"),
    ] {
        let (out, notes) = filter_upload(given).unwrap();
        assert_eq!(out, wanted);
        assert!(matches!(notes.as_slice(), [one] if one.contains(note)), "{given}: {notes:?}");
    }
}

#[test]
fn events_sleep_while_the_dump_is_loaded() {
    for state in ["", "ENABLE ", "DISABLE ON SLAVE "] {
        let (out, _) = filter_upload(&format!(
            "/*!50106 CREATE*/ /*!50106 EVENT e ON SCHEDULE EVERY 1 DAY {state}DO DO 1 */;"
        ))
        .unwrap();
        assert_eq!(
            out,
            "/*!50106 CREATE*/ /*!50106 EVENT e ON SCHEDULE EVERY 1 DAY DISABLE ON REPLICA DO DO 1 */;"
        );
    }
}

#[test]
fn a_copy_of_a_source_keeps_its_bytes() {
    let text = "CREATE DATABASE app;\r\nUSE app;\r\nDO 'a\r\nb' /* c */;\r\n";
    assert_eq!(
        run_filter(DumpFilter::new(Vendor::MySql, true), text.as_bytes()).unwrap(),
        (text.into(), vec![])
    );
}

#[test]
fn an_unfinished_dump_is_refused_until_it_has_its_end() {
    for (begin, end) in [
        ("-- MySQL dump 10.13\nDO 1;\n", "-- Dump completed on 2026"),
        ("-- Adminer 4.8.1 MySQL 8.0.36 dump\nDO 1;\n", "-- 2026-01-02 03:04:05\n"),
        ("START TRANSACTION;\nCREATE TABLE t (n int);\n", "COMMIT;"),
        ("SET AUTOCOMMIT = 0;\nINSERT INTO t VALUES (1);\n", "commit;"),
        (
            "/*!40101 SET @OLD_SQL_MODE=@@SQL_MODE, SQL_MODE='' */;\n",
            "/*!40101 SET SQL_MODE=IFNULL(@OLD_SQL_MODE, '') */;",
        ),
        ("LOCK TABLES t WRITE;\n", "UNLOCK TABLES;"),
        ("INSERT INTO t VALUES (1)", ",(2);"),
        ("INSERT INTO t VALUES ('a;\n", "');"),
        ("DO 1; /* a\n", "*/"),
    ] {
        assert!(filter_upload(begin).unwrap_err().to_string().contains("not complete"), "{begin}");
        filter_upload(&format!("{begin}{end}")).unwrap();
    }
}

#[test]
fn what_cannot_be_loaded_is_refused_with_its_cause() {
    for (text, cause) in [
        ("-- nothing\n/* at all */;\n", "no statements"),
        ("-- a\rDO 1;\r", "CR alone"),
        ("DO 1;\rDELIMITER //\rDO 2//\r", "CR alone"),
        ("PGDMP\x01\0", "not SQL"),
        ("DO 1;\n\\! true\n", "line 2: it has the client's command `\\!`"),
        ("system true\n", "command `system`"),
        ("source rows.sql ;\n", "another file"),
        ("mysqldump: Got error: 2013\n", "message of the dump tool"),
        (
            "-- MySQL dump 10.13\nDO 1;\n-- MySQL dump 10.13\nDO 2;\n-- Dump completed\n",
            "not complete",
        ),
    ] {
        assert!(filter_upload(text).unwrap_err().to_string().contains(cause), "{text}");
    }
    let decoded = |text: &str| {
        run_filter(
            DumpFilter::for_upload(Vendor::MySql, Upload { was_utf16: true, ..upload() }),
            text.as_bytes(),
        )
    };
    decoded("SET NAMES utf8mb4; DO 'é';").unwrap();
    assert!(decoded("SET NAMES latin1; DO 'é';").unwrap_err().to_string().contains("UTF-16"));
}

#[test]
fn any_text_keeps_its_lines_and_changes_only_with_a_note() {
    let parts: Vec<&str> =
        "CREATE |ALTER |SET |TABLE |VIEW |TRIGGER |DATABASE |GLOBAL |DEFINER=|ENGINE=|MyISAM |ROW_FORMAT=FIXED |sql_mode|\
                            nextval(|FROM |FOR EACH ROW |/*!5|/*|*/|`|'|@|-- |=|,|.|(|)|\\N|;|;|\n|é|a"
            .split('|')
            .collect();
    let mut random = StdRng::seed_from_u64(mainstay_testkit::next_seed());
    let mut loaded = 0;
    for _ in 0..20_000 {
        let text: String = (0..random.random_range(0..14))
            .map(|_| parts[random.random_range(0..parts.len())])
            .chain(["\n;\n"])
            .collect();
        let Ok((out, notes)) = filter_upload(&text) else { continue };
        assert_eq!(out.matches('\n').count(), text.matches('\n').count(), "{text}");
        assert!(out == text || !notes.is_empty(), "{text}");
        loaded += 1;
    }
    assert!(loaded > 5000, "{loaded}");
}

/// Returns what an account of the dump may do in its database, as the parts of `GRANT` statements.
fn granted(vendor: Vendor, dump: &str, account: &str) -> Vec<String> {
    let mut filter = DumpFilter::for_upload(vendor, upload());
    dump.split_inclusive('\n').for_each(|line| filter.line(line.as_bytes(), &mut vec![]).unwrap());
    let database = filter.databases(false).pop().unwrap();
    clauses(&filter.inventory.accounts.rights(&AccountName::parse(account), &database), vendor)
}

#[test]
fn an_account_gets_exactly_the_rights_that_apply_in_the_database() {
    let dump = "-- Host: db    Database: my_shop
        GRANT SELECT (`Id`, b), DELETE ON my_shop.`T` TO a@'10.%' IDENTIFIED BY 'x, y', b WITH GRANT OPTION;
        GRANT ALL ON FUNCTION f TO b; REVOKE ALTER ROUTINE ON FUNCTION my_shop.F FROM b@'%';
        GRANT SELECT, INSERT, FILE, SUPER ON *.* TO c; REVOKE INSERT ON my_shop.* FROM c;
        GRANT ALL ON `%`.* TO d, e; GRANT UPDATE ON `my\\_shop`.* TO d; GRANT DROP ON other.* TO d;
        GRANT SELECT ON *.* TO f; DROP USER IF EXISTS f; GRANT PROXY ON root TO f;\n";
    let on_table = "DELETE, SELECT (`b`), SELECT (`id`) ON `app`.`T`";
    for (account, wanted) in [
        ("a@10.%", vec![on_table]),
        ("b@%", vec!["EXECUTE ON FUNCTION `app`.`f`", on_table]),
        ("c@%", vec!["SELECT ON `app`.*"]),
        ("d@%", vec!["UPDATE ON `app`.*"]),
        ("e@%", vec!["ALL PRIVILEGES ON `app`.*"]),
        ("f@%", vec![]),
    ] {
        assert_eq!(granted(Vendor::MySql, dump, account), wanted, "{account}");
    }
    let roles = "CREATE ROLE r; GRANT INSERT ON app.* TO r; GRANT SELECT ON app.* TO PUBLIC; GRANT r TO a;\n";
    assert_eq!(granted(Vendor::MariaDb, roles, "r@"), ["INSERT ON `app`.*"]);
    assert_eq!(granted(Vendor::MariaDb, roles, "a@%"), ["SELECT ON `app`.*"]);
}

#[test]
fn a_dump_for_a_further_database_names_no_other() {
    let load = |text: &str| {
        let only = Upload { is_only_database: true, ..upload() };
        run_filter(DumpFilter::for_upload(Vendor::MySql, only), text.as_bytes())
    };
    load("CREATE DATABASE app; USE app; DO 1;").unwrap();
    assert!(load("USE shop;").unwrap_err().to_string().contains("--into shop"));
}

#[test]
fn a_statement_beyond_the_limit_is_refused_with_its_first_line() {
    let mut dump = DumpFilter::for_upload(Vendor::MySql, upload());
    for line in ["DO 1;\n", "INSERT INTO t VALUES\n"] {
        dump.line(line.as_bytes(), &mut io::sink()).unwrap();
    }
    let long = vec![b'1'; MAX_DUMP_STATEMENT_BYTES];
    let message = dump.line(&long, &mut io::sink()).unwrap_err().to_string();
    assert!(message.starts_with("line 2: a statement or line is longer than 256 MiB"), "{message}");
}
