//! Tests settings that change at once or with a restart.

use super::*;

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn settings_are_changed_in_place_and_kept() {
    for fixture in redis_fixtures().await {
        let mut node = fixture.primary("tuned").await;
        assert_eq!(fixture.engine.configure(&node).await.unwrap(), ConfigureOutcome::Unchanged);
        let given = [
            ("maxmemory", "64MB"),
            ("maxmemory-policy", "allkeys-lru"),
            ("notify-keyspace-events", "KEA"),
            ("appendfsync", "always"),
        ];
        node.plan.settings = given.map(|(k, v)| (k.to_string(), v.to_string())).into();
        assert_eq!(fixture.engine.configure(&node).await.unwrap(), ConfigureOutcome::Reloaded);
        assert_eq!(fixture.engine.configure(&node).await.unwrap(), ConfigureOutcome::Unchanged);
        for _ in 0..2 {
            let now: Vec<String> = run_as_admin(&node, "CONFIG GET maxmemory").await;
            assert_eq!(now[1], (64 << 20).to_string());
            fixture.stop(&node).await;
            fixture.start(&node).await;
        }
        node.plan.settings.insert("io-threads".into(), "2".into());
        assert_eq!(fixture.engine.configure(&node).await.unwrap(), ConfigureOutcome::RestartNeeded);
        fixture.stop(&node).await;
        fixture.start(&node).await;
        assert_eq!(fixture.engine.configure(&node).await.unwrap(), ConfigureOutcome::Unchanged);
        node.plan.settings.clear();
        fixture.stop(&node).await;
        fixture.start(&node).await;
        let all = fixture.engine.parameters(&fixture.installed.version);
        for p in &all {
            node.plan.settings.insert(p.name.clone(), p.default.clone());
            let known: Vec<String> = run_as_admin(&node, &format!("CONFIG GET {}", p.name)).await;
            assert_eq!(known.len(), 2, "{} is unknown to {}", p.name, fixture.installed.version);
        }
        assert_eq!(
            fixture.engine.configure(&node).await.unwrap(),
            ConfigureOutcome::Unchanged,
            "our defaults are the server's"
        );
    }
}
