//! Tests the console of MariaDB and MySQL.

use super::{assert_ends_with_server, fixtures_of_all};
use mainstay_model::console::{ConsoleOutput, MAX_VALUE_CHARS};
use std::time::{Duration, Instant};

const ENGINES: [&str; 2] = ["mariadb", "mysql"];

#[tokio::test(flavor = "multi_thread")]
async fn statements_are_answered_with_types_and_rows() {
    for fixture in fixtures_of_all(&ENGINES).await {
        let node = fixture.primary("shop").await;
        let mut terminal = fixture.open_terminal(&node).await;
        let opened = terminal.session.greeting();
        assert_eq!(
            (opened.user.as_str(), opened.database.as_deref(), opened.writable),
            ("app", Some("app"), true)
        );
        assert_eq!(
            (opened.version, terminal.session.prompt().text.as_str()),
            (node.plan.version.clone(), "app=> ")
        );
        terminal
            .run("CREATE TABLE t (id int PRIMARY KEY, name text, price decimal(9, 2), at datetime)")
            .await
            .done();
        let inserted = terminal
            .run(
                "INSERT INTO t VALUES (1, 'ä', 1.50, '2026-02-03 04:05:06'), (2, NULL, NULL, NULL)",
            )
            .await;
        assert!(inserted.done().tag.as_deref().unwrap().starts_with("Query OK, 2 rows affected"));
        let answer = terminal.run("SELECT * FROM t ORDER BY id").await;
        let ConsoleOutput::Columns { columns } = &answer.outputs[0] else { panic!("{answer:?}") };
        let types: Vec<_> = columns.iter().map(|c| (c.name.as_str(), c.numeric)).collect();
        assert_eq!(types, [("id", true), ("name", false), ("price", true), ("at", false)]);
        let text = |s: &str| Some(s.to_string());
        assert_eq!(
            answer.rows(),
            [
                [text("1"), text("ä"), text("1.50"), text("2026-02-03 04:05:06")],
                [text("2"), None, None, None]
            ]
        );
        assert_eq!(answer.done().rows, Some(2));
        let empty = terminal.run("SELECT id FROM t WHERE id = 9").await;
        assert!(
            matches!(&empty.outputs[0], ConsoleOutput::Columns { columns } if columns.len() == 1),
            "{empty:?}"
        );
        assert_eq!(terminal.run("SELECT * FORM t").await.error().code.as_deref(), Some("1064"));
        assert_eq!(
            terminal.run("SET GLOBAL max_connections = 10").await.error().code.as_deref(),
            Some("refused")
        );
        let long = terminal.run("SELECT REPEAT('x', 100000)").await.first_value();
        assert!(long.len() < MAX_VALUE_CHARS + 100);
        assert!(long.ends_with("(100000 bytes in total)"));
        let whole = terminal.run_in_full("SELECT REPEAT('x', 100000)").await.0;
        assert!(whole.first_value().len() == 100_000, "a script gets all of it");
        assert!(whole.done().cut.is_none(), "a script gets all of it");
        let large = terminal.run_in_full("SELECT REPEAT('x', 3000000)").await.0;
        assert!(large.rows().is_empty());
        assert!(large.done().cut.is_some());
        assert!(large.done().rows == Some(1));
        terminal.run("CREATE PROCEDURE p() BEGIN SELECT 1; SELECT 2, 3; END").await.done();
        assert_eq!(
            terminal.run("CALL p()").await.rows(),
            [vec![text("1")], vec![text("2"), text("3")]]
        );
        assert_eq!(terminal.run("SELECT 4").await.first_value(), "4");
        assert_eq!(terminal.session.push_line("\\dt").unwrap(), ["\\dt"]);
        assert_eq!(terminal.run("\\dt").await.rows(), [[text("t"), text("BASE TABLE")]]);
        assert_eq!(terminal.run("\\d app.t").await.done().rows, Some(4));
        assert!(terminal.run("\\watch").await.error().message.contains("help"));
        assert_eq!(terminal.session.push_line("help").unwrap(), ["help"]);
        let help = terminal.run("help").await;
        assert!(
            matches!(&help.outputs[0], ConsoleOutput::Text { text } if text.contains("SHOW TABLES")),
            "{help:?}"
        );
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_transaction_ends_with_the_terminal_and_a_statement_when_asked() {
    for fixture in fixtures_of_all(&ENGINES).await {
        let node = fixture.primary("shop").await;
        let mut first = fixture.open_terminal(&node).await;
        let mut second = fixture.open_terminal(&node).await;
        first.run("CREATE TABLE t (a int PRIMARY KEY)").await.done();
        first.run("START TRANSACTION").await.done();
        assert!(first.session.prompt().in_transaction);
        assert!(first.session.prompt().text == "app=*> ");
        first.run("INSERT INTO t VALUES (1)").await.done();
        drop(first);
        // This waits for the lock of the closed session, which is released soon.
        second.run("INSERT INTO t VALUES (1)").await.done();
        let started = Instant::now();
        let slept = second.run_and_interrupt("SELECT SLEEP(60) FROM t").await;
        assert!(started.elapsed() < Duration::from_secs(20), "{slept:?}");
        assert_eq!(second.run("SELECT count(*) FROM t").await.first_value(), "1");
        assert_ends_with_server(&fixture, &node, second).await;
    }
}
