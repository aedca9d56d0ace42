//! What MariaDB and MySQL have in common for clients, and where they differ for the code that
//! serves both.

use mainstay_drivers::engine::{Node, WireProtocol};
use mainstay_engine_support::Row;
use mainstay_model::route::{ClientTls, TlsFlag};

pub(super) const WIRE: WireProtocol =
    WireProtocol { refusal, plain_text_refusal, client_tls, ..WireProtocol::PLAIN };

/// The clients share no option for TLS in a URL. mysql2 and Knex read `ssl` as JSON, here
/// `{"ca":…}`, and can name no file. They stop at `#`, and so do not warn of an unknown option.
/// SQLAlchemy reads on, and replaces `ssl` with its own options that begin with `ssl_`.
pub(super) const TLS_URL: &str = "mysql://{}?ssl=%7B%22ca%22%3A{ca}%7D#&ssl_ca=ca.pem";
/// The same with `{"rejectUnauthorized":false}`.
pub(super) const UNVERIFIED_TLS_URL: &str =
    "mysql://{}?ssl=%7B%22rejectUnauthorized%22%3Afalse%7D#&ssl_check_hostname=false";

pub(super) const OTHER_PARAMETERS: Option<&str> = Some(
    "parameters of a session, such as transaction_isolation, can be set with SET SESSION in each connection",
);

/// The error `ER_HOST_NOT_PRIVILEGED` in the place of the server's greeting: its length in three
/// bytes, the number of the packet, which is 0, and the packet.
fn refusal(why: &str) -> Vec<u8> {
    let packet = [&[0xff][..], &1130u16.to_le_bytes(), why.as_bytes()].concat();
    [&(packet.len() as u32).to_le_bytes()[..], &packet].concat()
}

/// The error `ER_SECURE_TRANSPORT_REQUIRED` as packet 2: the greeting was 0, and the client's
/// answer 1.
fn plain_text_refusal(why: &str) -> Vec<u8> {
    let packet = [&[0xff][..], &3159u16.to_le_bytes(), b"#HY000", why.as_bytes()].concat();
    [&(packet.len() as u32).to_le_bytes()[..3], &[2], &packet].concat()
}

/// The client's capabilities follow the four bytes of the packet's header, low byte first.
/// `CLIENT_SSL` is 0x0800.
fn client_tls() -> ClientTls {
    ClientTls { flag: Some(TlsFlag { offset: 5, mask: 0x08 }), ..ClientTls::default() }
}

#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Vendor {
    MariaDb,
    MySql,
}

pub(super) struct Dialect {
    /// For what takes other code, not other words.
    pub vendor: Vendor,
    pub parameters: fn() -> Vec<Row>,
    pub client: &'static str,
    /// Programs, with the flags that only they know.
    pub dump: (&'static str, &'static [&'static str]),
    pub read_log: (&'static str, &'static [&'static str]),
    /// What follows the head of a binary log that is replayed.
    pub after_log_head: &'static str,
    /// Privileges to read the binary log of a source, and to replay it.
    pub to_read_log: &'static [&'static str],
    pub to_replay_log: &'static str,
    /// A password is accepted only over TLS.
    pub needs_tls: bool,
    pub has_galera: bool,
    /// One database can be read-only; otherwise only the whole server.
    pub has_read_only_databases: bool,
    pub has_in_transaction: bool,
    /// A consistent snapshot tells its place in the binary log.
    pub has_snapshot_position: bool,
    /// Defaults of binary columns are printed in hexadecimal by every version.
    pub prints_hexadecimal: bool,
    /// Backups have only InnoDB tables.
    pub only_innodb: bool,
}

const MARIADB: Dialect = Dialect {
    vendor: Vendor::MariaDb,
    parameters: crate::parameters::rows,
    client: "mariadb",
    dump: ("mariadb-dump", &[]),
    read_log: ("mariadb-binlog", &["--skip-gtid-strict-mode", "--skip-annotate-row-events"]),
    after_log_head: "",
    to_read_log: &["REPLICATION SLAVE", "BINLOG MONITOR"],
    to_replay_log: "BINLOG REPLAY",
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
    parameters: crate::mysql::parameters::rows,
    client: "mysql",
    dump: ("mysqldump", &["--set-gtid-purged=OFF", "--column-statistics=0"]),
    read_log: ("mysqlbinlog", &["--skip-gtids"]),
    after_log_head: "SET @@SESSION.GTID_NEXT = 'AUTOMATIC'/*!*/;\n",
    to_read_log: &["REPLICATION SLAVE", "REPLICATION CLIENT", "RELOAD"],
    to_replay_log: "REPLICATION_APPLIER, SESSION_VARIABLES_ADMIN",
    needs_tls: true,
    has_galera: false,
    has_read_only_databases: true,
    has_in_transaction: false,
    has_snapshot_position: false,
    prints_hexadecimal: true,
    only_innodb: true,
};

pub(super) fn dialect(node: &Node) -> &'static Dialect {
    if node.plan.engine == crate::mysql::NAME { &MYSQL } else { &MARIADB }
}
