//! A session's server-side state between transactions: read from the old primary, recreated on the
//! new one, and compared.

use super::{
    custom::{CustomParameters, SOURCES},
    messages::{NodeExchange, run},
    settings::{Limits, SETTINGS, Settings, lift},
    statements::Statements,
};
use mainstay_drivers::sessions::{PinReason, UNKNOWN_PROTOCOL};

const OBSTACLES: [PinReason; 4] = ["temporary tables", "LISTEN", "advisory locks", "cursors"];
const UNLISTED: PinReason = "custom parameters with unknown names";

/// Which of [`OBSTACLES`] the session has.
const BOUND: &str = "
SELECT 'temporary tables' WHERE EXISTS (SELECT FROM pg_catalog.pg_depend
  WHERE refclassid = 'pg_catalog.pg_namespace'::pg_catalog.regclass AND refobjid = pg_catalog.pg_my_temp_schema())
UNION ALL SELECT 'LISTEN' FROM pg_catalog.pg_listening_channels()
UNION ALL SELECT 'advisory locks' WHERE EXISTS (SELECT FROM pg_catalog.pg_lock_status()
  WHERE pid = pg_catalog.pg_backend_pid() AND locktype = 'advisory')
UNION ALL SELECT 'cursors' FROM pg_catalog.pg_cursors WHERE is_holdable";

#[derive(Default)]
pub(super) struct State {
    limits: Limits,
    settings: Settings,
    pub(super) statements: Statements,
}

impl State {
    /// The session is of no use afterwards. `others` are names of custom parameters that other
    /// sessions have used.
    pub(super) async fn ask(
        node: &mut NodeExchange<'_>,
        mut custom: CustomParameters,
        others: Vec<String>,
        unnamed: Option<&[u8]>,
    ) -> Result<State, PinReason> {
        if custom.has_seed {
            return Err("setseed");
        }
        let limits = lift(node).await?;
        if let Some(kind) = first_column(node, BOUND).await?.first() {
            return Err(OBSTACLES
                .into_iter()
                .find(|obstacle| obstacle.as_bytes() == kind)
                .unwrap_or(UNKNOWN_PROTOCOL));
        }
        first_column(node, SOURCES).await?.iter().for_each(|source| custom.scan(source));
        if custom.are_unknown {
            return Err(UNLISTED);
        }
        custom.names.extend(others);
        let settings = Settings::ask(node, Vec::from_iter(custom.names).join(" ").into()).await?;
        Ok(State { limits, settings, statements: Statements::ask(node, unnamed).await? })
    }

    pub(super) async fn set_up(self, node: &mut NodeExchange<'_>) -> Result<(), PinReason> {
        let defaults = lift(node).await?;
        self.settings.set_up(node).await?;
        self.statements.set_up(node).await?;
        self.limits.restore(node, &defaults).await
    }
}

async fn first_column(node: &mut NodeExchange<'_>, query: &str) -> Result<Vec<Vec<u8>>, PinReason> {
    let answer = node.ask(&run(query.as_bytes(), &[])).await?.map_err(|_| SETTINGS)?;
    Ok(answer.rows.into_iter().filter_map(|row| row.into_iter().next()).collect())
}
