//! Runs an assertion query: one read-only command, as the cluster's user.
//!
//! `COMMAND INFO` tells which commands write, block or are dangerous, also in later versions, and
//! all but plain reads are refused. The reply is read with a size limit, so that an oversized one
//! is not read to its end.

use crate::{
    RedisFamily,
    cluster::{self, table::Table},
    command::words,
    connect::{Session, admin},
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

/// Harmless, though the server counts them otherwise.
const FINE: [&str; 3] = ["info", "dbsize", "ping"];

#[async_trait]
impl AssertionQueries for RedisFamily {
    fn syntax(&self) -> &'static str {
        "one read-only command, such as GET, DBSIZE or SCARD"
    }

    async fn run_query(&self, node: &Node, question: &str, within: Duration) -> Result<String> {
        let words = words(question)?;
        let mut session = admin(node).await?;
        only_reads(&mut session, &words).await?;
        let asking = async {
            let mut answers = vec![];
            for at in whom_to_ask(node, &mut session, &words).await? {
                let mut lines = Vec::new();
                flatten(&answer(node, at, &words, within).await?, &mut lines)?;
                answers.push(lines.join("\n"));
            }
            Ok(if answers.len() == 1 { answers.remove(0) } else { combine_results(&answers) })
        };
        let late = |_| Error::timed_out("it took too long and was cancelled");
        tokio::time::timeout(within, asking).await.map_err(late)?
    }
}

/// In a sharded cluster the primary that has the key, or without a key all. `None` is the node
/// itself.
async fn whom_to_ask(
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
        cluster::node_at(node, port)
            .map(|other| Some((other.address, other.port).into()))
            .ok_or_else(unknown)
    };
    let owners = table.owners().filter(|owner| slot.is_none_or(|slot| owner.slots.contains(slot)));
    owners.map(|owner| if owner.is_own() { Ok(None) } else { address(owner.port) }).collect()
}

async fn only_reads(session: &mut Session, words: &[String]) -> Result<()> {
    let name = words[0].to_ascii_lowercase();
    if FINE.contains(&name.as_str()) {
        return Ok(());
    }
    let mut asked = cmd("COMMAND");
    asked.arg("INFO").arg(&name);
    if let Some(sub) = words.get(1) {
        asked.arg(format!("{name}|{}", sub.to_ascii_lowercase()));
    }
    let known: Vec<Value> = session.ask("reading the type of a command", &asked).await?;
    // That of the sub-command, where it has one, says more.
    let Some(Value::Array(facts)) = known.iter().rfind(|v| matches!(v, Value::Array(_))) else {
        return Err(Error::invalid("query", format!("unknown command {}", words[0])));
    };
    let marks: Vec<String> = facts
        .iter()
        .filter(|v| matches!(v, Value::Array(_) | Value::Set(_)))
        .flat_map(texts)
        .collect();
    let has = |mark: &str| marks.iter().any(|m| m == mark);
    let bad = [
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
    if has("readonly") && !bad.iter().any(|mark| has(mark)) {
        return Ok(());
    }
    Err(Error::invalid("query", format!("{} is not a fast read-only command", words[0])))
}

/// The plain words of an array.
fn texts(value: &Value) -> Vec<String> {
    let (Value::Array(items) | Value::Set(items)) = value else { return vec![] };
    let text = |v: &Value| match v {
        Value::SimpleString(text) => Some(text.to_ascii_lowercase()),
        Value::BulkString(bytes) => Some(String::from_utf8_lossy(bytes).to_ascii_lowercase()),
        _ => None,
    };
    items.iter().filter_map(text).collect()
}

/// Reads on a thread that may wait: the library's own way of reading takes an answer whole.
async fn answer(
    node: &Node,
    at: Option<SocketAddr>,
    words: &[String],
    within: Duration,
) -> Result<Value> {
    let user = &node.plan.accounts.user;
    let mut login = cmd("AUTH");
    login.arg(&user.user).arg(user.password.reveal());
    let mut asked = cmd(&words[0]);
    asked.arg(&words[1..]);
    let socket = socket(node);
    let name = node.plan.name.clone();
    let both = [login.get_packed_command(), asked.get_packed_command()].concat();
    let reading = move || {
        converse(&socket, at, &both, within).map_err(|e| {
            Error::unavailable(ErrorCode::EngineUnreachable, format!("node {name}: {e}"))
        })
    };
    tokio::task::spawn_blocking(reading).await.map_err(Error::internal)??
}

/// What the protocol adds to an answer is less than the answer and a little.
const MOST_READ: u64 = 4 * MAX_RESULT_BYTES as u64;

fn converse(
    socket: &Path,
    at: Option<SocketAddr>,
    commands: &[u8],
    within: Duration,
) -> std::io::Result<Result<Value>> {
    let Some(at) = at else {
        let link = UnixStream::connect(socket)?;
        link.set_read_timeout(Some(within)).and(link.set_write_timeout(Some(within)))?;
        return exchange(link, commands);
    };
    let link = TcpStream::connect_timeout(&at, within)?;
    link.set_read_timeout(Some(within)).and(link.set_write_timeout(Some(within)))?;
    exchange(link, commands)
}

/// A signal interrupts a read that has a timeout, and the library's parser would give up.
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

fn exchange(mut link: impl Read + Write, commands: &[u8]) -> std::io::Result<Result<Value>> {
    link.write_all(commands)?;
    let mut bounded = Uninterrupted(link).take(MOST_READ);
    let mut parser = redis::Parser::new();
    let mut value = Value::Nil;
    for _ in 0..2 {
        value = match parser.parse_value(&mut bounded) {
            Ok(Value::ServerError(e))
                if ["MOVED", "ASK", "TRYAGAIN", "CLUSTERDOWN"].contains(&e.code()) =>
            {
                return Ok(Err(Error::unavailable(
                    ErrorCode::SlotsMoving,
                    format!("the shard of the key does not answer now: {e}"),
                )));
            }
            Ok(Value::ServerError(e)) => return Ok(Err(refused(&e.to_string()))),
            Ok(value) => value,
            Err(_) if bounded.limit() == 0 => return Ok(Err(too_long())),
            Err(e) => return Err(std::io::Error::other(e)),
        };
    }
    Ok(Ok(value))
}

fn refused(said: &str) -> Error {
    // A value of another kind than was asked for is an answer about the data.
    let code = if said.contains("WRONGTYPE") { NOT_THERE } else { ErrorCode::EngineRefused };
    Error::failed(code, format!("the command failed: {said}"))
}

fn too_long() -> Error {
    Error::invalid(
        "query",
        format!("the result is longer than {MAX_RESULT_BYTES} bytes; count instead"),
    )
}

/// One line for each plain value.
fn flatten(value: &Value, lines: &mut Vec<String>) -> Result<()> {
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
            items.iter().try_for_each(|item| flatten(item, lines))?
        }
        Value::Map(pairs) => pairs
            .iter()
            .try_for_each(|(k, v)| flatten(k, lines).and_then(|()| flatten(v, lines)))?,
        Value::Attribute { data, .. } => flatten(data, lines)?,
        Value::ServerError(e) => return Err(refused(&e.to_string())),
        _ => return Err(Error::invalid("query", "the result has a type that cannot be compared")),
    }
    if lines.iter().map(|l| l.len() + 1).sum::<usize>() > MAX_RESULT_BYTES {
        return Err(too_long());
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_command_is_its_words() {
        assert_eq!(words("  GET  a ").unwrap(), ["GET", "a"]);
        assert_eq!(words("HGET 'a b' \"c \\\" d\" ''").unwrap(), ["HGET", "a b", "c \" d", ""]);
        for bad in ["", "GET 'a", "'' a", &"x ".repeat(65)] {
            assert_eq!(words(bad).unwrap_err().field.as_deref(), Some("query"), "{bad}");
        }
    }

    #[test]
    fn an_answer_is_lines() {
        let of = |value: Value| {
            let mut lines = Vec::new();
            flatten(&value, &mut lines).map(|()| lines.join("\n"))
        };
        let nested = Value::Array(vec![
            Value::Int(1),
            Value::Array(vec![Value::BulkString(b"a".to_vec()), Value::Nil]),
        ]);
        assert_eq!(of(nested).unwrap(), "1\na\n");
        assert!(of(Value::Array(vec![Value::SimpleString("x".repeat(1000)); 70])).is_err());
    }
}
