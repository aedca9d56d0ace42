//! Moves a session's settings and role. The values that the session has set are applied on the new
//! primary. All settings, and the values that `RESET` returns to, must then be equal to those on
//! the old primary.
//!
//! A `PinReason` says why a session cannot move to the new primary.

use super::messages::{CANCELLED, NodeExchange, Row, statement_messages};
use mainstay_drivers::sessions::{PinReason, UNKNOWN_PROTOCOL};
use std::collections::BTreeMap;

pub(super) const SETTINGS_REASON: PinReason = "session settings";
const DEFAULTS_REASON: PinReason = "changed default settings";

/// This setting is not compared. Mainstay derives it from each node's free disk space and changes
/// it at any time, so it can differ between the old and the new primary.
const TEMP_FILE_LIMIT: &[u8] = b"temp_file_limit";

/// Turns off the settings that would cancel or slow the gateway's queries, and returns their
/// previous values.
const DISABLE_LIMITS: &str = "
SELECT name, pg_catalog.current_setting(name), pg_catalog.set_config(name, '0', false)
FROM pg_catalog.unnest(
    '{statement_timeout,lock_timeout,transaction_timeout,jit}'::pg_catalog.text[]
) AS name
WHERE pg_catalog.current_setting(name, true) IS NOT NULL";
/// The session's timeout still applies to [`DISABLE_LIMITS`], so that is retried.
const MAX_DISABLE_ATTEMPTS: usize = 100;
/// Sets all limits in one statement, so that no timeout starts before it has ended. An empty value
/// resets a setting.
const SET_LIMITS: &str = "
SELECT pg_catalog.set_config(
    pg_catalog.split_part(pair, '=', 1), NULLIF(pg_catalog.split_part(pair, '=', 2), ''), false
)
FROM pg_catalog.string_to_table($1, ' ') AS pair";
const SET: &str = "SELECT pg_catalog.set_config($1, $2, false)";

/// Selects each setting's name, value, value after `RESET`, and source. `$1` has the names of
/// custom parameters. The server shows their value after `RESET` only by resetting them, here until
/// the end of the transaction. The paths of extensions are left out, as they differ between nodes.
const ALL_SETTINGS: &str = "
SELECT pg_catalog.lower(name), pg_catalog.current_setting(name), reset_val, source
FROM pg_catalog.pg_settings
WHERE context IN ('user', 'superuser')
    AND name NOT IN ('transaction_isolation', 'transaction_read_only', 'transaction_deferrable')
    AND name NOT IN ('extension_destdir', 'extension_control_path')
UNION ALL
SELECT name, pg_catalog.current_setting(name), pg_catalog.set_config(name, NULL, true), 'custom'
FROM (
    SELECT pg_catalog.lower(pg_catalog.string_to_table($1, ' '))
    UNION
    SELECT pg_catalog.lower(pg_catalog.split_part(pg_catalog.unnest(setconfig), '=', 1))
    FROM pg_catalog.pg_db_role_setting
) AS custom (name)
WHERE pg_catalog.strpos(name, '.') > 0
    AND 'NO_SHOW_ALL' = ANY (pg_catalog.pg_settings_get_flags(name))";
/// Selects a row like those of [`ALL_SETTINGS`] for `role`, which `pg_settings` does not list.
const ROLE: &str = "SELECT 'role', pg_catalog.current_setting('role'), pg_catalog.set_config('role', NULL, true), 'session'";

/// The names and values of the settings that [`disable_limits`] has turned off.
#[derive(Default)]
pub(super) struct Limits(BTreeMap<Vec<u8>, Vec<u8>>);

/// Turns off the session's timeouts and JIT, and returns the values that they had.
pub(super) async fn disable_limits(node: &mut NodeExchange<'_>) -> Result<Limits, PinReason> {
    for _ in 0..MAX_DISABLE_ATTEMPTS {
        match node.execute(&statement_messages(DISABLE_LIMITS.as_bytes(), &[])).await? {
            // The reply to this statement begins with `statement_timeout`. Any other reply belongs
            // to a request of the client.
            Ok(reply)
                if reply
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
                return reply.rows.into_iter().map(pair).collect::<Result<_, _>>().map(Limits);
            }
            Ok(_) => return Err(UNKNOWN_PROTOCOL),
            Err(code) if code == CANCELLED => {}
            Err(_) => break,
        }
    }
    Err(SETTINGS_REASON)
}

impl Limits {
    /// Sets the limits again, in a session that began with `defaults`. A limit that equals its
    /// default is reset instead.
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
        node.execute(&statement_messages(SET_LIMITS.as_bytes(), &[&pairs]))
            .await?
            .map(drop)
            .map_err(|_| SETTINGS_REASON)
    }
}

/// One row of [`ALL_SETTINGS`], without the name.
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
    /// The names of the custom parameters, separated by spaces.
    custom_names: Vec<u8>,
    by_name: BTreeMap<Vec<u8>, Setting>,
}

impl Settings {
    /// Reads all settings of the session, with the custom parameters in `custom_names`.
    pub(super) async fn read(
        node: &mut NodeExchange<'_>,
        custom_names: Vec<u8>,
    ) -> Result<Settings, PinReason> {
        let reply = node
            .execute(
                &[
                    statement_messages(ALL_SETTINGS.as_bytes(), &[&custom_names]),
                    statement_messages(ROLE.as_bytes(), &[]),
                ]
                .concat(),
            )
            .await?
            .map_err(|_| SETTINGS_REASON)?;
        let mut by_name = BTreeMap::new();
        for row in reply.rows {
            let [name, value, after_reset, source] =
                row.try_into().map_err(|_| UNKNOWN_PROTOCOL)?;
            by_name.insert(name, Setting { value, after_reset, source });
        }
        Ok(Settings { custom_names, by_name })
    }

    /// Applies the settings to a new session. Fails unless all of its settings are equal then.
    pub(super) async fn apply(&self, node: &mut NodeExchange<'_>) -> Result<(), PinReason> {
        let mut chosen: Vec<_> = self
            .by_name
            .iter()
            .filter(|(_, setting)| setting.source == b"session" || setting.is_custom())
            .collect();
        // The encoding comes first, as all other values use it. The role comes last, as it may not
        // be allowed to set the others.
        chosen.sort_by_key(|(name, _)| (*name != b"client_encoding", *name == b"role"));
        let messages: Vec<_> = chosen
            .iter()
            .map(|(name, setting)| statement_messages(SET.as_bytes(), &[name, &setting.value]))
            .collect();
        node.execute_all(&messages, SETTINGS_REASON).await?;
        // A library's settings have dots too, and may be custom parameters in the new session.
        let dotted = self.by_name.keys().filter(|name| name.contains(&b'.'));
        let names = dotted.chain([&self.custom_names]).cloned().collect::<Vec<_>>().join(&b' ');
        self.equals(&Settings::read(node, names).await?).then_some(()).ok_or(DEFAULTS_REASON)
    }

    /// Whether two sessions have the same settings. Until a session loads a library, it lacks the
    /// library's settings, or has them as custom parameters.
    fn equals(&self, other: &Settings) -> bool {
        let names = self.by_name.keys().chain(other.by_name.keys());
        names.filter(|name| name.as_slice() != TEMP_FILE_LIMIT).all(|name| {
            match (self.by_name.get(name), other.by_name.get(name)) {
                (Some(old), Some(new)) => {
                    old.value == new.value
                        && (old.after_reset == new.after_reset
                            || old.is_custom() != new.is_custom())
                }
                (old, new) => old.or(new).is_some_and(|only| only.source == b"default"),
            }
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn settings(name: &str, value: &str) -> Settings {
        let setting = Setting {
            value: value.into(),
            after_reset: value.into(),
            source: "configuration file".into(),
        };
        Settings { custom_names: vec![], by_name: BTreeMap::from([(Vec::from(name), setting)]) }
    }

    #[test]
    fn only_the_limit_that_follows_the_disk_may_differ() {
        assert!(settings("temp_file_limit", "3GB").equals(&settings("temp_file_limit", "1000GB")));
        assert!(!settings("work_mem", "4MB").equals(&settings("work_mem", "8MB")));
    }
}
