//! Refuses data that needs ICU on a server without it. conda-forge's PostgreSQL 16 is built without
//! ICU, and accepts no connection to a database that sorts text with it.

use crate::{
    collations::databases_and_templates,
    connect::{connect_admin_to, sql},
    edition::is_build,
};
use mainstay_drivers::{Result, engine::Node};
use mainstay_engine_support::host_files;
use mainstay_model::{Error, ErrorCode, backup::BackupMetadata, build::is_pinned, error::sanitize};

pub(super) const SERVERS_WITH_ICU: &str =
    "use version 17 or later, or the packages of apt.postgresql.org";

/// A condition: whether the session's database sorts with ICU, or has or uses an ICU collation. It
/// works on PostgreSQL 10 and later.
pub(super) const IS_USED: &str = "
EXISTS (SELECT FROM pg_database own WHERE own.datname = current_database() AND to_jsonb(own) ->> 'datlocprovider' = 'i')
OR EXISTS (SELECT FROM pg_collation c WHERE c.collprovider = 'i' AND (c.oid >= 16384 OR c.oid IN (
    SELECT attcollation FROM pg_attribute UNION SELECT refobjid FROM pg_depend WHERE refclassid = 'pg_collation'::regclass)))";

/// Whether the node's server was built without ICU.
pub(super) fn is_missing(node: &Node) -> bool {
    let bin_dir = &node.installed.bin_dir;
    let header = bin_dir.with_file_name("include").join("pg_config.h");
    is_build(bin_dir)
        && host_files::read_to_string(header)
            .is_ok_and(|text| text.contains("/* #undef USE_ICU */"))
}

/// Returns the error for a server without ICU. `need` continues its message.
pub(super) fn missing_error(node: &Node, need: &str) -> Error {
    Error::conflict(
        ErrorCode::BuildUnsupported,
        format!("the build of PostgreSQL {} has no ICU, {need}", node.installed.version),
    )
}

/// Refuses to restore the backup of a package on a build without ICU. A backup does not record
/// whether its data uses ICU, but packages use it by default.
pub(super) fn require_for_restore(node: &Node, metadata: &BackupMetadata) -> Result<()> {
    // A pinned version names one of Mainstay's builds. The node runs one, but the backup is of a
    // distribution's package.
    let is_from_package = is_pinned(&node.plan.version) && !is_pinned(&metadata.pinned_version());
    if !is_from_package || !is_missing(node) {
        return Ok(());
    }
    let need = "which the backup of a package may need; install the packages of this major version from apt.postgresql.org, and \
                restore the backup to a new cluster";
    Err(missing_error(node, need))
}

/// Refuses to upgrade data that uses ICU to a build without it.
pub(super) async fn require_for_upgrade(node: &Node, target: &Node) -> Result<()> {
    if !is_missing(target) {
        return Ok(());
    }
    let query = format!("SELECT {IS_USED}");
    for database in databases_and_templates(node).await? {
        let Some(session) = connect_admin_to(node, &database).await? else { continue };
        if session
            .query_one_scalar::<bool, _>(&query, &[])
            .await
            .map_err(sql("listing the collations"))?
        {
            return Err(missing_error(
                target,
                &format!(
                    "with which database {} sorts text; {SERVERS_WITH_ICU}",
                    sanitize(&database.to_string())
                ),
            ));
        }
    }
    Ok(())
}
