//! Reads pages of keys and of their values. No command here takes long, or returns more than the
//! beginning of a large value.

use crate::{
    RedisFamily,
    connect::{Session, admin_session},
};
use async_trait::async_trait;
use mainstay_drivers::{Result, browse::DataBrowser, engine::Node};
use mainstay_model::{
    Error,
    browse::{
        DataItem, DataItems, DataRows, ITEMS_PER_PAGE, PageRequest, ROWS_PER_PAGE, truncate_page,
    },
};
use redis::{Cmd, FromRedisValue, Value, cmd};

/// How many bytes of a key or an element are shown.
const SHOWN_BYTES: usize = 1_000;
/// How many bytes of a string value one page shows.
const STRING_PAGE_BYTES: u64 = 16_000;
/// A page of keys ends after this many `SCAN` calls, even if few keys have matched.
const MAX_SCAN_CALLS: usize = 200;

/// A Lua script that runs a command on a key, and truncates the strings and lists of its reply. It
/// keeps one byte more than [`SHOWN_BYTES`], so that [`preview`] notices a longer value. Its
/// 1001 must change together with that constant. A list keeps at most 1100 elements.
const TRUNCATING_SCRIPT: &str = "
local function cut(reply)
  if type(reply) == 'string' then return string.sub(reply, 1, 1001) end
  if type(reply) ~= 'table' then return reply end
  local some = {}
  for at = 1, math.min(#reply, 1100) do some[at] = cut(reply[at]) end
  return some
end
return cut(redis.call(ARGV[1], KEYS[1], unpack(ARGV, 2)))";

/// Converts bytes to text, with `\xNN` for control characters and invalid UTF-8. [`unescape`]
/// reverses it.
fn escape(bytes: &[u8]) -> String {
    let hex = |bytes: &[u8]| bytes.iter().map(|byte| format!("\\x{byte:02x}")).collect::<String>();
    let character = |c: char| match c {
        '\\' => "\\\\".into(),
        c if c.is_control() => hex(c.to_string().as_bytes()),
        c => c.to_string(),
    };
    bytes
        .utf8_chunks()
        .map(|chunk| {
            chunk.valid().chars().map(character).collect::<String>() + &hex(chunk.invalid())
        })
        .collect()
}

fn unescape(text: &str) -> Vec<u8> {
    let mut rest = text.as_bytes();
    let mut bytes = vec![];
    while let Some(first) = rest.first() {
        let (byte, length) = match rest {
            [b'\\', b'\\', ..] => (b'\\', 2),
            [b'\\', b'x', high, low, ..]
                if let Ok([byte]) = hex::decode_to_array::<_, 1>([*high, *low]) =>
            {
                (byte, 4)
            }
            _ => (*first, 1),
        };
        bytes.push(byte);
        rest = &rest[length..];
    }
    bytes
}

/// Formats the first [`SHOWN_BYTES`] with `show`, and marks a longer value with an ellipsis.
pub(super) fn preview(bytes: &[u8], show: fn(&[u8]) -> String) -> String {
    if bytes.len() > SHOWN_BYTES { show(&bytes[..SHOWN_BYTES]) + "…" } else { show(bytes) }
}

pub(super) fn key_preview(key: &[u8]) -> String {
    preview(key, escape)
}

/// Returns text unchanged, and escapes binary data. Text may end within a character.
pub(super) fn text_or_escaped(bytes: &[u8]) -> String {
    match str::from_utf8(bytes) {
        Ok(text) if !text.contains(|c: char| c.is_control() && !c.is_whitespace()) => text.into(),
        Err(e) if e.error_len().is_none() && e.valid_up_to() > 0 => {
            text_or_escaped(&bytes[..e.valid_up_to()]) + &escape(&bytes[e.valid_up_to()..])
        }
        _ => escape(bytes),
    }
}

/// Opens a session in the database that the request names, and returns it with that number.
async fn select_database(node: &Node, request: &PageRequest) -> Result<(Session, u32)> {
    let number = request.database.as_deref().map_or(Ok(0), str::parse::<u32>);
    let number = number.map_err(|_| {
        Error::invalid("database", "the databases of this engine are numbers, such as 0")
    })?;
    let mut session = admin_session(node).await?;
    session.query::<()>(&format!("selecting database {number}"), cmd("SELECT").arg(number)).await?;
    Ok((session, number))
}

/// Reads the type, size and TTL of each key. Keys that have expired meanwhile are left out.
pub(super) async fn describe_keys(
    session: &mut Session,
    keys: &[Vec<u8>],
) -> Result<Vec<DataItem>> {
    let commands = |key| {
        [
            cmd("TYPE").arg(key).clone(),
            cmd("MEMORY").arg("USAGE").arg(key).clone(),
            cmd("TTL").arg(key).clone(),
        ]
    };
    let replies = session
        .query_each("reading the keys", keys.iter().flat_map(commands).collect(), &[])
        .await?;
    let item = |(key, replies): (&Vec<u8>, &[Value])| {
        let [Value::SimpleString(kind), Value::Int(bytes), Value::Int(ttl)] = replies else {
            return None;
        };
        let size_bytes = u64::try_from(*bytes).ok();
        let ttl_seconds = u64::try_from(*ttl).ok();
        Some(DataItem {
            name: key_preview(key),
            kind: kind.clone(),
            rows: None,
            size_bytes,
            ttl_seconds,
        })
    };
    Ok(keys.iter().zip(replies.chunks(3)).filter_map(item).collect())
}

#[async_trait]
impl DataBrowser for RedisFamily {
    async fn list_items(&self, node: &Node, request: &PageRequest) -> Result<DataItems> {
        let mut cursor = request.offset()?;
        let (mut session, database) = select_database(node, request).await?;
        let pattern = if request.name.is_empty() { "*" } else { &request.name };
        let mut keys = vec![];
        for _ in 0..MAX_SCAN_CALLS {
            let scan = cmd("SCAN")
                .arg(cursor)
                .arg("MATCH")
                .arg(pattern)
                .arg("COUNT")
                .arg(ITEMS_PER_PAGE)
                .clone();
            let (next, batch): (u64, Vec<Vec<u8>>) =
                session.query("listing the keys", &scan).await?;
            keys.extend(batch);
            cursor = next;
            if cursor == 0 || keys.len() >= ITEMS_PER_PAGE {
                break;
            }
        }
        keys.sort();
        keys.dedup();
        let mut numbers: Vec<u32> =
            session.info().await?.keyspace().into_keys().chain([0, database]).collect();
        numbers.sort_unstable();
        numbers.dedup();
        Ok(DataItems {
            databases: numbers.iter().map(u32::to_string).collect(),
            database: database.to_string(),
            items: describe_keys(&mut session, &keys).await?,
            next_cursor: (cursor != 0).then(|| cursor.to_string()),
        })
    }

    async fn read_rows(&self, node: &Node, request: &PageRequest) -> Result<DataRows> {
        if !request.selection.is_empty() {
            let field = if request.selection.filter.is_empty() { "sort" } else { "filter" };
            return Err(Error::invalid(
                field,
                "the value of a key cannot be sorted or filtered here; use the terminal",
            ));
        }
        let (mut session, _) = select_database(node, request).await?;
        let key = unescape(&request.name);
        let kind: String = session.query("reading the key", cmd("TYPE").arg(&key)).await?;
        let mut reader = ValueReader { session, key, request };
        let (columns, (rows, next_cursor)): (&[&str], _) = match kind.as_str() {
            "none" => return Err(Error::not_found("key", &request.name)),
            "string" => (&["value"], reader.read_string_page().await?),
            "hash" => (&["field", "value"], reader.read_scan_page("HSCAN", 2).await?),
            "set" => (&["member"], reader.read_scan_page("SSCAN", 1).await?),
            "list" => (&["element"], reader.read_range_page("LRANGE", &[]).await?),
            "zset" => {
                (&["member", "score"], reader.read_range_page("ZRANGE", &["WITHSCORES"]).await?)
            }
            "stream" => (&["id", "fields"], reader.read_stream_page().await?),
            other => {
                return Err(Error::invalid(
                    "name",
                    format!("values of the type {other} cannot be shown; use the terminal"),
                ));
            }
        };
        Ok(DataRows {
            columns: columns.iter().map(|name| name.to_string()).collect(),
            rows,
            next_cursor,
            sortable: false,
        })
    }
}

/// Reads one page of a key's value.
struct ValueReader<'a> {
    session: Session,
    key: Vec<u8>,
    request: &'a PageRequest,
}

/// The rows of a page, and the cursor of the next page.
type Page = (Vec<Vec<Option<String>>>, Option<String>);

fn to_rows(values: &[Vec<u8>], columns: usize) -> Vec<Vec<Option<String>>> {
    values
        .chunks(columns)
        .map(|row| row.iter().map(|value| Some(preview(value, text_or_escaped))).collect())
        .collect()
}

impl ValueReader<'_> {
    /// Builds a call of `command` on the key through [`TRUNCATING_SCRIPT`]. The caller appends the
    /// command's other arguments.
    fn truncating_command(&self, command: &str) -> Cmd {
        cmd("EVAL_RO").arg(TRUNCATING_SCRIPT).arg(1).arg(&self.key).arg(command).clone()
    }

    async fn query<T: FromRedisValue>(&mut self, command: &Cmd) -> Result<T> {
        self.session.query("reading the value", command).await
    }

    async fn read_string_page(&mut self) -> Result<Page> {
        let start = self.request.offset()?;
        // `GETRANGE` includes `end`, so one extra byte shows whether another page follows.
        let end = start.saturating_add(STRING_PAGE_BYTES);
        let mut bytes: Vec<u8> =
            self.query(&cmd("GETRANGE").arg(&self.key).arg(start).arg(end).clone()).await?;
        let has_more = bytes.len() as u64 > STRING_PAGE_BYTES;
        bytes.truncate(STRING_PAGE_BYTES as usize);
        // The next page begins with a whole character.
        if let Some(e) =
            str::from_utf8(&bytes).err().filter(|e| has_more && e.error_len().is_none())
        {
            bytes.truncate(e.valid_up_to());
        }
        let text = text_or_escaped(&bytes) + if has_more { "…" } else { "" };
        Ok((vec![vec![Some(text)]], has_more.then(|| (start + bytes.len() as u64).to_string())))
    }

    async fn read_scan_page(&mut self, command: &str, columns: usize) -> Result<Page> {
        let (cursor, values): (u64, Vec<Vec<u8>>) = self
            .query(
                self.truncating_command(command)
                    .arg(self.request.offset()?)
                    .arg("COUNT")
                    .arg(ROWS_PER_PAGE),
            )
            .await?;
        Ok((to_rows(&values, columns), (cursor != 0).then(|| cursor.to_string())))
    }

    /// Reads a page of a list or sorted set. Each of the `options` adds a column.
    async fn read_range_page(&mut self, command: &str, options: &[&str]) -> Result<Page> {
        let offset = self.request.offset()?;
        let values: Vec<Vec<u8>> = self
            .query(
                self.truncating_command(command)
                    .arg(offset)
                    .arg(offset.saturating_add(ROWS_PER_PAGE as u64))
                    .arg(options),
            )
            .await?;
        let mut rows = to_rows(&values, 1 + options.len());
        let next_cursor = truncate_page(&mut rows, offset, ROWS_PER_PAGE);
        Ok((rows, next_cursor))
    }

    async fn read_stream_page(&mut self) -> Result<Page> {
        let first = self.request.cursor.as_deref().unwrap_or("-");
        let entries: Vec<Value> = self
            .query(
                self.truncating_command("XRANGE")
                    .arg(first)
                    .arg("+")
                    .arg("COUNT")
                    .arg(ROWS_PER_PAGE + 1),
            )
            .await?;
        let row = |entry: Value| {
            let (id, fields) = <(String, Vec<Vec<u8>>)>::from_redis_value(entry).ok()?;
            let fields: Vec<Vec<u8>> = fields.chunks(2).map(|pair| pair.join(&b"="[..])).collect();
            Some(vec![Some(id), Some(preview(&fields.join(&b" "[..]), text_or_escaped))])
        };
        // One entry more than a page was requested. Its ID is the cursor of the next page.
        let mut rows: Vec<_> = entries.into_iter().filter_map(row).collect();
        let extra_rows = rows.split_off(rows.len().min(ROWS_PER_PAGE));
        let next_cursor = extra_rows.into_iter().flatten().next().flatten();
        Ok((rows, next_cursor))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use rand::{RngExt, SeedableRng};

    #[test]
    fn every_key_is_found_again_by_its_name() {
        assert_eq!(escape(b"gr\xc3\xb6\\\n\xff"), "grö\\\\\\x0a\\xff");
        let mut random = rand::rngs::StdRng::seed_from_u64(1);
        for _ in 0..2000 {
            let key: Vec<u8> =
                (0..8).map(|_| b"\\x4a\xc3\xb6\xc2\x85\0"[random.random_range(0..9)]).collect();
            assert_eq!(unescape(&escape(&key)), key);
        }
    }
}
