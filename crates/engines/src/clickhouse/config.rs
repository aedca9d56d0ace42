//! The process of a node, its parameters and its accounts.

use mainstay_drivers::{
    engine::{Exposure, Node, ServiceSpec},
    runtime::InstanceSpec,
};
use mainstay_engine_support::{
    arg, netns, private_file,
    start_parameters::{self, parameter},
    version_key,
};
use mainstay_model::{
    Secret,
    engine::{Parameter, ParameterKind},
};
use sha2::{Digest, Sha256};
use std::{path::PathBuf, time::Duration};

pub(super) const ADMIN: &str = "mainstay";
pub(super) const USER: &str = "app";
/// Nothing that reads files or other servers, and no functions, which a backup would lack.
/// Dictionaries need no right to read other servers; `remote_url_allow_hosts` stops them.
const GRANT: &str = "GRANT SHOW, SELECT, INSERT, ALTER, CREATE DATABASE, CREATE TABLE, CREATE VIEW, CREATE DICTIONARY, CREATE TEMPORARY \
    TABLE, DROP, TRUNCATE, OPTIMIZE, dictGet, SYSTEM RELOAD DICTIONARY, SYSTEM VIEWS";
const FSYNC: &str = "fsync_after_insert";

pub(super) fn parameters() -> Vec<Parameter> {
    use ParameterKind::{Boolean, Integer, Size};
    vec![
        parameter(
            FSYNC,
            Boolean,
            "on",
            "Acknowledge an insert only when it is on disk. Without this, a power cut can lose it.",
        ),
        parameter(
            "max_concurrent_queries",
            Integer { min: 10, max: 10_000, unit: None },
            "1000",
            "Most queries at the same time.",
        ),
        parameter(
            "max_server_memory_usage",
            Size { min: 0, max: 1 << 46 },
            "0",
            "Memory limit of the server. 0 means 90 % of the machine.",
        ),
    ]
}

/// In the data directory, so that a server that has lost its data does not start.
pub(super) fn users_path(node: &Node) -> PathBuf {
    node.paths.data.join("users.xml")
}

pub(super) fn port(node: &Node) -> u16 {
    if node.exposure == Exposure::Served { node.plan.port } else { 28123 }
}

fn tag(name: &str, inside: impl std::fmt::Display) -> String {
    format!("<{name}>{inside}</{name}>\n")
}

fn path(path: &std::path::Path) -> String {
    arg(path).replace('&', "&amp;").replace('<', "&lt;")
}

pub(super) fn users(node: &Node, with_clients: bool) -> String {
    let user = |name, login: String, from: &str, grant: Option<&str>| {
        let grants = grant
            .map_or(String::new(), |grant| tag("grants", tag("query", format!("{grant} ON *.*"))));
        tag(
            name,
            login
                + &tag("networks", tag("ip", from))
                + &tag("profile", "default")
                + &tag("quota", "default")
                + &grants,
        )
    };
    let login = |password: &Secret| {
        tag("password_sha256_hex", hex::encode(Sha256::digest(password.reveal())))
    };
    // Before 25.1 `SHOW` has this right, and the unknown name would keep the server from starting.
    let grant = if version_key(&node.installed.version) < vec![25, 1] {
        GRANT.into()
    } else {
        format!("{GRANT}, CHECK")
    };
    let accounts = &node.plan.accounts;
    let mut all = user(ADMIN, login(&accounts.admin), "::/0", None);
    // A dictionary over a local table logs in as this user, from an address that no connection has.
    all += &user("default", tag("no_password", ""), "0.0.0.0", Some("GRANT SELECT, dictGet"));
    if with_clients {
        all += &user(USER, login(&accounts.user.password), "::/0", Some(&grant));
    }
    tag(
        "clickhouse",
        tag("profiles", tag("default", ""))
            + &tag("quotas", tag("default", ""))
            + &tag("users", all),
    )
}

pub(super) fn service(node: &Node) -> ServiceSpec {
    let all = parameters();
    let data = path(&node.paths.data);
    let mut settings = vec![
        tag("logger", tag("level", "warning") + &tag("console", 1)),
        tag("listen_host", netns::address(node)),
        tag("http_port", port(node)),
        tag("path", format!("{data}/server/")),
        tag("tmp_path", format!("{data}/server/tmp/")),
        tag("user_files_path", format!("{data}/server/user_files/")),
        tag("user_directories", tag("users_xml", tag("path", path(&users_path(node))))),
        tag("backups", tag("allowed_path", format!("{}/", path(&node.paths.root)))),
        tag("send_crash_reports", tag("enabled", false)),
        // Empty: no host is allowed.
        tag("remote_url_allow_hosts", ""),
    ];
    // A merge drops deleted rows, which older backups have in their counts.
    let merges = if node.exposure == Exposure::Isolated {
        tag("max_bytes_to_merge_at_max_space_in_pool", 0)
    } else {
        String::new()
    };
    settings.extend(start_parameters::wanted(&all, node).map(|(parameter, value)| {
        match &*parameter.name {
            FSYNC => tag(
                "merge_tree",
                [FSYNC, "fsync_part_directory"]
                    .map(|name| tag(name, u8::from(value == "on")))
                    .concat()
                    + &merges,
            ),
            name => tag(name, start_parameters::plain(parameter, value)),
        }
    }));
    let main =
        private_file(node.paths.run.join("server.xml"), tag("clickhouse", settings.concat()));
    let spec = InstanceSpec {
        // The watchdog would be a second process that restarts the first.
        env: [("CLICKHOUSE_WATCHDOG_ENABLE".to_string(), "0".to_string())].into(),
        ..node.instance_spec(
            super::NAME,
            vec!["server".into(), format!("--config-file={}", arg(&main.path))],
            "clickhouse.log",
        )
    };
    let files = vec![
        main,
        private_file(users_path(node), users(node, true)),
        start_parameters::file(&all, node),
    ];
    ServiceSpec { files, spec, ready_within: Duration::from_secs(120) }
}
