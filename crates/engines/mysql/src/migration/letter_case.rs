//! Handles `lower_case_table_names`, with which a server finds a table whatever the case of its
//! name. A cluster with that setting stores the names in lower case, unlike a source without it.

use super::server::has_lower_case_names;
use crate::{
    connect::{Session, literal},
    extract::catalog::{Catalog, Object},
};
use mainstay_drivers::{Result, engine::Node};
use mainstay_model::{ActionKind, error::sanitize, migration::MigrationCheck};
use std::collections::BTreeMap;

const CHECK: &str = "table names";

/// Returns the cluster's `entries` under the names that these tables have in `original`.
pub(super) fn spelled_like<T, U>(
    entries: BTreeMap<String, T>,
    original: &BTreeMap<String, U>,
) -> BTreeMap<String, T> {
    let spellings = BTreeMap::from_iter(original.keys().map(|name| (name.to_lowercase(), name)));
    let spell = |name: String| spellings.get(&name).map_or(name, |found| found.to_string());
    entries.into_iter().map(|(name, entry)| (spell(name), entry)).collect()
}

/// Returns a copy of the catalog that is the same however a server prints its definitions. With
/// `ignores_case`, the names of tables are in lower case.
pub(super) fn comparable(catalog: &Catalog, ignores_case: bool) -> Catalog {
    let fold = |text: &String, has_table: bool| {
        if ignores_case && has_table { text.to_lowercase() } else { text.clone() }
    };
    let mut folded = Catalog::default();
    for (object, parts) in &catalog.0 {
        let Object { table, kind, name } = object;
        let key = Object {
            table: fold(table, true),
            kind: object.kind,
            name: fold(name, *kind == "view"),
        };
        let names_tables = ["view", "foreign key"].contains(kind);
        // A server that reads a view's printed definition may put its joins into parentheses.
        let ignored: &[char] = if *kind == "view" { &['(', ')'] } else { &[] };
        let plain = parts.iter().map(|part| fold(part, names_tables).replace(ignored, ""));
        folded.0.entry(key).or_default().extend(plain);
    }
    folded
}

/// Checks that every name which finds a table at the source finds the same one in the cluster.
pub(super) async fn check(
    node: &Node,
    database: &str,
    source: &mut Session,
    cluster: &mut Session,
) -> Result<Option<MigrationCheck>> {
    let create = ActionKind::CreateCluster.action();
    let create = create.with_args(format!("NAME --engine {}", node.plan.engine));
    match (has_lower_case_names(source).await?, has_lower_case_names(cluster).await?) {
        (true, false) => {
            let finding = "the source ignores the case of table names (lower_case_table_names) and the cluster does not, so queries would not find their tables";
            let command = create.with_args("--set lower_case_table_names=1").command;
            let fix = format!("only a new cluster can have this setting; run: {command}");
            Ok(Some(MigrationCheck::stop(CHECK, finding, &fix)))
        }
        (false, true) => {
            let query = format!(
                "SELECT TABLE_NAME FROM information_schema.TABLES WHERE TABLE_SCHEMA = {}",
                literal(database)
            );
            let names = source.rows("listing the tables", &query).await?;
            let fix =
                format!("for a cluster without lower_case_table_names, run: {}", create.command);
            Ok(check_names(names.into_iter().flatten().flatten(), &fix))
        }
        _ => Ok(None),
    }
}

/// Checks what becomes of these names in lower case.
fn check_names(names: impl Iterator<Item = String>, fix: &str) -> Option<MigrationCheck> {
    let mut seen = BTreeMap::new();
    for name in names {
        if let Some(other) = seen.insert(name.to_lowercase(), name.clone()) {
            let [first, second] = [other, name].map(|name| sanitize(&name));
            let finding = format!("{first} and {second} would be one name in the cluster");
            return Some(MigrationCheck::stop(
                CHECK,
                finding,
                &format!("rename one of them; {fix}"),
            ));
        }
    }
    let (_, changed) = seen.iter().find(|(lower, name)| lower != name)?;
    let finding = format!(
        "the cluster lists names such as {} in lower case; queries still find the tables",
        sanitize(changed)
    );
    Some(MigrationCheck::warning(CHECK, finding, fix))
}
