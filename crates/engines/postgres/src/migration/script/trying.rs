//! Runs the statements of a dump in a trial: without rows, and going on after errors.

use super::{
    Failure, Loader,
    statement::{DumpAction, Statement},
};
use tokio_postgres::error::DbError;

impl Loader<'_> {
    /// Runs one statement, and records a refusal as an obstacle. Inside a transaction, a savepoint
    /// lets the trial go on after that. Statements that write rows are left out, but the first one
    /// for each table is prepared.
    pub(super) async fn try_out(&mut self, statement: &Statement) -> Result<(), Failure> {
        // These control the transaction themselves. `CREATE EXTENSION` is among them because the
        // loader may commit before it, which would end the savepoint.
        const WITHOUT_SAVEPOINT: [&str; 10] = [
            "BEGIN",
            "START",
            "COMMIT",
            "END",
            "ROLLBACK",
            "ABORT",
            "SAVEPOINT",
            "RELEASE",
            "SET TRANSACTION",
            "CREATE EXTENSION",
        ];
        let table = statement.written_table().map(String::from);
        let is_first_write = self
            .trial
            .as_mut()
            .zip(table)
            .is_some_and(|(trial, table)| trial.unfilled.insert(table));
        let is_left_out = statement.needs_rows()
            && !statement.is_copy_from_stdin()
            && !statement.involves_hypertable()
            && statement.action(false) == DumpAction::Run;
        if is_left_out && !is_first_write {
            return Ok(());
        }
        let has_savepoint =
            !statement.starts_any(&WITHOUT_SAVEPOINT) && self.is_in_transaction().await?;
        if has_savepoint {
            self.client.batch_execute("SAVEPOINT mainstay_trial").await?;
        }
        let result = match is_left_out {
            // This finds a missing table or column.
            true => self.client.prepare(&statement.text).await.map(drop).map_err(Failure::from),
            false => self.run_statement(statement).await,
        };
        let mut end = "RELEASE mainstay_trial";
        match result {
            Ok(()) => {}
            Err(Failure::Statement(e)) => {
                let Some(refusal) = e.as_db_error() else { return Err(e.into()) };
                self.record_obstacle(statement, refusal);
                // After a failure, it is not known which role the session has.
                self.role = None;
                end = "ROLLBACK TO mainstay_trial; RELEASE mainstay_trial";
            }
            Err(failure) => return Err(failure),
        }
        if has_savepoint {
            self.client.batch_execute(end).await?;
        }
        Ok(())
    }

    fn record_obstacle(&mut self, statement: &Statement, e: &DbError) {
        let fix = self.way_out(statement, e);
        let line = self.lines.number;
        let Some(trial) = self.trial.as_mut().filter(|trial| !trial.is_own_fault(statement, e))
        else {
            return;
        };
        let place = if trial.is_archive { String::new() } else { format!("line {line}, ") };
        trial.obstacles.add(
            &(place + &statement.heading()),
            statement.created_name(),
            e.message(),
            &fix,
        );
    }
}
