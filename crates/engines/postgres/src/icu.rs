//! conda-forge's PostgreSQL 16 is built without ICU. Such a server lets nobody into a database that
//! sorts text with it.

use crate::{
    collations::databases,
    connect::{admin_in, sql},
    edition::is_build,
};
use mainstay_drivers::{Result, engine::Node};
use mainstay_engine_support::host_files;
use mainstay_model::{Error, ErrorCode, backup::BackupMetadata, build::is_pinned, error::sanitize};

pub(super) const OTHER_SERVERS: &str =
    "use version 17 or later, or the packages of apt.postgresql.org";

/// Whether the session's database sorts with ICU, or has or uses a collation of it. PostgreSQL 10
/// and later understand this.
pub(super) const IS_USED: &str = "
EXISTS (SELECT FROM pg_database own WHERE own.datname = current_database() AND to_jsonb(own) ->> 'datlocprovider' = 'i')
OR EXISTS (SELECT FROM pg_collation c WHERE c.collprovider = 'i' AND (c.oid >= 16384 OR c.oid IN (
    SELECT attcollation FROM pg_attribute UNION SELECT refobjid FROM pg_depend WHERE refclassid = 'pg_collation'::regclass)))";

pub(super) fn is_missing(node: &Node) -> bool {
    let bin_dir = &node.installed.bin_dir;
    let header = bin_dir.with_file_name("include").join("pg_config.h");
    is_build(bin_dir)
        && host_files::read_to_string(header)
            .is_ok_and(|text| text.contains("/* #undef USE_ICU */"))
}

/// `need` continues the sentence that says what the node lacks.
pub(super) fn refusal(node: &Node, need: &str) -> Error {
    Error::conflict(
        ErrorCode::BuildUnsupported,
        format!("the build of PostgreSQL {} has no ICU, {need}", node.installed.version),
    )
}

/// A backup does not record whether its data uses ICU, and that of a package does by default.
pub(super) fn check_restore(node: &Node, facts: &BackupMetadata) -> Result<()> {
    let is_from_package = is_pinned(&node.plan.version) && !is_pinned(&facts.pinned_version());
    if !is_from_package || !is_missing(node) {
        return Ok(());
    }
    let need = "which the backup of a package may need; install the packages of this major version from apt.postgresql.org, and \
                restore the backup to a new cluster";
    Err(refusal(node, need))
}

pub(super) async fn check_upgrade(node: &Node, to: &Node) -> Result<()> {
    if !is_missing(to) {
        return Ok(());
    }
    let question = format!("SELECT {IS_USED}");
    for database in databases(node).await? {
        let Some(session) = admin_in(node, &database).await? else { continue };
        if session
            .query_one_scalar::<bool, _>(&question, &[])
            .await
            .map_err(sql("listing the collations"))?
        {
            return Err(refusal(
                to,
                &format!(
                    "with which database {} sorts text; {OTHER_SERVERS}",
                    sanitize(&database.to_string())
                ),
            ));
        }
    }
    Ok(())
}
