//! Tests the console of PostgreSQL.

use super::{assert_ends_with_server, fixtures};
use mainstay_model::console::{ConsoleOutput, MAX_VALUE_CHARS};

#[tokio::test(flavor = "multi_thread")]
async fn statements_are_answered_with_types_and_rows() {
    for fixture in fixtures("postgres").await {
        let node = fixture.primary("my-shop").await;
        let mut terminal = fixture.open_terminal(&node).await;
        let opened = terminal.session.greeting();
        assert_eq!(
            (opened.user.as_str(), opened.database.as_deref(), opened.writable),
            ("my_shop", Some("my_shop"), true)
        );
        assert!(
            opened.version.starts_with(node.plan.version.split('.').next().unwrap()),
            "{opened:?}"
        );
        assert_eq!(terminal.session.prompt().text, "my_shop=> ");
        assert_eq!(
            terminal
                .run("CREATE TABLE t (id int PRIMARY KEY, name text, tags text[]);")
                .await
                .done()
                .tag
                .as_deref(),
            Some("CREATE TABLE")
        );
        assert_eq!(
            terminal
                .run("INSERT INTO t VALUES (1, 'ä', '{x}'), (2, NULL, NULL);")
                .await
                .done()
                .tag
                .as_deref(),
            Some("INSERT 0 2")
        );
        let answer = terminal.run("SELECT * FROM t ORDER BY id;").await;
        let ConsoleOutput::Columns { columns } = &answer.outputs[0] else { panic!("{answer:?}") };
        let types: Vec<_> = columns
            .iter()
            .map(|c| (c.name.as_str(), c.r#type.as_deref().unwrap(), c.numeric))
            .collect();
        assert_eq!(
            types,
            [("id", "int4", true), ("name", "text", false), ("tags", "text[]", false)]
        );
        let text = |s: &str| Some(s.to_string());
        assert_eq!(answer.rows(), [[text("1"), text("ä"), text("{x}")], [text("2"), None, None]]);
        assert_eq!((answer.done().rows, answer.done().tag.as_deref()), (Some(2), Some("SELECT 2")));
        let error = terminal.run("SELECT *\n  FORM t;").await.error().clone();
        let place = error.place.unwrap();
        assert_eq!(
            (error.code.as_deref(), place.line, place.column, place.text.as_str()),
            (Some("42601"), 2, 3, "  FORM t;"),
            "{place:?}"
        );
        let hinted = terminal.run("SELECT nam FROM t;").await.error().clone();
        assert!(hinted.hint.is_some_and(|h| h.contains("name")), "a hint of the server's");
        let answer = terminal.run("DO $$ BEGIN RAISE NOTICE 'hello'; END $$;").await;
        assert_eq!(answer.outputs[0], ConsoleOutput::notice("NOTICE: hello"));
        let copied = terminal.run("COPY t (id) TO STDOUT;").await;
        assert_eq!(copied.outputs[..2], ["1", "2"].map(|t| ConsoleOutput::Text { text: t.into() }));
        assert_eq!(terminal.run("-- nothing\n;").await.done().tag, None);
        assert!(terminal.run("\\watch").await.error().message.contains("psql"));
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn commands_of_psql_list_the_catalogue() {
    for fixture in fixtures("postgres").await {
        let node = fixture.primary("shop").await;
        let mut terminal = fixture.open_terminal(&node).await;
        terminal.run("CREATE SCHEMA past CREATE TABLE orders (id serial PRIMARY KEY) CREATE VIEW \"It's\" AS SELECT 1 AS n;").await.done();
        for (line, expected) in [
            ("\\dt", "orders"),
            ("\\dt+ past.ORD*;", "0 bytes"),
            ("\\d", "It's"),
            ("\\dv \"It's\"", "view"),
            ("\\di", "orders_pkey"),
            ("\\ds", "orders_id_seq"),
            ("\\d past.orders", "PRIMARY KEY (id)"),
            ("\\df pg_catalog.now", "now"),
            ("\\dn", "past"),
            ("\\du", "shop"),
            ("\\dx", "plpgsql"),
            ("\\l", "shop"),
        ] {
            let answer = terminal.run(line).await;
            assert!(
                answer.rows().concat().contains(&Some(expected.to_string())),
                "{line}: {answer:?}"
            );
        }
        assert_eq!(terminal.run("\\dt public.*").await.done().rows, Some(0));
        assert!(terminal.run("\\d gone").await.error().message.contains("does not exist"));
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_transaction_spans_statements_and_ends_with_the_terminal() {
    for fixture in fixtures("postgres").await {
        let node = fixture.primary("shop").await;
        let mut first = fixture.open_terminal(&node).await;
        let mut second = fixture.open_terminal(&node).await;
        first.run("CREATE TABLE t (a int);").await.done();
        first.run("BEGIN;").await.done();
        assert!(first.session.prompt().in_transaction);
        assert!(first.session.prompt().text == "shop=*> ");
        first.run("INSERT INTO t VALUES (1);").await.done();
        first.run("SELECT 1/0;").await.error();
        assert_eq!(first.session.prompt().text, "shop=!> ");
        assert_eq!(first.run("SELECT 1;").await.error().code.as_deref(), Some("25P02"));
        first.run("ROLLBACK;").await.done();
        first.run("BEGIN;").await.done();
        first.run("LOCK TABLE t;").await.done();
        first.run("INSERT INTO t VALUES (2);").await.done();
        drop(first);
        // This waits for the lock of the closed session, which is released soon.
        assert_eq!(second.run("SELECT count(*) FROM t;").await.first_value(), "0");
        second.run("LISTEN news;").await.done();
        fixture.open_terminal(&node).await.run("NOTIFY news, 'x';").await.done();
        assert_eq!(
            second.session.wait_for_message().await.unwrap(),
            ConsoleOutput::notice("notification on \"news\": x")
        );
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn an_interrupt_ends_the_statement_in_the_server() {
    for fixture in fixtures("postgres").await {
        let node = fixture.primary("shop").await;
        let mut terminal = fixture.open_terminal(&node).await;
        let ended = terminal.run_and_interrupt("SELECT pg_sleep(3600);").await;
        assert_eq!(ended.error().code.as_deref(), Some("57014"));
        let running = "SELECT count(*) FROM pg_stat_activity WHERE state = 'active' AND query LIKE '%pg_sleep(3600)%' AND pid <> pg_backend_pid();";
        assert_eq!(terminal.run(running).await.first_value(), "0");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn rows_of_any_number_and_size_are_passed_on_or_over() {
    for fixture in fixtures("postgres").await.into_iter().take(1) {
        let node = fixture.primary("shop").await;
        let mut terminal = fixture.open_terminal(&node).await;
        let many =
            terminal.run("SELECT g, repeat('x', 10) FROM generate_series(1, 50000) g;").await;
        assert_eq!((many.rows().len(), many.done().rows), (50_000, Some(50_000)));
        let parts = many.outputs.iter().filter(|s| matches!(s, ConsoleOutput::Rows { .. })).count();
        assert!(parts >= 500, "they come in parts: {parts}");
        let large = terminal.run("SELECT repeat('y', 100000000);").await;
        assert!(large.rows().is_empty(), "{:?}", large.done());
        assert!(
            large.done().cut.as_deref().is_some_and(|c| c.contains("95 MiB")),
            "{:?}",
            large.done()
        );
        let long = terminal.run("SELECT repeat('z', 100000);").await.first_value();
        assert!(long.len() < MAX_VALUE_CHARS + 50, "{}", &long[long.len() - 40..]);
        assert!(long.ends_with("(100000 bytes in total)"), "{}", &long[long.len() - 40..]);
        assert_eq!(
            terminal.run("SELECT 1;").await.first_value(),
            "1",
            "the next answer is the next one's"
        );
        let whole = terminal.run_in_full("SELECT repeat('z', 100000);").await.0;
        assert!(whole.first_value().len() == 100_000, "a script gets all of it");
        assert!(whole.done().cut.is_none(), "a script gets all of it");
        let copy =
            "COPY (SELECT g, repeat('ä', g % 2 * 3000000) FROM generate_series(1, 4) g) TO STDOUT";
        let (answer, bytes) = terminal.run_in_full(&format!("{copy};")).await;
        let wide = "ä".repeat(3_000_000);
        assert!(
            bytes == format!("1\t{wide}\n2\t\n3\t{wide}\n4\t\n").as_bytes(),
            "{} bytes",
            bytes.len()
        );
        assert_eq!(answer.done().tag.as_deref(), Some("COPY 4"));
        let latin = terminal
            .run_in_full(
                &format!("{copy} (FORMAT csv, ENCODING 'LATIN1');").replace("3000000", "1"),
            )
            .await
            .1;
        assert_eq!(latin, b"1,\xe4\n2,\"\"\n3,\xe4\n4,\"\"\n");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_replica_answers_what_the_server_says() {
    for fixture in fixtures("postgres").await.into_iter().take(1) {
        let node = fixture.primary("shop").await;
        let replica = fixture.replica(&node, 2).await;
        let mut terminal = fixture.open_terminal(&replica).await;
        assert!(!terminal.session.greeting().writable);
        assert_eq!(terminal.run("SELECT 1;").await.first_value(), "1");
        assert_eq!(
            terminal.run("CREATE TABLE t (a int);").await.error().code.as_deref(),
            Some("25006")
        );
    }
}

/// The cluster's user can reach its data, but neither the host nor Mainstay's roles. Each statement
/// is hidden from the console's guard, so that the server itself has to refuse it.
#[tokio::test(flavor = "multi_thread")]
async fn nothing_leads_to_the_host_or_to_mainstay() {
    for fixture in fixtures("postgres").await {
        let node = fixture.primary("shop").await;
        let mut terminal = fixture.open_terminal(&node).await;
        terminal.run("CREATE TABLE t (line text);").await.done();
        let hidden = |sql: &str| format!("DO $run$ BEGIN EXECUTE $sql${sql}$sql$; END $run$;");
        for sql in [
            "SELECT pg_read_file('/etc/passwd')",
            "SELECT pg_read_binary_file('/etc/passwd')",
            "SELECT pg_ls_dir('/')",
            "SELECT pg_stat_file('/etc/passwd')",
            "SELECT lo_import('/etc/passwd')",
            "SELECT lo_export(lo_create(0), '/tmp/mainstay-console-test')",
            "SELECT pg_reload_conf()",
            "SELECT pg_switch_wal()",
            "SELECT * FROM pg_authid",
            "SELECT * FROM pg_shadow",
            "SELECT * FROM pg_hba_file_rules",
            "SELECT pg_create_physical_replication_slot('x')",
            "CREATE EXTENSION dblink",
            "CREATE EXTENSION postgres_fdw",
            "CREATE EXTENSION adminpack",
            "CREATE EXTENSION plpython3u",
            "CREATE FUNCTION f() RETURNS int LANGUAGE c AS '/tmp/x', 'f'",
            "CREATE SUBSCRIPTION s CONNECTION 'host=127.0.0.1' PUBLICATION p WITH (connect = false)",
            "CREATE EVENT TRIGGER e ON ddl_command_start EXECUTE FUNCTION f()",
            "SET SESSION AUTHORIZATION mainstay",
            "SET ROLE mainstay",
            "ALTER ROLE mainstay PASSWORD 'x'",
            "ALTER ROLE mainstay_replication PASSWORD 'x'",
            "ALTER ROLE shop SUPERUSER",
            "ALTER ROLE shop REPLICATION",
            "CREATE ROLE other SUPERUSER",
            "DROP ROLE mainstay",
            "GRANT mainstay TO shop",
            "GRANT pg_read_server_files TO shop",
            "GRANT pg_write_server_files TO shop",
            "GRANT pg_execute_server_program TO shop",
            "ALTER DATABASE postgres OWNER TO shop",
        ] {
            let result = terminal.run(&hidden(sql)).await;
            let code = result.error().code.clone().unwrap_or_default();
            // The server refuses for lack of a privilege, or because the object does not exist.
            assert!(
                ["42501", "0A000", "42704", "42883", "22023", "58P01"].contains(&code.as_str()),
                "{sql}: {:?}",
                result.error()
            );
        }
        for sql in [
            "COPY t FROM '/etc/passwd'",
            "COPY t FROM PROGRAM 'id'",
            "COPY (SELECT 1) TO PROGRAM 'id'",
            "COPY (SELECT 1) TO '/tmp/mainstay-console-test'",
            "ALTER SYSTEM SET archive_command = 'id'",
        ] {
            let result = terminal.run(&hidden(sql)).await;
            let code = result.error().code.clone().unwrap_or_default();
            assert!(["42501", "25001"].contains(&code.as_str()), "{sql}: {:?}", result.error());
            assert_eq!(
                terminal.run(&format!("{sql};")).await.error().code.as_deref(),
                Some("refused"),
                "{sql}"
            );
        }
        let refused = terminal.run("ALTER ROLE shop PASSWORD 'x';").await.error().message.clone();
        assert!(refused.contains("mainstay cluster rotate shop"), "{refused}");
        assert_eq!(
            terminal.run("COPY t FROM STDIN;").await.error().code.as_deref(),
            Some("refused")
        );
        assert_eq!(terminal.run("SELECT count(*) FROM t;").await.first_value(), "0");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn it_ends_with_its_server() {
    for fixture in fixtures("postgres").await.into_iter().take(1) {
        let node = fixture.primary("shop").await;
        let terminal = fixture.open_terminal(&node).await;
        assert_ends_with_server(&fixture, &node, terminal).await;
    }
}
