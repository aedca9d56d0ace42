//! Checks a source and its target before a migration.

use super::{
    inventory::{Index, Inventory},
    options::{HOW_TO_SKIP, KNOWN, Options},
    settings, target,
};
use crate::{
    http::{Api, basic_auth, elements, text},
    http_import::{add_source_checks, check_url, connect},
    opensearch::{
        api::{admin, get},
        config::{ALLOWLIST, relay_address},
        shards::{named, values},
    },
};
use mainstay_drivers::{
    Result,
    engine::Node,
    migration::{MigrationPreflight, SourceDatabase},
};
use mainstay_engine_support::{migrating::only, version_key};
use mainstay_model::{error::sanitize, migration::MigrationCheck};
use std::collections::BTreeSet;

pub(super) const NO_DUMPS: &str = "OpenSearch cannot load a file";
pub(super) const USE_SOURCE: &str = "migrate from the running server with --from";

pub(super) fn source_api(source: &SourceDatabase) -> Result<Api> {
    let login =
        (!source.user.is_empty()).then(|| basic_auth(&source.user, source.password.reveal()));
    connect(source, login.unwrap_or_default())
}

/// The number of the cluster's other nodes.
pub(super) fn peers(node: &Node) -> u64 {
    node.plan.peers.as_ref().map_or(0, Vec::len) as u64
}

pub(super) async fn check(
    node: &Node,
    source: Option<&SourceDatabase>,
) -> Result<MigrationPreflight> {
    let Some(source) = source else {
        return Ok(only(vec![MigrationCheck::stop("method", NO_DUMPS, USE_SOURCE)]));
    };
    let mut checks = vec![check_empty(node).await?];
    checks.extend(check_allowlist(node).await?);
    checks.extend(check_url(source, &KNOWN));
    match Options::read(source) {
        Ok(options) => add_source_checks(node, checks, check_source(node, source, &options)).await,
        Err(e) => {
            checks.push(MigrationCheck::stop("url", e.message, "correct the source's URL"));
            Ok(only(checks))
        }
    }
}

async fn check_empty(node: &Node) -> Result<MigrationCheck> {
    let contents = target::contents(node).await?;
    let names: BTreeSet<&str> = contents.iter().map(|(name, _)| name.as_str()).collect();
    Ok(if names.is_empty() {
        MigrationCheck::ok("target", "the cluster has no indices, templates, pipelines or scripts")
    } else {
        let found = format!("the cluster already has {}", named(&names));
        MigrationCheck::stop("target", found, "create a new cluster for the migration")
    })
}

/// A node that an earlier release started does not allow the relay's address.
async fn check_allowlist(node: &Node) -> Result<Option<MigrationCheck>> {
    let path = "/_nodes/_local/settings?flat_settings=true";
    let found = get(&admin(node)?, "reading its settings", path).await?;
    let relay = relay_address(node).to_string();
    let is_allowed = values(&found["nodes"])
        .any(|one| elements(&one["settings"][ALLOWLIST]).any(|address| text(address) == relay));
    Ok((!is_allowed).then(|| {
        MigrationCheck::stop(
            "restart",
            "the cluster was started without the setting that a migration needs",
            &format!("run `mainstay cluster restart {}`", node.plan.cluster_name),
        )
    }))
}

async fn check_source(
    node: &Node,
    source: &SourceDatabase,
    options: &Options,
) -> Result<MigrationPreflight> {
    let api = source_api(source)?;
    let about = get(&api, "logging in", "/").await?;
    let version = text(&about["version"]["number"]);
    let is_opensearch = about["version"]["distribution"] == "opensearch";
    // OpenSearch can be set to call itself Elasticsearch 7.10.
    if !is_opensearch && !(vec![7, 9]..vec![8]).contains(&version_key(version)) {
        return Ok(only(vec![MigrationCheck::stop(
            "version",
            format!("the source is not OpenSearch, and has the version \"{}\"", sanitize(version)),
            "migrate from OpenSearch, or from Elasticsearch 7.9 to 7.17",
        )]));
    }
    let inventory = Inventory::read(&api, options).await?;
    let found = format!("the number of indices and data streams is {}", inventory.tables());
    let mut checks = vec![MigrationCheck::ok("login", found)];
    checks.extend(obstacles(&inventory));
    let differences = notes(&inventory, peers(node)).join("; ");
    let fix = "make sure that the applications do not depend on that";
    checks.push(MigrationCheck::warning("differences", differences, fix));
    let sizes = inventory.all_indices().into_iter().map(|index| index.bytes);
    let bytes = sizes.fold(0, u64::saturating_add);
    Ok(MigrationPreflight { bytes, tables: inventory.tables(), ..only(checks) })
}

/// Returns why the documents of an index cannot be copied, and what to do.
fn obstacle(index: &Index) -> Option<(&'static str, &'static str)> {
    let stored = &index.mappings["_source"];
    let is_filtered =
        elements(&stored["includes"]).chain(elements(&stored["excludes"])).next().is_some();
    if index.is_closed {
        Some(("are closed", "open them"))
    } else if stored["enabled"] == false || is_filtered {
        Some(("do not keep whole documents in _source", "fill them from your application"))
    } else if index.settings["index.blocks.read"] == "true" {
        Some(("cannot be read", "remove index.blocks.read"))
    } else if index.number("index.number_of_shards") != Some(index.primaries) {
        Some(("lack a shard", "repair the source"))
    } else {
        None
    }
}

/// Returns a failed check for each reason for which indices cannot be copied.
pub(super) fn obstacles(inventory: &Inventory) -> Vec<MigrationCheck> {
    let all = inventory.all_indices();
    let reasons: BTreeSet<_> = all.iter().copied().filter_map(obstacle).collect();
    let check = |reason: (&'static str, &'static str)| {
        let with_it = all.iter().filter(|index| obstacle(index) == Some(reason));
        let names: BTreeSet<&str> = with_it.map(|index| index.name.as_str()).collect();
        let (what, fix) = reason;
        let found = format!("the indices {} {what}", named(&names));
        MigrationCheck::stop("indices", found, &format!("{fix}; or, {HOW_TO_SKIP}"))
    };
    reasons.into_iter().map(check).collect()
}

/// Says what is left out or will differ, in one sentence each.
pub(super) fn notes(inventory: &Inventory, peers: u64) -> Vec<String> {
    let mut notes =
        vec!["users, roles, cluster settings and the jobs of plugins are not copied".to_string()];
    if !inventory.left_out.is_empty() {
        let names: BTreeSet<&str> = inventory.left_out.iter().map(String::as_str).collect();
        notes.push(format!("these are skipped or belong to plugins: {}", named(&names)));
    }
    if !inventory.streams.is_empty() {
        let note = "the backing indices of data streams are numbered from 1, and get the settings \
                    of the current template";
        notes.push(note.into());
    }
    notes.extend(settings::notes(&inventory.indices, peers));
    notes
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    #[test]
    fn an_index_that_cannot_be_read_whole_stops_the_migration() {
        let settings = json!({ "index.number_of_shards": "2" });
        let good = Index { name: "good".into(), settings, primaries: 2, ..Index::default() };
        assert_eq!(obstacle(&good), None);
        let mapped = |stored| Index { mappings: json!({ "_source": stored }), ..good.clone() };
        let indices = vec![
            mapped(json!({ "enabled": false })),
            mapped(json!({ "excludes": ["a"] })),
            mapped(json!({ "includes": ["a"] })),
            Index { is_closed: true, ..good.clone() },
            Index { primaries: 1, ..good.clone() },
        ];
        for index in &indices {
            assert!(obstacle(index).is_some(), "{index:?}");
        }
        assert_eq!(obstacles(&Inventory { indices, ..Inventory::default() }).len(), 3);
    }
}
