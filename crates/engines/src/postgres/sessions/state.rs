//! What a session has on its server between transactions: asked of the old primary, and set up on the new one.

use super::{
    custom::CustomParameters,
    wire::{Talk, message},
};
use mainstay_drivers::sessions::{Obstacle, UNKNOWN_PROTOCOL};

const SETTINGS: Obstacle = "session settings";
const STATEMENTS: Obstacle = "prepared statements";
const OBSTACLES: [Obstacle; 4] = ["temporary tables", "LISTEN", "advisory locks", "cursors"];

/// Rows of a kind, a name, a value and parameter types, in the order in which they are set up: the encoding first, as all is in
/// that encoding, and the role after the settings, as it may not be allowed to set them. `NAMES` are the custom parameters that the
/// session named itself; those that functions set are found in their source.
const QUESTION: &str = r#"
SELECT kind AS mainstay_kind, name, value, types FROM (
  SELECT 0, 'temporary tables', '', '', '' WHERE EXISTS (SELECT FROM pg_catalog.pg_depend
    WHERE refclassid = 'pg_catalog.pg_namespace'::pg_catalog.regclass AND refobjid = pg_catalog.pg_my_temp_schema())
  UNION ALL SELECT 0, 'LISTEN', '', '', '' FROM pg_catalog.pg_listening_channels()
  UNION ALL SELECT 0, 'advisory locks', '', '', '' WHERE EXISTS (SELECT FROM pg_catalog.pg_lock_status()
    WHERE pid = pg_catalog.pg_backend_pid() AND locktype = 'advisory')
  UNION ALL SELECT 0, 'cursors', '', '', '' FROM pg_catalog.pg_cursors WHERE is_holdable
  UNION ALL SELECT CASE name WHEN 'client_encoding' THEN 1 ELSE 2 END, 'set', name, setting, '' FROM pg_catalog.pg_settings
    WHERE source = 'session' AND name NOT IN ('transaction_isolation', 'transaction_read_only', 'transaction_deferrable')
  UNION ALL SELECT 3, 'set', name, pg_catalog.current_setting(name, true), '' FROM (
      SELECT pg_catalog.unnest('{NAMES}'::pg_catalog.text[])
      UNION SELECT pg_catalog.lower((pg_catalog.regexp_matches(prosrc,
        $$(?:set_config\s*\(\s*'|\mset\s+(?:session\s+)?"?)(\w+\.[\w.]+)$$, 'gi'))[1]) FROM pg_catalog.pg_proc WHERE oid >= 16384
    ) AS custom (name)
    WHERE CASE WHEN pg_catalog.pg_settings_get_flags(name) IS NULL OR 'NO_SHOW_ALL' = ANY (pg_catalog.pg_settings_get_flags(name))
      THEN pg_catalog.current_setting(name, true) IS NOT NULL END
  UNION ALL SELECT 4, 'set', 'role', pg_catalog.current_setting('role'), '' WHERE pg_catalog.current_setting('role') <> 'none'
  UNION ALL SELECT 5, CASE WHEN from_sql THEN 'run' ELSE 'parse' END, name, statement,
    pg_catalog.array_to_string(parameter_types::pg_catalog.oid[], ' ') FROM pg_catalog.pg_prepared_statements
) AS state (place, kind, name, value, types) ORDER BY place"#;

/// Messages that set a new session up.
#[derive(Default)]
pub(super) struct State {
    settings: Vec<Vec<u8>>,
    statements: Vec<Vec<u8>>,
}

impl State {
    pub(super) async fn ask(node: &mut Talk<'_>, custom: &CustomParameters) -> Result<State, Obstacle> {
        if custom.are_unknown {
            return Err(SETTINGS);
        }
        let question = QUESTION.replace("NAMES", &Vec::from_iter(custom.names.iter().map(String::as_str)).join(","));
        node.say(&message(b'Q', &[question.as_bytes(), b"\0"])).await?;
        let (mut state, mut is_ours) = (State::default(), false);
        loop {
            match node.hear().await? {
                (b'T', body) => is_ours = body.get(2..).is_some_and(|fields| fields.starts_with(b"mainstay_kind\0")),
                (b'D', body) if is_ours => state.add(&body)?,
                (b'C', _) if is_ours => {}
                (b'Z', status) if is_ours && status == b"I" => return Ok(state),
                (b'A', _) => return Err("LISTEN"),
                (b'E', _) => return Err(SETTINGS),
                _ => return Err(UNKNOWN_PROTOCOL),
            }
        }
    }

    fn add(&mut self, row: &[u8]) -> Result<(), Obstacle> {
        let [kind, name, value, types] = columns(row).ok_or(UNKNOWN_PROTOCOL)?;
        match kind {
            b"set" => self.settings.push(run(b"SELECT pg_catalog.set_config($1, $2, false)", &[name, value])),
            // The text is the whole query that had the PREPARE. With further statements in it, the server refuses it unexecuted.
            b"run" => self.statements.push(run(value, &[])),
            b"parse" => {
                let types: Vec<_> =
                    String::from_utf8_lossy(types).split(' ').filter_map(|oid| oid.parse().ok().map(u32::to_be_bytes)).collect();
                self.statements.push(message(b'P', &[name, b"\0", value, b"\0", &(types.len() as u16).to_be_bytes(), &types.concat()]));
            }
            _ => return Err(OBSTACLES.into_iter().find(|obstacle| obstacle.as_bytes() == kind).unwrap_or(UNKNOWN_PROTOCOL)),
        }
        Ok(())
    }

    pub(super) async fn set_up(self, node: &mut Talk<'_>) -> Result<(), Obstacle> {
        for (messages, obstacle) in [(self.settings, SETTINGS), (self.statements, STATEMENTS)] {
            // So few at once that the answers fit into the connection's buffers while nobody reads.
            for some in messages.chunks(50) {
                node.run(&some.concat()).await?.then_some(()).ok_or(obstacle)?;
            }
        }
        Ok(())
    }
}

fn columns(row: &[u8]) -> Option<[&[u8]; 4]> {
    let mut rest = row.get(2..)?;
    let mut next = || {
        let (length, after) = rest.split_first_chunk()?;
        let (column, after) = after.split_at_checked(usize::try_from(i32::from_be_bytes(*length)).unwrap_or(0))?;
        rest = after;
        Some(column)
    };
    Some([next()?, next()?, next()?, next()?])
}

/// Parse, Bind and Execute, with parameters as text.
fn run(statement: &[u8], parameters: &[&[u8]]) -> Vec<u8> {
    let values: Vec<u8> = parameters.iter().flat_map(|value| [&(value.len() as u32).to_be_bytes()[..], value].concat()).collect();
    let bind = message(b'B', &[&[0; 4], &(parameters.len() as u16).to_be_bytes(), &values, &[0; 2]]);
    [message(b'P', &[b"\0", statement, &[0; 3]]), bind, message(b'E', &[&[0; 5]])].concat()
}
