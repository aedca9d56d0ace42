//! Builds from a signed APT repository, with small packages. Real ones are in the binary's tests.

use mainstay_builds::{
    ARCH, Catalogue, Channel, Installs, Repositories, Resolver, Unpacker, download, import,
    write_bundle,
};
use mainstay_drivers::progress::Progress;
use mainstay_model::{ErrorCode, Result, Time, build::Build};
use mainstay_testkit::{
    apt::{RELEASE_PATH, SignedRepository, deb, sha256},
    builds::{Fault, Item},
};
use serde_json::{Value, json};
use std::{fs, path::Path};
use tempfile::TempDir;

const NO_REPOSITORIES: &str = "{}";

struct Setup {
    repository: SignedRepository,
    catalogue: Catalogue,
    installs: Installs,
    dir: TempDir,
}

fn now() -> Time {
    Time::from_micros(jiff::Timestamp::now().as_microsecond())
}

fn package(content: &str) -> Vec<u8> {
    deb(&[Item::File("./usr/share/file", content.as_bytes())])
}

fn recipes() -> Value {
    json!([{
        "id": "memo", "name": "memo", "title": "Memo", "version": "8.1.0", "repositories": ["test"],
        "packages": ["memo"], "check": ["usr/bin/memo"],
    }])
}

impl Setup {
    fn new() -> Setup {
        let mut repository = SignedRepository::start();
        for name in ["patchelf", "libc-bin", "libssl", "other"] {
            repository.add(name, "1.0-1", "", package(name));
        }
        repository.add("memo", "1:8.1.1+dfsg-3", "libssl (>= 1), other", package("memo"));
        repository.publish();
        let advisories = json!([{ "id": "CVE-1", "package": "me*", "is_deb": true, "from": "1:8", "fixed": "1:8.1.1+dfsg-3+deb13u1", "text": "a hole" }]);
        let no_recipes = json!({ "glibc": "2.34", "unused": [], "recipes": [] });
        let mut catalogue =
            Catalogue::new(&no_recipes.to_string(), &advisories.to_string(), None).unwrap();
        let config = repository.config(&["test"], &recipes());
        catalogue.set_repositories(
            Repositories::load(NO_REPOSITORIES, &[], Some(&config), false).unwrap(),
        );
        catalogue.builds.retain(|build| build.arch == ARCH);
        let dir = tempfile::tempdir().unwrap();
        Setup { repository, catalogue, installs: Installs::open(dir.path().join("engines")), dir }
    }

    async fn resolve(&self) -> Result<Build> {
        let progress = Progress::default();
        let mut resolver =
            Resolver::new(&self.catalogue.repositories, &self.installs, &progress, now());
        let build = resolver.newest(&self.catalogue.builds[0]).await?;
        resolver.keep(&build).map(|()| build)
    }

    async fn download(&self, build: &Build) -> Result<()> {
        download(build, &self.installs.cache, &self.catalogue, &Progress::default()).await
    }

    /// Imports a bundle of the build into an empty cache. A refusal must leave that empty.
    fn import_bundle(&self, build: &Build, repositories: &Repositories) -> Result<Vec<Build>> {
        let file = self.dir.path().join("bundle");
        write_bundle(std::slice::from_ref(build), &self.installs.cache, fs::File::create(&file)?)?;
        let other = tempfile::tempdir()?;
        let cache = Installs::cache_in(other.path());
        let imported = import(&file, &[], repositories, &cache);
        assert_eq!(imported.is_ok(), fs::read_dir(cache.dir())?.count() > 0);
        imported
    }
}

#[tokio::test]
async fn a_new_revision_replaces_the_build_and_ends_its_advisory() {
    let mut setup = Setup::new();
    let old = setup.resolve().await.unwrap();
    let names: Vec<&str> = old.debs().map(|release| release.name.as_str()).collect();
    assert_eq!(
        (old.version.as_str(), names),
        ("8.1.1", vec!["libc-bin", "libssl", "memo", "patchelf"])
    );
    let search = async |setup: &Setup, build: &Build| {
        let progress = Progress::default();
        let channel = Channel::new(&setup.catalogue, &setup.installs, &progress).unwrap();
        channel.search(std::slice::from_ref(build), true, now()).await.unwrap().remove(0)
    };
    assert_eq!(search(&setup, &old).await.newer_build(), None);

    setup.repository.add("memo", "1:8.1.1+dfsg-3+deb13u1", "libssl", package("fixed"));
    setup.repository.publish();
    let found = search(&setup, &old).await;
    assert!(found.describe().ends_with("which has memo 1:8.1.1+dfsg-3+deb13u1"), "{found:?}");
    let new = found.newer_build().unwrap().clone();
    let known = [new.clone(), old.clone()];
    let [old_entry, new_entry] =
        [&old, &new].map(|build| setup.catalogue.entry(build, &known, false, 0));
    assert_eq!((old_entry.replaced_by, old_entry.advisories.len()), (Some(new.id.clone()), 1));
    assert_eq!((new_entry.replaced_by, new_entry.advisories.len()), (None, 0));

    setup.repository.add("libssl", "0.9-1", "", package("older"));
    setup.repository.add("memo", "1:8.1.2-1", "libssl", package("newer"));
    setup.repository.publish();
    let held_back = search(&setup, &new).await;
    assert!(
        held_back.newer_build().is_none() && held_back.describe().contains("older libssl 0.9-1"),
        "{held_back:?}"
    );
}

/// Returns the build that a new cluster gets at that time.
async fn choose_at(setup: &Setup, now: Time) -> mainstay_model::build::EngineBuild {
    let catalogue = &setup.catalogue;
    let progress = Progress::default();
    let mut resolver = Resolver::new(&catalogue.repositories, &setup.installs, &progress, now);
    for build in &catalogue.builds {
        catalogue.probe(build, &mut resolver).await.unwrap();
    }
    let entries = catalogue.builds.iter().map(|build| catalogue.entry(build, &[], false, 0));
    mainstay_model::build::choose_build("memo", &Vec::from_iter(entries)).unwrap()
}

#[tokio::test]
async fn a_fixed_source_is_chosen_while_it_is_reachable_and_current() {
    const TEN_DAYS_MICROS: i64 = 10 * 86_400 * 1_000_000;
    let later = Time::from_micros(jiff::Timestamp::now().as_microsecond() + TEN_DAYS_MICROS);
    for (time, fault, checks_expiry, expected) in [
        (now(), Fault::None, true, "8.1.2"),
        (now(), Fault::Status(404), true, "8.1.1"),
        (later, Fault::None, true, "8.1.1"),
        (later, Fault::None, false, "8.1.2"),
    ] {
        let mut setup = Setup::new();
        let mut rolling = SignedRepository::start();
        for (name, version) in [("patchelf", "1"), ("libc-bin", "1"), ("memo", "1:8.1.2-1")] {
            rolling.add(name, version, "", package(name));
        }
        rolling.publish();
        rolling.mirror.set(fault);
        let entry = |repository: &SignedRepository, name: &str, checks_expiry: bool| {
            let file = repository.config(&[name], &json!([]));
            let config: Value = serde_json::from_slice(&fs::read(&file).unwrap()).unwrap();
            let mut entry = config["repositories"][0].clone();
            entry["keys"] = json!([file.with_file_name("key.asc")]);
            entry["check_valid_until"] = json!(checks_expiry);
            entry
        };
        let mut second = recipes()[0].clone();
        second["id"] = json!("rolling-memo");
        second["repositories"] = json!(["rolling"]);
        let config = json!({
            "repositories": [entry(&setup.repository, "test", false), entry(&rolling, "rolling", checks_expiry)],
            "recipes": [recipes()[0], second],
        });
        let file = setup.dir.path().join("two.json");
        fs::write(&file, config.to_string()).unwrap();
        setup.catalogue.builds.clear();
        let repositories = Repositories::load(NO_REPOSITORIES, &[], Some(&file), false).unwrap();
        setup.catalogue.set_repositories(repositories);
        setup.catalogue.builds.retain(|build| build.arch == ARCH);

        let chosen = choose_at(&setup, time).await;
        assert_eq!(chosen.version, expected);
        assert_eq!(chosen.vulnerabilities.len(), usize::from(expected == "8.1.1"));
        let does_not_run = mainstay_model::Error::conflict(ErrorCode::BuildDoesNotRun, "it fails");
        setup.catalogue.record_failure(&setup.catalogue.builds[1], &does_not_run);
        assert_eq!(choose_at(&setup, time).await.version, "8.1.1");
    }
}

#[tokio::test]
async fn a_bad_index_is_refused() {
    type Damage = fn(&mut SignedRepository);
    fn publish_with(repository: &mut SignedRepository, change: Damage) {
        change(repository);
        repository.publish();
    }
    fn edit(repository: &SignedRepository, path: &str, change: fn(String) -> String) {
        let text = String::from_utf8(repository.mirror.get(path)).unwrap();
        repository.mirror.put(path, change(text).into());
    }
    let cases: [(Damage, &str); 10] = [
        (|r| publish_with(r, SignedRepository::change_key), "no valid signature"),
        (|r| edit(r, RELEASE_PATH, |text| text.replace("Date:", "Date: ")), "no valid signature"),
        (|r| edit(r, RELEASE_PATH, |text| text + "SHA256:\n 00 1 main\n"), "is not signed"),
        (|r| edit(r, RELEASE_PATH, |_| "<html>Sign in</html>".into()), "is not signed"),
        (|r| publish_with(r, |r| r.suite = "bookworm"), "that of \"bookworm\""),
        (|r| publish_with(r, |r| r.date -= jiff::SignedDuration::from_hours(200)), "expired at"),
        (
            |r| publish_with(r, |r| r.date -= jiff::SignedDuration::from_hours(2)),
            "but it had one of",
        ),
        (
            |r| {
                publish_with(r, |r| drop(r.add("libssl", "1.1-1", "", package("new"))));
                edit(r, &SignedRepository::list_path(), |text| text.replace("1.1-1", "1.2-1"));
            },
            "does not have the checksum of the signed index",
        ),
        (|r| r.mirror.remove(RELEASE_PATH), "answered 404"),
        (|r| r.mirror.set(Fault::Status(503)), "answered 503"),
    ];
    for (damage, expected) in cases {
        let mut setup = Setup::new();
        let good = setup.resolve().await.unwrap();
        damage(&mut setup.repository);
        let refused = setup.resolve().await.unwrap_err();
        assert!(
            refused.message.contains(expected) && !refused.is_transient(),
            "{expected}: {refused}"
        );
        assert_eq!(setup.installs.cache.entries(), [good]);
    }
}

#[tokio::test]
async fn a_package_that_is_wrong_or_gone_is_refused() {
    let setup = Setup::new();
    let build = setup.resolve().await.unwrap();
    setup.repository.mirror.set(Fault::WrongByte);
    assert_eq!(setup.download(&build).await.unwrap_err().code, ErrorCode::Integrity);
    assert_eq!(setup.installs.cache.missing(&build).len(), build.files.len());
    setup.repository.mirror.set(Fault::None);
    setup.repository.mirror.remove(build.files[2].path.strip_prefix("test/").unwrap());
    let gone = setup.download(&build).await.unwrap_err();
    assert!(gone.message.contains("404") && gone.message.contains("engine update memo"), "{gone}");
}

#[tokio::test]
async fn no_path_or_link_leaves_the_build() {
    for items in [
        vec![Item::File("./usr/../../escaped", b"x")],
        vec![Item::Symlink("./usr/up", "../../..")],
        vec![Item::Symlink("./usr/here", "."), Item::File("./usr/here/escaped", b"x")],
        vec![Item::Symlink("./usr/a/root", "../.."), Item::Symlink("./usr/up", "a/root/..")],
        vec![Item::HardLink("./usr/passwd", "/etc/passwd")],
    ] {
        let mut setup = Setup::new();
        setup.repository.add("memo", "8.1.1-1", "", deb(&items));
        setup.repository.publish();
        let build = setup.resolve().await.unwrap();
        setup.download(&build).await.unwrap();
        let refused = setup.installs.unpack(&build, Unpacker::default(), &Progress::default());
        assert_eq!(refused.unwrap_err().code, ErrorCode::UnsafeArchive);
        assert_eq!(
            fs::read_dir(setup.installs.dir()).unwrap().count(),
            1,
            "only the cache is there"
        );
    }
}

#[tokio::test]
async fn a_bundle_counts_only_as_far_as_it_is_signed() {
    let mut setup = Setup::new();
    let build = setup.resolve().await.unwrap();
    setup.download(&build).await.unwrap();
    let repositories = setup.catalogue.repositories.clone();
    let with_other_check = Build { check: vec!["usr/bin/other".into()], ..build.clone() };
    assert_eq!(
        setup.import_bundle(&with_other_check, &repositories).unwrap(),
        std::slice::from_ref(&build)
    );

    let mut with_other_package = build.clone();
    let forged = package("forged");
    fs::write(setup.installs.cache.dir().join(sha256(&forged)), &forged).unwrap();
    with_other_package.files[2].sha256 = sha256(&forged);
    let refused = setup.import_bundle(&with_other_package, &repositories).unwrap_err();
    assert!(refused.message.contains("is in no signed index"), "{refused}");
    let with_other_version = Build { version: "8.1.9".into(), ..build.clone() };
    let refused = setup.import_bundle(&with_other_version, &repositories).unwrap_err();
    assert!(refused.message.contains("is not that of its packages"), "{refused}");

    let old_config = setup.repository.config(&["test"], &recipes());
    let old_repository = std::mem::replace(&mut setup.repository, SignedRepository::start());
    let config = setup.repository.config(&["test"], &recipes());
    let load = || Repositories::load(NO_REPOSITORIES, &[], Some(&config), false).unwrap();
    let refused = setup.import_bundle(&build, &load()).unwrap_err();
    assert!(refused.message.contains("no valid signature"), "{refused}");
    let mut changed: Value = serde_json::from_slice(&fs::read(&config).unwrap()).unwrap();
    changed["repositories"][0]["retired_keys"] = json!([old_config.with_file_name("key.asc")]);
    fs::write(&config, changed.to_string()).unwrap();
    assert_eq!(setup.import_bundle(&build, &load()).unwrap(), [build]);
    drop(old_repository);
}

#[test]
fn a_mistake_in_the_administrators_file_is_named() {
    let built_in = json!({ "repositories": [
        { "name": "maker", "url": "https://maker.example", "suite": "trixie", "license_terms": "https://maker.example/terms" },
    ] });
    let dir = tempfile::tempdir().unwrap();
    let file = dir.path().join("repositories.json");
    let load = |file: &Path| {
        Repositories::load(&built_in.to_string(), &[], Some(file), false).unwrap_err().message
    };
    assert!(load(&file).contains("No such file"));
    for (entry, expected) in [
        (json!({ "name": "maker" }), "read https://maker.example/terms"),
        (json!({ "name": "maker", "accept_license": true }), "it has no key"),
        (
            json!({ "name": "maker", "accept_license": true, "keys": ["repositories.json"] }),
            "has no public OpenPGP key",
        ),
        (json!({ "name": "maker", "mirror": "https://other.example" }), "unknown field `mirror`"),
        (json!({ "name": "makr" }), "repository \"makr\": missing field `url`"),
        (json!({ "name": "maker", "enabled": false, "url": "other.example" }), "url must be a URL"),
    ] {
        fs::write(&file, format!("\u{feff}{}", json!({ "repositories": [entry] }))).unwrap();
        assert!(load(&file).contains(expected), "{}", load(&file));
    }
}
