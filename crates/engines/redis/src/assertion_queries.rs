//! Runs an assertion query: one read-only command, as the cluster's user.
//!
//! `COMMAND INFO` tells which commands write, block or are dangerous, also in later versions, and
//! all but plain reads are refused. The reply is read with a size limit, so that an oversized one
//! is not read to its end.

use crate::{
    RedisFamily,
    cluster::{self, table::Table},
    command::split_words,
    connect::{Session, admin_session},
    names::socket,
};
use async_trait::async_trait;
use mainstay_drivers::{
    Result,
    engine::{AssertionQueries, MAX_RESULT_BYTES, NOT_THERE, Node},
};
use mainstay_model::{
    Error, ErrorCode,
    shard::{HashSlots, combine_results},
};
use redis::{Value, cmd};
use std::{
    io::{Read, Write},
    net::{SocketAddr, TcpStream},
    os::unix::net::UnixStream,
    path::Path,
    time::Duration,
};

/// Harmless commands that the server does not flag as `readonly`.
const ALWAYS_ALLOWED: [&str; 3] = ["info", "dbsize", "ping"];

#[async_trait]
impl AssertionQueries for RedisFamily {
    fn syntax(&self) -> &'static str {
        "one read-only command, such as GET, DBSIZE or SCARD"
    }

    async fn run_query(&self, node: &Node, query: &str, timeout: Duration) -> Result<String> {
        let words = split_words(query)?;
        let mut session = admin_session(node).await?;
        require_read_only(&mut session, &words).await?;
        let querying = async {
            let mut results = vec![];
            for address in nodes_to_query(node, &mut session, &words).await? {
                let mut lines = Vec::new();
                append_result_lines(
                    &run_as_user(node, address, &words, timeout).await?,
                    &mut lines,
                )?;
                results.push(lines.join("\n"));
            }
            Ok(if results.len() == 1 { results.remove(0) } else { combine_results(&results) })
        };
        let timed_out = |_| Error::timed_out("it took too long and was cancelled");
        tokio::time::timeout(timeout, querying).await.map_err(timed_out)?
    }
}

/// Returns the nodes that have to run the command, where `None` is the node itself. In a sharded
/// cluster that is the primary with the command's key, or all primaries if it has no key.
async fn nodes_to_query(
    node: &Node,
    session: &mut Session,
    words: &[String],
) -> Result<Vec<Option<SocketAddr>>> {
    if !cluster::is_member(node) {
        return Ok(vec![None]);
    }
    let slot = cluster::slot::of_command(session, words).await?;
    let table = Table::read(session).await?;
    let unknown = || {
        Error::unavailable(
            ErrorCode::ShardDown,
            format!("{} does not know the primary of every shard", node.plan.name),
        )
    };
    if !HashSlots::is_partition(table.owners().map(|owner| &owner.slots)) {
        return Err(unknown());
    }
    let address = |port| {
        cluster::peer_with_port(node, port)
            .map(|other| Some((other.address, other.port).into()))
            .ok_or_else(unknown)
    };
    let owners = table.owners().filter(|owner| slot.is_none_or(|slot| owner.slots.contains(slot)));
    owners.map(|owner| if owner.is_myself() { Ok(None) } else { address(owner.port) }).collect()
}

/// Fails unless `COMMAND INFO` describes the command as a plain read.
async fn require_read_only(session: &mut Session, words: &[String]) -> Result<()> {
    let name = words[0].to_ascii_lowercase();
    if ALWAYS_ALLOWED.contains(&name.as_str()) {
        return Ok(());
    }
    let mut command_info = cmd("COMMAND");
    command_info.arg("INFO").arg(&name);
    if let Some(subcommand) = words.get(1) {
        command_info.arg(format!("{name}|{}", subcommand.to_ascii_lowercase()));
    }
    let descriptions: Vec<Value> =
        session.query("reading the type of a command", &command_info).await?;
    // The description of the subcommand, if there is one, comes last and is more specific.
    let Some(Value::Array(description)) =
        descriptions.iter().rfind(|value| matches!(value, Value::Array(_)))
    else {
        return Err(Error::invalid("query", format!("unknown command {}", words[0])));
    };
    let flags: Vec<String> = description
        .iter()
        .filter(|value| matches!(value, Value::Array(_) | Value::Set(_)))
        .flat_map(lowercase_strings)
        .collect();
    let has = |flag: &str| flags.iter().any(|present| present == flag);
    let forbidden = [
        "write",
        "blocking",
        "noscript",
        "admin",
        "pubsub",
        "@dangerous",
        "@blocking",
        "@scripting",
        "@admin",
    ];
    if has("readonly") && !forbidden.iter().any(|flag| has(flag)) {
        return Ok(());
    }
    Err(Error::invalid("query", format!("{} is not a fast read-only command", words[0])))
}

/// Returns the strings of an array or set reply, in lower case.
fn lowercase_strings(value: &Value) -> Vec<String> {
    let (Value::Array(items) | Value::Set(items)) = value else { return vec![] };
    let text = |v: &Value| match v {
        Value::SimpleString(text) => Some(text.to_ascii_lowercase()),
        Value::BulkString(bytes) => Some(String::from_utf8_lossy(bytes).to_ascii_lowercase()),
        _ => None,
    };
    items.iter().filter_map(text).collect()
}

/// Runs the command as the cluster's user. It uses a blocking thread, because the library's async
/// connection reads a reply of any size into memory.
async fn run_as_user(
    node: &Node,
    address: Option<SocketAddr>,
    words: &[String],
    timeout: Duration,
) -> Result<Value> {
    let user = &node.plan.accounts.user;
    let mut login = cmd("AUTH");
    login.arg(&user.user).arg(user.password.reveal());
    let mut command = cmd(&words[0]);
    command.arg(&words[1..]);
    let socket = socket(node);
    let name = node.plan.name.clone();
    let commands = [login.get_packed_command(), command.get_packed_command()].concat();
    let reading = move || {
        connect_and_exchange(&socket, address, &commands, timeout).map_err(|e| {
            Error::unavailable(ErrorCode::EngineUnreachable, format!("node {name}: {e}"))
        })
    };
    tokio::task::spawn_blocking(reading).await.map_err(Error::internal)??
}

/// The most bytes that are read of a reply. This leaves room for the overhead of the protocol.
const MAX_REPLY_BYTES: u64 = 4 * MAX_RESULT_BYTES as u64;

/// Sends the commands to `address`, or else to the Unix socket, and returns the last reply.
fn connect_and_exchange(
    socket: &Path,
    address: Option<SocketAddr>,
    commands: &[u8],
    timeout: Duration,
) -> std::io::Result<Result<Value>> {
    let Some(address) = address else {
        let stream = UnixStream::connect(socket)?;
        stream.set_read_timeout(Some(timeout)).and(stream.set_write_timeout(Some(timeout)))?;
        return exchange(stream, commands);
    };
    let stream = TcpStream::connect_timeout(&address, timeout)?;
    stream.set_read_timeout(Some(timeout)).and(stream.set_write_timeout(Some(timeout)))?;
    exchange(stream, commands)
}

/// Retries interrupted reads. A signal interrupts a read that has a timeout, and the library's
/// parser would fail.
struct Uninterrupted<R>(R);

impl<R: Read> Read for Uninterrupted<R> {
    fn read(&mut self, buffer: &mut [u8]) -> std::io::Result<usize> {
        loop {
            match self.0.read(buffer) {
                Err(e) if e.kind() == std::io::ErrorKind::Interrupted => {}
                result => return result,
            }
        }
    }
}

/// Writes `AUTH` and the command, and reads both replies. The inner error is the server's.
fn exchange(mut stream: impl Read + Write, commands: &[u8]) -> std::io::Result<Result<Value>> {
    stream.write_all(commands)?;
    let mut bounded = Uninterrupted(stream).take(MAX_REPLY_BYTES);
    let mut parser = redis::Parser::new();
    let mut value = Value::Nil;
    for _command in ["AUTH", "query"] {
        value = match parser.parse_value(&mut bounded) {
            Ok(Value::ServerError(e))
                if ["MOVED", "ASK", "TRYAGAIN", "CLUSTERDOWN"].contains(&e.code()) =>
            {
                return Ok(Err(Error::unavailable(
                    ErrorCode::SlotsMoving,
                    format!("the shard of the key does not answer now: {e}"),
                )));
            }
            Ok(Value::ServerError(e)) => return Ok(Err(command_error(&e.to_string()))),
            Ok(value) => value,
            Err(_) if bounded.limit() == 0 => return Ok(Err(result_too_long_error())),
            Err(e) => return Err(std::io::Error::other(e)),
        };
    }
    Ok(Ok(value))
}

fn command_error(message: &str) -> Error {
    // `WRONGTYPE` is a finding about the data, not a failure of the query.
    let code = if message.contains("WRONGTYPE") { NOT_THERE } else { ErrorCode::EngineRefused };
    Error::failed(code, format!("the command failed: {message}"))
}

fn result_too_long_error() -> Error {
    Error::invalid(
        "query",
        format!("the result is longer than {MAX_RESULT_BYTES} bytes; count instead"),
    )
}

/// Appends one line for each scalar value of the reply.
fn append_result_lines(value: &Value, lines: &mut Vec<String>) -> Result<()> {
    match value {
        Value::Nil => lines.push(String::new()),
        Value::Int(n) => lines.push(n.to_string()),
        Value::Double(n) => lines.push(n.to_string()),
        Value::Boolean(b) => lines.push(b.to_string()),
        Value::Okay => lines.push("OK".into()),
        Value::SimpleString(text) => lines.push(text.clone()),
        Value::VerbatimString { text, .. } => lines.push(text.clone()),
        Value::BulkString(bytes) => lines.push(String::from_utf8_lossy(bytes).into_owned()),
        Value::Array(items) | Value::Set(items) => {
            items.iter().try_for_each(|item| append_result_lines(item, lines))?
        }
        Value::Map(pairs) => pairs.iter().try_for_each(|(k, v)| {
            append_result_lines(k, lines).and_then(|()| append_result_lines(v, lines))
        })?,
        Value::Attribute { data, .. } => append_result_lines(data, lines)?,
        Value::ServerError(e) => return Err(command_error(&e.to_string())),
        _ => return Err(Error::invalid("query", "the result has a type that cannot be compared")),
    }
    if lines.iter().map(|l| l.len() + 1).sum::<usize>() > MAX_RESULT_BYTES {
        return Err(result_too_long_error());
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_command_is_its_words() {
        assert_eq!(split_words("  GET  a ").unwrap(), ["GET", "a"]);
        assert_eq!(
            split_words("HGET 'a b' \"c \\\" d\" ''").unwrap(),
            ["HGET", "a b", "c \" d", ""]
        );
        for bad in ["", "GET 'a", "'' a", &"x ".repeat(65)] {
            assert_eq!(split_words(bad).unwrap_err().field.as_deref(), Some("query"), "{bad}");
        }
    }

    #[test]
    fn an_answer_is_lines() {
        let flattened = |value: Value| {
            let mut lines = Vec::new();
            append_result_lines(&value, &mut lines).map(|()| lines.join("\n"))
        };
        let nested = Value::Array(vec![
            Value::Int(1),
            Value::Array(vec![Value::BulkString(b"a".to_vec()), Value::Nil]),
        ]);
        assert_eq!(flattened(nested).unwrap(), "1\na\n");
        assert!(flattened(Value::Array(vec![Value::SimpleString("x".repeat(1000)); 70])).is_err());
    }
}
