//! Vulnerabilities and other serious faults of packages that were known when Mainstay was released.

use crate::releases::releases;
use mainstay_model::build::{Build, compare_versions};
use serde::Deserialize;

#[derive(Debug, Clone, Deserialize)]
pub struct Advisory {
    package: String,
    /// The first version that is known to have the fault.
    from: String,
    fixed: String,
    text: String,
}

/// Returns one message for each advisory that applies to a package of the build.
pub(crate) fn for_build(build: &Build, advisories: &[Advisory]) -> Vec<String> {
    let packages = releases(build);
    let applies = |advisory: &&Advisory| {
        let version = packages.get(advisory.package.as_str()).map(|release| release.version);
        version.is_some_and(|version| {
            compare_versions(version, &advisory.from).is_ge()
                && compare_versions(version, &advisory.fixed).is_lt()
        })
    };
    advisories
        .iter()
        .filter(applies)
        .map(|advisory| format!("{} (fixed in {})", advisory.text, advisory.fixed))
        .collect()
}
