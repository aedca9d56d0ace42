//! Moves a session's settings and role. The values that the session has set are applied on the new
//! primary. All settings, and the values that `RESET` returns to, must then be equal to those on
//! the old primary.

use super::messages::{CANCELLED, NodeExchange, Row, run};
use mainstay_drivers::sessions::{PinReason, UNKNOWN_PROTOCOL};
use std::collections::BTreeMap;

pub(super) const SETTINGS: PinReason = "session settings";
const DEFAULTS: PinReason = "changed default settings";

/// Turns off what would end or slow the gateway's queries, and tells how it was.
const LIFT: &str = "
SELECT name, pg_catalog.current_setting(name), pg_catalog.set_config(name, '0', false)
  FROM pg_catalog.unnest('{statement_timeout,lock_timeout,transaction_timeout,jit}'::pg_catalog.text[]) AS name
 WHERE pg_catalog.current_setting(name, true) IS NOT NULL";
/// The session's timeout still applies to [`LIFT`].
const LIFT_ATTEMPTS: usize = 100;
/// One statement, so that no timeout starts before it has ended. An empty value resets.
const LIMIT: &str = "
SELECT pg_catalog.set_config(pg_catalog.split_part(pair, '=', 1), NULLIF(pg_catalog.split_part(pair, '=', 2), ''), false)
  FROM pg_catalog.string_to_table($1, ' ') AS pair";
const SET: &str = "SELECT pg_catalog.set_config($1, $2, false)";

/// Name, value, value after `RESET`, and source. `$1` has the names of custom parameters. The
/// server tells their value after `RESET` only by resetting them, here until the end of the
/// transaction. The paths of extensions differ between nodes.
const ALL: &str = "
SELECT pg_catalog.lower(name), pg_catalog.current_setting(name), reset_val, source FROM pg_catalog.pg_settings
 WHERE context IN ('user', 'superuser') AND name NOT IN ('transaction_isolation', 'transaction_read_only', 'transaction_deferrable')
   AND name NOT IN ('extension_destdir', 'extension_control_path')
UNION ALL SELECT name, pg_catalog.current_setting(name), pg_catalog.set_config(name, NULL, true), 'custom' FROM (
    SELECT pg_catalog.lower(pg_catalog.string_to_table($1, ' '))
    UNION SELECT pg_catalog.lower(pg_catalog.split_part(pg_catalog.unnest(setconfig), '=', 1)) FROM pg_catalog.pg_db_role_setting
  ) AS custom (name)
 WHERE pg_catalog.strpos(name, '.') > 0 AND 'NO_SHOW_ALL' = ANY (pg_catalog.pg_settings_get_flags(name))";
const ROLE: &str = "SELECT 'role', pg_catalog.current_setting('role'), pg_catalog.set_config('role', NULL, true), 'session'";

/// Names and values of the settings that [`lift`] turned off.
#[derive(Default)]
pub(super) struct Limits(BTreeMap<Vec<u8>, Vec<u8>>);

pub(super) async fn lift(node: &mut NodeExchange<'_>) -> Result<Limits, PinReason> {
    for _ in 0..LIFT_ATTEMPTS {
        match node.ask(&run(LIFT.as_bytes(), &[])).await? {
            // Any other answer is to a request of the client.
            Ok(answer)
                if answer
                    .rows
                    .first()
                    .and_then(|row| row.first())
                    .is_some_and(|name| name == b"statement_timeout") =>
            {
                let pair = |row: Row| {
                    row.try_into()
                        .map(|[name, value, _]: [_; 3]| (name, value))
                        .map_err(|_| UNKNOWN_PROTOCOL)
                };
                return answer.rows.into_iter().map(pair).collect::<Result<_, _>>().map(Limits);
            }
            Ok(_) => return Err(UNKNOWN_PROTOCOL),
            Err(code) if code == CANCELLED => {}
            Err(_) => break,
        }
    }
    Err(SETTINGS)
}

impl Limits {
    /// In a session that began with `defaults`.
    pub(super) async fn restore(
        &self,
        node: &mut NodeExchange<'_>,
        defaults: &Limits,
    ) -> Result<(), PinReason> {
        let pair = |(name, value): (&Vec<u8>, &Vec<u8>)| {
            [
                &name[..],
                b"=",
                if defaults.0.get(name) == Some(value) { &[][..] } else { &value[..] },
            ]
            .concat()
        };
        let pairs = self.0.iter().map(pair).collect::<Vec<_>>().join(&b' ');
        node.ask(&run(LIMIT.as_bytes(), &[&pairs])).await?.map(drop).map_err(|_| SETTINGS)
    }
}

struct Setting {
    value: Vec<u8>,
    after_reset: Vec<u8>,
    source: Vec<u8>,
}

impl Setting {
    fn is_custom(&self) -> bool {
        self.source == b"custom"
    }
}

#[derive(Default)]
pub(super) struct Settings {
    /// Of custom parameters, with spaces between them.
    names: Vec<u8>,
    all: BTreeMap<Vec<u8>, Setting>,
}

impl Settings {
    pub(super) async fn ask(
        node: &mut NodeExchange<'_>,
        names: Vec<u8>,
    ) -> Result<Settings, PinReason> {
        let answer = node
            .ask(&[run(ALL.as_bytes(), &[&names]), run(ROLE.as_bytes(), &[])].concat())
            .await?
            .map_err(|_| SETTINGS)?;
        let mut all = BTreeMap::new();
        for row in answer.rows {
            let [name, value, after_reset, source] =
                row.try_into().map_err(|_| UNKNOWN_PROTOCOL)?;
            all.insert(name, Setting { value, after_reset, source });
        }
        Ok(Settings { names, all })
    }

    pub(super) async fn set_up(&self, node: &mut NodeExchange<'_>) -> Result<(), PinReason> {
        let mut chosen: Vec<_> = self
            .all
            .iter()
            .filter(|(_, setting)| setting.source == b"session" || setting.is_custom())
            .collect();
        // All else is in that encoding, and the role may not be allowed to set the rest.
        chosen.sort_by_key(|(name, _)| (*name != b"client_encoding", *name == b"role"));
        let messages: Vec<_> = chosen
            .iter()
            .map(|(name, setting)| run(SET.as_bytes(), &[name, &setting.value]))
            .collect();
        node.ask_each(&messages, SETTINGS).await?;
        let dotted = self.all.keys().filter(|name| name.contains(&b'.'));
        let names = dotted.chain([&self.names]).cloned().collect::<Vec<_>>().join(&b' ');
        self.equals(&Settings::ask(node, names).await?).then_some(()).ok_or(DEFAULTS)
    }

    /// Until a session loads a library, it lacks the library's settings, or has them as custom
    /// parameters.
    fn equals(&self, other: &Settings) -> bool {
        self.all.keys().chain(other.all.keys()).all(|name| {
            match (self.all.get(name), other.all.get(name)) {
                (Some(a), Some(b)) => {
                    a.value == b.value
                        && (a.after_reset == b.after_reset || a.is_custom() != b.is_custom())
                }
                (a, b) => a.or(b).is_some_and(|only| only.source == b"default"),
            }
        })
    }
}
