//! Writes random keys of all types, and dumps them for comparisons.

use crate::support::Credentials;
use rand::{RngExt, rngs::StdRng};
use redis::{Connection, Value, cmd, pipe};
use std::collections::BTreeMap;

/// The type, the expiry time and the content of each key of a database.
pub type Dump = BTreeMap<Vec<u8>, (String, i64, Vec<String>)>;

const KINDS: [&str; 7] = ["string", "counter", "list", "set", "hash", "zset", "stream"];

pub fn connect(login: &Credentials, database: usize) -> Connection {
    let Credentials { user, password, host, port, .. } = login;
    let client = redis::Client::open(format!("redis://{host}:{port}")).unwrap();
    let mut connection = client.get_connection().unwrap();
    cmd("AUTH").arg(user).arg(password).exec(&mut connection).unwrap();
    cmd("SELECT").arg(database).exec(&mut connection).unwrap();
    connection
}

pub fn dump(connection: &mut Connection) -> Dump {
    // Unlike `KEYS`, this makes the server delete the keys that have expired.
    let (cursor, keys): (u64, Vec<Vec<u8>>) =
        cmd("SCAN").arg(0).arg("COUNT").arg(1_000_000).query(connection).unwrap();
    assert_eq!(cursor, 0);
    let mut dump = Dump::new();
    for key in keys {
        let (kind, expires): (String, i64) =
            pipe().cmd("TYPE").arg(&key).cmd("PEXPIRETIME").arg(&key).query(connection).unwrap();
        let (command, range): (&str, &[&str]) = match kind.as_str() {
            "none" => continue,
            "string" => ("MGET", &[]),
            "list" => ("LRANGE", &["0", "-1"]),
            "set" => ("SMEMBERS", &[]),
            "hash" => ("HGETALL", &[]),
            "zset" => ("ZRANGE", &["0", "-1", "WITHSCORES"]),
            _ => ("XRANGE", &["-", "+"]),
        };
        let items: Vec<Value> = cmd(command).arg(&key).arg(range).query(connection).unwrap();
        let items = items.chunks(if kind == "hash" { 2 } else { 1 });
        let mut items = Vec::from_iter(items.map(|item| format!("{item:?}")));
        if kind == "set" || kind == "hash" {
            items.sort();
        }
        dump.insert(key, (kind, expires, items));
    }
    dump
}

/// Runs random writes, most of which give a wrong result if they are replayed twice. With
/// `is_turbulent`, keys are also deleted, and some expire within 300 ms.
pub fn write(connection: &mut Connection, random: &mut StdRng, count: usize, is_turbulent: bool) {
    for _ in 0..count {
        let kind = KINDS[random.random_range(0..KINDS.len())];
        let mut key = format!("{kind}:{}", random.random_range(0..50)).into_bytes();
        key.extend(if key.ends_with(b"7") { &b"\xff\r\n"[..] } else { b"" });
        let value = random.random::<u64>().to_string().repeat(random.random_range(1..9));
        let mut commands = pipe();
        if random.random_bool(0.2) {
            commands.atomic().cmd("INCR").arg("transactions");
        }
        // No set or hash gets its old content again, which an undo may count as kept or unchanged.
        match kind {
            "string" => commands.cmd("APPEND").arg(&key).arg(&value),
            "counter" => commands.cmd("INCRBYFLOAT").arg(&key).arg(0.5),
            "list" => commands.cmd("RPUSH").arg(&key).arg(&[&value, "job"]).cmd("LPOP").arg(&key),
            "set" => commands.cmd("SPOP").arg(&key).cmd("SADD").arg(&key).arg(&[&value, "a", "b"]),
            "hash" => {
                commands.cmd("HINCRBY").arg(&key).arg(&value[..1]).arg(random.random::<u32>())
            }
            "zset" => commands.cmd("ZINCRBY").arg(&key).arg(1.5).arg(&value[..1]),
            _ => commands.cmd("XADD").arg(&key).arg("*").arg("field").arg(&value),
        };
        match random.random_range(0..if is_turbulent { 40 } else { 35 }) {
            0..3 => commands.cmd("EXPIRE").arg(&key).arg(random.random_range(7200..9000)),
            3 => commands.cmd("PUBLISH").arg("news").arg(&value),
            4 => commands.cmd("EVAL").arg("redis.call('INCR', 'a') redis.call('INCR', 'b')").arg(0),
            35 => commands.cmd("DEL").arg(&key),
            36 => commands.cmd("PEXPIRE").arg(&key).arg(random.random_range(1..300)),
            37 => commands.cmd("PEXPIRE").arg(&key).arg(300).cmd("PERSIST").arg(&key),
            _ => &mut commands,
        };
        commands.exec(connection).unwrap();
    }
}
