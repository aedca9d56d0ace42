//! Brings the extensions of a database to the versions that the server has. The SQL functions of an
//! extension are stored in each database, so a new build alone does not fix them.

use super::{
    creation::{recreate_sql, update_in_empty_schemas_sql},
    offered::{self, Trust},
    setup,
    upkeep::RECREATED,
};
use crate::{
    cells::Cells,
    collations::databases_and_templates,
    connect::{Session, connect_admin, connect_admin_to, connect_owner_to, ident, sql},
    edition,
    names::Name,
};
use mainstay_drivers::{Result, engine::Node};
use mainstay_model::{
    ActionKind, Error, ErrorCode, build::is_pinned, credentials::Credentials, error::sanitize,
    text::shell_word,
};

const ACTION: &str = "listing the outdated extensions";

/// An update waits neither for a replica nor long for a lock, behind which clients would queue.
const SESSION_SETTINGS: &str = "SET synchronous_commit = local; SET lock_timeout = '10s'";

/// The [trusted copies](crate::trusted) have no scripts for updates, so the session reads the
/// originals.
const USE_ORIGINALS: &str = "SELECT set_config(name, boot_val, false) FROM pg_settings
    WHERE name IN ('extension_control_path', 'extension_destdir')";

/// Lists the extensions of another version than the installed one, required ones first. `owner` is
/// set if the extension's objects belong to a user, as its script needs no superuser.
const OUTDATED: &str = "
SELECT e.extname::text AS name,
       CASE WHEN NOT v.superuser AND NOT r.rolsuper THEN r.rolname::text END AS owner
  FROM pg_extension e JOIN pg_available_extensions a ON a.name = e.extname
  JOIN pg_available_extension_versions v ON (v.name, v.version) = (a.name, a.default_version)
  JOIN pg_roles r ON r.oid = e.extowner
 WHERE e.extversion <> a.default_version
 ORDER BY v.requires IS NOT NULL, e.oid";

/// Whether any extension is outdated. This reads only the control files, and so is much faster.
const HAS_OUTDATED: &str = "SELECT EXISTS (SELECT FROM pg_available_extensions WHERE installed_version <> default_version)";

struct Outdated {
    name: String,
    owner: Option<String>,
}

/// Updates the extensions in every database of a primary, and returns a warning for each failure.
pub(crate) async fn update_all(node: &Node) -> Result<Vec<String>> {
    let session = connect_admin(node).await?;
    if session.query_one_scalar("SELECT pg_is_in_recovery()", &[]).await.map_err(sql(ACTION))? {
        return Ok(vec![]);
    }
    let mut warnings = vec![];
    for database in databases_and_templates(node).await? {
        match update_database(node, &database).await {
            Ok(failures) => warnings.extend(failures),
            Err(e) if e.is_transient() => return Err(e),
            Err(e) => warnings.push(format!(
                "the extensions of database {} were not updated: {}",
                sanitize(&database.to_string()),
                e.message
            )),
        }
    }
    Ok(warnings)
}

/// Updates extensions that are older than the node's build, such as those of a restored backup. It
/// does nothing for a node that runs on the machine's packages. While a patch can still be rolled
/// back, the extensions must keep the old build's versions.
pub(crate) async fn catch_up(node: &Node) -> Result<()> {
    if is_pinned(&node.plan.version) && !node.plan.is_updating {
        for warning in update_all(node).await? {
            tracing::warn!(node = %node.plan.name, "{warning}");
        }
    }
    Ok(())
}

/// Updates one extension, if it is outdated.
pub(super) async fn update_one(node: &Node, database: &Name, name: &str) -> Result<()> {
    let Some(session) = connect_admin_to(node, database).await? else { return Ok(()) };
    let outdated = list_outdated(node, &session).await?;
    let Some(extension) = outdated.iter().find(|extension| extension.name == name) else {
        return Ok(());
    };
    update(node, database, &session, extension).await
}

async fn update_database(node: &Node, database: &Name) -> Result<Vec<String>> {
    let Some(session) = connect_admin_to(node, database).await? else { return Ok(vec![]) };
    let mut warnings = vec![];
    for extension in list_outdated(node, &session).await? {
        if let Err(e) = update(node, database, &session, &extension).await {
            let advice = advice(node, &database.to_string(), &extension.name);
            warnings.push(format!("{}; {advice}", e.message));
        }
    }
    Ok(warnings)
}

fn advice(node: &Node, database: &str, name: &str) -> String {
    if RECREATED.contains(&name) {
        return "drop the extension and create it again".into();
    }
    if offered::find(name).is_none() {
        return "run ALTER EXTENSION … UPDATE yourself".into();
    }
    let update = ActionKind::AddExtension.on(&node.plan.cluster_name).target(name);
    let database = sanitize(database);
    format!(
        "to try again, run {}",
        update.with_args(format!("--database {}", shell_word(&database)))
    )
}

/// Lists the outdated extensions, and prepares the session for their updates. The engine's own
/// extension, such as TimescaleDB, is left out, as it is updated at every start.
async fn list_outdated(node: &Node, session: &Session) -> Result<Vec<Outdated>> {
    let settings = format!("{SESSION_SETTINGS}; {USE_ORIGINALS}");
    session.batch_execute(&settings).await.map_err(sql(ACTION))?;
    if !session.query_one_scalar::<bool, _>(HAS_OUTDATED, &[]).await.map_err(sql(ACTION))? {
        return Ok(vec![]);
    }
    let of_edition = edition::for_node(node).map(|edition| edition.extension);
    let mut outdated = vec![];
    for row in session.query(OUTDATED, &[]).await.map_err(sql(ACTION))? {
        outdated.push(Outdated { name: row.cell("name")?, owner: row.cell("owner")? });
    }
    outdated.retain(|extension| Some(extension.name.as_str()) != of_edition);
    Ok(outdated)
}

/// Updates one extension. That may replace its functions, so the [`setup`] statements, which set
/// their privileges, run again in the same transaction.
async fn update(
    node: &Node,
    database: &Name,
    session: &Session,
    extension: &Outdated,
) -> Result<()> {
    let name = extension.name.as_str();
    let action = format!(
        "updating the extension {} in database {}",
        sanitize(name),
        sanitize(&database.to_string())
    );
    let alter = format!("ALTER EXTENSION {} UPDATE", ident(name));
    if let Some(owner) = &extension.owner {
        let session = log_in_as(node, database, owner).await.map_err(|e| e.context(&action))?;
        let statements = format!("{SESSION_SETTINGS}; SET ROLE {}; {alter}", ident(owner));
        return session.batch_execute(&statements).await.map_err(sql(&action));
    }
    let setup = setup::statements(&node.plan, name);
    let statements = match offered::find(name).map(|offered| offered.trust) {
        _ if RECREATED.contains(&name) => recreate_sql(node, name),
        None | Some(Trust::ByAuthors) => alter,
        Some(Trust::Declarative) => alter + &setup,
        Some(Trust::Guarded) => update_in_empty_schemas_sql(name) + &setup,
    };
    session.batch_execute(&statements).await.map_err(sql(&action))
}

/// Logs in as the owner of an extension. The script may call that user's code, and the new objects
/// must belong to that user, so it cannot run in a session of the superuser.
async fn log_in_as(node: &Node, database: &Name, owner: &str) -> Result<Session> {
    let mut node = node.clone();
    let accounts = &mut node.plan.accounts;
    if owner != accounts.user.user {
        let Some(account) = accounts.find(owner).cloned() else {
            let message = format!(
                "Mainstay cannot log in as its owner {}, who must run ALTER EXTENSION … UPDATE",
                sanitize(owner)
            );
            return Err(Error::conflict(ErrorCode::NotAllowed, message));
        };
        let user = account.user.login.unwrap_or_else(|| owner.into());
        accounts.user = Credentials { user, password: account.password, database: None };
    }
    connect_owner_to(&node, &database.to_string()).await
}
