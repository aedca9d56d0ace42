use crate::{beds_of, ends_with_its_server};
use mainstay_model::console::{ConsoleOutput, MAX_VALUE_CHARS};
use std::time::{Duration, Instant};

const ENGINES: [&str; 2] = ["mariadb", "mysql"];

#[tokio::test(flavor = "multi_thread")]
async fn statements_are_answered_with_types_and_rows() {
    for bed in beds_of(&ENGINES).await {
        let node = bed.primary("shop").await;
        let mut talk = bed.open(&node).await;
        let opened = talk.0.greeting();
        assert_eq!(
            (opened.user.as_str(), opened.database.as_deref(), opened.writable),
            ("app", Some("app"), true)
        );
        assert_eq!(
            (opened.version, talk.0.prompt().text.as_str()),
            (node.plan.version.clone(), "app=> ")
        );
        talk.run(
            "CREATE TABLE t (id int PRIMARY KEY, name text, price decimal(9, 2), at datetime)",
        )
        .await
        .done();
        let inserted = talk
            .run(
                "INSERT INTO t VALUES (1, 'ä', 1.50, '2026-02-03 04:05:06'), (2, NULL, NULL, NULL)",
            )
            .await;
        assert!(inserted.done().tag.as_deref().unwrap().starts_with("Query OK, 2 rows affected"));
        let answer = talk.run("SELECT * FROM t ORDER BY id").await;
        let ConsoleOutput::Columns { columns } = &answer.said[0] else { panic!("{answer:?}") };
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
        let empty = talk.run("SELECT id FROM t WHERE id = 9").await;
        assert!(
            matches!(&empty.said[0], ConsoleOutput::Columns { columns } if columns.len() == 1),
            "{empty:?}"
        );
        assert_eq!(talk.run("SELECT * FORM t").await.error().code.as_deref(), Some("1064"));
        assert_eq!(
            talk.run("SET GLOBAL max_connections = 10").await.error().code.as_deref(),
            Some("refused")
        );
        let long = talk.run("SELECT REPEAT('x', 100000)").await.one();
        assert!(long.len() < MAX_VALUE_CHARS + 100);
        assert!(long.ends_with("(100000 bytes in total)"));
        let whole = talk.run_in_full("SELECT REPEAT('x', 100000)").await.0;
        assert!(whole.one().len() == 100_000, "a script gets all of it");
        assert!(whole.done().cut.is_none(), "a script gets all of it");
        let large = talk.run_in_full("SELECT REPEAT('x', 3000000)").await.0;
        assert!(large.rows().is_empty());
        assert!(large.done().cut.is_some());
        assert!(large.done().rows == Some(1));
        talk.run("CREATE PROCEDURE p() BEGIN SELECT 1; SELECT 2, 3; END").await.done();
        assert_eq!(
            talk.run("CALL p()").await.rows(),
            [vec![text("1")], vec![text("2"), text("3")]]
        );
        assert_eq!(talk.run("SELECT 4").await.one(), "4");
        assert_eq!(talk.0.push_line("\\dt").unwrap(), ["\\dt"]);
        assert_eq!(talk.run("\\dt").await.rows(), [[text("t"), text("BASE TABLE")]]);
        assert_eq!(talk.run("\\d app.t").await.done().rows, Some(4));
        assert!(talk.run("\\watch").await.error().message.contains("help"));
        assert_eq!(talk.0.push_line("help").unwrap(), ["help"]);
        let help = talk.run("help").await;
        assert!(
            matches!(&help.said[0], ConsoleOutput::Text { text } if text.contains("SHOW TABLES")),
            "{help:?}"
        );
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_transaction_ends_with_the_terminal_and_a_statement_when_asked() {
    for bed in beds_of(&ENGINES).await {
        let node = bed.primary("shop").await;
        let mut one = bed.open(&node).await;
        let mut two = bed.open(&node).await;
        one.run("CREATE TABLE t (a int PRIMARY KEY)").await.done();
        one.run("START TRANSACTION").await.done();
        assert!(one.0.prompt().in_transaction);
        assert!(one.0.prompt().text == "app=*> ");
        one.run("INSERT INTO t VALUES (1)").await.done();
        drop(one);
        // It waits for the lock of a session that is gone, and not for long.
        two.run("INSERT INTO t VALUES (1)").await.done();
        let begun = Instant::now();
        let slept = two.interrupted("SELECT SLEEP(60) FROM t").await;
        assert!(begun.elapsed() < Duration::from_secs(20), "{slept:?}");
        assert_eq!(two.run("SELECT count(*) FROM t").await.one(), "1");
        ends_with_its_server(&bed, &node, two).await;
    }
}
