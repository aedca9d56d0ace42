//! Copies a database with PostgreSQL's own tools: definitions, rows, and then indexes and
//! constraints. Everything is created as the cluster's user, so that no code of the source runs
//! with more rights. The objects get their owners and privileges afterwards.

use super::{
    FROM_USER_TABLES, NOT_IN_EXTENSION,
    access::SourceAccess,
    as_notes, database,
    hypertables::{CHUNK_SCHEMA, Hypertables},
    locale::{self, Adopted, Locale},
    login::{self, Login, query_json, query_text},
    pipe::{EXCLUDE_OPTIONS, check_exit, copy_rows, restore_tool},
    policies,
    psql_session::PsqlSession,
    qualified_name::{QualifiedName, quoted_name},
    rights, settings,
    target::{connect_target, installed_extensions},
    unreplicated,
};
use crate::{
    cells::Cells,
    column_versions,
    connect::{connect_admin, ident, sql},
    extensions,
    parameters::custom,
    tools::{LONG_TIMEOUT, Tool},
};
use mainstay_drivers::{
    Result,
    engine::{Exposure, Node},
    files,
    migration::SourceDatabase,
    progress::Progress,
    runtime::ToolOutput,
};
use mainstay_engine_support::{arg, migrating::SOURCE, private_file, remove_file};
use mainstay_model::{Error, ErrorCode, error::sanitize};
use std::{
    collections::{BTreeMap, BTreeSet},
    path::PathBuf,
    time::{Duration, Instant},
};
use tokio::time::sleep;

const MAX_JOBS: u32 = 4;
const PROGRESS_INTERVAL: Duration = Duration::from_millis(500);
/// The database is measured at every tenth update of the progress.
const MEASURE_EVERY: u64 = 10;

/// Copies a source whose writes are stopped, and returns notes for the user.
pub(super) async fn copy(
    node: &Node,
    source: &SourceDatabase,
    progress: &Progress,
) -> Result<Vec<String>> {
    let schema_dump = SchemaDump::for_node(node);
    let from = login::source(node, source).await?;
    let copied =
        with_progress(node, progress, "copying the database", copy_parts(node, from, &schema_dump))
            .await;
    schema_dump.remove().await?;
    copied
}

/// Empties the cluster's database, and then copies the tables, their rows, the indexes and
/// constraints, the hypertables, the rights and the settings. The materialized views are filled
/// last, with the rights of their owners.
async fn copy_parts(node: &Node, from: Login, schema_dump: &SchemaDump) -> Result<Vec<String>> {
    let adopted = create_database(node, &from).await?;
    schema_dump.fetch(node, from.clone()).await?;
    let entries = schema_dump.prepare(node, &from).await?;
    schema_dump.restore(node, &entries, "--section=pre-data").await?;
    let hypertables = Hypertables::from_source(node, &from).await?;
    copy_all_rows(node, &from).await?;
    let access = SourceAccess::fetch(node, &from).await?;
    rights::create_roles(node, &access.plan).await?;
    schema_dump.restore(node, &entries, "--section=post-data").await?;
    // The policies of row-level security exist now, and must not apply to the copy of the rows of
    // hypertables.
    policies::grant_bypass_rls(node).await?;
    hypertables.copy(node, &from).await?;
    policies::revoke_bypass_rls(node).await?;
    access.copy(node).await?;
    settings::copy(node, &mut PsqlSession::open(node, from.clone(), SOURCE).await?).await?;
    refresh_views(node, from).await?;
    analyze(node).await?;
    let notes = as_notes(access.checks(node)).into_iter();
    Ok(notes.chain(adopted.note()).chain(hypertables.left_out()).collect())
}

/// Makes the cluster's database empty, and gives it the source's locale.
pub(super) async fn create_database(node: &Node, from: &Login) -> Result<Adopted> {
    database::prepare(node).await?;
    let query = format!(
        "SELECT {} FROM pg_database d WHERE datname = current_database();",
        locale::OF_DATABASE
    );
    let in_source: Locale = query_json(node, from.clone(), SOURCE, &query).await?;
    locale::adopt(node, &in_source).await
}

/// The files with a source's definitions, and with the list of those that are restored.
pub(super) struct SchemaDump {
    schema: PathBuf,
    list: PathBuf,
}

impl SchemaDump {
    /// Returns the paths of the node's files. An isolated instance is the scratch server in which a
    /// migration is tried first, and its files are named `trial`.
    pub fn for_node(node: &Node) -> SchemaDump {
        let path = node.paths.run.join(if node.exposure == Exposure::Served {
            "migration"
        } else {
            "trial"
        });
        SchemaDump { schema: path.with_extension("schema"), list: path.with_extension("list") }
    }

    pub fn exists(&self) -> bool {
        files::is_file(&self.schema)
    }

    pub async fn remove(&self) -> Result<()> {
        remove_file(&self.schema).await?;
        remove_file(&self.list).await
    }

    /// Dumps the source's definitions, without chunks and without the schema that a live migration
    /// has created there.
    pub async fn fetch(&self, node: &Node, from: Login) -> Result<()> {
        let definitions = [
            &["-w", "-Fc", "--schema-only", "-N", CHUNK_SCHEMA, "-N", "mainstay_op_*"][..],
            &EXCLUDE_OPTIONS,
            &["-f"],
        ]
        .concat();
        let args = definitions.into_iter().map(String::from).chain([arg(&self.schema)]).collect();
        let dump = Tool { name: "pg_dump", args, env: from, stdin: vec![], timeout: LONG_TIMEOUT };
        check_exit("pg_dump", &dump.run(node).await?)?;
        if column_versions::is_supported(node) {
            return Ok(());
        }
        let mut archive = files::read(&self.schema)?;
        column_versions::remove_from_archive(&mut archive);
        node.put_files(vec![private_file(self.schema.clone(), archive)]).await
    }

    /// Lists the dump's entries that the cluster's user can create. A hypertable gets its own
    /// trigger from TimescaleDB, and user mappings are copied with the rights.
    pub async fn entries(&self, node: &Node) -> Result<String> {
        let args = vec!["-l".into(), arg(&self.schema)];
        let listed =
            Tool { name: "pg_restore", args, env: vec![], stdin: vec![], timeout: LONG_TIMEOUT }
                .run_checked(node)
                .await?;
        let (remaining, _) = without_superuser_entries(
            &String::from_utf8_lossy(&listed.stdout),
            &installed_extensions(node).await?,
        );
        Ok(without_entries(&remaining, |entry| {
            entry.contains(" TRIGGER ") && entry.contains(" ts_insert_blocker ")
                || entry.starts_with("0 0 USER MAPPING ")
        }))
    }

    /// Creates the extensions that Mainstay offers, and lets the user create functions that set an
    /// application's parameters. Returns the [`Self::entries`] that are still to be restored.
    pub async fn prepare(&self, node: &Node, from: &Login) -> Result<String> {
        // Ordered by OID, each extension comes after those that it requires.
        const EXTENSIONS_AND_SCHEMAS: &str = "SELECT json_build_array(
    (SELECT coalesce(json_agg(json_build_array(extname, nspname) ORDER BY e.oid), '[]')
       FROM pg_extension e JOIN pg_namespace n ON n.oid = extnamespace),
    (SELECT json_object_agg(nspname, oid::text) FROM pg_namespace),
    ARRAY(SELECT DISTINCT split_part(s, '=', 1) FROM pg_proc, unnest(proconfig) s));";
        const SCHEMAS: &str =
            "SELECT nspname::text, pg_has_role($1::text, nspowner, 'USAGE') FROM pg_namespace";
        let (mut used, oids, parameters): (
            Vec<QualifiedName>,
            BTreeMap<String, String>,
            Vec<String>,
        ) = query_json(node, from.clone(), SOURCE, EXTENSIONS_AND_SCHEMAS).await?;
        custom::allow(node, &parameters).await?;
        used.retain(|(name, _)| extensions::obstacle(node, name).is_none());
        for (name, schema) in &used {
            extensions::create_in(node, name, schema).await?;
        }
        // Schemas that the cluster has already are not created again, and the user cannot comment
        // on those that it does not own.
        let mut skipped_prefixes = vec![];
        for row in connect_target(node)
            .await?
            .query(SCHEMAS, &[&node.plan.accounts.user.user])
            .await
            .map_err(sql("listing the schemas"))?
        {
            let name: &str = row.cell(0)?;
            let is_own: bool = row.cell(1)?;
            // An entry begins with the OIDs of its catalogue and its object. 2615 is
            // `pg_namespace`.
            skipped_prefixes.extend(oids.get(name).map(|oid| format!("2615 {oid} SCHEMA ")));
            skipped_prefixes.extend((!is_own).then(|| format!("0 0 COMMENT - SCHEMA {name} ")));
        }
        Ok(without_entries(&self.entries(node).await?, |entry| {
            skipped_prefixes.iter().any(|start| entry.starts_with(start))
        }))
    }

    /// Restores those `entries` that belong to `section`, an argument such as `--section=pre-data`.
    pub async fn restore(&self, node: &Node, entries: &str, section: &str) -> Result<()> {
        let jobs = job_count(node).await?.to_string();
        let out =
            self.run_restore(node, entries, &["--exit-on-error", section, "-j", &jobs]).await?;
        check_exit("pg_restore", &out)
    }

    /// Restores the entries in their order, goes on after errors, and returns the error output.
    pub async fn try_restore(&self, node: &Node, entries: &str) -> Result<String> {
        let out = self.run_restore(node, entries, &[]).await?;
        // Without a refused statement, a failure has another cause.
        if !out.stderr.contains("Command was: ") {
            check_exit("pg_restore", &out)?;
        }
        Ok(out.stderr)
    }

    async fn run_restore(
        &self,
        node: &Node,
        entries: &str,
        options: &[&str],
    ) -> Result<ToolOutput> {
        node.put_files(vec![private_file(self.list.clone(), entries)]).await?;
        let list = arg(&self.list);
        let schema = arg(&self.schema);
        let role = format!("--role={}", node.plan.accounts.user.user);
        let files = [role.as_str(), "-L", list.as_str(), schema.as_str()];
        restore_tool(node, &[options, &files[..]].concat()).run(node).await
    }
}

/// Removes entries from a list of `pg_restore -l`. An entry is the text after the number of its
/// line.
fn without_entries(list: &str, is_left_out: impl Fn(&str) -> bool) -> String {
    list.lines()
        .filter(|line| !line.split_once("; ").is_some_and(|(_, entry)| is_left_out(entry)))
        .flat_map(|line| [line, "\n"])
        .collect()
}

/// Lists the indexes that `REPLICA IDENTITY USING INDEX` names.
pub(super) async fn identity_indexes(
    node: &Node,
    login: Login,
    server_name: &str,
) -> Result<Vec<QualifiedName>> {
    const INDEXES: &str = "
        SELECT coalesce(json_agg(json_build_array(n.nspname, c.relname)), '[]')
        FROM pg_index
        JOIN pg_class c ON c.oid = indexrelid
        JOIN pg_namespace n ON n.oid = c.relnamespace
        WHERE indisreplident;";
    query_json(node, login, server_name, INDEXES).await
}

/// Splits the entries in two. The first list has the keys, their attachments to those of
/// partitioned tables, and the given `indexes`. The second has the rest.
pub(super) fn split_key_entries(entries: &str, indexes: &[QualifiedName]) -> (String, String) {
    // After three numbers, a line has `CONSTRAINT schema table name` or `INDEX ATTACH schema name`.
    // In both, the name is the fourth word.
    let words = |line: &str| line.split(' ').skip(3).map(String::from).collect::<Vec<_>>();
    let is_kind = |line: &[String], kind: &[&str]| {
        line.iter().zip(kind).filter(|(a, b)| a == b).count() == kind.len()
    };
    let constraints = entries.lines().map(words).filter(|line| is_kind(line, &["CONSTRAINT"]));
    let keys: BTreeSet<String> = constraints.filter_map(|line| line.get(3).cloned()).collect();
    let mut key_entries = String::new();
    let mut rest = String::new();
    for line in entries.lines() {
        let entry = words(line);
        let is_key = is_kind(&entry, &["CONSTRAINT"])
            || is_kind(&entry, &["INDEX", "ATTACH"])
                && entry.get(3).is_some_and(|name| keys.contains(name));
        let is_named = indexes
            .iter()
            .any(|(schema, name)| entry.join(" ").starts_with(&format!("INDEX {schema} {name} ")));
        let part = if is_key || is_named { &mut key_entries } else { &mut rest };
        part.extend([line, "\n"]);
    }
    (key_entries, rest)
}

/// Selects the materialized views. A condition and the semicolon follow.
const VIEWS: &str = "
SELECT coalesce(json_agg(format('%I.%I', n.nspname, c.relname)), '[]')
FROM pg_class c JOIN pg_namespace n ON n.oid = c.relnamespace
WHERE c.relkind = 'm'";

/// Refreshes the materialized views that are populated at the source. All are emptied first, so a
/// view that reads from another one fails until that is filled, and is tried again.
pub(super) async fn refresh_views(node: &Node, from: Login) -> Result<()> {
    let filled: Vec<String> =
        query_json(node, from, SOURCE, &format!("{VIEWS} AND c.relispopulated;")).await?;
    // Only names from the cluster's own catalogue are put into statements.
    let mut views: Vec<String> = query_json(
        node,
        login::target(node),
        login::CLUSTER,
        &format!("{VIEWS} AND {NOT_IN_EXTENSION};"),
    )
    .await?;
    views.retain(|view| filled.contains(view));
    let client = login::target_client(node).await?;
    for view in &views {
        let empty = format!("REFRESH MATERIALIZED VIEW {view} WITH NO DATA");
        client.batch_execute(&empty).await.map_err(sql("emptying the materialized views"))?;
    }
    while !views.is_empty() {
        let mut failed = vec![];
        let mut last_error = None;
        for view in &views {
            if let Err(e) = client.batch_execute(&format!("REFRESH MATERIALIZED VIEW {view}")).await
            {
                failed.push(view.clone());
                last_error =
                    Some(sql(&format!("filling the materialized view {}", sanitize(view)))(e));
            }
        }
        match last_error {
            Some(e) if failed.len() == views.len() => return Err(e),
            _ => views = failed,
        }
    }
    Ok(())
}

async fn job_count(node: &Node) -> Result<u32> {
    Ok(node.runtime.host_resources(&node.paths.root).await?.cpus.clamp(1, MAX_JOBS))
}

/// Copies several tables in parallel. The source is read-only, so they are consistent with each
/// other.
async fn copy_all_rows(node: &Node, from: &Login) -> Result<()> {
    let largest = format!(
        "SELECT coalesce(json_agg(json_build_array(nspname, relname, bytes)), '[]')
         FROM (
             SELECT n.nspname, c.relname, pg_table_size(c.oid) AS bytes
             {FROM_USER_TABLES} AND c.relkind = 'r'
             ORDER BY 3 DESC
             LIMIT 200
         ) x;"
    );
    let largest: Vec<(String, String, u64)> =
        serde_json::from_str(&query_text(node, from.clone(), "the source", &largest).await?)
            .map_err(Error::internal)?;
    let largest = largest
        .into_iter()
        .map(|(schema, name, bytes)| (format!("{}.{}", ident(&schema), ident(&name)), bytes));
    // Only the first job can reach the excluded tables, as the others name their own.
    let mut shares = distribute_tables(largest, job_count(node).await?);
    shares[0].extend(exclusion_args(node, from).await?);
    futures::future::try_join_all(
        shares.into_iter().map(|args| copy_rows(node, from.clone(), args, login::target(node))),
    )
    .await
    .map(drop)
}

/// Returns the arguments of `pg_dump` that exclude chunks, and the tables of extensions that are not
/// copied as rows.
async fn exclusion_args(node: &Node, from: &Login) -> Result<Vec<String>> {
    let tables = unreplicated::extension_tables(node, from).await?;
    let others = tables
        .iter()
        .filter(|(_, is_copied)| !is_copied)
        .map(|(table, _)| format!("--exclude-table-data={}", quoted_name(table)));
    Ok(others.chain([format!("--exclude-schema={CHUNK_SCHEMA}")]).collect())
}

/// Distributes the tables, and returns the arguments of `pg_dump` for each job. The first job
/// copies every table that no other does.
fn distribute_tables(
    largest_first: impl Iterator<Item = (String, u64)>,
    jobs: u32,
) -> Vec<Vec<String>> {
    let mut shares = vec![(0, vec![]); jobs as usize];
    for (name, bytes) in largest_first {
        if let Some((sum, names)) = shares.iter_mut().min_by_key(|(sum, _)| *sum) {
            *sum += bytes;
            names.push(name);
        }
    }
    let others = || shares.iter().skip(1).map(|(_, names)| names).filter(|names| !names.is_empty());
    let first = others().flatten().map(|name| format!("--exclude-table-data={name}")).collect();
    std::iter::once(first)
        .chain(others().map(|names| names.iter().map(|name| format!("--table={name}")).collect()))
        .collect()
}

/// Removes the entries that only a superuser may create: event triggers, and extensions that are
/// not true in `creatable`. Returns the remaining list and a note for each. A table that needs one
/// of them fails later, with its name.
pub(super) fn without_superuser_entries(
    list: &str,
    creatable: &BTreeMap<String, bool>,
) -> (String, Vec<String>) {
    let mut remaining = String::new();
    let mut notes = vec![];
    for line in list.lines() {
        // A line begins with three numbers. A comment on a removed object is removed without a
        // note.
        let entry = line.splitn(4, ' ').nth(3).unwrap_or_default();
        let (is_comment, entry) =
            entry.strip_prefix("COMMENT - ").map_or((false, entry), |object| (true, object));
        let name_after = |kind: &str| {
            entry.strip_prefix(kind).map(|rest| {
                rest.trim_start_matches(['-', ' ']).split(' ').next().unwrap_or_default()
            })
        };
        let left_out = match (name_after("EXTENSION "), name_after("EVENT TRIGGER ")) {
            (Some(name), _) if creatable.get(name) != Some(&true) => {
                Some(format!("extension {}", sanitize(name)))
            }
            (None, Some(name)) => Some(format!("event trigger {}", sanitize(name))),
            _ => None,
        };
        match left_out {
            None => remaining.extend([line, "\n"]),
            Some(object) if !is_comment => {
                notes.push(format!("left out: {object}, which only a superuser can create"))
            }
            Some(_) => {}
        }
    }
    (remaining, notes)
}

pub(super) async fn analyze(node: &Node) -> Result<()> {
    login::target_client(node)
        .await?
        .batch_execute("ANALYZE")
        .await
        .map_err(sql("updating the statistics"))
}

/// Runs `work` until it ends or is cancelled, and reports the elapsed time and the size of the
/// database meanwhile.
pub(super) async fn with_progress<T>(
    node: &Node,
    progress: &Progress,
    action: &str,
    work: impl Future<Output = Result<T>>,
) -> Result<T> {
    tokio::select! {
        result = work => result,
        cancelled = report_until_cancelled(node, progress, action) => Err(cancelled),
    }
}

async fn report_until_cancelled(node: &Node, progress: &Progress, action: &str) -> Error {
    let started = Instant::now();
    let mut megabytes = 0;
    for round in 0u64.. {
        if round.is_multiple_of(MEASURE_EVERY) {
            megabytes = database_megabytes(node).await.unwrap_or(megabytes);
        }
        progress.start_phase(&format!(
            "{action}: {megabytes} MB, {} min",
            started.elapsed().as_secs() / 60
        ));
        sleep(PROGRESS_INTERVAL).await;
        if progress.is_cancelled() {
            break;
        }
    }
    Error::conflict(ErrorCode::Cancelled, format!("{action} was cancelled"))
}

async fn database_megabytes(node: &Node) -> Result<i64> {
    const SIZE: &str = "SELECT pg_database_size($1::name) >> 20";
    connect_admin(node)
        .await?
        .query_one_scalar(SIZE, &[&login::database(node)])
        .await
        .map_err(sql("measuring the database"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_table_is_copied_by_one_job() {
        let tables = |sizes: &[u64]| {
            sizes.iter().map(|size| (format!("t{size}"), *size)).collect::<Vec<_>>().into_iter()
        };
        assert_eq!(
            distribute_tables(tables(&[9, 5, 3, 2, 1]), 2)[1],
            ["--table=t5", "--table=t3", "--table=t2"]
        );
        assert_eq!(
            distribute_tables(tables(&[9, 5]), 4),
            [["--exclude-table-data=t5"], ["--table=t5"]]
        );
        assert_eq!(distribute_tables(tables(&[]), 4), [[""; 0]]);
    }

    #[test]
    fn keys_come_first_with_those_of_partitions() {
        let keys = "5; 2606 7 CONSTRAINT public events events_pkey app
6; 2606 8 CONSTRAINT public events_26 events_26_pkey app
8; 0 0 INDEX ATTACH public events_26_pkey app
11; 1259 10 INDEX public by code app
";
        let rest = "4; 1259 6 TABLE public events app
7; 1259 9 INDEX public events_day app
9; 0 0 INDEX ATTACH public events_26_day app
10; 2606 9 FK CONSTRAINT public events events_fkey app
";
        let mut all: Vec<&str> = keys.lines().chain(rest.lines()).collect();
        all.sort_by_key(|line| line.split(';').next().and_then(|n| n.parse::<u32>().ok()));
        assert_eq!(
            split_key_entries(&all.join("\n"), &[("public".into(), "by code".into())]),
            (keys.to_string(), rest.to_string())
        );
    }

    #[test]
    fn what_only_a_superuser_creates_is_left_out_and_told() {
        let list = "; Archive created at 2026-12-23
2; 3079 16385 EXTENSION - pg_trgm 
4012; 0 0 COMMENT - EXTENSION pg_trgm 
3; 3079 16390 EXTENSION - pg_stat_statements 
4013; 0 0 COMMENT - EXTENSION pg_stat_statements 
4014; 3466 16400 EVENT TRIGGER - watch root
215; 1259 16401 TABLE public extension app
4015; 0 0 COMMENT public TABLE extension app
";
        let creatable =
            [("pg_trgm".to_string(), true), ("pg_stat_statements".to_string(), false)].into();
        let (remaining, notes) = without_superuser_entries(list, &creatable);
        let wanted = list
            .lines()
            .filter(|line| !line.contains("stat_statements") && !line.contains("watch"));
        assert_eq!(remaining.lines().collect::<Vec<_>>(), wanted.collect::<Vec<_>>());
        assert_eq!(notes.len(), 2);
        assert!(notes[0].contains("extension pg_stat_statements"), "{notes:?}");
        assert!(notes[1].contains("event trigger watch"), "{notes:?}");
    }
}
