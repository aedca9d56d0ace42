//! The roles of the cluster's user and of additional users, in the security plugin's format.

use crate::http::elements;
use mainstay_model::db_user::{DbAccess, DbUser};
use serde_json::{Value, json};

/// The cluster permissions for reading, and below for writing. They open no index by themselves:
/// the plugin also checks each part of a request against the permissions on its index.
const CLUSTER_READ: [&str; 3] =
    ["cluster:monitor/main", "cluster:monitor/health", "indices:data/read/*"];
const CLUSTER_WRITE: [&str; 2] = ["indices:data/write/bulk", "indices:data/write/reindex"];
const INDEX_READ: [&str; 10] = [
    "indices:data/read/*",
    "indices:monitor/*",
    "indices:admin/aliases/get",
    "indices:admin/analyze*",
    "indices:admin/data_stream/get",
    "indices:admin/get",
    "indices:admin/mappings/*",
    "indices:admin/resolve/index",
    "indices:admin/shards/search_shards",
    "indices:admin/validate/query*",
];
/// A document with a new field changes the mapping.
const INDEX_WRITE: [&str; 3] =
    ["indices:data/write/*", "indices:admin/mapping/*put", "indices:admin/refresh*"];

/// A regular expression for all actions but those that change aliases, or delete, block or clone
/// indices.
const SAFE_ACTIONS: &str = "/indices:(?!admin/(aliases$|delete|block|resize)).*/";

/// Returns the role of the cluster's user. It has [`SAFE_ACTIONS`] on all indices, and the other
/// actions on all except the security index.
///
/// This split makes the server refuse an unsafe action on `*`, which would be dangerous. The server
/// is configured to leave the security index out of a change to `_all`. For that it replaces the
/// indices in every part of the request, so one `*` among several alias actions would apply each
/// action to all indices.
pub(super) fn cluster_user_role() -> Value {
    json!({
        "cluster_permissions": [
            "cluster_monitor", "indices:*", "cluster:admin/component_template/*",
            "cluster:admin/ingest/*", "cluster:admin/script*", "cluster:admin/search/pipeline/*",
            "cluster:admin/reindex/*", "cluster:admin/tasks/cancel",
        ],
        "index_permissions": [
            { "index_patterns": ["*"], "allowed_actions": [SAFE_ACTIONS] },
            { "index_patterns": [without_security_index("*")], "allowed_actions": ["indices:*"] },
        ],
    })
}

/// Returns the role of an additional user. Templates, pipelines and scripts can affect any index,
/// so only an owner of all indices gets them.
pub(super) fn additional_user_role(user: &DbUser) -> Value {
    let has_all_indices = user.keys.is_empty() || user.keys.iter().any(|pattern| pattern == "*");
    let mut cluster_actions = CLUSTER_READ.to_vec();
    let mut index_actions = INDEX_READ.to_vec();
    match user.access {
        DbAccess::Owner if has_all_indices => return cluster_user_role(),
        DbAccess::Owner => {
            cluster_actions.extend(CLUSTER_WRITE);
            index_actions = vec!["indices:*"];
        }
        DbAccess::ReadWrite => {
            cluster_actions.extend(CLUSTER_WRITE);
            index_actions.extend(INDEX_WRITE);
        }
        DbAccess::ReadOnly | DbAccess::Replication => {}
    }
    let patterns: Vec<String> = if has_all_indices {
        cluster_actions.push("cluster_monitor");
        vec!["*".into()]
    } else {
        user.keys.iter().map(|pattern| without_security_index(pattern)).collect()
    };
    json!({
        "cluster_permissions": cluster_actions,
        "index_permissions": [{ "index_patterns": patterns, "allowed_actions": index_actions }],
    })
}

/// Whether the pattern has only characters that an index name can have, and that
/// [`without_security_index`] translates.
pub(super) fn is_valid_pattern(pattern: &str) -> bool {
    let is_allowed =
        |c: char| (c.is_alphanumeric() && !c.is_uppercase()) || matches!(c, '*' | '.' | '_' | '-');
    (1..=255).contains(&pattern.len())
        && !pattern.starts_with(['_', '-'])
        && pattern.chars().all(is_allowed)
}

/// Turns a pattern into a regular expression that never matches the security index.
fn without_security_index(pattern: &str) -> String {
    format!("/(?![.]opendistro_security$){}/", pattern.replace('.', "[.]").replace('*', ".*"))
}

/// Whether a role that the server returned has the wanted permissions. The server adds empty
/// fields, which are ignored.
pub(super) fn has_permissions(actual: &Value, wanted: &Value) -> bool {
    let index_permissions = |role: &Value| -> Vec<[Value; 2]> {
        elements(&role["index_permissions"])
            .map(|entry| [entry["index_patterns"].clone(), entry["allowed_actions"].clone()])
            .collect()
    };
    actual["cluster_permissions"] == wanted["cluster_permissions"]
        && index_permissions(actual) == index_permissions(wanted)
}

#[cfg(test)]
mod tests {
    use super::*;
    use mainstay_model::Time;

    #[test]
    fn a_pattern_cannot_be_a_regular_expression_of_its_own() {
        assert!(is_valid_pattern("logs-2.*_ü"));
        for pattern in ["", "Logs", "/.*/", "a|b", "a,b", "-a", "_all", "${user.name}", "<a>"] {
            assert!(!is_valid_pattern(pattern), "{pattern}");
        }
        assert_eq!(without_security_index("*.a"), "/(?![.]opendistro_security$).*[.]a/");
    }

    #[test]
    fn a_role_is_compared_without_the_fields_that_the_server_adds() {
        let reader = DbUser::new("web".into(), DbAccess::ReadOnly, Time(0));
        let wanted = additional_user_role(&reader);
        let mut actual = wanted.clone();
        actual["index_permissions"][0]["fls"] = json!([]);
        assert!(has_permissions(&actual, &wanted));
        let limited = DbUser { keys: vec!["logs*".into()], ..reader };
        assert!(!has_permissions(&actual, &additional_user_role(&limited)));
        assert!(!has_permissions(&Value::Null, &wanted));
    }
}
