//! Tests that loading a dump gives the same database as `psql` or `pg_restore`, or fails with
//! advice. Results are compared with `pg_dump`.

use super::*;
use flate2::{Compression, write::GzEncoder};
use mainstay_drivers::runtime::ToolCommand;
use std::io::Write;

/// A schema with the objects of ordinary databases, and with texts that a parser of dumps could
/// misread.
const SHOP: &str = r#"
CREATE EXTENSION earthdistance CASCADE;
CREATE TYPE mood AS ENUM ('glad', 'sad');
CREATE TABLE customers (id int GENERATED ALWAYS AS IDENTITY PRIMARY KEY, name text, mood mood, shout text GENERATED ALWAYS AS (upper(name)) STORED);
CREATE TABLE "odd ""name; --" (id serial PRIMARY KEY, customer int NOT NULL REFERENCES customers, note text);
CREATE TABLE places (at earth);
CREATE INDEX ON places USING gist (at);
CREATE TABLE events (day date NOT NULL, n int) PARTITION BY RANGE (day);
CREATE TABLE events_26 PARTITION OF events FOR VALUES FROM ('2026-01-01') TO ('2027-01-01');
CREATE FUNCTION touch() RETURNS trigger LANGUAGE plpgsql AS $$ BEGIN
/*
\! id
*/
new.name = 'touched'; RETURN new; END $$;
INSERT INTO customers (name, mood) SELECT 'customer ' || n, 'glad' FROM generate_series(1, 100) n;
CREATE TRIGGER touch BEFORE INSERT ON customers FOR EACH ROW EXECUTE FUNCTION touch();
INSERT INTO "odd ""name; --" (customer, note) VALUES (1, E'tab\tline\r\n\r\n\\! é\r'), (2, '\.'), (3, 'GRANT x TO y;'), (4, NULL);
INSERT INTO events SELECT '2026-12-23', n FROM generate_series(1, 10) n;
CREATE ROLE tenant;
CREATE POLICY own ON events_26 TO tenant USING (n < 5);
ALTER TABLE events_26 ENABLE ROW LEVEL SECURITY, FORCE ROW LEVEL SECURITY;
CREATE MATERIALIZED VIEW totals AS SELECT count(*) AS n FROM events_26;
SELECT lo_from_bytea(7, 'large');
ALTER DATABASE old SET work_mem = '7MB';
"#;

const HEADER: &str = "-- PostgreSQL database dump";

const TABLES: &str = "CREATE TABLE public.t (id int PRIMARY KEY, up int REFERENCES public.t, note text);
CREATE TABLE public.u (note text);
CREATE FUNCTION public.touch() RETURNS trigger LANGUAGE plpgsql AS 'BEGIN new.note = ''touched''; RETURN new; END';
CREATE TRIGGER touch BEFORE INSERT ON public.t FOR EACH ROW EXECUTE FUNCTION public.touch();
CREATE TRIGGER touch BEFORE INSERT ON public.u FOR EACH ROW EXECUTE FUNCTION public.touch();
";

/// Runs one of PostgreSQL's programs as the administrator.
pub async fn run_tool(node: &Node, name: &str, args: &[&str], stdin: &[u8]) -> Vec<u8> {
    let env = [
        ("PGHOST", node.paths.sockets.display().to_string()),
        ("PGPORT", node.plan.port.to_string()),
        ("PGUSER", "mainstay".into()),
        ("PGPASSWORD", node.plan.accounts.admin.reveal().into()),
    ];
    let exec = ToolCommand {
        program: node.installed.bin_dir.join(name),
        args: args.iter().map(ToString::to_string).collect(),
        env: node
            .installed
            .env
            .clone()
            .into_iter()
            .chain(env.map(|(name, value)| (name.to_string(), value)))
            .collect(),
        working_dir: node.paths.root.clone(),
        user: node.installed.user.clone(),
        stdin: stdin.to_vec(),
        timeout: Duration::from_secs(60),
        background: false,
        sandbox: None,
        offline: false,
    };
    let out = node.runtime.exec(exec).await.unwrap();
    assert_eq!(out.status, 0, "{name} {args:?}: {}", out.stderr);
    out.stdout
}

/// Dumps definitions and rows, without comments and lines that differ with each run.
pub async fn dump_database(node: &Node, args: &[&str]) -> String {
    let dump = String::from_utf8(
        run_tool(node, "pg_dump", &[&["--encoding=UTF8"], args].concat(), b"").await,
    )
    .unwrap();
    dump.split_inclusive('\n')
        .filter(|line| !line.starts_with("--") && !line.contains("restrict ") && *line != "\n")
        .collect()
}

/// A new cluster to load dumps into.
struct DumpTarget {
    fixture: Fixture,
    node: Node,
}

impl DumpTarget {
    async fn new() -> DumpTarget {
        let fixture = postgres_fixture().await;
        DumpTarget { node: fixture.primary("new").await, fixture }
    }

    async fn load(&self, dump: &[u8]) -> mainstay_model::Result<Vec<String>> {
        let file = self.fixture.dir.path().join("dump");
        std::fs::write(&file, dump).unwrap();
        self.fixture
            .engine
            .capabilities()
            .migration
            .unwrap()
            .load_dump(&self.node, &file, &Progress::default())
            .await
    }

    /// Loads the dump, checks that the result equals `database`, and returns the notes.
    async fn load_and_compare(&self, dump: &[u8], database: &str) -> String {
        let notes = self.load(dump).await.unwrap_or_else(|e| {
            panic!("{e:?}\n{}", String::from_utf8_lossy(&dump[..dump.len().min(900)]))
        });
        assert_eq!(
            dump_database(&self.node, &["-Ox", "new"]).await,
            dump_database(&self.node, &["-Ox", database]).await
        );
        notes.join("\n")
    }

    /// Loads the dump, checks that the result equals what `psql` makes of `script`, and returns the
    /// notes.
    async fn load_and_compare_with_psql(&self, dump: &[u8], script: &[u8]) -> String {
        let fresh = [
            "-X",
            "-c",
            "DROP DATABASE IF EXISTS other",
            "-c",
            "CREATE DATABASE other",
            "postgres",
        ];
        run_tool(&self.node, "psql", &fresh, b"").await;
        let notes = self
            .load(dump)
            .await
            .unwrap_or_else(|e| panic!("{e:?}\n{}", String::from_utf8_lossy(dump)));
        // The script may name roles that the load has created.
        run_tool(&self.node, "psql", &["-X", "other"], script).await;
        assert_eq!(
            dump_database(&self.node, &["-Ox", "new"]).await,
            dump_database(&self.node, &["-Ox", "other"]).await
        );
        notes.join("\n")
    }
}

fn gzip(bytes: &[u8]) -> Vec<u8> {
    let mut encoder = GzEncoder::new(vec![], Compression::fast());
    encoder.write_all(bytes).unwrap();
    encoder.finish().unwrap()
}

/// Encodes the text as the `>` of Windows PowerShell does.
fn as_powershell_output(text: &str) -> Vec<u8> {
    format!("\u{feff}{}", text.replace('\n', "\r\n"))
        .encode_utf16()
        .flat_map(u16::to_le_bytes)
        .collect()
}

#[tokio::test(flavor = "multi_thread")]
async fn every_form_of_pg_dump_gives_the_database_that_was_dumped() {
    let target = DumpTarget::new().await;
    let node = &target.node;
    admin(node).await.batch_execute("CREATE DATABASE old").await.unwrap();
    admin_in(node, "old").await.batch_execute(SHOP).await.unwrap();
    let dump =
        async |args: &[&str]| run_tool(node, "pg_dump", &[args, &["old"]].concat(), b"").await;
    let plain = dump(&[]).await;
    let notes = target.load_and_compare(&gzip(&plain), "old").await;
    assert!(notes.contains("already has these roles") && notes.contains("tenant"), "{notes}");
    let arrived =
        target.fixture.engine.capabilities().migration.unwrap().count_target(node).await.unwrap();
    assert_eq!((arrived.tables, arrived.rows), (4, Some(114)));
    let split = [
        dump(&["--schema-only", "--no-blobs"]).await,
        dump(&["--data-only", "--disable-triggers", "--inserts"]).await,
    ]
    .concat();
    target.load(&split).await.unwrap();
    let rows = async |database| {
        dump_database(node, &["-a", "-t", "customers", "-t", "odd*", database]).await
    };
    assert_eq!(rows("new").await, rows("old").await);
    for args in [
        &["--inserts"][..],
        &["--clean", "--quote-all-identifiers"],
        &["--clean", "--create"],
        &["-E", "LATIN1"],
        &["-Ft"],
        &["-Fc"],
    ] {
        target.load_and_compare(&dump(args).await, "old").await;
    }
    let after = "SELECT concat_ws('/', current_setting('work_mem'), has_parameter_privilege('session_replication_role', 'SET'),
        (SELECT count(*) FROM events_26))";
    assert_eq!(
        client(node).await.query_one(after, &[]).await.unwrap().get::<_, &str>(0),
        "7MB/t/0"
    );
    let archive = dump(&["-Fc"]).await;
    let end = plain.windows(8).rposition(|text| text == b"complete").unwrap();
    for cut in
        [&plain[..plain.len() / 2], &plain[..end], &archive[..archive.len() - 20], &archive[..100]]
    {
        let refused = target.load(cut).await.unwrap_err();
        assert!(refused.message.contains("not complete"), "{refused:?}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn scripts_give_what_psql_makes_of_them() {
    let target = DumpTarget::new().await;
    let disabled = "BEGIN; ALTER TABLE t DISABLE TRIGGER ALL; INSERT INTO t VALUES (1, 2, 'a'); INSERT INTO u VALUES ('b');
        COPY t FROM stdin (FORMAT csv);\n2,9,\"c\r\nd\"\n\\.\nALTER TABLE t ENABLE TRIGGER ALL; INSERT INTO t VALUES (3, 1, 'e'); COMMIT;";
    for (script, note) in [
        (
            format!(
                "{TABLES}SET session_replication_role = replica; INSERT INTO t VALUES (1, 5, 'a\r\nb');"
            ),
            "",
        ),
        (format!("{TABLES}{disabled}"), ""),
        (
            format!(
                "CREATE SCHEMA public;\nDROP TABLE t;\nALTER TABLE ONLY u DROP CONSTRAINT k;\n{TABLES}"
            ),
            "nothing to drop",
        ),
        (
            format!(
                "\\set ON_ERROR_STOP off\n-- a\r{TABLES}\\copy u from stdin\nx\n\\.\nSET unknown_here = 1;"
            ),
            "SET unknown_here = 1",
        ),
        (
            "SET standard_conforming_strings = off;\nCREATE TABLE a AS SELECT 'it\\'s;\n' AS b;"
                .into(),
            "",
        ),
        (
            format!("{HEADER}\n{HEADER}\n{TABLES}{HEADER} complete"),
            "another dump begins inside the one at line 1",
        ),
        (
            format!(
                "{TABLES}SELECT * FROM pg_catalog.pg_restore_relation_stats('version', 180000);"
            ),
            "statistics are computed again",
        ),
    ] {
        let notes = target.load_and_compare_with_psql(script.as_bytes(), script.as_bytes()).await;
        assert!(notes.contains(note), "{script}: {notes}");
        assert!(notes.is_empty() == note.is_empty(), "{script}: {notes}");
    }
    let function = |setting| {
        format!(
            "CREATE FUNCTION f() RETURNS int LANGUAGE sql {setting} SET search_path TO 'a', 'b' AS 'SELECT 1';"
        )
    };
    for (dump, script, note) in [
        (format!("\u{feff}--\r\n{TABLES}").into_bytes(), TABLES.to_string(), ""),
        (as_powershell_output(TABLES), TABLES.into(), ""),
        (
            format!("DROP DATABASE other;\nCREATE DATABASE shop;\n\\c shop;\n{TABLES}").into(),
            TABLES.into(),
            "the cluster's database",
        ),
        (
            format!("BEGIN; SET unknown_here = 1; CREATE EXTENSION absent; {TABLES} COMMIT;")
                .into(),
            TABLES.into(),
            "EXTENSION absent",
        ),
        (
            format!("{TABLES}create policy p on t\nto Web using (true);").into(),
            format!("{TABLES}create policy p on t to web using (true);"),
            "policies name them: web",
        ),
        (
            format!(
                "BEGIN; DO 'BEGIN CREATE ROLE own; END'; {TABLES}GRANT SELECT ON t TO own; COMMIT;"
            )
            .into(),
            TABLES.into(),
            "the privileges of role own are not copied: public.t",
        ),
        (
            format!("{TABLES}COPY u FROM stdin;\nx\n\\. \u{a0}\n").into(),
            format!("{TABLES}INSERT INTO u VALUES ('x');"),
            "",
        ),
        (
            function("SET \"log_min_messages\" TO 'fatal'").into(),
            function(""),
            "left out: SET log_min_messages in CREATE FUNCTION f()",
        ),
    ] {
        let notes = target.load_and_compare_with_psql(&dump, script.as_bytes()).await;
        assert!(notes.contains(note), "{script}: {notes}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn what_is_not_loaded_is_refused_with_the_way_out() {
    let target = DumpTarget::new().await;
    let after_table = |rest: &str| format!("CREATE TABLE a (n text);\n{rest}\n").into_bytes();
    for (dump, expected) in [
        (gzip(b""), "is empty"),
        (b"-- nothing\nSET lock_timeout = 0;\n".to_vec(), "creates no table"),
        (b"-- a\rCREATE TABLE a (n int);\r".to_vec(), "save it with LF"),
        (b"--\n-- PostgreSQL database cluster dump\n".to_vec(), "pg_dumpall"),
        (b"INSERT INTO a VALUES (1);".to_vec(), "without --data-only"),
        (b"CREATE TABLE a AS SELECT '\xe9';".to_vec(), "--encoding=UTF8"),
        (gzip(b"PGDMP\x01\x0e"), "gunzip"),
        (
            as_powershell_output("CREATE TABLE a (n text);\nINSERT INTO a VALUES ('x\ny');\n"),
            "pg_dump --file",
        ),
        (after_table("BEGIN; INSERT INTO a VALUES (1);"), "no COMMIT"),
        (after_table("INSERT INTO a VALUES (1)"), "middle of a statement"),
        (after_table("COPY a FROM stdin;\n1"), "middle of a table"),
        (after_table("ALTER TABLE a DISABLE TRIGGER ALL;"), "no ENABLE TRIGGER ALL"),
        (after_table("\\restrict a\n\\restrict b\n\\unrestrict b"), "ends early"),
        (
            after_table(
                "CREATE FUNCTION f() RETURNS int RETURN 1; SET search_path = ''; DO 'BEGIN PERFORM f(); END';",
            ),
            "without its schema",
        ),
        (after_table("CREATE\u{a0}TABLE b ();"), "no-break spaces"),
        (after_table("REVOKE ALL ON a\u{a0}FROM PUBLIC;"), "no-break spaces"),
        (after_table("\\c second"), "dump of each"),
        (after_table("\\! true"), "line 2"),
        (after_table("COPY a FROM PROGRAM 'true';"), "without superuser rights"),
        (
            after_table("SET ROLE mainstay; SELECT set_config('role', 'mainstay', false);"),
            "without superuser rights",
        ),
        (
            after_table("COPY _timescaledb_catalog.hypertable (id) FROM stdin;\n1\n\\."),
            "hypertables",
        ),
        (after_table("CREATE EXTENSION absent; CREATE TABLE b (n absent);"), "left out (absent)"),
    ] {
        let refused = target.load(&dump).await.expect_err(expected);
        assert!(refused.message.contains(expected), "{expected}: {refused:?}");
    }
    target
        .fixture
        .engine
        .capabilities()
        .migration
        .unwrap()
        .clear_target(&target.node)
        .await
        .unwrap();
    assert_eq!(count(&target.node, "pg_tables WHERE schemaname = 'public'").await, 0);
}

/// Adminer and TablePlus write rows without the positions of their sequences.
#[tokio::test(flavor = "multi_thread")]
async fn sequences_that_a_dump_leaves_behind_are_advanced() {
    const DUMP: &str = r#"
CREATE SEQUENCE "it's"; CREATE TABLE defaulted (id int DEFAULT nextval('"it''s"'));
CREATE TABLE owned (id serial); CREATE TABLE hidden (id bigserial);
CREATE TABLE identities (id int GENERATED BY DEFAULT AS IDENTITY) PARTITION BY RANGE (id);
CREATE TABLE identities_all PARTITION OF identities DEFAULT;
CREATE SEQUENCE down INCREMENT -1; CREATE TABLE descending (id int DEFAULT nextval('down')::int);
CREATE SEQUENCE odd INCREMENT 2; CREATE TABLE one (id numeric(9, 2) DEFAULT nextval('odd'));
CREATE DOMAIN number AS bigint DEFAULT nextval('odd'); CREATE TABLE other (id number);
CREATE SEQUENCE old; CREATE TABLE words (id varchar(9) DEFAULT nextval('old'::text));
CREATE TABLE ahead (id serial); SELECT setval('ahead_id_seq', 50);
CREATE TABLE computed (id serial); ALTER TABLE computed ALTER id SET DEFAULT 1000 * nextval('computed_id_seq');
CREATE SEQUENCE round MAXVALUE 9 CYCLE; SELECT setval('round', 2); CREATE TABLE cycling (id int DEFAULT nextval('round'));
INSERT INTO defaulted VALUES (1), (3), (2147483647); INSERT INTO owned VALUES (1);
INSERT INTO hidden VALUES (5); ALTER TABLE hidden ENABLE ROW LEVEL SECURITY, FORCE ROW LEVEL SECURITY;
CREATE POLICY later ON hidden USING (id > 5);
INSERT INTO identities VALUES (7); INSERT INTO descending VALUES (-4), (9);
INSERT INTO one VALUES (3); INSERT INTO other VALUES (10); INSERT INTO words VALUES ('9'), ('12'), ('x');
INSERT INTO ahead VALUES (3); INSERT INTO computed VALUES (700); INSERT INTO cycling VALUES (6);
"#;
    let target = DumpTarget::new().await;
    let notes = target.load(DUMP.as_bytes()).await.unwrap().join("\n");
    let session = client(&target.node).await;
    for (table, next) in [
        ("defaulted", "4"),
        ("owned", "2"),
        ("hidden", "6"),
        ("identities", "8"),
        ("descending", "-5"),
        ("one", "13.00"),
        ("other", "15"),
        ("words", "13"),
        ("ahead", "51"),
        ("computed", "1000"),
        ("cycling", "3"),
    ] {
        let insert = format!("INSERT INTO {table} DEFAULT VALUES RETURNING id::text");
        let row = session.query_one(&insert, &[]).await.unwrap();
        assert_eq!(row.get::<_, &str>(0), next, "{table}: {notes}");
    }
    assert!(notes.contains("public.it's (past 3), public.odd (past 10)"), "{notes}");
    assert!(!notes.contains("ahead"), "{notes}");
    assert!(!notes.contains("not checked"), "{notes}");
}

#[tokio::test(flavor = "multi_thread")]
async fn long_lines_load_and_a_statement_without_an_end_is_refused() {
    let target = DumpTarget::new().await;
    let value = "é\\\\.".repeat(400_000);
    let rows = vec!["('a;')"; 100_000].join(",");
    let dump = format!(
        "CREATE TABLE t (v text);\nCOPY t FROM stdin;\n{value}\n\\.\nINSERT INTO t VALUES ('{value}'),{rows};"
    );
    target.load_and_compare_with_psql(dump.as_bytes(), dump.as_bytes()).await;
    let endless = format!("{}\n", "x".repeat(200_000)).repeat(1_400);
    let dump = format!("CREATE TABLE t (v text);\nINSERT INTO t VALUES ('\n{endless}");
    let message = target.load(dump.as_bytes()).await.unwrap_err().message;
    assert!(message.contains("from line 2 on: a statement or line is longer"), "{message}");
}
