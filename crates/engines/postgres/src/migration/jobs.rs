//! Migrates the jobs of `pg_cron`. They are saved in `Record::Jobs` and scheduled only when the
//! migration ends, so that none runs before.

use super::{
    list_names,
    login::{self, Login, query_json},
    psql_session::PsqlSession,
    record::Record,
    rights::Plan,
    target::connect_target,
};
use crate::{connect::sql, extensions};
use mainstay_drivers::{Result, engine::Node};
use mainstay_engine_support::migrating::SOURCE;
use mainstay_model::{error::sanitize, migration::MigrationCheck};
use serde::{Deserialize, Serialize};

pub(super) const EXTENSION: &str = "pg_cron";
const NAME: &str = "jobs";

/// A row of `cron.job`. Early versions lack some columns.
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
#[serde(default)]
pub(super) struct Job {
    jobid: Option<i64>,
    jobname: Option<String>,
    schedule: String,
    command: String,
    database: Option<String>,
    username: Option<String>,
    active: Option<bool>,
}

impl Job {
    fn title(&self) -> String {
        self.jobname.clone().unwrap_or_else(|| format!("job {}", self.jobid.unwrap_or_default()))
    }
}

#[derive(Debug, Default)]
pub(super) struct Jobs {
    /// The jobs that run in the migrated database.
    own: Vec<Job>,
    others: Vec<Job>,
    /// Whether the migration's user may not see all jobs.
    is_incomplete: bool,
}

/// Returns a query for the jobs in a table, as JSON.
pub(super) fn jobs_query(table: &str) -> String {
    format!("SELECT coalesce(pg_catalog.json_agg(j), '[]')::text FROM {table} j")
}

impl Jobs {
    /// Separates the jobs of `database` from the others. If its name is unknown, the jobs count as
    /// its own only if all run in the same database.
    pub fn new(all: Vec<Job>, database: Option<&str>) -> Jobs {
        let first = all.iter().find_map(|job| job.database.clone());
        let is_uniform = all.iter().all(|job| job.database.is_none() || job.database == first);
        let (own, others) = all.into_iter().partition(|job| match (&job.database, database) {
            (None, _) => true,
            (Some(name), Some(database)) => name == database,
            (Some(_), None) => is_uniform,
        });
        Jobs { own, others, is_incomplete: false }
    }

    /// Adds jobs that run in the migrated database.
    pub fn extend(&mut self, jobs: Vec<Job>) {
        self.own.extend(jobs);
    }

    /// Reads the jobs that the session's database has.
    pub async fn from_source(source: &mut PsqlSession) -> Result<Jobs> {
        // This selects the database, whether its jobs can be read, and whether some are hidden.
        const ACCESS: &str = "SELECT json_build_array(
                current_database(),
                coalesce(bool_or(has_schema_privilege(relnamespace, 'USAGE') AND has_table_privilege(c.oid, 'SELECT')), false),
                coalesce(bool_or(row_security_active(c.oid) OR NOT has_schema_privilege(relnamespace, 'USAGE')), false)
            )
            FROM pg_extension, pg_class c JOIN pg_namespace n ON n.oid = c.relnamespace
            WHERE extname = 'pg_cron' AND nspname = 'cron' AND relname = 'job';";
        let (database, is_readable, is_incomplete): (String, bool, bool) =
            source.query_json(ACCESS).await?;
        let all = match is_readable {
            true => {
                let query = jobs_query("cron.job");
                source
                    .query_json(&format!("BEGIN; SET LOCAL row_security = on; {query}; COMMIT;"))
                    .await?
            }
            false => vec![],
        };
        Ok(Jobs { is_incomplete, ..Jobs::new(all, Some(&database)) })
    }

    /// Returns the role that runs the job in the cluster. `pg_cron` needs one that can log in.
    fn user<'a>(plan: &'a Plan, job: &'a Job) -> &'a str {
        let is_login = |name: &&str| {
            plan.is_login(name) && plan.existing.get(*name).is_none_or(|is_assumable| *is_assumable)
        };
        job.username.as_deref().filter(is_login).unwrap_or(plan.user())
    }

    pub fn checks(&self, node: &Node, plan: &Plan) -> Vec<MigrationCheck> {
        let mut checks = vec![];
        let mut warn = |finding: &str, jobs: Vec<&Job>, fix: &str| {
            let names = list_names(jobs.into_iter().map(Job::title));
            checks
                .extend(names.map(|names| {
                    MigrationCheck::warning(NAME, format!("{finding}: {names}"), fix)
                }));
        };
        if let Some(obstacle) = extensions::obstacle(node, EXTENSION) {
            warn("these jobs of pg_cron are not copied", self.own.iter().collect(), &obstacle);
        } else {
            warn(
                "these jobs of pg_cron start in the cluster when the migration ends, and still run at the source",
                self.own.iter().collect(),
                "remove them at the source with cron.unschedule",
            );
            let changes_user = |job: &&Job| {
                let name = job.username.as_deref();
                name.is_some_and(|name| !plan.becomes_user(name) && Jobs::user(plan, job) != name)
            };
            warn(
                &format!(
                    "these jobs run with the rights of {}, as their users get no login",
                    plan.user()
                ),
                self.own.iter().filter(changes_user).collect(),
                "check their commands, or migrate from the server and include roles (--with-roles)",
            );
        }
        warn(
            "these jobs of pg_cron run in other databases, and are not copied",
            self.others.iter().collect(),
            "schedule them with cron.schedule_in_database when their databases have moved",
        );
        checks.extend(self.is_incomplete.then(|| {
            MigrationCheck::warning(
                NAME,
                "the migration's user may not see the jobs of other roles in cron.job, so those are not copied",
                "give it BYPASSRLS and USAGE on the schema cron, or schedule them again in the cluster",
            )
        }));
        checks
    }

    /// Records the jobs for [`start`].
    pub async fn keep(&self, node: &Node, plan: &Plan) -> Result<()> {
        let mapped = self.own.iter().map(|job| Job {
            database: Some(login::database(node).into()),
            username: Some(Jobs::user(plan, job).into()),
            ..job.clone()
        });
        let jobs: Vec<Job> = mapped.collect();
        Record::Jobs.write(node, &jobs).await
    }
}

/// Warns of jobs for the source's database that another database has, as on Amazon RDS. If that one
/// cannot be read, nothing is known.
pub(super) async fn check_elsewhere(
    node: &Node,
    from: &Login,
    name: &str,
) -> Option<MigrationCheck> {
    const HOME: &str = "SELECT to_json(ARRAY(
        SELECT datname FROM pg_database
        WHERE datname = coalesce((SELECT setting FROM pg_settings WHERE name = 'cron.database_name'), 'postgres')
            AND datname <> current_database()
            AND has_database_privilege(oid, 'CONNECT')
            AND EXISTS (SELECT FROM pg_available_extensions WHERE name = 'pg_cron')));";
    let home = query_json::<Vec<String>>(node, from.clone(), SOURCE, HOME).await.ok()?.pop()?;
    let login = from.iter().cloned().chain([("PGDATABASE", home.clone())]).collect();
    let mut session = PsqlSession::open(node, login, SOURCE).await.ok()?;
    let jobs = Jobs::from_source(&mut session).await.ok()?;
    let own = jobs.others.iter().filter(|job| job.database.as_deref() == Some(name));
    let finding = format!(
        "pg_cron in the source's database {} has jobs for this one, which are not copied: {}",
        sanitize(&home),
        list_names(own.map(Job::title))?
    );
    let fix = "after the migration, run CREATE EXTENSION pg_cron and cron.schedule in the cluster, and remove them at the source";
    Some(MigrationCheck::warning(NAME, finding, fix))
}

/// Schedules the recorded jobs. Repeatable.
pub(super) async fn start(node: &Node) -> Result<()> {
    const ACTION: &str = "scheduling the jobs";
    const HAS_EXTENSION: &str =
        "SELECT EXISTS (SELECT FROM pg_extension WHERE extname = 'pg_cron')";
    // Two users that have become one may have had jobs of the same name.
    const INSERT: &str = "
        INSERT INTO cron.job (schedule, command, nodename, nodeport, database, username, active, jobname)
        SELECT schedule, command, 'localhost', 0, database, username, coalesce(active, true),
            CASE row_number() OVER (PARTITION BY jobname, username ORDER BY jobid)
                WHEN 1 THEN jobname ELSE jobname || ' ' || jobid END
        FROM json_to_recordset($1::text::json)
            AS new (jobid bigint, jobname text, schedule text, command text, database text, username text, active bool)
        WHERE username IN (SELECT rolname FROM pg_roles WHERE NOT rolsuper AND NOT rolreplication)
            AND NOT EXISTS (
                SELECT FROM cron.job old
                WHERE (old.schedule, old.command, old.database, old.username) = (new.schedule, new.command, new.database, new.username)
            )
        ON CONFLICT DO NOTHING";
    let Some(jobs) = Record::Jobs.read::<serde_json::Value>(node).await? else { return Ok(()) };
    let admin = connect_target(node).await?;
    if admin.query_one_scalar::<bool, _>(HAS_EXTENSION, &[]).await.map_err(sql(ACTION))? {
        admin.execute(INSERT, &[&jobs.to_string()]).await.map_err(sql(ACTION))?;
    }
    Ok(())
}
