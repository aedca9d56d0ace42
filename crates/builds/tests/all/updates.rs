//! The search for newer builds, against a channel on loopback.

use mainstay_builds::{ARCH, Catalogue, Channel, Installs};
use mainstay_drivers::progress::Progress;
use mainstay_model::build_search::BuildSearch;
use mainstay_testkit::builds::{Fault, Item, Mirror, build, package, rewritten};
use serde_json::json;

const NEW: &str = "noarch/tool-1.1-h_0.conda";

/// A channel that serves `served` as version 1.1 of the tool, and whose index has the checksum of
/// `listed`.
fn channel(listed: &[u8], served: &[u8]) -> (Mirror, Catalogue) {
    let sha256 = build(listed).files.remove(0).sha256;
    let record = json!({ "name": "tool", "version": "1.1", "build": "h_0", "build_number": 0, "size": listed.len(), "sha256": sha256 });
    let index = json!({ "packages.conda": { "tool-1.1-h_0.conda": record } }).to_string();
    let mirror = Mirror::serve([(NEW.to_string(), served.to_vec())].into());
    mirror.put("noarch/repodata.json.zst", zstd::encode_all(index.as_bytes(), 1).unwrap());
    mirror.put("linux-64/repodata.json", b"{}".to_vec());
    mirror.put("linux-aarch64/repodata.json", b"{}".to_vec());
    let recipe = json!({ "name": "tool", "title": "Tool", "specs": ["tool=1"], "check": ["usr/bin/tool"], "extensions": [] });
    let recipes = json!({ "glibc": "2.34", "unused": [], "recipes": [recipe] }).to_string();
    let advisories =
        json!([{ "id": "CVE-1", "package": "tool", "from": "1.0", "fixed": "1.1", "text": "it leaks" }])
            .to_string();
    let mut catalogue =
        Catalogue::new(&recipes, &advisories, Some(mirror.url.parse().unwrap())).unwrap();
    let file = json!({ "path": "noarch/tool-1.0-h_0.conda", "size": 1, "sha256": "0".repeat(64) });
    let entry = json!([{ "name": "tool", "title": "Tool", "version": "1.0", "arch": ARCH, "disk_bytes": 1, "files": [file] }]);
    catalogue.add(entry.to_string().as_bytes()).unwrap();
    (mirror, catalogue)
}

fn tool() -> Vec<u8> {
    package(&[Item::File("bin/tool", b"program")])
}

async fn search(catalogue: &Catalogue) -> mainstay_model::Result<BuildSearch> {
    let dir = tempfile::tempdir().unwrap();
    let installs = Installs::open(dir.path().into());
    let progress = Progress::default();
    let searches = Channel::new(catalogue, &installs, &progress)
        .unwrap()
        .search(&catalogue.builds, true, mainstay_model::Time::from_micros(0))
        .await;
    assert_eq!(std::fs::read_dir(installs.cache.dir()).unwrap().count(), 0);
    searches.map(|mut searches| searches.remove(0))
}

#[tokio::test]
async fn a_found_build_replaces_the_old_one_and_is_resolved_for_a_backup() {
    let (_mirror, catalogue) = channel(&tool(), &tool());
    let new = search(&catalogue).await.unwrap().newer_build().unwrap().clone();
    let known = [catalogue.builds[0].clone(), new.clone()];
    let [old_entry, new_entry] = [0, 1].map(|at| catalogue.entry(&known[at], &known, false, 0));
    assert_eq!(
        (old_entry.replaced_by.as_ref(), old_entry.advisories),
        (Some(&new.id), vec!["it leaks (CVE-1, fixed in 1.1)".to_string()])
    );
    assert_eq!((new_entry.replaced_by, new_entry.advisories.len()), (None, 0));

    let dir = tempfile::tempdir().unwrap();
    let installs = Installs::open(dir.path().into());
    let progress = Progress::default();
    let channel = Channel::new(&catalogue, &installs, &progress).unwrap();
    assert_eq!(channel.resolve(&new.id, &[NEW.into()]).await.unwrap(), new);
    assert!(
        channel
            .resolve("0123456789ab", &[NEW.into()])
            .await
            .unwrap_err()
            .message
            .contains("other checksums")
    );
}

#[tokio::test]
async fn wrong_checksums_and_install_scripts_are_refused() {
    let mut changed = tool();
    changed[0] ^= 1;
    let paths = json!({ "paths": [{ "_path": "bin/.tool-post-link.sh", "path_type": "hardlink" }], "paths_version": 1 }).to_string();
    let with_script = rewritten(&tool(), |file, content| {
        if file == "info/paths.json" { paths.clone().into_bytes() } else { content }
    });
    for (listed, served, why) in [
        (tool(), changed, "the checksum that the channel lists"),
        (with_script.clone(), with_script, "install script"),
    ] {
        let (_mirror, catalogue) = channel(&listed, &served);
        let search = search(&catalogue).await.unwrap();
        assert!(search.is_failed(), "{search:?}");
        assert!(search.describe().contains(why), "{search:?}");
    }
}

#[tokio::test]
async fn a_channel_that_is_down_is_a_final_error() {
    let (mirror, catalogue) = channel(&tool(), &tool());
    mirror.set(Fault::Status(503));
    let error = search(&catalogue).await.unwrap_err();
    assert!(!error.is_transient(), "{error:?}");
    assert!(error.message.contains("answered 503"), "{error:?}");
}
