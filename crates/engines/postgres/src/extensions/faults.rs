//! Keeps users from creating an extension of which the cluster's build has a faulty version, until
//! an administrator names it in a setting. A database that has the extension keeps it.
//!
//! An event trigger refuses the statement in SQL. It reads the refusals from a file beside the
//! node's configuration, so they follow the build and the setting, and not the data.

use super::offered;
use mainstay_drivers::{
    Result,
    engine::{Node, NodePlan},
};
use mainstay_model::{ActionKind, Error, ErrorCode, Message, error::sanitize};
use std::collections::BTreeMap;

pub(crate) const ALLOW_SETTING: &str = "mainstay.allow_vulnerable_extensions";

/// The major version whose builds get fixed extensions first.
const NEWEST_MAJOR: u32 = 18;

pub(crate) const TRIGGER: &str = "mainstay_refuse_extension";

/// The body of the trigger. An isolated instance has another configuration file, and no refusals.
pub(crate) const ON_CREATE: &str = "
DECLARE refusal text; BEGIN
    SELECT pg_read_file(current_setting('config_file') || '.refusals', 0, 100000, true)::jsonb ->> e.extname INTO refusal
      FROM pg_event_trigger_ddl_commands() c JOIN pg_extension e ON (e.tableoid, e.oid) = (c.classid, c.objid)
     WHERE NOT (SELECT rolsuper FROM pg_roles WHERE rolname = session_user);
    IF refusal IS NOT NULL THEN
        RAISE insufficient_privilege USING MESSAGE = refusal;
    END IF;
END";

fn names(list: &str) -> impl Iterator<Item = &str> {
    list.split(',').map(str::trim).filter(|name| !name.is_empty())
}

fn allowed(plan: &NodePlan) -> impl Iterator<Item = &str> {
    plan.settings.get(ALLOW_SETTING).into_iter().flat_map(|list| names(list))
}

/// Refuses a name that would allow nothing, such as `pgvector`.
pub(crate) fn validate(settings: &BTreeMap<String, String>) -> Result<()> {
    let list = settings.get(ALLOW_SETTING).map_or("", String::as_str);
    let Some(unknown) = names(list).find(|name| offered::find(name).is_none()) else {
        return Ok(());
    };
    let message = format!(
        "\"{}\" is not the name of an offered extension; example: vector,pg_partman",
        sanitize(unknown)
    );
    Err(Error::invalid(&format!("settings.{ALLOW_SETTING}"), message))
}

/// Says why the extension must not be created, and names both ways to get it. An edition's own
/// extension is not among the offered ones, and is protected by revoking its functions.
pub(crate) fn refusal(node: &Node, name: &str) -> Option<Message> {
    let faults = node.extension_faults.get(offered::find(name)?.name)?;
    if allowed(&node.plan).any(|allowed| allowed == name) {
        return None;
    }
    let cluster = &node.plan.cluster_name;
    let upgrade = ActionKind::UpgradeCluster.on(cluster).target(NEWEST_MAJOR);
    let list = Vec::from_iter(allowed(&node.plan).chain([name])).join(",");
    let allow =
        ActionKind::ChangeSettings.on(cluster).with_args(format!("--set {ALLOW_SETTING}={list}"));
    let text = format!(
        "extension {name} has known faults in the build of this cluster: {}. To get a fixed \
         version, run {upgrade}. To accept the faults, an administrator runs {allow}",
        faults.join("; ")
    );
    Some(Message::new(text, [upgrade, allow]))
}

pub(crate) fn require_allowed(node: &Node, name: &str) -> Result<()> {
    refusal(node, name).map_or(Ok(()), |text| Err(Error::conflict(ErrorCode::NotAllowed, text)))
}

pub(super) fn refusals(node: &Node) -> BTreeMap<&str, String> {
    let names = node.extension_faults.keys().map(String::as_str);
    names.filter_map(|name| Some((name, refusal(node, name)?.text))).collect()
}

/// Whether each database needs the trigger.
pub(crate) fn has_refusals(node: &Node) -> bool {
    !refusals(node).is_empty()
}
