//! Tries the definitions of a source or a dump in a scratch server, with the steps of the real
//! copy. It goes on after an error, so that all obstacles are found at once.

use super::{
    access::SourceAccess,
    copy::{SchemaDump, create_database, with_progress},
    dump, list_names,
    login::{self, Login, query_json},
    obstacles::{self, Obstacles},
    record::Record,
    rights, script,
    target::{connect_target, installed_extensions},
};
use crate::{Postgres, extensions, names::Name, renaming};
use async_trait::async_trait;
use mainstay_drivers::{
    Result,
    engine::Node,
    migration::{DefinitionTrial, MigrationInput, SourceDatabase},
    progress::Progress,
};
use mainstay_engine_support::migrating::SOURCE;
use mainstay_model::{ErrorCode, error::sanitize, migration::MigrationCheck};

/// The entries of one run of `pg_restore`. Only the end of a tool's error output is kept, and this
/// many errors fit into it.
const ENTRIES_PER_RUN: usize = 100;

#[async_trait]
impl DefinitionTrial for Postgres {
    async fn try_definitions(
        &self,
        node: &Node,
        scratch: &Node,
        input: MigrationInput<'_>,
        progress: &Progress,
    ) -> Result<Vec<MigrationCheck>> {
        Record::remove_all(scratch).await?;
        let trying = async {
            match input {
                MigrationInput::Dump(path) => dump::try_definitions(node, scratch, path).await,
                MigrationInput::Source(source) => try_source(node, scratch, source).await,
            }
        };
        let tried = with_progress(scratch, progress, "trying the definitions", trying).await;
        SchemaDump::for_node(scratch).remove().await?;
        Record::remove_all(scratch).await?;
        match tried {
            Err(e) if !e.is_transient() && e.code != ErrorCode::Cancelled => {
                let fix = "correct that, and check again";
                Ok(vec![MigrationCheck::stop(obstacles::NAME, e.message, fix)])
            }
            tried => tried,
        }
    }
}

/// Tries the source's definitions in the server `scratch`. `node` is the cluster's own node.
async fn try_source(
    node: &Node,
    scratch: &Node,
    source: &SourceDatabase,
) -> Result<Vec<MigrationCheck>> {
    let from = login::source(scratch, source).await?;
    let locale = create_database(scratch, &from).await?;
    let schema_dump = SchemaDump::for_node(scratch);
    schema_dump.fetch(scratch, from.clone()).await?;
    let entries = schema_dump.prepare(scratch, &from).await?;
    let access = SourceAccess::fetch(scratch, &from).await?;
    rights::create_roles(scratch, &access.plan).await?;
    let fix = refusal_advice(node, scratch, &from).await?;
    let lines: Vec<&str> = entries.lines().filter(|line| !line.starts_with(';')).collect();
    let mut obstacles = Obstacles::default();
    // The list has the entries that precede the rows first, so one pass restores both sections.
    for part in lines.chunks(ENTRIES_PER_RUN) {
        let stderr = schema_dump.try_restore(scratch, &(part.join("\n") + "\n")).await?;
        for (message, statement) in refused_statements(&stderr) {
            let (heading, created) = script::describe(statement);
            obstacles.add(&heading, created, message, &fix);
        }
    }
    access.copy(scratch).await?;
    let mut checks = obstacles.into_checks();
    checks.extend(locale.is_refused.then_some(locale.check));
    if source.user != access.plan.user()
        && access.plan.table_owners().contains(source.user.as_str())
    {
        checks.extend(check_names(scratch, source).await?);
    }
    Ok(checks)
}

/// Warns of the objects that depend on the name of the source's user, which is not the cluster's.
async fn check_names(scratch: &Node, source: &SourceDatabase) -> Result<Option<MigrationCheck>> {
    // The search takes the names as patterns.
    let is_plain =
        |name: &str| name.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"_-".contains(&byte));
    if !is_plain(&source.user) || !is_plain(&source.database) {
        return Ok(None);
    }
    let admin = connect_target(scratch).await?;
    let database = Name::new(source.database.as_bytes());
    let uses = renaming::list_name_uses(&admin, &database, &source.user, &source.database).await?;
    let user = &scratch.plan.accounts.user.user;
    Ok(list_names(uses).map(|names| {
        let finding = format!("the user is called {user} in place of {}, and these objects read or contain its name or the database's: {names}", source.user);
        MigrationCheck::warning("names", finding, "check them, or migrate into a cluster with the name of the source's user")
    }))
}

/// Returns the advice for a refused statement. It first names the source's extensions that the
/// cluster cannot create, since the statement may need one of them.
async fn refusal_advice(node: &Node, scratch: &Node, from: &Login) -> Result<String> {
    const EXTENSIONS: &str =
        "SELECT to_json(ARRAY(SELECT extname FROM pg_extension WHERE extname <> 'plpgsql'));";
    const CHANGE: &str =
        "change or drop the object at the source; it is created without superuser rights";
    let used: Vec<String> = query_json(scratch, from.clone(), SOURCE, EXTENSIONS).await?;
    let installed = installed_extensions(scratch).await?;
    let left_out = used.iter().filter(|name| installed.get(*name) != Some(&true));
    // TimescaleDB's extension has the name of its engine, and the cluster has it already.
    let advice = left_out.filter(|name| **name != node.plan.engine).filter_map(|name| {
        let obstacle = extensions::obstacle(node, name)?;
        Some(format!("if it needs the extension {}: {obstacle}; otherwise ", sanitize(name)))
    });
    Ok(advice.chain([CHANGE.to_string()]).collect())
}

/// Returns the server's message and the statement of each error that `pg_restore` has printed.
fn refused_statements(stderr: &str) -> Vec<(&str, &str)> {
    stderr
        .split("pg_restore: error: ")
        .skip(1)
        .map(|error| {
            let (report, statement) = error.split_once("Command was: ").unwrap_or((error, ""));
            let message = report.split_once("ERROR:").map_or(report, |(_, message)| message);
            let statement = statement.split("pg_restore: ").next().unwrap_or_default();
            (message.lines().next().unwrap_or_default().trim(), statement)
        })
        .collect()
}
