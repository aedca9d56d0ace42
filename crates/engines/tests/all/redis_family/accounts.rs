//! Tests what users may do, and changes of their passwords.

use super::*;

#[rustfmt::skip]
const ALLOWED: [&str; 32] = ["SET k v", "GET k", "KEYS *", "DBSIZE", "INFO", "SELECT 3", "FLUSHDB", "FLUSHALL",
    "SWAPDB 0 1", "CLIENT SETNAME me", "CLIENT LIST", "CLIENT ID", "EVAL return(1) 0", "SCRIPT FLUSH", "PUBLISH c m",
    "PUBSUB CHANNELS", "WAIT 0 10", "ACL WHOAMI", "LASTSAVE", "ROLE", "COMMAND COUNT", "OBJECT HELP", "SCAN 0",
    "XADD s * a b", "SORT nothing", "TIME", "SLOWLOG GET", "LATENCY LATEST", "MEMORY USAGE k", "DUMP k", "MULTI",
    "DISCARD"];
#[rustfmt::skip]
const DENIED: [&str; 29] = ["CONFIG GET *", "CONFIG SET dir /tmp", "CONFIG REWRITE", "REPLICAOF NO ONE",
    "SLAVEOF NO ONE", "SHUTDOWN", "SHUTDOWN NOSAVE", "DEBUG SLEEP 1", "MODULE LIST", "MODULE LOAD /tmp/x.so",
    "FAILOVER", "ACL LIST", "ACL SETUSER x on", "ACL GETUSER mainstay", "ACL SAVE", "ACL LOAD", "SAVE", "BGSAVE",
    "BGREWRITEAOF", "SYNC", "PSYNC ? -1", "REPLCONF capa eof", "MIGRATE 127.0.0.1 1 k 0 10", "CLUSTER RESET",
    "MONITOR", "CLIENT PAUSE 1", "CLIENT UNPAUSE", "CLIENT KILL ID 1", "EVAL return(redis.call('config','get','dir')) 0"];

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn users_own_the_data_and_not_the_server() {
    for fixture in redis_fixtures().await {
        let node = fixture.primary("acl").await;
        let mut connection = client(&node).await;
        for words in ALLOWED {
            assert!(
                try_run::<redis::Value>(&mut connection, words).await.is_ok(),
                "{words} is refused"
            );
        }
        for words in DENIED {
            let refusal =
                try_run::<redis::Value>(&mut connection, words).await.expect_err(words).to_string();
            assert!(
                refusal.contains("permission")
                    || refusal.contains("NOPERM")
                    || refusal.contains("not allowed"),
                "{words}: {refusal}"
            );
        }
        assert!(login(&node, "default", "wrong").await.is_err());
        let mut bare = redis::Client::open((node.plan.address.to_string(), node.plan.port))
            .unwrap()
            .get_connection()
            .unwrap();
        assert!(
            cmd("PING").query::<()>(&mut bare).unwrap_err().to_string().contains("uthentication")
        );
        let mut peer =
            login(&node, "mainstay-replication", node.plan.accounts.replication.reveal())
                .await
                .unwrap();
        assert!(try_run::<()>(&mut peer, "GET k").await.is_err());
        assert!(try_run::<()>(&mut peer, "ACL LIST").await.is_err());

        let service = fixture.engine.server().unwrap().service(&node);
        for file in &service.files {
            assert_eq!(
                std::fs::metadata(&file.path).unwrap().permissions().mode() & 0o777,
                0o600,
                "{}",
                file.path.display()
            );
            let text = String::from_utf8_lossy(&file.content).into_owned();
            assert!(!text.contains("admin-secret"), "{}", file.path.display());
            assert!(!text.contains("ss \\\"w"), "{}", file.path.display());
        }
        let pid = fixture.runtime.pid(&instance_id(&node)).unwrap();
        let command_line = std::fs::read(format!("/proc/{pid}/cmdline")).unwrap();
        assert!(!String::from_utf8_lossy(&command_line).contains("secret"));
        if let Some((uid, _)) = fixture.installed.user.as_deref().and_then(os_user_ids) {
            use std::os::unix::fs::MetadataExt;
            assert_eq!(std::fs::metadata(format!("/proc/{pid}")).unwrap().uid(), uid);
        }
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn new_passwords_leave_sessions_alone_and_outlive_a_crash() {
    for fixture in redis_fixtures().await {
        let mut primary = fixture.primary("rotate").await;
        let mut replica = fixture.replica(&primary, 2).await;
        let mut old = client(&primary).await;
        let old_password = USER_PASSWORD;
        let accounts = fixture.engine.capabilities().accounts.unwrap();
        for node in [&mut primary, &mut replica] {
            node.plan.accounts.user.password = Secret::new("new-password");
            node.plan.accounts.replication = Secret::new("new-replication");
            accounts.ensure(node).await.unwrap();
            accounts.ensure(node).await.unwrap();
            assert!(login(node, "default", old_password).await.is_err());
        }
        try_run::<()>(&mut old, "SET still here").await.expect("the old session goes on");
        assert!(try_run::<()>(&mut old, "CONFIG GET *").await.is_err(), "and gained nothing");
        for node in [&primary, &replica] {
            // The runtime restarts a crashed server without asking the engine for its files.
            fixture.runtime.kill(&instance_id(node)).await;
            fixture
                .runtime
                .ensure_running(
                    &instance_id(node),
                    &fixture.engine.server().unwrap().service(node).spec,
                )
                .await
                .unwrap();
        }
        eventually("both are back and in step", || async {
            fixture.probe(&replica).await.link_up == Some(true)
        })
        .await;
        for node in [&primary, &replica] {
            assert!(login(node, "default", old_password).await.is_err());
            eventually("the write is there", || async {
                run::<Option<String>>(node, "GET still").await.as_deref() == Some("here")
            })
            .await;
        }
    }
}
