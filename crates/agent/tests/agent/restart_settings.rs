//! Tests settings that need a restart. They are not applied before a user asks for the restart, and
//! are undone if the server does not start with them.

use crate::host::Host;
use mainstay_drivers::{engine::ConfigureOutcome, engine::NodePlan, runtime::InstanceId};
use mainstay_model::node::NodeObservation;
use mainstay_rpc::verbs::*;

fn with_shelves(plan: &NodePlan, shelves: &str) -> NodePlan {
    let mut plan = plan.clone();
    plan.settings.insert("shelves".into(), shelves.into());
    plan
}

async fn probe(host: &Host, plan: &NodePlan) -> NodeObservation {
    host.perform(ProbeNodes { plans: vec![plan.clone()] })
        .await
        .unwrap()
        .remove(plan.id.as_str())
        .unwrap()
}

#[tokio::test(flavor = "multi_thread")]
async fn a_crash_brings_no_new_settings() {
    let host = Host::new().await;
    let plan = host.world.plan("memo", &host.cluster, 1);
    host.perform(BootstrapNode { plan: plan.clone() }).await.unwrap();
    let wanted = with_shelves(&plan, "20");
    assert_eq!(
        host.perform(ConfigureNode { plan: wanted.clone() }).await.unwrap(),
        ConfigureOutcome::RestartNeeded
    );
    assert_eq!(
        host.perform(ConfigureNode { plan: wanted.clone() }).await.unwrap(),
        ConfigureOutcome::RestartNeeded
    );
    let file = host.world.data_dir().join(format!("nodes/{}/run/fake.conf", plan.id));
    assert_eq!(std::fs::read_to_string(&file).unwrap(), "");
    host.world.runtime.crash(&InstanceId(plan.id.to_string()));
    let waiting = probe(&host, &wanted).await.pending_settings;
    assert_eq!((waiting[0].in_force.as_str(), waiting[0].value.as_str()), ("10", "20"));
    host.perform(StopNode { node: plan.id.clone() }).await.unwrap();
    host.perform(StartNode { plan: wanted.clone() }).await.unwrap();
    assert_eq!(std::fs::read_to_string(&file).unwrap(), "shelves = 20\n");
    assert!(probe(&host, &wanted).await.pending_settings.is_empty());
}

#[tokio::test(flavor = "multi_thread")]
async fn a_server_that_does_not_start_with_its_settings_starts_with_those_of_before() {
    let mut host = Host::new().await;
    let plan = with_shelves(&host.world.plan("ledger", &host.cluster, 1), "30");
    host.perform(BootstrapNode { plan: plan.clone() }).await.unwrap();
    let mut wanted = with_shelves(&plan, "900000");
    wanted.settings.insert("pages".into(), "7".into());
    assert_eq!(
        host.perform(ConfigureNode { plan: wanted.clone() }).await.unwrap(),
        ConfigureOutcome::RestartNeeded
    );
    host.perform(StopNode { node: plan.id.clone() }).await.unwrap();
    // The result is the same if the agent was killed meanwhile, or is called twice.
    host.kill().await;
    host.start().await.unwrap();
    for _ in 0..2 {
        host.perform(StartNode { plan: wanted.clone() }).await.unwrap();
        let refused = probe(&host, &wanted).await.refused.unwrap();
        assert!(refused.why.contains("no room for 900000 shelves"), "{}", refused.why);
        assert_eq!(refused.refused.describe_changes_from(&refused.runs_with), "shelves=900000");
        assert_eq!(refused.runs_with.settings["pages"], "7", "what needed no restart was good");
    }
    let good = wanted.with_tuning(&probe(&host, &wanted).await.refused.unwrap().runs_with);
    host.perform(ConfigureNode { plan: good.clone() }).await.unwrap();
    assert_eq!(probe(&host, &good).await.refused, None);
}

#[tokio::test(flavor = "multi_thread")]
async fn where_the_settings_of_before_do_not_help_the_first_reason_is_told() {
    let host = Host::new().await;
    let plan = host.world.plan("memo", &host.cluster, 1);
    host.perform(BootstrapNode { plan: plan.clone() }).await.unwrap();
    host.perform(StopNode { node: plan.id.clone() }).await.unwrap();
    std::fs::remove_file(host.world.data_dir().join(format!("nodes/{}/data/db.json", plan.id)))
        .unwrap();
    let e = host.expect_error(StartNode { plan: with_shelves(&plan, "20") }).await;
    assert!(e.code == "start_failed", "{e:?}");
    assert!(e.message.contains("no database"), "{e:?}");
    assert_eq!(probe(&host, &plan).await.refused, None);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_node_that_an_earlier_version_started_is_outdated_until_it_restarts() {
    let mut host = Host::new().await;
    let plan = host.world.plan("memo", &host.cluster, 1);
    host.perform(BootstrapNode { plan: plan.clone() }).await.unwrap();
    assert!(!probe(&host, &plan).await.health.is_start_outdated);

    host.kill().await;
    let file = host.world.data_dir().join(format!("agent/nodes/{}.json", plan.id));
    let text = std::fs::read_to_string(&file).unwrap();
    let mut record: serde_json::Value = serde_json::from_str(&text).unwrap();
    record.as_object_mut().unwrap().remove("service_revision").unwrap();
    std::fs::write(&file, record.to_string()).unwrap();
    host.start().await.unwrap();
    assert!(probe(&host, &plan).await.health.is_start_outdated);
    host.perform(StartNode { plan: plan.clone() }).await.unwrap();
    assert!(probe(&host, &plan).await.health.is_start_outdated, "the same process still runs");

    host.perform(StopNode { node: plan.id.clone() }).await.unwrap();
    host.perform(StartNode { plan: plan.clone() }).await.unwrap();
    assert!(!probe(&host, &plan).await.health.is_start_outdated);
}
