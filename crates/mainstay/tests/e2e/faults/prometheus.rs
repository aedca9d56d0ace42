//! `/metrics`, the alert rules and the Grafana dashboard, with a real Prometheus.

use crate::support::{
    Mainstay, Session,
    clients::{self, repository_root},
    decode_output,
};
use mainstay_testkit::{missing, reserve_port, saw, until};
use serde_json::{Value, json};
use std::{
    path::{Path, PathBuf},
    process::{Command, Stdio},
};

const SORT_ON_DISK: &str = "set work_mem = '64kB'; select count(*) from (select * from generate_series(1, 20000) order by 1 desc) s";

fn rules() -> PathBuf {
    repository_root().join("packaging/monitoring/prometheus-rules.yml")
}

fn dashboard() -> String {
    std::fs::read_to_string(repository_root().join("packaging/monitoring/grafana-dashboard.json"))
        .unwrap()
}

fn has_prometheus() -> bool {
    let is_installed = Command::new("promtool").arg("--version").output().is_ok();
    if !is_installed {
        missing("Prometheus is not installed; scripts/setup.sh test apt:prometheus installs it");
    }
    is_installed
}

#[track_caller]
fn assert_accepted(promtool: &mut Command) {
    let result = decode_output(promtool.output().unwrap());
    assert_eq!(result.code, 0, "{promtool:?}: {} {}", result.out, result.err);
}

struct Prometheus {
    url: String,
    _process: Session,
}

impl Prometheus {
    fn scraping(m: &Mainstay) -> Prometheus {
        let target = m.url.strip_prefix("http://").unwrap();
        let config = json!({
            "global": { "scrape_interval": "1s", "evaluation_interval": "1s" },
            "rule_files": [rules()],
            "scrape_configs": [{ "job_name": "mainstay", "static_configs": [{ "targets": [target] }] }],
        });
        let config_file = m.dir.join("prometheus.yml");
        std::fs::write(&config_file, config.to_string()).unwrap();
        let address = format!("127.0.0.1:{}", reserve_port([127, 0, 0, 1]));
        let mut command = Command::new("prometheus");
        command
            .arg("--config.file")
            .arg(config_file)
            .arg("--storage.tsdb.path")
            .arg(m.dir.join("prometheus"));
        command.args(["--web.listen-address", &address, "--log.level", "warn"]);
        Prometheus { url: format!("http://{address}"), _process: Session::spawn(command) }
    }

    fn has_data(&self, query: &str) -> bool {
        let output = Command::new("promtool")
            .args(["query", "instant", "--format", "json", &self.url, query])
            .output()
            .unwrap();
        let result = saw(decode_output(output));
        result.code == 0
            && result.json().as_array().unwrap().iter().any(|sample| sample["value"][1] != "NaN")
    }
}

/// With the values that Grafana gives the variables for all projects and clusters.
fn dashboard_queries() -> Vec<String> {
    let filled = dashboard()
        .replace("$project", ".*")
        .replace("$cluster", ".*")
        .replace("$__rate_interval", "1m");
    let parsed: Value = serde_json::from_str(&filled).unwrap();
    let targets = parsed["panels"]
        .as_array()
        .unwrap()
        .iter()
        .filter_map(|panel| panel["targets"].as_array())
        .flatten();
    targets.map(|target| target["expr"].as_str().unwrap().to_string()).collect()
}

fn download_metrics(m: &Mainstay, file: &Path) {
    let status = Command::new("curl")
        .args(["-fsS", "--noproxy", "*", "-o"])
        .arg(file)
        .arg(format!("{}/metrics", m.url))
        .status();
    assert!(status.unwrap().success());
}

#[test]
fn the_rules_are_valid_and_fire() {
    if has_prometheus() {
        assert_accepted(Command::new("promtool").args(["check", "rules"]).arg(rules()));
        assert_accepted(
            Command::new("promtool")
                .args(["test", "rules"])
                .arg(repository_root().join("tests/prometheus/rules-test.yml")),
        );
    }
}

#[test]
fn each_query_of_the_dashboard_returns_data() {
    let Some(m) = has_prometheus().then(|| clients::start_with_engine("mariadb")).flatten() else {
        return;
    };
    let prometheus = Prometheus::scraping(&m);
    m.cli(&["alert", "thresholds", "--set", "disk_percent=1"]);
    m.cli(&["cluster", "create", "shop", "--engine", "postgres", "--replicas", "1"]);
    m.cli(&[
        "cluster",
        "create",
        "blog",
        "--engine",
        "mariadb",
        "--set",
        "innodb_log_file_size=32MB",
    ]);
    m.cli(&["cluster", "create", "cache", "--engine", m.redis_engine()]);
    m.cli(&["backup", "create", "shop"]);
    until("a counter has grown", || {
        m.psql("shop", SORT_ON_DISK);
        prometheus.has_data(r#"mainstay_node_temp_file_bytes_total{node="shop-1", engine="postgres", host!=""} > 0"#)
    });
    let queries = dashboard_queries();
    assert!(queries.len() > 20, "{queries:?}");
    for query in &queries {
        until(query, || prometheus.has_data(query));
    }

    // A misspelled name would go unnoticed in one side of an `or`, and in a rule.
    let shipped = dashboard() + std::fs::read_to_string(rules()).unwrap().as_str();
    for name in shipped
        .split(|c: char| !c.is_ascii_lowercase() && c != '_')
        .filter(|word| word.starts_with("mainstay_"))
    {
        until(name, || prometheus.has_data(name));
    }
    until("Mainstay's alert about the disk fires", || {
        prometheus.has_data(r#"ALERTS{alertstate="firing", kind=~"disk_.*"}"#)
    });
    assert!(
        !prometheus.has_data(r#"ALERTS{alertstate="firing", alertname="MainstayClusterDown"}"#)
    );

    let file = m.dir.join("metrics.txt");
    download_metrics(&m, &file);
    assert_accepted(
        Command::new("promtool")
            .args(["check", "metrics"])
            .stdin(Stdio::from(std::fs::File::open(file).unwrap())),
    );
}
