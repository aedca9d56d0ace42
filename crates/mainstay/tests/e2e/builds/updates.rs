//! Builds that no catalogue has.

use super::{
    accepting, assert_refused,
    channel::{Channel, Release},
    words,
};
use crate::{
    storage::recover::RecoveryStorage,
    support::{Mainstay, lose_data_dir},
};
use mainstay_testkit::builds::Fault;
use serde_json::json;

#[test]
fn a_new_release_is_found_installed_and_recovered() {
    let mut channel = Channel::start();
    let mut m = Mainstay::start_with(&["--engine-mirror", channel.url()]);
    let kept = RecoveryStorage::create(&m);
    let first = m.cli(&accepting("cluster create cache --engine valkey --version 9 --yes"));
    m.redis("cache", &["set", "a", "kept"]);
    let known = || m.cli(&words("engine list --available")).as_array().unwrap().len();
    let listed = known();
    assert_eq!(m.cli(&words("engine update"))["builds"], json!([]));

    let version = channel.publish(Release::Patch);
    let planned = m.cli(&words("engine update valkey --dry-run"));
    assert!(
        planned["summary"].to_string().contains(&format!("valkey-server {version}")),
        "{planned}"
    );
    assert_eq!(known(), listed);
    let patch = m.cli(&words("engine update"))["builds"][0].clone();
    assert_eq!(m.cli(&words("cluster show cache"))["build"], first["build"]);
    assert_eq!(m.cli(&words("cluster upgrade cache --yes"))["build"], patch);
    assert!(m.redis("cache", &["info", "server"]).contains(&format!("valkey_version:{version}")));

    channel.publish(Release::Library);
    let rebuilt = m.cli(&words("engine update"))["builds"][0].clone();
    m.kill();
    m.up();
    mainstay_testkit::until("the cluster runs", || {
        m.cli(&words("cluster show cache"))["status"] == "running"
    });
    let upgraded = m.cli(&words("cluster upgrade cache --yes"));
    assert_eq!((&upgraded["version"], &upgraded["build"]), (&json!(version), &rebuilt));
    assert_ne!(rebuilt, patch);
    m.cli(&words("backup create cache --storage second"));

    // The backup's build comes back, and not the channel's newest.
    channel.publish(Release::Broken);
    lose_data_dir(&mut m);
    let back = kept
        .recovered(&m.data(), &["--cluster", "cache", "--yes", "--engine-mirror", channel.url()]);
    assert_eq!(back.code, 0, "{back:?}");
    assert_eq!(back.json()["build"], rebuilt);
    m.up();
    assert_eq!(m.redis("cache", &["get", "a"]), "kept");
}

#[test]
fn a_bad_channel_changes_nothing() {
    let mut channel = Channel::start();
    let m = Mainstay::start_with(&["--engine-mirror", channel.url()]);
    let listed = m.cli(&words("engine list --available"));
    let version = channel.publish(Release::Patch);
    let update = || m.try_cli(&words("engine update valkey"));

    channel
        .mirror()
        .put(&format!("linux-64/valkey-server-{version}-h0_0.conda"), vec![0; 64 << 20]);
    assert_refused(update(), 1, "is larger than");
    channel.mirror().put("linux-64/repodata.json", b"<html>Sign in</html>".to_vec());
    assert_refused(update(), 8, "index of linux-64 is invalid");
    channel.mirror().set(Fault::Status(503));
    assert_refused(update(), 1, "cannot read the channel");
    assert_eq!(m.cli(&words("engine list --available")), listed);
}
