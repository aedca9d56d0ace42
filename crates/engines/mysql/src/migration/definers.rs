//! Gives views, routines, triggers and events their definers, after one account has loaded them
//! all.
//!
//! An account that may name any definer could run code as an administrator. So each object is
//! created again in a session of its own definer, who is no administrator.
//!
//! A *scratch server* is the isolated instance into which a trial loads the definitions, to find
//! the statements that the cluster would refuse.

use super::{
    account_plan::AccountPlan,
    advice::{Origin, with_advice},
    dump::DumpFilter,
    live::run_unlogged,
    login, pipe,
    rights::{ANY_HOST, AccountName, Definition, StoredObject, database_pattern},
    server_accounts::read_definitions,
    target::Target,
};
use crate::{
    connect::{Session, admin_session, ident, literal, sql_error, to_named_row},
    dialect::dialect,
    extract::cluster_session,
    login_file::LoginFile,
};
use mainstay_drivers::{
    Result,
    engine::{Exposure, Node},
    progress::Progress,
};
use mainstay_model::{Error, Secret, db_user::DbAccount, migration::MigrationCheck};
use sqlx::Row;
use std::{
    collections::{BTreeMap, BTreeSet},
    io::Cursor,
};

const ACTION: &str = "setting the definers";

/// Returns the stored objects of the migrated databases, each with the definer that it should have.
pub(super) async fn wanted(
    node: &Node,
    session: &mut Session,
    plan: &AccountPlan,
) -> Result<Vec<(Definition, AccountName)>> {
    let owner = AccountName::new(&node.plan.accounts.user.user, ANY_HOST);
    let mut objects = vec![];
    for database in &plan.databases {
        for definition in read_definitions(session, &database.name).await? {
            let key = definition.object.lookup_key(database.has_lower_case_names);
            objects.push((definition, plan.definers.get(&key).unwrap_or(&owner).clone()));
        }
    }
    Ok(objects)
}

/// Creates the objects with a wrong definer again. This must precede the grants, because a routine
/// loses those when it is dropped. On a scratch server, returns the statements that were refused.
pub(super) async fn assign(
    target: Target<'_>,
    plan: &AccountPlan,
    origin: Origin,
) -> Result<Vec<MigrationCheck>> {
    let node = target.server;
    let mut reader = cluster_session(node).await?;
    let mut objects = wanted(node, &mut reader, plan).await?;
    let is_wrong = |(found, definer): &(Definition, AccountName)| found.definer != *definer;
    if !objects.iter().any(is_wrong) {
        return Ok(vec![]);
    }
    // Triggers fire in the order of their creation, and a package is dropped with its body.
    let depends_on_others = ["TRIGGER", "PACKAGE BODY"];
    objects.retain(|object| {
        is_wrong(object) || depends_on_others.contains(&object.0.object.kind.as_str())
    });
    let mut scripts = vec![];
    for run in objects.chunk_by(|a, b| a.1 == b.1) {
        let mut script = b"DELIMITER ;;\n".to_vec();
        for (found, _) in run {
            script.extend(recreation(node, &mut reader, &found.object).await?);
        }
        scripts.push((&run[0].1, script));
    }
    let definers: BTreeSet<&AccountName> = scripts.iter().map(|(definer, _)| *definer).collect();
    let mut admin = admin_session(node).await?;
    let mut logins = BTreeMap::new();
    for definer in definers {
        logins.insert(definer, admit(node, &mut admin, plan, definer).await?);
    }
    let mut obstacles = vec![];
    for (definer, script) in scripts {
        let filter = target.set_up(DumpFilter::new(dialect(node).vendor, false));
        let progress = Progress::default();
        let loaded =
            pipe::feed_client(node, &logins[definer], Cursor::new(script), filter, &progress).await;
        let filter = loaded
            .map_err(|e| with_advice(e, origin).context(format!("as the definer {definer}")))?;
        // `Origin::Source` omits the line numbers, which mean nothing to the user for this script.
        obstacles.extend(
            filter.obstacles.iter().map(|found| found.to_check(target.cluster, Origin::Source)),
        );
    }
    for definer in logins.keys() {
        dismiss(node, &mut admin, plan, definer).await?;
    }
    Ok(obstacles)
}

/// Returns the statements that drop an object and create it again, with the settings that it has
/// stored.
async fn recreation(node: &Node, reader: &mut Session, object: &StoredObject) -> Result<Vec<u8>> {
    let StoredObject { database, kind, name } = object;
    let collation_query = format!(
        "SELECT DEFAULT_COLLATION_NAME FROM information_schema.SCHEMATA WHERE SCHEMA_NAME = {}",
        literal(database)
    );
    let database_collation = reader.scalar(ACTION, &collation_query).await?;
    let database = ident(database);
    let name = ident(name);
    // The text is in the character set of the client that wrote it.
    reader.run(ACTION, "SET SESSION character_set_results = binary").await?;
    let shown = reader.try_rows(&format!("SHOW CREATE {kind} {database}.{name}")).await;
    let shown = shown.map_err(|e| sql_error(&node.plan.name, ACTION, &e))?;
    reader.run(ACTION, "SET SESSION character_set_results = utf8mb4").await?;
    // The column of `SHOW CREATE` that has the statement.
    let column = match kind.as_str() {
        "VIEW" => 1,
        "EVENT" => 3,
        _ => 2,
    };
    let unreadable = || Error::internal(format!("the server does not print the {object}"));
    let row = shown.first().ok_or_else(unreadable)?;
    let text = row.try_get_unchecked::<&[u8], usize>(column).map_err(|_| unreadable())?;
    let stored = to_named_row(row);
    let settings = ["sql_mode", "time_zone", "character_set_client", "collation_connection"];
    let assignment = |name: &&str| Some(format!("{name} = {}", literal(stored.get(*name)?)));
    let assignments = Vec::from_iter(settings.iter().filter_map(assignment)).join(", ");
    // The parameters and variables of stored code have the database's collation of that time.
    let old_collation = stored.get("Database Collation").filter(|old| **old != database_collation);
    let collate = |collation: &String| format!("ALTER DATABASE COLLATE {};;\n", literal(collation));
    let before = old_collation.map(collate).unwrap_or_default();
    let after = old_collation.map(|_| collate(&database_collation)).unwrap_or_default();
    // Only in Oracle mode does MariaDB 10.11 know packages.
    let mode = if kind.starts_with("PACKAGE") { "ORACLE" } else { "" };
    let head = format!(
        "SET NAMES utf8mb4;;\nSET sql_mode = '{mode}';;\nUSE {database};;\nDROP {kind} IF EXISTS {name};;\n{before}SET {assignments};;\n"
    );
    Ok([head.as_bytes(), text, b"\n;;\n", after.as_bytes()].concat())
}

/// Returns the database user that an earlier migration has made of this account. A scratch server
/// has none.
fn managed<'a>(node: &'a Node, definer: &AccountName) -> Option<&'a DbAccount> {
    node.plan.accounts.find(&definer.user).filter(|_| node.exposure == Exposure::Served)
}

/// Lets a definer log in and create objects until [`dismiss`], on this node only. No client can
/// connect meanwhile, and clearing the target takes the rights away too.
async fn admit(
    node: &Node,
    admin: &mut Session,
    plan: &AccountPlan,
    definer: &AccountName,
) -> Result<LoginFile> {
    if definer.user == node.plan.accounts.user.user {
        return login::cluster_user_login(node).await;
    }
    let account = definer.quoted();
    let mut statements = vec![];
    let password = match managed(node, definer) {
        Some(user) => user.password.clone(),
        None => {
            let password = Secret::new(hex::encode(rand::random::<[u8; 16]>()));
            statements
                .push(format!("ALTER USER {account} IDENTIFIED BY {}", literal(password.reveal())));
            password
        }
    };
    statements.push(format!("ALTER USER {account} ACCOUNT UNLOCK"));
    let databases = plan.databases.iter().map(|database| database_pattern(&database.name));
    statements.extend(databases.map(|database| format!("GRANT ALL ON {database}.* TO {account}")));
    run_unlogged(admin, &statements).await?;
    LoginFile::for_user(node, &definer.user, &password, None).await
}

/// Takes back what [`admit`] has granted.
async fn dismiss(
    node: &Node,
    admin: &mut Session,
    plan: &AccountPlan,
    definer: &AccountName,
) -> Result<()> {
    if definer.user == node.plan.accounts.user.user {
        return Ok(());
    }
    let account = definer.quoted();
    let databases = plan.databases.iter().map(|database| database_pattern(&database.name));
    let mut statements: Vec<String> =
        databases.map(|database| format!("REVOKE ALL ON {database}.* FROM {account}")).collect();
    if managed(node, definer).is_none_or(|managed| managed.user.disabled) {
        statements.push(format!("ALTER USER {account} ACCOUNT LOCK"));
    }
    run_unlogged(admin, &statements).await
}
