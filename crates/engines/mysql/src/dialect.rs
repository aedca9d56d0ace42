//! The wire protocol that MariaDB and MySQL share, and the differences that the code for both must
//! handle.

use crate::login_reader;
use mainstay_drivers::engine::{Node, WireProtocol};
use mainstay_engine_support::Row;
use mainstay_model::route::ClientTls;

pub(super) const WIRE: WireProtocol = WireProtocol {
    refusal,
    plain_text_refusal,
    client_tls,
    read_login: Some(login_reader::read),
    ..WireProtocol::PLAIN
};

/// The template of a connection URL that verifies the server's certificate. It has two sets of
/// options, because clients share none for TLS. mysql2 and Knex read `ssl` as JSON, here
/// `{"ca":…}`, and cannot name a file. They stop at `#`, and so do not warn of an unknown option.
/// SQLAlchemy also reads the part after `#`, whose `ssl_` options replace `ssl`.
pub(super) const TLS_URL: &str = "mysql://{}?ssl=%7B%22ca%22%3A{ca}%7D#&ssl_ca=ca.pem";
/// Like [`TLS_URL`], but without verification: its JSON is `{"rejectUnauthorized":false}`.
pub(super) const UNVERIFIED_TLS_URL: &str =
    "mysql://{}?ssl=%7B%22rejectUnauthorized%22%3Afalse%7D#&ssl_check_hostname=false";

/// Builds the error packet `ER_HOST_NOT_PRIVILEGED`, which replaces the server's greeting. Its
/// header is the length in three bytes and the sequence number 0.
fn refusal(reason: &str) -> Vec<u8> {
    let packet = [&[0xff][..], &1130u16.to_le_bytes(), reason.as_bytes()].concat();
    [&(packet.len() as u32).to_le_bytes()[..], &packet].concat()
}

/// Builds the error packet `ER_SECURE_TRANSPORT_REQUIRED`. Its sequence number is 2, after the
/// greeting and the client's response.
fn plain_text_refusal(reason: &str) -> Vec<u8> {
    let packet = [&[0xff][..], &3159u16.to_le_bytes(), b"#HY000", reason.as_bytes()].concat();
    [&(packet.len() as u32).to_le_bytes()[..3], &[2], &packet].concat()
}

/// Says where a client's first packet shows that it wants TLS. Its capability flags follow the four
/// bytes of the header, low byte first. So `CLIENT_SSL`, 0x0800, is the bit 0x08 of byte 5.
fn client_tls() -> ClientTls {
    ClientTls { flag: Some(login_reader::TLS_FLAG), ..ClientTls::default() }
}

#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Vendor {
    MariaDb,
    MySql,
}

/// The names, flags and features in which the two servers differ.
pub(super) struct Dialect {
    /// Selects between code paths where the other fields are not enough.
    pub vendor: Vendor,
    /// The common parameters. `catalogue::rows` has all.
    pub parameters: fn() -> Vec<Row>,
    /// The command-line client.
    pub client: &'static str,
    /// The dump tool, and the flags that only it knows.
    pub dump: (&'static str, &'static [&'static str]),
    /// The tool that prints a binary log, and the flags that only it knows.
    pub binlog_tool: (&'static str, &'static [&'static str]),
    /// The statement that must follow the format description event in a replay.
    pub after_format_description: &'static str,
    /// The privileges that are needed to read a source's binary log.
    pub binlog_read_privileges: &'static [&'static str],
    /// The privileges that are needed to replay a binary log.
    pub binlog_replay_privileges: &'static str,
    /// Whether the server accepts a password only over TLS.
    pub needs_tls: bool,
    pub has_galera: bool,
    /// Whether a single database can be read-only, and not just the whole server.
    pub has_read_only_databases: bool,
    /// Whether the server has the variable `@@in_transaction`.
    pub has_in_transaction: bool,
    /// Whether a consistent snapshot reports its binary log position.
    pub has_snapshot_position: bool,
    /// Whether every version prints the defaults of binary columns in hexadecimal.
    pub prints_hexadecimal: bool,
    /// Whether migrations convert tables to InnoDB, also for a cluster with one primary.
    pub only_innodb: bool,
}

const MARIADB: Dialect = Dialect {
    vendor: Vendor::MariaDb,
    parameters: crate::parameters::parameter_table,
    client: "mariadb",
    dump: ("mariadb-dump", &[]),
    binlog_tool: ("mariadb-binlog", &["--skip-gtid-strict-mode", "--skip-annotate-row-events"]),
    after_format_description: "",
    binlog_read_privileges: &["REPLICATION SLAVE", "BINLOG MONITOR"],
    binlog_replay_privileges: "BINLOG REPLAY",
    needs_tls: false,
    has_galera: true,
    has_read_only_databases: false,
    has_in_transaction: true,
    has_snapshot_position: true,
    prints_hexadecimal: false,
    only_innodb: false,
};

const MYSQL: Dialect = Dialect {
    vendor: Vendor::MySql,
    parameters: crate::mysql::parameters::parameter_table,
    client: "mysql",
    dump: ("mysqldump", &["--set-gtid-purged=OFF", "--column-statistics=0"]),
    binlog_tool: ("mysqlbinlog", &["--skip-gtids"]),
    after_format_description: "SET @@SESSION.GTID_NEXT = 'AUTOMATIC'/*!*/;\n",
    binlog_read_privileges: &["REPLICATION SLAVE", "REPLICATION CLIENT", "RELOAD"],
    binlog_replay_privileges: "REPLICATION_APPLIER, SESSION_VARIABLES_ADMIN",
    needs_tls: true,
    has_galera: false,
    has_read_only_databases: true,
    has_in_transaction: false,
    has_snapshot_position: false,
    prints_hexadecimal: true,
    only_innodb: true,
};

/// Returns the dialect of the node's engine.
pub(super) fn dialect(node: &Node) -> &'static Dialect {
    if node.plan.engine == crate::mysql::NAME { &MYSQL } else { &MARIADB }
}
