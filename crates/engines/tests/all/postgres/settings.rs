//! Tests settings that apply at once, and those that need a restart.

use super::*;
use mainstay_model::{
    amount::{parse_duration, parse_size},
    engine::ParameterKind,
};

#[tokio::test(flavor = "multi_thread")]
async fn the_units_of_sizes_and_durations_are_those_of_the_server() {
    let fixture = postgres_fixture().await;
    let node = fixture.primary("units").await;
    let session = client(&node).await;
    for parameter in fixture.engine.parameters(&node.plan.version) {
        let parse: fn(&str) -> Option<u64> = match parameter.kind {
            ParameterKind::Size { .. } => parse_size,
            ParameterKind::Duration { .. } => parse_duration,
            _ => continue,
        };
        let query =
            "SELECT regexp_replace(unit, '^(?=[a-zA-Z])', '1') FROM pg_settings WHERE name = $1";
        let unit: String = session.query_one(query, &[&parameter.name]).await.unwrap().get(0);
        let known = fixture.engine.own_unit(&parameter.name).unwrap_or(1);
        assert_eq!(parse(&unit), Some(known), "{}", parameter.name);
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn settings_are_taken_over_or_wait_for_a_restart() {
    let fixture = postgres_fixture().await;
    let mut node = fixture.primary("settings").await;
    let show = async |name: &str| {
        client(&node)
            .await
            .query_one(&format!("SHOW {name}"), &[])
            .await
            .unwrap()
            .get::<_, String>(0)
    };
    assert_eq!(show("work_mem").await, "4MB");
    assert_eq!(fixture.engine.configure(&node).await.unwrap(), ConfigureOutcome::Unchanged);
    node.plan.settings.insert("work_mem".into(), "8MB".into());
    node.plan.settings.insert("statement_timeout".into(), "1234ms".into());
    assert_eq!(fixture.engine.configure(&node).await.unwrap(), ConfigureOutcome::Reloaded);
    let show = async |name: &str| {
        client(&node)
            .await
            .query_one(&format!("SHOW {name}"), &[])
            .await
            .unwrap()
            .get::<_, String>(0)
    };
    assert_eq!(
        (show("work_mem").await.as_str(), show("statement_timeout").await.as_str()),
        ("8MB", "1234ms")
    );
    node.plan.settings.insert("max_connections".into(), "50".into());
    assert_eq!(fixture.engine.configure(&node).await.unwrap(), ConfigureOutcome::RestartNeeded);
    assert_eq!(fixture.engine.configure(&node).await.unwrap(), ConfigureOutcome::RestartNeeded);
    fixture.stop(&node).await;
    fixture.start(&node).await;
    assert_eq!(fixture.engine.configure(&node).await.unwrap(), ConfigureOutcome::Unchanged);
    let max: String =
        client(&node).await.query_one("SHOW max_connections", &[]).await.unwrap().get(0);
    assert_eq!(max, "50");
    // The server accepts every default.
    for p in fixture.engine.parameters(&node.plan.version) {
        node.plan.settings.insert(p.name, p.default);
    }
    fixture.engine.configure(&node).await.unwrap();
    fixture.stop(&node).await;
    fixture.start(&node).await;
}
