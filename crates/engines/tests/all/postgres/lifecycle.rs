//! Tests a new primary: who may log in, what its files reveal, and how it stops.

use super::*;

#[tokio::test(flavor = "multi_thread")]
async fn a_new_primary_serves_its_user_and_nobody_else() {
    let fixture = postgres_fixture().await;
    let started = Instant::now();
    let node = fixture.primary("pg-one").await;
    eprintln!("deployed in {:?}", started.elapsed());
    // Both calls are idempotent.
    fixture.engine.server().unwrap().bootstrap(&node).await.unwrap();
    fixture.engine.capabilities().accounts.unwrap().ensure(&node).await.unwrap();

    let user = client(&node).await;
    for sql in
        ["CREATE TABLE t (n int)", "CREATE ROLE app LOGIN PASSWORD 'x'", "CREATE DATABASE other"]
    {
        user.batch_execute(sql).await.unwrap();
    }
    login(&node, "app", "x", "other").await.unwrap();
    assert!(login(&node, "user_pg_one", "wrong", "pg_one").await.is_err());
    assert!(
        login(&node, "mainstay", "admin-secret", "postgres").await.is_err(),
        "the administrator has no business on TCP"
    );
    for role in
        ["pg_execute_server_program", "pg_write_server_files", "pg_read_server_files", "mainstay"]
    {
        assert!(
            user.batch_execute(&format!("GRANT {role} TO user_pg_one")).await.is_err(),
            "{role}"
        );
    }
    assert!(user.batch_execute("COPY t TO PROGRAM 'id'").await.is_err());

    let seen = fixture.probe(&node).await;
    assert_eq!(
        (seen.state, seen.role, seen.connections),
        (EngineState::Ready, Some(NodeRole::Primary), Some(1))
    );
    assert!(seen.position.unwrap().bytes > 0);
    assert!(seen.detail.is_none());
    for file in ["run/postgresql.conf", "run/replication.pgpass"] {
        assert_eq!(
            std::fs::metadata(node.paths.root.join(file)).unwrap().permissions().mode() & 0o777,
            0o600
        );
    }
    assert!(!node.paths.run.join("initdb.password").exists());
    // The password was sent as a verifier, so it is not in the server's log.
    let log = std::fs::read_to_string(node.paths.log.join("postgresql.log")).unwrap();
    assert!(!log.contains("secret"), "{log}");

    fixture.stop(&node).await;
    assert_eq!(fixture.probe(&node).await.state, EngineState::Stopped);
}
