//! Tests the console of Redis and Valkey.

use super::{Fixture, assert_ends_with_server, fixtures};
use mainstay_model::console::{ConsoleOutput, ConsoleValue::*, MAX_SHOWN_ROWS, MAX_VALUE_CHARS};

/// Returns a fixture each for the newest Redis and Valkey.
async fn redis_fixtures() -> Vec<Fixture> {
    let mut newest = Vec::new();
    for name in ["redis", "valkey"] {
        newest.extend(fixtures(name).await.into_iter().take(1));
    }
    assert!(!newest.is_empty(), "neither Redis nor Valkey is on this machine");
    newest
}

fn text(s: &str) -> mainstay_model::console::ConsoleValue {
    Text(s.into())
}

#[tokio::test(flavor = "multi_thread")]
async fn commands_are_answered_as_what_they_are() {
    for fixture in redis_fixtures().await {
        let node = fixture.primary("shop").await;
        let mut terminal = fixture.open_terminal(&node).await;
        let opened = terminal.session.greeting();
        assert_eq!(
            (opened.user.as_str(), opened.database.as_deref(), opened.writable),
            ("default", None, true)
        );
        assert_eq!(opened.version, node.plan.version);
        assert_eq!(terminal.session.prompt().text, "shop-1> ");
        assert_eq!(terminal.run("SET a 'b c'").await.value(), &Status("OK".into()));
        assert_eq!(terminal.run("get a").await.value(), &text("b c"));
        assert_eq!(terminal.run("GET nothing").await.value(), &Nil);
        assert_eq!(terminal.run("RPUSH l 1 2").await.value(), &Integer(2));
        assert_eq!(terminal.run("LRANGE l 0 -1").await.value(), &List(vec![text("1"), text("2")]));
        assert_eq!(terminal.run("SET bin \"\\x00\\xff\"").await.value(), &Status("OK".into()));
        assert_eq!(terminal.run("GET bin").await.value(), &Bytes("\\x00\\xff".into()));
        let wrong = terminal.run("INCR a").await.error().clone();
        assert_eq!(wrong.code.as_deref(), Some("ERR"), "{wrong:?}");
        assert_eq!(terminal.run("LPUSH a x").await.error().code.as_deref(), Some("WRONGTYPE"));
        assert_eq!(terminal.run("get 'a").await.error().code.as_deref(), Some("refused"));
        assert_eq!(terminal.run("SELECT 3").await.value(), &Status("OK".into()));
        assert_eq!(terminal.session.prompt().text, "shop-1[3]> ");
        assert_eq!(terminal.run("GET a").await.value(), &Nil);
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_transaction_spans_commands_and_ends_with_the_terminal() {
    for fixture in redis_fixtures().await {
        let node = fixture.primary("shop").await;
        let mut terminal = fixture.open_terminal(&node).await;
        terminal.run("MULTI").await.value();
        assert!(terminal.session.prompt().in_transaction);
        assert!(terminal.session.prompt().text == "shop-1(TX)> ");
        assert_eq!(terminal.run("SET a 1").await.value(), &Status("QUEUED".into()));
        terminal.run("LPUSH a x").await.value();
        let all = terminal.run("EXEC").await;
        assert!(
            matches!(all.value(), List(items) if items[0] == Status("OK".into()) && matches!(items[1], Error(_))),
            "{all:?}"
        );
        assert!(!terminal.session.prompt().in_transaction);
        terminal.run("MULTI").await.value();
        terminal.run("SET a 2").await.value();
        drop(terminal);
        assert_eq!(fixture.open_terminal(&node).await.run("GET a").await.value(), &text("1"));
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn an_interrupt_lets_a_waiting_command_go_and_kills_a_script() {
    for fixture in redis_fixtures().await {
        let node = fixture.primary("shop").await;
        let mut terminal = fixture.open_terminal(&node).await;
        assert_eq!(
            terminal.run_and_interrupt("BLPOP nothing 0").await.error().code.as_deref(),
            Some("UNBLOCKED")
        );
        let killed = terminal.run_and_interrupt("EVAL 'while true do end' 0").await;
        assert!(killed.error().message.contains("killed"), "{:?}", killed.error());
        assert_eq!(terminal.run("PING").await.value(), &Status("PONG".into()));
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn answers_of_any_size_are_passed_over() {
    for fixture in redis_fixtures().await {
        let node = fixture.primary("shop").await;
        let mut terminal = fixture.open_terminal(&node).await;
        terminal.run("EVAL \"for i=1,5000 do redis.call('RPUSH', 'l', i) end\" 0").await.value();
        let many = terminal.run("LRANGE l 0 -1").await;
        assert!(
            matches!(many.value(), List(items) if items.len() == MAX_SHOWN_ROWS - 1 || items.len() == MAX_SHOWN_ROWS),
            "{:?}",
            many.done()
        );
        assert!(
            many.done().cut.as_deref().is_some_and(|c| c.contains("5000 values")),
            "{:?}",
            many.done()
        );
        terminal.run("SETRANGE big 50000000 x").await.value();
        let big = terminal.run("GET big").await;
        assert!(
            matches!(big.value(), Text(t) if t.len() < MAX_VALUE_CHARS + 100 && t.ends_with("(50000001 bytes in total)"))
        );
        assert_eq!(
            terminal.run("PING").await.value(),
            &Status("PONG".into()),
            "the next answer is the next one's"
        );
        let deep = "EVAL \"local t={1} for i=1,500 do t={t} end return t\" 0";
        let mut sink = super::TerminalSink::default();
        let ended = terminal.session.run(deep, &mut sink).await;
        assert!(
            ended.is_err() || sink.outputs.iter().any(ConsoleOutput::ends_statement),
            "{:?}",
            sink.outputs
        );
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_replica_answers_what_the_server_says() {
    for fixture in redis_fixtures().await {
        let node = fixture.primary("shop").await;
        let replica = fixture.replica(&node, 2).await;
        let mut terminal = fixture.open_terminal(&replica).await;
        assert!(!terminal.session.greeting().writable);
        assert_eq!(terminal.run("SET a 1").await.error().code.as_deref(), Some("READONLY"));
    }
}

/// The console's guard refuses these commands by name. The server refuses them too if they get past
/// the guard, here in a script, which runs with its user's permissions.
#[tokio::test(flavor = "multi_thread")]
async fn nothing_leads_to_the_host_or_to_mainstay() {
    for fixture in redis_fixtures().await {
        let node = fixture.primary("shop").await;
        let mut terminal = fixture.open_terminal(&node).await;
        for command in [
            "CONFIG GET *",
            "CONFIG SET dir /tmp",
            "ACL LIST",
            "ACL SETUSER default +@all",
            "ACL GETUSER mainstay",
            "MODULE LIST",
            "DEBUG SLEEP 0",
            "REPLICAOF 127.0.0.1 1",
            "SLAVEOF NO ONE",
            "FAILOVER",
            "SHUTDOWN NOSAVE",
            "BGSAVE",
            "SAVE",
            "BGREWRITEAOF",
            "MIGRATE 127.0.0.1 1 k 0 1",
            "CLIENT KILL TYPE normal",
            "CLIENT PAUSE 1000",
            "CLUSTER NODES",
            "PSYNC ? -1",
            "MONITOR",
        ] {
            let refused = terminal.run(command).await;
            assert_eq!(refused.error().code.as_deref(), Some("refused"), "{command}: {refused:?}");
            let words: Vec<String> = command.split(' ').map(|w| format!("'{w}'")).collect();
            let through =
                terminal.run(&format!("EVAL \"return redis.call({})\" 0", words.join(","))).await;
            let message = through.error().message.to_lowercase();
            assert!(
                message.contains("permission")
                    || message.contains("can't run this command")
                    || message.contains("not allowed from script")
                    || message.contains("noperm")
                    || message.contains("unknown"),
                "{command}: {message}"
            );
        }
        for command in ["AUTH mainstay x", "HELLO 3", "RESET", "SUBSCRIBE a", "CLIENT REPLY OFF"] {
            assert_eq!(
                terminal.run(command).await.error().code.as_deref(),
                Some("refused"),
                "{command}"
            );
        }
        assert_eq!(terminal.run("ACL WHOAMI").await.value(), &text("default"));
        assert!(
            terminal
                .run("config get dir")
                .await
                .error()
                .message
                .contains("mainstay cluster settings shop")
        );
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn it_ends_with_its_server() {
    for fixture in redis_fixtures().await {
        let node = fixture.primary("shop").await;
        let terminal = fixture.open_terminal(&node).await;
        assert_ends_with_server(&fixture, &node, terminal).await;
    }
}
