//! Finds the known vulnerabilities of a cluster's build, and the build that ends them.

use mainstay_model::{
    Action, ActionKind, Message,
    build::{EngineBuild, build_ids, compare_versions, series},
    cluster::Cluster,
};

/// The known vulnerabilities and other serious faults of the build that a cluster runs.
#[derive(Debug, Clone, PartialEq)]
pub struct Vulnerabilities {
    /// The title and the version of the build.
    pub build: String,
    pub advisories: Vec<String>,
    pub fix: Fix,
}

#[derive(Debug, Clone, PartialEq)]
pub enum Fix {
    /// An upgrade to this version fixes advisories. `remain` is how many it leaves unfixed.
    Upgrade {
        to: String,
        remain: usize,
    },
    /// Only a build of an earlier version, with this label, has no such fault.
    OlderBuild(String),
    Unknown,
}

fn own_build<'a>(cluster: &Cluster, builds: &'a [EngineBuild]) -> Option<&'a EngineBuild> {
    let id = *build_ids(&cluster.version).first()?;
    builds.iter().find(|build| build.id == id)
}

/// Whether the result of [`find`] depends on the extensions of the cluster's databases.
pub fn depends_on_extensions(cluster: &Cluster, builds: &[EngineBuild]) -> bool {
    own_build(cluster, builds).is_some_and(|build| !build.extension_advisories.is_empty())
}

/// Returns the faults that matter to a cluster whose databases have these `extensions`.
pub fn find(
    cluster: &Cluster,
    builds: &[EngineBuild],
    extensions: &[String],
) -> Option<Vulnerabilities> {
    let own = own_build(cluster, builds)?;
    let advisories = own.advisories_with(extensions);
    if advisories.is_empty() {
        return None;
    }
    let remain = |build: &EngineBuild| build.advisories_with(extensions).len();
    let better =
        builds.iter().filter(|build| build.name == own.name && remain(build) < advisories.len());
    let can_upgrade = |build: &&EngineBuild| {
        // Another source may have an older version of a faulty extension, which an upgrade refuses.
        // In a build without extensions, the names are those of features, which have no version.
        let has_faulty_extension = !own.extensions.is_empty()
            && extensions.iter().any(|name| build.extension_advisories.contains_key(name));
        compare_versions(&build.version, &own.version).is_ge()
            && own.extensions.iter().all(|name| build.extensions.contains(name))
            && (build.source == own.source || !has_faulty_extension)
    };
    // Prefer the build that fixes most, then one that is available and still gets fixes, and then
    // the lowest series with the fewest extensions.
    let nearest = better.clone().filter(can_upgrade).min_by_key(|build| {
        (
            remain(build),
            build.unavailable.is_some(),
            !build.gets_fixes,
            series(&build.version),
            build.extensions.len(),
            build.replaced_by.is_some(),
        )
    });
    let older = || better.clone().find(|build| build.gets_fixes && remain(build) == 0);
    let fix = match nearest {
        Some(build) => Fix::Upgrade { to: upgrade_target(build), remain: remain(build) },
        None => older().map_or(Fix::Unknown, |build| {
            Fix::OlderBuild(format!("{} {}", build.title, build.version))
        }),
    };
    Some(Vulnerabilities {
        build: format!("{} {}", own.title, own.version),
        advisories: advisories.into_iter().map(String::from).collect(),
        fix,
    })
}

/// The version to upgrade to. The packages of an unresolved build are chosen only when it is
/// installed, which may change its version and ID. So only its series is named, such as 18 of 18.6.
fn upgrade_target(build: &EngineBuild) -> String {
    if !build.unresolved {
        return build.pinned_version();
    }
    series(&build.version).iter().map(u64::to_string).collect::<Vec<_>>().join(".")
}

impl Vulnerabilities {
    /// The upgrade that ends them, or else the search for a newer build.
    pub fn action(&self, cluster: &Cluster) -> Action {
        match &self.fix {
            Fix::Upgrade { to, .. } => {
                let upgrade = ActionKind::UpgradeCluster.on(&cluster.name);
                Action { target: Some(to.clone()), ..upgrade.with_args(format!("--to {to}")) }
            }
            _ => ActionKind::UpdateEngines.target(&cluster.engine),
        }
    }

    pub fn describe(&self, cluster: &Cluster) -> Message {
        let action = self.action(cluster);
        let advice = match &self.fix {
            Fix::Upgrade { remain: 0, .. } => format!("To get a fixed build, run {action}"),
            Fix::Upgrade { .. } => format!("No build fixes all of them; to fix some, run {action}"),
            Fix::OlderBuild(label) => format!(
                "No fixed build of this or a later version exists; {action} searches for one. A new cluster can have {label}, which gets fixes"
            ),
            Fix::Unknown => format!("No fixed build exists; {action} searches for one"),
        };
        let text =
            format!("{} has known problems: {}. {advice}", self.build, self.advisories.join("; "));
        Message::new(text, [action])
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use mainstay_model::{ClusterId, ProjectId, Time};

    /// `faults` has an `e` for a fault of the engine, and a `v` for one of the extension `vector`.
    fn build(id: char, version: &str, source: &str, faults: &str) -> EngineBuild {
        let of_vector = faults.contains('v').then(|| ("vector".to_string(), vec!["v".to_string()]));
        EngineBuild {
            id: id.to_string().repeat(12),
            name: "memo".into(),
            title: "Memo".into(),
            version: version.into(),
            extensions: vec!["pgvector".into()],
            advisories: faults.chars().map(String::from).collect(),
            extension_advisories: of_vector.into_iter().collect(),
            source: Some(source.into()),
            gets_fixes: source == "Debian",
            unresolved: id == '0',
            ..EngineBuild::default()
        }
    }

    #[test]
    fn the_nearest_fix_is_advised() {
        let row = serde_json::json!({
            "id": ClusterId::new(), "project": ProjectId::new(), "name": "shop", "engine": "memo", "version": "9.1.0+aaaaaaaaaaaa",
            "mode": "single", "wanted": "running", "protected": false, "auto_failover": false, "settings": {}, "allow_list": [],
            "read_write": {"host": "127.70.1.2", "port": 1}, "next_node": 2, "generation": 1, "created_at": Time(0),
        });
        let cluster: Cluster = serde_json::from_value(row).unwrap();
        let upgrade = |to: &str, remain| Some(Fix::Upgrade { to: to.into(), remain });
        let patch = |faults| build('b', "9.1.1", "conda", faults);
        let debian = |version, faults| build('0', version, "Debian", faults);
        for (own, others, uses_vector, expected) in [
            ("", vec![], true, None),
            ("v", vec![], false, None),
            ("v", vec![], true, Some(Fix::Unknown)),
            ("e", vec![patch("e")], false, Some(Fix::Unknown)),
            (
                "e",
                vec![build('c', "10.0.0", "conda", ""), patch("")],
                false,
                upgrade("9.1.1+bbbbbbbbbbbb", 0),
            ),
            ("e", vec![patch(""), debian("9.1.4", "")], false, upgrade("9.1", 0)),
            ("e", vec![debian("8.1.1", "")], false, Some(Fix::OlderBuild("Memo 8.1.1".into()))),
            ("ev", vec![debian("9.1.4", "v")], false, upgrade("9.1", 0)),
            ("ev", vec![debian("9.1.4", "v")], true, Some(Fix::Unknown)),
            ("ev", vec![patch("v")], true, upgrade("9.1.1+bbbbbbbbbbbb", 1)),
        ] {
            let builds = [vec![build('a', "9.1.0", "conda", own)], others].concat();
            let extensions = Vec::from_iter(uses_vector.then(|| "vector".to_string()));
            let found = find(&cluster, &builds, &extensions);
            assert_eq!(found.map(|found| found.fix), expected, "{builds:?}");
        }

        let builds = [build('a', "9.1.0", "conda", "ee"), debian("9.1.4", "v")]
            .map(|build| EngineBuild { extensions: vec![], ..build });
        let found = find(&cluster, &builds, &["vector".to_string()]).map(|found| found.fix);
        assert_eq!(found, upgrade("9.1", 1), "a faulty feature does not prevent an upgrade");
    }
}
