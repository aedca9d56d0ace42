//! Collects the jobs of `pg_cron` in a dump, and keeps them out of `cron.job`, where they would run
//! at once.

use super::statement::Statement;
use crate::{
    connect::sql,
    migration::jobs::{Job, Jobs, jobs_query},
};
use mainstay_drivers::Result;
use mainstay_model::Error;
use tokio_postgres::Client;

/// The table that takes the rows of `cron.job`.
const TABLE: &str = "pg_temp.mainstay_jobs";
const COLUMNS: &str = "jobid bigint, schedule text, command text, nodename text, nodeport int, database text, username text, \
    active bool, jobname text";

#[derive(Default)]
pub(super) struct CronJobs {
    has_table: bool,
    /// The calls of `cron.schedule` and its like.
    calls: Vec<String>,
}

impl CronJobs {
    /// Returns the statement to run: one that writes to `cron.job` writes to [`TABLE`] instead. A
    /// call such as `cron.schedule` is kept for [`Self::finish`], and gives `None`. Without the
    /// extension (`has_cron`), a call is returned unchanged, and fails where the dump has it.
    pub async fn divert(
        &mut self,
        client: &Client,
        statement: Statement,
        has_cron: bool,
    ) -> Result<Option<Statement>> {
        if has_cron && statement.calls_in_schema("cron") {
            self.calls.push(statement.text);
            return Ok(None);
        }
        let Some(diverted) = statement.writing_to("cron", "job", TABLE) else {
            return Ok(Some(statement));
        };
        let create = format!("CREATE TABLE IF NOT EXISTS {TABLE} ({COLUMNS})");
        client.batch_execute(&create).await.map_err(sql("collecting the jobs"))?;
        self.has_table = true;
        Ok(Some(diverted))
    }

    /// Returns the jobs. The calls run in a transaction that is rolled back.
    pub async fn finish(self, client: &Client, database: Option<&str>) -> Result<Jobs> {
        const ACTION: &str = "scheduling the jobs of the dump";
        let rows = if self.has_table { read(client, TABLE).await? } else { vec![] };
        let mut jobs = Jobs::new(rows, database);
        if self.has_table {
            client.batch_execute(&format!("DROP TABLE {TABLE}")).await.map_err(sql(ACTION))?;
        }
        if !self.calls.is_empty() {
            // A dump turns `row_security` off, which makes the policy of `cron.job` an error.
            let calls = format!("BEGIN; SET LOCAL row_security = on;\n{}", self.calls.join("\n"));
            client.batch_execute(&calls).await.map_err(sql(ACTION))?;
            let own = "(SELECT * FROM cron.job WHERE database = pg_catalog.current_database())";
            jobs.extend(read(client, own).await?);
            client.batch_execute("ROLLBACK").await.map_err(sql(ACTION))?;
        }
        Ok(jobs)
    }
}

async fn read(client: &Client, table: &str) -> Result<Vec<Job>> {
    let json: String =
        client.query_one_scalar(&jobs_query(table), &[]).await.map_err(sql("reading the jobs"))?;
    serde_json::from_str(&json).map_err(Error::internal)
}
