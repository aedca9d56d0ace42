//! A package channel on loopback with the real packages of Valkey. Tests can publish new releases
//! to it.

use mainstay_testkit::builds::{Mirror, replaced, rewritten};
use serde_json::{Map, Value, json};
use sha2::{Digest, Sha256};
use std::{collections::BTreeMap, fs};

const SERVER: &str = "valkey-server";

/// The kinds of release that a test can publish.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Release {
    /// The next patch version. It works, and its server reports that version.
    Patch,
    /// The next patch version. Its server passes the build's check, and ends at once when a node
    /// starts it.
    Broken,
    /// A rebuild of one library. The version stays.
    Library,
}

/// Start Mainstay with `--engine-mirror` and [`Channel::url`]. At first the channel has exactly the
/// catalogue's build of Valkey 9.
pub struct Channel {
    mirror: Mirror,
    /// The newest version in the channel.
    pub version: String,
    /// The catalogue's version.
    first_version: String,
    /// The catalogue's packages by their paths.
    packages: BTreeMap<String, Vec<u8>>,
    /// The records of the index by their paths.
    records: BTreeMap<String, Value>,
}

/// Returns the name, the version and the build string of a package's path.
fn parts(path: &str) -> [&str; 3] {
    let file = path.split_once('/').unwrap().1.strip_suffix(".conda").unwrap();
    let reversed: Vec<&str> = file.rsplitn(3, '-').collect();
    [reversed[2], reversed[1], reversed[0]]
}

impl Channel {
    pub fn start() -> Channel {
        let dir = tempfile::tempdir().unwrap();
        super::tar(&["xf", super::bundle(dir.path(), "valkey@9").to_str().unwrap()], dir.path());
        let builds: Value =
            serde_json::from_slice(&fs::read(dir.path().join("builds.json")).unwrap()).unwrap();
        let read =
            |file: &Value| fs::read(dir.path().join(file["sha256"].as_str().unwrap())).unwrap();
        let files = builds[0]["files"].as_array().unwrap();
        let packages: BTreeMap<String, Vec<u8>> =
            files.iter().map(|file| (file["path"].as_str().unwrap().into(), read(file))).collect();
        let version = builds[0]["version"].as_str().unwrap().to_string();
        let mirror = Mirror::serve(BTreeMap::new());
        let mut channel = Channel {
            mirror,
            first_version: version.clone(),
            version,
            packages: packages.clone(),
            records: BTreeMap::new(),
        };
        for (path, package) in packages {
            channel.add(&path, package);
        }
        channel
    }

    pub fn url(&self) -> &str {
        &self.mirror.url
    }

    /// Returns the mirror, with which a test can inject network faults.
    pub fn mirror(&self) -> &Mirror {
        &self.mirror
    }

    /// Publishes a release, and returns the version that a build of the channel's newest packages
    /// has.
    pub fn publish(&mut self, release: Release) -> String {
        let wanted = if release == Release::Library { "ca-certificates" } else { SERVER };
        let (path, package) =
            self.packages.iter().find(|(path, _)| parts(path)[0] == wanted).unwrap();
        if release == Release::Library {
            let path = format!(
                "noarch/{wanted}-{}-rebuilt_{}.conda",
                parts(path)[1],
                100 + self.records.len()
            );
            let package = rewritten(package, |_, content| content);
            self.add(&path, package);
            return self.version.clone();
        }
        let (series, patch) = self.version.rsplit_once('.').unwrap();
        let next = format!("{series}.{}", patch.parse::<u32>().unwrap() + 1);
        let broken = format!(
            "#!/bin/sh\n[ \"$1\" = --version ] && echo 'Valkey server v={next} sha=0:0' && exit 0\necho broken >&2\nexit 1\n"
        );
        let package =
            rewritten(package, |file, content| match (file == "bin/valkey-server", release) {
                (false, _) => content,
                (true, Release::Broken) => broken.clone().into_bytes(),
                (true, _) => replaced(content, &self.first_version, &next),
            });
        self.add(&format!("linux-64/{SERVER}-{next}-h0_0.conda"), package);
        self.version.clone_from(&next);
        next
    }

    /// Adds a package and updates the index. The server depends on all other packages.
    fn add(&mut self, path: &str, package: Vec<u8>) {
        let [name, version, build] = parts(path);
        let others = self
            .packages
            .keys()
            .map(|path| parts(path)[0])
            .filter(|other| name == SERVER && *other != SERVER);
        let record = json!({
            "name": name, "version": version, "build": build, "depends": others.collect::<Vec<_>>(), "license": "BSD-3-Clause",
            "build_number": build.rsplit('_').find_map(|part| part.parse::<u64>().ok()).unwrap_or(0),
            "size": package.len(), "sha256": hex::encode(Sha256::digest(&package)),
        });
        self.records.insert(path.into(), record);
        self.mirror.put(path, package);
        for folder in ["linux-64/", "noarch/"] {
            let folder_records = self.records.iter().filter_map(|(path, record)| {
                Some((path.strip_prefix(folder)?.to_string(), record.clone()))
            });
            let index =
                json!({ "packages": {}, "packages.conda": folder_records.collect::<Map<_, _>>() });
            self.mirror.put(&format!("{folder}repodata.json"), index.to_string().into_bytes());
        }
    }
}
