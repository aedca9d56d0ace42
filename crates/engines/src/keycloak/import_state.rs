//! Records the progress of a migration into the cluster. The record is the database's comment,
//! because that survives the emptying of the database, is replicated, and changes in one
//! transaction with the data.

use super::database::{OWNER, postgres_node};
use mainstay_drivers::{Result, engine::Node, migration::MigratedData};
use mainstay_model::Error;
use mainstay_postgres::{as_owner, sql};

const REPLACING_COMMENT: &str = "mainstay: a migration replaces this database";
const IMPORTED_PREFIX: &str = "mainstay: imported ";

#[derive(Debug, PartialEq)]
pub(super) enum ImportState {
    /// The data is the cluster's own.
    Own,
    /// The data may be incomplete, or has not been compared yet. Keycloak's server would write to
    /// it, so the server is not started.
    Replacing,
    /// The data was compared and then adapted to the cluster, so it cannot be compared again.
    Imported(MigratedData),
}

impl ImportState {
    pub(super) async fn read(node: &Node) -> Result<ImportState> {
        const COMMENT: &str = "SELECT coalesce(shobj_description(oid, 'pg_database'), '')
            FROM pg_database WHERE datname = current_database()";
        let session = as_owner(&postgres_node(node)).await?;
        let comment: String = session
            .query_one_scalar(COMMENT, &[])
            .await
            .map_err(sql("reading the state of the migration"))?;
        Ok(ImportState::parse(&comment))
    }

    fn parse(comment: &str) -> ImportState {
        if comment == REPLACING_COMMENT {
            return ImportState::Replacing;
        }
        let json = comment.strip_prefix(IMPORTED_PREFIX).and_then(|rest| hex::decode(rest).ok());
        let migrated = json.and_then(|json| serde_json::from_slice(&json).ok());
        migrated.map_or(ImportState::Own, ImportState::Imported)
    }

    /// Returns the comment for this state. The migration's result has names from the source, so it
    /// is hex-encoded, and needs no quoting.
    fn comment(&self) -> Result<String> {
        Ok(match self {
            ImportState::Own => String::new(),
            ImportState::Replacing => REPLACING_COMMENT.into(),
            ImportState::Imported(migrated) => {
                let json = serde_json::to_vec(migrated).map_err(Error::internal)?;
                format!("{IMPORTED_PREFIX}{}", hex::encode(json))
            }
        })
    }

    /// Stores this state in one transaction with `statements`, each of which ends with a semicolon.
    pub(super) async fn write(&self, node: &Node, statements: &str) -> Result<()> {
        let batch = format!("{statements} COMMENT ON DATABASE {OWNER} IS '{}'", self.comment()?);
        let session = as_owner(&postgres_node(node)).await?;
        session.batch_execute(&batch).await.map_err(sql("preparing Keycloak's database"))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_state_is_read_back_from_a_comment_without_quotes() {
        let migrated = MigratedData { tables: 2, rows: Some(3), notes: vec!["it's \\ odd".into()] };
        for state in [ImportState::Own, ImportState::Replacing, ImportState::Imported(migrated)] {
            let comment = state.comment().unwrap();
            assert!(!comment.contains(['\'', '\\']), "{comment}");
            assert_eq!(ImportState::parse(&comment), state);
        }
        assert_eq!(ImportState::parse("the database of our logins"), ImportState::Own);
    }
}
