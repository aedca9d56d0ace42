//! A session's server-side state between transactions: read from the old primary, recreated on the
//! new one, and compared.
//!
//! A `PinReason` says why a session cannot move to the new primary.

use super::{
    custom::{CustomParameters, SOURCES},
    messages::{NodeExchange, statement_messages},
    settings::{Limits, SETTINGS_REASON, Settings, disable_limits},
    statements::Statements,
};
use mainstay_drivers::sessions::{PinReason, UNKNOWN_PROTOCOL};

const PIN_REASONS: [PinReason; 4] = ["temporary tables", "LISTEN", "advisory locks", "cursors"];
const UNKNOWN_NAMES_REASON: PinReason = "custom parameters with unknown names";

/// Selects those of [`PIN_REASONS`] that apply to the session.
const PINNING_STATE: &str = "
SELECT 'temporary tables'
WHERE EXISTS (
    SELECT
    FROM pg_catalog.pg_depend
    WHERE refclassid = 'pg_catalog.pg_namespace'::pg_catalog.regclass
        AND refobjid = pg_catalog.pg_my_temp_schema()
)
UNION ALL
SELECT 'LISTEN' FROM pg_catalog.pg_listening_channels()
UNION ALL
SELECT 'advisory locks'
WHERE EXISTS (
    SELECT
    FROM pg_catalog.pg_lock_status()
    WHERE pid = pg_catalog.pg_backend_pid() AND locktype = 'advisory'
)
UNION ALL
SELECT 'cursors' FROM pg_catalog.pg_cursors WHERE is_holdable";

#[derive(Default)]
pub(super) struct State {
    limits: Limits,
    settings: Settings,
    pub(super) statements: Statements,
}

impl State {
    /// Reads the state, which leaves the session unusable. `cluster_names` are the custom
    /// parameters that other sessions have used. `unnamed` is the body of the client's last Parse
    /// message without a statement name.
    pub(super) async fn read(
        node: &mut NodeExchange<'_>,
        mut custom: CustomParameters,
        cluster_names: Vec<String>,
        unnamed: Option<&[u8]>,
    ) -> Result<State, PinReason> {
        if custom.has_seed {
            return Err("setseed");
        }
        let limits = disable_limits(node).await?;
        if let Some(kind) = first_column(node, PINNING_STATE).await?.first() {
            return Err(PIN_REASONS
                .into_iter()
                .find(|reason| reason.as_bytes() == kind)
                .unwrap_or(UNKNOWN_PROTOCOL));
        }
        first_column(node, SOURCES).await?.iter().for_each(|source| custom.scan(source));
        if custom.are_unknown {
            return Err(UNKNOWN_NAMES_REASON);
        }
        custom.names.extend(cluster_names);
        let settings = Settings::read(node, Vec::from_iter(custom.names).join(" ").into()).await?;
        Ok(State { limits, settings, statements: Statements::read(node, unnamed).await? })
    }

    /// Recreates the state in a new session. Fails unless its settings and prepared statements then
    /// equal the old ones.
    pub(super) async fn apply(self, node: &mut NodeExchange<'_>) -> Result<(), PinReason> {
        let defaults = disable_limits(node).await?;
        self.settings.apply(node).await?;
        self.statements.apply(node).await?;
        self.limits.restore(node, &defaults).await
    }
}

async fn first_column(node: &mut NodeExchange<'_>, query: &str) -> Result<Vec<Vec<u8>>, PinReason> {
    let reply = node
        .execute(&statement_messages(query.as_bytes(), &[]))
        .await?
        .map_err(|_| SETTINGS_REASON)?;
    Ok(reply.rows.into_iter().filter_map(|row| row.into_iter().next()).collect())
}
