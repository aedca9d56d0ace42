//! The parameters of a ClickHouse node, its process, and its `server.xml` and `users.xml`.

use super::grants;
use crate::login_rules::second_login;
use mainstay_drivers::{
    engine::{Exposure, Node, ServiceSpec},
    runtime::InstanceSpec,
};
use mainstay_engine_support::{
    arg, netns, private_file,
    start_parameters::{self, parameter},
};
use mainstay_model::{
    Secret,
    engine::{Parameter, ParameterKind},
    extra_endpoint,
};
use sha2::{Digest, Sha256};
use std::{path::PathBuf, time::Duration};

pub(super) const ADMIN: &str = "mainstay";
pub(super) const USER: &str = "app";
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

/// Returns the path of `users.xml`. It is in the data directory, so that a server that has lost its
/// data does not start.
pub(super) fn users_path(node: &Node) -> PathBuf {
    node.paths.data.join("users.xml")
}

pub(super) fn port(node: &Node) -> u16 {
    if node.exposure == Exposure::Served { node.plan.port } else { 28123 }
}

fn tag(name: &str, content: impl std::fmt::Display) -> String {
    format!("<{name}>{content}</{name}>\n")
}

fn xml_path(path: &std::path::Path) -> String {
    arg(path).replace('&', "&amp;").replace('<', "&lt;")
}

/// Returns a user's element of `users.xml`. A user without `grants` has all privileges.
fn user_element(name: &str, authentication: &str, allowed_ips: &str, grants: &[String]) -> String {
    let grants: String = grants.iter().map(|grant| tag("query", grant)).collect();
    let rights = if grants.is_empty() { grants } else { tag("grants", grants) };
    let network = tag("networks", tag("ip", allowed_ips));
    tag(
        name,
        format!(
            "{authentication}{network}{}{}{rights}",
            tag("profile", "default"),
            tag("quota", "default")
        ),
    )
}

/// Returns the element with a password's hash. Without a password, no login matches the hash.
fn password_element(password: Option<&Secret>) -> String {
    let hash = password
        .map_or_else(|| "0".repeat(64), |password| hex::encode(Sha256::digest(password.reveal())));
    tag("password_sha256_hex", hash)
}

pub(super) fn users_xml(node: &Node, with_clients: bool) -> String {
    let version = &node.installed.version;
    let accounts = &node.plan.accounts;
    let mut elements = user_element(ADMIN, &password_element(Some(&accounts.admin)), "::/0", &[]);
    // A dictionary over a local table logs in as `default`. No client connects from the only
    // address that this user is allowed.
    let read_grants = ["GRANT SELECT, dictGet ON *.*".to_string()];
    elements += &user_element("default", &tag("no_password", ""), "0.0.0.0", &read_grants);
    if with_clients {
        let password = Some(&accounts.user.password);
        elements += &user_element(
            USER,
            &password_element(password),
            "::/0",
            &grants::cluster_user(version),
        );
    }
    for account in &accounts.users {
        let grants = grants::additional_user(version, &account.user);
        let is_admitted = with_clients && !account.user.disabled;
        // An unused login keeps its privileges, because it may be the definer of views.
        for name in [account.user.name.clone(), second_login(&account.user.name)] {
            let password = account.password_of(&name).filter(|_| is_admitted);
            elements += &user_element(&name, &password_element(password), "::/0", &grants);
        }
    }
    tag(
        "clickhouse",
        tag("profiles", tag("default", ""))
            + &tag("quotas", tag("default", ""))
            + &tag("users", elements),
    )
}

pub(super) fn service(node: &Node) -> ServiceSpec {
    let parameters = parameters();
    let data = xml_path(&node.paths.data);
    let mut settings = vec![
        tag("logger", tag("level", "warning") + &tag("console", 1)),
        tag("listen_host", netns::address(node)),
        tag("http_port", port(node)),
        tag("path", format!("{data}/server/")),
        tag("tmp_path", format!("{data}/server/tmp/")),
        tag("user_files_path", format!("{data}/server/user_files/")),
        tag("user_directories", tag("users_xml", tag("path", xml_path(&users_path(node))))),
        tag("backups", tag("allowed_path", format!("{}/", xml_path(&node.paths.root)))),
        // Some system tables show the queries of other users.
        tag("access_control_improvements", tag("select_from_system_db_requires_grant", true)),
        tag("send_crash_reports", tag("enabled", false)),
        // An empty list allows no host.
        tag("remote_url_allow_hosts", ""),
    ];
    // The port is open even while the extra endpoint is off, so that turning that on needs no
    // restart.
    if node.exposure == Exposure::Served {
        settings.push(tag("tcp_port", extra_endpoint::node_port(node.plan.port)));
    }
    // An isolated server must not merge parts: a merge drops deleted rows, which the row counts of
    // older backups include.
    let merge_limit = if node.exposure == Exposure::Isolated {
        tag("max_bytes_to_merge_at_max_space_in_pool", 0)
    } else {
        String::new()
    };
    settings.extend(start_parameters::planned_values(&parameters, node).map(
        |(parameter, value)| {
            match &*parameter.name {
                FSYNC => tag(
                    "merge_tree",
                    [FSYNC, "fsync_part_directory"]
                        .map(|name| tag(name, u8::from(value == "on")))
                        .concat()
                        + &merge_limit,
                ),
                name => tag(name, start_parameters::in_base_units(parameter, value)),
            }
        },
    ));
    let server_xml =
        private_file(node.paths.run.join("server.xml"), tag("clickhouse", settings.concat()));
    let spec = InstanceSpec {
        // ClickHouse's watchdog would be a second process that restarts the server.
        env: [("CLICKHOUSE_WATCHDOG_ENABLE".to_string(), "0".to_string())].into(),
        ..node.instance_spec(
            super::NAME,
            vec!["server".into(), format!("--config-file={}", arg(&server_xml.path))],
            "clickhouse.log",
        )
    };
    let files = vec![
        server_xml,
        private_file(users_path(node), users_xml(node, true)),
        start_parameters::file(&parameters, node),
    ];
    ServiceSpec { files, spec, ready_within: Duration::from_secs(120) }
}
