//! Plans (node sizes): `plans.toml`, and the settings that a plan gives a real server.

use crate::support::Mainstay;
use serde_json::json;

#[test]
fn a_plan_sets_memory_and_connections_and_stays() {
    let m = Mainstay::start();
    let file = m.data().join("plans.toml");
    std::fs::write(
        &file,
        "[tiny]\ncpus = 1\nmemory = \"1GB\"\ndisk = \"1GB\"\nprice_per_month = 2.5\n",
    )
    .unwrap();
    m.cli(&["cluster", "create", "pg-one", "--engine", "postgres", "--plan", "tiny"]);
    assert_eq!(m.cli(&["cluster", "show", "pg-one"])["plan"], "tiny");
    assert_eq!(m.psql("pg-one", "show shared_buffers"), "256MB");
    assert_eq!(m.psql("pg-one", "show max_connections"), "50");

    std::fs::write(&file, "[tiny]\ncpus = 1\nmemory = 2GB\n").unwrap();
    let listed = m.try_cli(&["plan", "list"]);
    assert!(listed.err.contains("plans.toml is not used: line 3: "), "{}", listed.err);
    assert_eq!(listed.json()[1]["price_per_month"], 2.5);
    // What the machine as a whole would suggest is no advice for a cluster with a plan.
    assert_eq!(m.cli(&["cluster", "settings", "pg-one"])["recommended"], json!([]));
}

#[test]
fn settings_that_need_a_restart_go_back_to_their_defaults() {
    let m = Mainstay::start();
    let plans = "[tiny]\ncpus = 1\nmemory = \"1GB\"\ndisk = \"1GB\"\n[roomy]\ncpus = 1\nmemory = \"4GB\"\ndisk = \"1GB\"\n";
    std::fs::write(m.data().join("plans.toml"), plans).unwrap();
    m.cli(&[
        "cluster",
        "create",
        "shop",
        "--engine",
        "postgres",
        "--plan",
        "tiny",
        "--replicas",
        "1",
    ]);
    assert_eq!(m.psql("shop", "show max_connections"), "50");

    // The larger plan has no limit of its own, so the resize removes the setting.
    m.cli(&["cluster", "resize", "shop", "--plan", "roomy", "--yes"]);
    assert_eq!(m.psql("shop", "show max_connections"), "100");

    m.cli(&["cluster", "settings", "shop", "--set", "max_connections=60"]);
    m.cli(&["cluster", "restart", "shop", "--yes"]);
    assert_eq!(m.psql("shop", "show max_connections"), "60");
    m.cli(&["cluster", "settings", "shop", "--reset", "max_connections"]);
    m.cli(&["cluster", "restart", "shop", "--yes"]);
    assert_eq!(m.psql("shop", "show max_connections"), "100");
}
