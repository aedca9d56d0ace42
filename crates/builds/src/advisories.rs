//! Vulnerabilities and other serious faults of packages that were known when Mainstay was released.

use crate::{apt::recipe::compare_deb_versions, releases::releases};
use mainstay_model::build::{Build, Vulnerability, compare_versions};
use serde::Deserialize;
use std::{cmp::Ordering, collections::BTreeMap};

#[derive(Debug, Clone, Deserialize)]
pub(crate) struct Advisory {
    /// The name by which a user accepts the fault.
    id: String,
    /// A `*` stands for any text.
    package: String,
    /// Whether the versions are those of Debian, whose revisions have fixes of later releases.
    #[serde(default)]
    is_deb: bool,
    /// The first version that is known to have the fault.
    from: String,
    fixed: String,
    text: String,
    /// The name in SQL of the extension that has the fault, or the feature that exposes it.
    pub extension: Option<String>,
    /// `false` if no client of the cluster can reach the fault.
    by_clients: Option<bool>,
}

impl Advisory {
    /// Whether the build has the fault. `last_seen` has the versions of an unresolved build.
    pub fn applies(&self, build: &Build, last_seen: Option<&BTreeMap<String, String>>) -> bool {
        if !self.is_deb {
            let version = releases(build).get(self.package.as_str()).map(|release| release.version);
            return version.is_some_and(|version| {
                compare_versions(version, &self.from).is_ge()
                    && compare_versions(version, &self.fixed).is_lt()
            });
        }
        let debs = build.debs().map(|release| (&release.name, &release.version));
        debs.chain(last_seen.into_iter().flatten()).any(|(name, version)| {
            self.is_about(name)
                && compare_deb_versions(version, &self.from).is_some_and(Ordering::is_ge)
                && compare_deb_versions(version, &self.fixed).is_some_and(Ordering::is_lt)
        })
    }

    /// Whether this version of an extension has the fault, as a database names both.
    pub fn applies_to_extension(&self, name: &str, version: &str) -> bool {
        self.extension.as_deref() == Some(name)
            && compare_versions(version, &self.from).is_ge()
            && compare_versions(version, &self.fixed).is_lt()
    }

    fn is_about(&self, package: &str) -> bool {
        match self.package.split_once('*') {
            Some((start, end)) => package.starts_with(start) && package.ends_with(end),
            None => package == self.package,
        }
    }

    pub fn message(&self) -> String {
        format!("{} ({}, fixed in {})", self.text, self.id, self.fixed)
    }

    /// Returns the fault as a vulnerability. `None` if no client of the cluster can reach it.
    pub fn vulnerability(&self) -> Option<Vulnerability> {
        let is_open = self.by_clients.unwrap_or(true);
        is_open.then(|| Vulnerability { id: self.id.clone(), text: self.text.clone() })
    }
}
