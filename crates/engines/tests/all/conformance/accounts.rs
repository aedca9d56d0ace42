//! Tests logins, privileges, the secrecy of passwords, and password rotation.

use crate::conformance::fixture::*;
use mainstay_model::{Secret, credentials::Credentials};
use std::os::unix::fs::PermissionsExt;

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn customers_own_their_data_and_nothing_else() {
    on_all_engines(Range::All, async |fixture| {
        let node = fixture.primary("accounts").await;
        fixture.account_manager().ensure(&node).await.unwrap();
        let user = &node.plan.accounts.user;
        for statement in fixture.profile.allowed {
            fixture
                .client(&node)
                .await
                .run(statement)
                .await
                .unwrap_or_else(|e| panic!("{statement} is refused: {e}"));
        }
        for statement in fixture.profile.forbidden {
            let result = fixture.client(&node).await.run(statement).await;
            assert!(result.is_err(), "{statement} is allowed");
            fixture
                .client(&node)
                .await
                .set_up()
                .await
                .unwrap_or_else(|e| panic!("{statement} did harm: {e}"));
        }
        let as_somebody = |name: &str, password: &str| Credentials {
            user: name.into(),
            password: Secret::new(password),
            database: user.database.clone(),
        };
        for (name, password) in [
            (user.user.as_str(), "wrong"),
            (&user.user, ""),
            ("nobody", user.password.reveal()),
            (fixture.profile.admin, ""),
        ] {
            assert!(
                fixture.profile.login(&node, &as_somebody(name, password)).await.is_err(),
                "{name} came in"
            );
        }
        assert!(is_primary(&fixture.observe(&node).await));
    })
    .await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn secrets_are_in_no_argument_log_or_readable_file() {
    on_all_engines(Range::Newest, async |fixture| {
        let node = fixture.primary("secrets").await;
        drop(fixture.client(&node).await);
        let accounts = &node.plan.accounts;
        let service = fixture.engine.server().unwrap().service(&node);
        let arguments = format!("{:?} {:?}", service.spec.args, service.spec.env);
        let log = std::fs::read_to_string(&service.spec.log_file).unwrap();
        for secret in [&accounts.user.password, &accounts.admin, &accounts.replication] {
            assert!(!arguments.contains(secret.reveal()));
            assert!(!log.contains(secret.reveal()));
        }
        for file in &service.files {
            let mode = std::fs::metadata(&file.path).unwrap().permissions().mode() & 0o777;
            assert_eq!(mode, 0o600, "{}", file.path.display());
        }
        let mode = std::fs::metadata(&node.paths.data).unwrap().permissions().mode() & 0o777;
        assert_eq!(mode, 0o700);
    })
    .await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn clients_are_refused_until_accounts_are_set_up_again() {
    on_all_engines(Range::Newest, async |fixture| {
        let node = fixture.primary("refusing").await;
        let mut open = fixture.client(&node).await;
        open.set_up().await.unwrap();
        fixture.account_manager().refuse_clients(&node).await.unwrap();
        assert!(open.write(1).await.is_err(), "an open session goes on");
        assert!(
            fixture.profile.login(&node, &node.plan.accounts.user).await.is_err(),
            "a client came in"
        );
        assert!(is_primary(&fixture.observe(&node).await));
        fixture.account_manager().ensure(&node).await.unwrap();
        eventually("clients come in again", async || {
            fixture.profile.login(&node, &node.plan.accounts.user).await.is_ok()
        })
        .await;
        assert!(fixture.numbers(&node).await.is_empty());
    })
    .await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_rotation_leaves_sessions_alone_and_lasts() {
    on_newest(async |fixture| {
        let (mut primary, before) = {
            let node = fixture.primary("rotated").await;
            (node.clone(), node)
        };
        let mut replica = fixture.replica(&primary, 2).await;
        let mut open = fixture.client(&primary).await;
        open.set_up().await.unwrap();
        open.write(1).await.unwrap();
        for node in [&mut primary, &mut replica] {
            node.plan.accounts.user.password = Secret::new("n'ew \\pass\"word");
            node.plan.accounts.replication = Secret::new("new:repl\\ication");
        }
        // The primary first, then its replicas, as a rotation does.
        for node in [&primary, &replica] {
            fixture.account_manager().ensure(node).await.unwrap();
            fixture.account_manager().ensure(node).await.unwrap();
        }
        open.write(2).await.expect("an open session goes on");
        let refuses_old =
            async |node: &_| fixture.profile.login(node, &before.plan.accounts.user).await.is_err();
        for _ in 0..2 {
            for node in [&primary, &replica] {
                let old = Credentials { ..before.plan.accounts.user.clone() };
                eventually("the old password is refused", async || {
                    fixture.profile.login(node, &old).await.is_err()
                })
                .await;
                eventually("the new one is not", async || {
                    fixture.profile.login(node, &node.plan.accounts.user).await.is_ok()
                })
                .await;
            }
            assert!(refuses_old(&primary).await);
            // A restart must not bring it back, and the replica must find its way with the new one.
            for node in [&primary, &replica] {
                fixture.stop(node).await;
            }
            fixture.start_until(&primary, is_primary).await;
            fixture.start_until(&replica, is_caught_up).await;
        }
        fixture.wait_for_same_numbers(&replica, &primary).await;
        assert_eq!(fixture.numbers(&primary).await.len(), 2);
    })
    .await;
}
