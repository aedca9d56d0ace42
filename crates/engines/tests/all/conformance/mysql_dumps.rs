//! Tests that dumps of MariaDB and MySQL load as the engine's own client loads them, or are
//! refused. The results are compared with the engine's dump tool.

use crate::conformance::fixture::*;
use mainstay_drivers::{
    engine::Node,
    progress::Progress,
    runtime::{ToolCommand, ToolOutput},
};
use mainstay_model::Result;

const UNUSUAL_DUMP: &str = r#"# it's a comment; with a delimiter
SET NAMES utf8mb4;
use app;
CREATE TABLE `o``dd; name` (id int AUTO_INCREMENT PRIMARY KEY, t text, b blob, at timestamp NULL) COMMENT 'ENGINE=MyISAM';
/* source other.sql
   DROP TABLE t; */
INSERT INTO `o``dd; name` (t, b, at) VALUES ('naïve 👍
CHANGE MASTER TO x;
-- Current Database: `mysql`
CREATE DEFINER=`a`@`b` \\! it''s', x'00ff0d0a5c27', '2020-01-02 03:04:05'), ("a\";\r\n", NULL, NULL); -- trailing
CREATE TABLE audit (n int);
CREATE VIEW seen AS SELECT id FROM `o``dd; name`;
DELIMITER $$
DROP TRIGGER IF EXISTS noted; CREATE TRIGGER noted AFTER INSERT ON `o``dd; name` FOR EACH ROW BEGIN
  INSERT INTO audit VALUES (NEW.id);
END$$
CREATE PROCEDURE p() BEGIN
  START TRANSACTION;
  SELECT 'a;b';
END $$
DELIMITER ;
CREATE EVENT daily ON SCHEDULE EVERY 1 DAY STARTS '2037-01-01 00:00:00' DO DELETE FROM audit;
SET sql_mode = 'NO_BACKSLASH_ESCAPES';
INSERT INTO `o``dd; name` (t) VALUES ('C:\');
SET sql_mode = DEFAULT;
INSERT INTO audit VALUES (7)
"#;

pub fn is_mysql_family(fixture: &Fixture) -> bool {
    ["mariadb", "mysql"].contains(&fixture.engine.info().name)
}

pub fn is_mysql(node: &Node) -> bool {
    node.plan.engine == "mysql"
}

/// Runs a program of the engine as the cluster's user.
async fn run_tool(node: &Node, name: &str, args: &[&str], stdin: &[u8]) -> ToolOutput {
    let mut env = node.installed.env.clone();
    let user = &node.plan.accounts.user;
    env.insert("MYSQL_PWD".into(), user.password.reveal().into());
    let socket = format!("--socket={}", node.paths.sockets.join("served.sock").display());
    let login = ["--no-defaults", &socket, "--user", &user.user, "--default-character-set=utf8mb4"];
    let exec = ToolCommand {
        offline: false,
        program: node.installed.bin_dir.join("../bin").join(name),
        args: login.iter().chain(args).map(ToString::to_string).collect(),
        env,
        working_dir: "/".into(),
        user: None,
        stdin: stdin.into(),
        timeout: DEFAULT_TIMEOUT,
        background: false,
        sandbox: None,
    };
    node.runtime.exec(exec).await.unwrap()
}

/// Returns what the engine's client prints for these statements, or its error.
pub async fn try_run_client(node: &Node, statements: &[u8]) -> std::result::Result<String, String> {
    let out = run_tool(node, &node.plan.engine, &["--skip-column-names", "app"], statements).await;
    if out.status == 0 {
        Ok(String::from_utf8_lossy(&out.stdout).trim_end().into())
    } else {
        Err(out.stderr)
    }
}

pub async fn run_client(node: &Node, statements: &str) -> String {
    try_run_client(node, statements.as_bytes())
        .await
        .unwrap_or_else(|e| panic!("{statements}: {e}"))
}

async fn dump(node: &Node, args: &[&str]) -> Vec<u8> {
    let (name, own) = if is_mysql(node) {
        ("mysqldump", "--set-gtid-purged=OFF")
    } else {
        ("mariadb-dump", "--opt")
    };
    let out = run_tool(
        node,
        name,
        &[&[own, "--no-tablespaces", "--skip-lock-tables", "--routines", "--events"], args]
            .concat(),
        b"",
    )
    .await;
    assert_eq!(out.status, 0, "{}", out.stderr);
    out.stdout
}

/// Dumps all definitions and rows of the cluster's database.
pub async fn dump_database(node: &Node) -> String {
    String::from_utf8(dump(node, &["--skip-comments", "--hex-blob", "--databases", "app"]).await)
        .unwrap()
}

async fn load(fixture: &Fixture, node: &Node, dump: &[u8]) -> Result<Vec<String>> {
    let file = fixture.dir.path().join("dump");
    std::fs::write(&file, dump).unwrap();
    fixture
        .engine
        .capabilities()
        .migration
        .unwrap()
        .load_dump(node, &file, &Progress::default())
        .await
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_dump_loads_as_the_client_loads_it() {
    on_newest(async |fixture| {
        if !is_mysql_family(fixture) {
            return;
        }
        let node = fixture.primary("loaded").await;
        let migration = fixture.engine.capabilities().migration.unwrap();
        run_client(&node, UNUSUAL_DUMP).await;
        let plain = dump(&node, &["app"]).await;
        let bare = dump(&node, &["--skip-comments", "app"]).await;
        let utf16: Vec<u8> =
            format!("\u{feff}{UNUSUAL_DUMP}").encode_utf16().flat_map(u16::to_le_bytes).collect();
        let for_windows = UNUSUAL_DUMP.replace('\n', "\r\n");
        let mut observed = vec![];
        for (for_client, forms) in [
            (
                UNUSUAL_DUMP.as_bytes(),
                vec![UNUSUAL_DUMP.into(), format!("\u{feff}{UNUSUAL_DUMP}").into(), utf16],
            ),
            (for_windows.as_bytes(), vec![for_windows.clone().into()]),
            (
                plain.as_slice(),
                vec![plain.clone(), bare.clone(), dump(&node, &["--databases", "app"]).await],
            ),
        ] {
            migration.clear_target(&node).await.unwrap();
            try_run_client(&node, for_client).await.unwrap();
            let wanted = dump_database(&node).await;
            for form in forms {
                load(fixture, &node, &form).await.unwrap();
                assert_eq!(dump_database(&node).await, wanted);
                let arrived = migration.count_target(&node).await.unwrap();
                assert_eq!((arrived.tables, arrived.rows), (2, Some(5)));
            }
            observed.push(wanted);
        }
        run_client(&node, "UPDATE audit SET n = 8 WHERE n = 7").await;
        assert!(!observed.contains(&dump_database(&node).await), "the judge sees one value");
        let ends: Vec<usize> = (2..bare.len()).filter(|at| bare[..*at].ends_with(b";\n")).collect();
        for cut in
            [ends[ends.len() / 4], ends[ends.len() / 2], ends[ends.len() * 3 / 4], bare.len() / 2]
        {
            let error = expect_error(load(fixture, &node, &bare[..cut]).await, "a part");
            assert!(error.message.contains("not complete"), "{error}");
        }
    })
    .await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_dump_of_another_server_is_made_to_fit_or_refused_with_advice() {
    on_newest(async |fixture| {
        if !is_mysql_family(fixture) {
            return;
        }
        let node = fixture.primary("fitted").await;
        let made = "CREATE DATABASE old CHARACTER SET latin1; USE old; CREATE TABLE t (n int) ENGINE = MyISAM; INSERT INTO t VALUES (1);
            CREATE TRIGGER twice BEFORE INSERT ON t FOR EACH ROW SET NEW.n = NEW.n * 2; ALTER DATABASE old CHARACTER SET utf8mb4;
            CREATE FUNCTION f() RETURNS int RETURN 3; CREATE VIEW v AS SELECT old.f() + n AS n FROM t;
            /*M! CREATE SEQUENCE s START WITH 5 */; /*M! CREATE TABLE counted (id int DEFAULT nextval(s)) */;";
        run_client(&node, made).await;
        let text = String::from_utf8(dump(&node, &["old"]).await).unwrap().replace("`app`@`%`", "`root`@`localhost`");
        let text =
            text.replace("ENGINE=MyISAM", "ENGINE = myisam").replace("STRICT_TRANS_TABLES,", "STRICT_TRANS_TABLES,NO_AUTO_CREATE_USER,");
        let notes = load(fixture, &node, format!("SET @@SESSION.SQL_LOG_BIN = 0;\n{text}").as_bytes()).await.unwrap().join("\n");
        assert!(["old is replaced with app", "belong to the cluster's user", "old server"].iter().all(|n| notes.contains(n)), "{notes}");
        assert_eq!(run_client(&node, "INSERT INTO t VALUES (2); SELECT n FROM v ORDER BY n").await, "4\n7");
        if is_mysql(&node) {
            assert!(notes.contains("InnoDB"), "{notes}");
            assert!(notes.contains("NO_AUTO_CREATE_USER"), "{notes}");
            fixture.backup(&node).await;
            let loose = b"CREATE TABLE a (n int, KEY (n)); CREATE TABLE b (n int, FOREIGN KEY (n) REFERENCES a (n));";
            let notes = load(fixture, &node, loose).await.unwrap().join("\n");
            assert!(notes.contains("keys that are not unique are kept"), "{notes}");
        } else {
            assert_eq!(run_client(&node, "INSERT INTO counted VALUES (); SELECT id FROM counted").await, "5");
        }

        let cut_short = b"SET sql_mode = ''; CREATE TABLE t (c char(2)); INSERT INTO t VALUES ('abc');";
        let error = expect_error(load(fixture, &node, cut_short).await, "a changed value");
        let message = mainstay_model::sensitive::reveal(&error.message);
        assert!(message.contains("other values than the dump has: Data truncated for column 'c'"), "{error}");
        let untidy = "SET sql_mode = ''; CREATE TABLE t (e enum('a'), d date); INSERT INTO t VALUES ('', '0000-00-00');";
        load(fixture, &node, untidy.as_bytes()).await.unwrap();
        assert_eq!(run_client(&node, "SELECT CONCAT(e + 0, ' ', d) FROM t").await, "0 0000-00-00");

        let file = node.paths.run.join("escaped");
        let touch = format!("touch {}", file.display());
        for (text, cause) in [
            ("SET NAMES utf8mb4;\n".to_string(), "creates no table"),
            (format!("CREATE TABLE t (n int);\n\\! {touch}\n"), "line 2"),
            (format!("system {touch}\n"), "not run"),
            // Here the filter takes the command for a part of a value, and the client does not.
            (format!("SET @m = 'NO_BACKSLASH_ESCAPES';\nSET sql_mode = @m;\nDO '\\';\n\\! {touch}\n';\n"), "refused"),
            (format!("SELECT 1 INTO OUTFILE '{}';", file.display()), "no more rights than the cluster's user"),
            ("CREATE TABLE t (c text COLLATE utf8mb4_unheard_ci);".into(), "replace that name"),
        ] {
            let error = expect_error(load(fixture, &node, text.as_bytes()).await, &text);
            assert!(error.message.contains(cause), "{text}: {error}");
            assert!(!file.exists(), "{text}: {error}");
        }
    })
    .await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn sequences_that_a_dump_leaves_behind_are_advanced() {
    const DUMP: &str = "
CREATE SEQUENCE shared; CREATE TABLE one (id int DEFAULT nextval(shared));
CREATE TABLE other (id varchar(9) DEFAULT (NEXT VALUE FOR shared)); CREATE VIEW seen AS SELECT * FROM one;
CREATE SEQUENCE down INCREMENT -2; CREATE TABLE descending (id bigint DEFAULT nextval(down));
CREATE SEQUENCE cached; CREATE TABLE mixed (id int DEFAULT nextval(cached));
CREATE SEQUENCE later START WITH 50; CREATE TABLE ahead (id int DEFAULT nextval(later));
INSERT INTO one VALUES (3), (2147483647); INSERT INTO other VALUES ('9'), ('12'), ('x');
INSERT INTO descending VALUES (-4); INSERT INTO mixed VALUES (DEFAULT), (7); INSERT INTO ahead VALUES (49);
";
    on_newest(async |fixture| {
        if fixture.engine.info().name != "mariadb" {
            return;
        }
        let node = fixture.primary("behind").await;
        let notes = load(fixture, &node, DUMP.as_bytes()).await.unwrap();
        let advanced = ": app.cached (past 7), app.down (past -4), app.shared (past 12)";
        assert!(matches!(&notes[..], [note] if note.ends_with(advanced)), "{notes:?}");
        for (table, next) in
            [("one", "13"), ("other", "14"), ("descending", "-7"), ("mixed", "8"), ("ahead", "50")]
        {
            let insert = format!("INSERT INTO {table} VALUES () RETURNING id");
            assert_eq!(run_client(&node, &insert).await, next, "{table}");
        }
    })
    .await;
}
