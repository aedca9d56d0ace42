//! Tests Kafka's health check with the logins of a real broker.

use crate::conformance::fixture::*;
use mainstay_model::{Secret, Time, health::EngineWarningKind};

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_password_that_the_broker_refuses_is_reported() {
    on_voting(async |fixture| {
        if fixture.engine.info().name != "kafka" {
            return;
        }
        let mut node = fixture.primary("logins").await;
        let health = fixture.engine.capabilities().health.unwrap();
        let report = health.check_health(&node, Time::default()).await.unwrap();
        assert!(report.warnings.is_empty(), "{report:?}");

        node.plan.accounts.user.password = Secret::new("another");
        let first = health.check_health(&node, Time::default()).await;
        assert!(first.is_err(), "one refusal is not certain: {first:?}");
        let report = health.check_health(&node, Time::default()).await.unwrap();
        let kinds: Vec<_> = report.warnings.iter().map(|warning| warning.kind).collect();
        assert_eq!(kinds, [EngineWarningKind::LoginRefused]);

        fixture.account_manager().ensure(&node).await.unwrap();
        eventually("the new password is accepted", async || {
            let report = health.check_health(&node, Time::default()).await;
            report.is_ok_and(|report| report.warnings.is_empty())
        })
        .await;
    })
    .await;
}
