//! Emulates `DISABLE TRIGGER ALL` without a superuser. The owner can disable a table's own
//! triggers, but not those that check foreign keys. These are suppressed with
//! `session_replication_role = replica`, which is set only for statements that write to such a
//! table.

use super::statement::{REPLICATION_ROLE, Statement};
use std::collections::BTreeMap;
use tokio_postgres::{Client, Error};

#[derive(Default)]
pub(super) struct Triggers {
    /// The tables whose triggers are disabled, by OID.
    disabled: BTreeMap<u32, String>,
    /// The table that the last statement wrote to, and whether that was a `COPY`.
    last_write: Option<(String, bool)>,
    /// The `session_replication_role` that the dump itself has set, while the session acts as a
    /// replica.
    saved_role: Option<String>,
}

impl Triggers {
    /// Records that the dump has disabled or enabled all triggers of a table.
    pub async fn set_disabled(
        &mut self,
        client: &Client,
        table: &str,
        is_off: bool,
    ) -> Result<(), Error> {
        match client
            .query_one_scalar::<Option<u32>, _>("SELECT to_regclass($1::text)::oid", &[&table])
            .await?
        {
            Some(id) if is_off => self.disabled.insert(id, table.into()),
            id => id.and_then(|id| self.disabled.remove(&id)),
        };
        Ok(())
    }

    /// Sets `session_replication_role` for the next statement. A replica would not apply rules
    /// either, so in a table with rules the foreign keys are checked, except for a `COPY`.
    pub async fn prepare(&mut self, client: &Client, statement: &Statement) -> Result<(), Error> {
        // This selects whether the table `$1` is among the disabled ones `$2` and can be written as
        // a replica, and the current role. `$3` says whether the statement is a `COPY`.
        const IS_OFF: &str = "SELECT
                 EXISTS (
                     SELECT
                     FROM pg_class
                     WHERE oid = to_regclass($1::text)
                         AND oid = ANY ($2)
                         AND ($3 OR NOT relhasrules)
                 ),
                 current_setting('session_replication_role')";
        // While no table is disabled, no write is tracked.
        let next = statement
            .written_table()
            .filter(|_| !self.disabled.is_empty())
            .map(|table| (table.to_string(), statement.starts_with_words("COPY")));
        if next == self.last_write {
            return Ok(());
        }
        if let Some(role) = self.saved_role.take() {
            client.batch_execute(&format!("SET {REPLICATION_ROLE} = {role}")).await?;
        }
        self.last_write = next;
        let Some((table, is_copy)) = &self.last_write else { return Ok(()) };
        let row = client
            .query_one(IS_OFF, &[table, &self.disabled.keys().collect::<Vec<_>>(), is_copy])
            .await?;
        if row.try_get(0)? && row.try_get::<_, &str>(1)? != "replica" {
            client.batch_execute(&format!("SET {REPLICATION_ROLE} = replica")).await?;
            self.saved_role = Some(row.try_get(1)?);
        }
        Ok(())
    }

    /// Forgets the state of the session, after the dump has connected anew. Disabled triggers stay.
    pub fn reset_session(&mut self) {
        self.last_write = None;
        self.saved_role = None;
    }

    /// Returns a table whose triggers were not enabled again.
    pub fn still_disabled(&self) -> Option<&String> {
        self.disabled.values().next()
    }
}
