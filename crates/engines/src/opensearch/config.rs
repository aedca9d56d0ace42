//! The parameters of an OpenSearch node, and the command line and configuration files of its
//! process.

use super::roles;
use crate::derived_credentials::{P256_KEY_PREFIX, derive_certificates, token_key};
use base64::{Engine as _, engine::general_purpose::STANDARD};
use mainstay_drivers::{
    Result,
    engine::{Exposure, Node, Resource, ResourceNeed, ResourceShare, ServiceSpec},
    peers::PeerPorts,
};
use mainstay_engine_support::{
    arg, private_file,
    start_parameters::{self, parameter},
    version_key,
};
use mainstay_model::{
    amount::{format_size, parse_size},
    engine::{Parameter, ParameterKind, RecommendedSetting},
};
use serde_json::{Value, json};
use std::{collections::BTreeMap, net::SocketAddr, path::PathBuf, time::Duration};

pub(super) const HOME: &str = "OPENSEARCH_HOME";
/// `prepare_start` adds a setting of this name if the node bootstraps a new cluster.
pub(super) const BOOTSTRAP_SETTING: &str = "begins";
/// The snapshot repository in the data directory of a restore.
pub(super) const SNAPSHOT_DIR: &str = "snapshot";
/// An empty JVM options file in the data directory, without which Java does not start. Otherwise a
/// process that is restarted after a crash would bootstrap an empty cluster if the data is lost.
pub(super) const GUARD_FILE: &str = "needed.options";
/// The file with an isolated instance's process ID, in its sockets directory.
pub(super) const PID_FILE: &str = "pid";
/// The name of Mainstay's administrator, and of its admin certificate in an isolated instance.
pub(super) const ADMIN: &str = "mainstay";
const HEAP: &str = "heap_size";
const DISK_FREE: &str = "disk_free_limit";
/// The transport port at each node's own address. It is not 9300, because another OpenSearch may
/// listen on that port at all addresses.
const TRANSPORT_PORT: u16 = 29300;
pub(super) const PEER_PORTS: PeerPorts = PeerPorts {
    addresses: |_, address| PeerPorts::on_ip_of(address, [TRANSPORT_PORT]),
    require_auth: true,
};

/// The setting that lists the addresses from which the server may reindex.
pub(super) const ALLOWLIST: &str = "reindex.remote.allowlist";
const RELAY_PORT: u16 = 29200;

/// The only address in [`ALLOWLIST`]. Mainstay listens there during a migration.
pub(super) fn relay_address(node: &Node) -> SocketAddr {
    SocketAddr::new(node.plan.address, RELAY_PORT)
}

const LOGGING: &str = "\
appender.console.type = Console
appender.console.name = console
appender.console.layout.type = PatternLayout
appender.console.layout.pattern = %d{ISO8601} %p %c{1} %m%n
rootLogger.level = info
rootLogger.appenderRef.console.ref = console
logger.plugins.name = org.opensearch.plugins
logger.plugins.level = warn
logger.security.name = org.opensearch.security
logger.security.level = warn
logger.stdout.name = stdout
logger.stdout.level = warn
logger.wlm.name = org.opensearch.wlm
logger.wlm.level = error
";

pub(super) fn parameters() -> Vec<Parameter> {
    use ParameterKind::{Integer, Size};
    let count = |max| Integer { min: 1, max, unit: None };
    vec![
        parameter(
            "cluster.max_shards_per_node",
            count(100_000),
            "1000",
            "Most shards for each node, replicas included.",
        ),
        parameter(
            DISK_FREE,
            Size { min: 50 << 20, max: 1 << 50 },
            "500MB",
            "Free disk space below which writes are refused.",
        ),
        parameter(
            HEAP,
            Size { min: 256 << 20, max: 31 << 30 },
            "512MB",
            "Memory of the Java heap. Leave as much again for the file cache.",
        ),
        parameter(
            "http.max_content_length",
            Size { min: 1 << 20, max: 1 << 30 },
            "100MB",
            "Largest request.",
        ),
        parameter(
            "indices.query.bool.max_clause_count",
            count(100_000),
            "1024",
            "Most clauses in one query.",
        ),
    ]
}

pub(super) fn resource_needs(settings: &BTreeMap<String, String>) -> Vec<ResourceNeed> {
    Vec::from_iter(settings.get(HEAP).and_then(|heap| parse_size(heap)).map(|bytes| ResourceNeed {
        bytes,
        resource: Resource::Memory,
        settings: vec![HEAP],
    }))
}

pub(super) fn recommended(share: &ResourceShare) -> Vec<RecommendedSetting> {
    const MB: u64 = 1 << 20;
    let heap_mb = (share.memory_bytes / 2 / MB).clamp(512, 31 * 1024);
    let value = format_size(heap_mb * MB);
    vec![RecommendedSetting {
        name: HEAP.into(),
        value,
        reason: "half of the memory of a node, between 512MB and 31GB".into(),
    }]
}

/// Returns the `disk_free_limit` that the node was started with.
pub(super) async fn disk_free_limit(node: &Node) -> Option<u64> {
    parse_size(start_parameters::in_force(node).await.ok()?.get(DISK_FREE)?)
}

/// Returns the node's `path.repo`, the only directory in which it may have snapshot repositories.
pub(super) fn repositories_dir(node: &Node) -> PathBuf {
    match node.exposure {
        Exposure::Served => node.paths.root.join("snapshots"),
        Exposure::Isolated => node.paths.data.join(SNAPSHOT_DIR),
    }
}

fn config_dir(node: &Node) -> PathBuf {
    node.paths.run.join("config")
}

fn temp_dir(node: &Node) -> PathBuf {
    node.paths.run.join("tmp")
}

pub(super) async fn make_directories(node: &Node) -> Result<()> {
    for dir in [config_dir(node), config_dir(node).join("opensearch-security"), temp_dir(node)] {
        node.put_dir(&dir).await?;
    }
    Ok(())
}

/// Returns the settings that name the certificate files for `layer`: `http` or `transport`.
fn tls_settings(layer: &str) -> Value {
    let files = [("pemcert", "node.pem"), ("pemkey", "node.key"), ("pemtrustedcas", "ca.pem")];
    files
        .into_iter()
        .map(|(setting, file)| (format!("plugins.security.ssl.{layer}.{setting}_filepath"), file))
        .collect()
}

/// Returns the network settings. An isolated instance lets the system choose its ports, and answers
/// only clients with a certificate from its cluster's CA.
fn network_settings(node: &Node) -> [Value; 2] {
    let plan = &node.plan;
    let seeds: Vec<_> = plan
        .peers
        .iter()
        .flatten()
        .map(|peer| SocketAddr::new(peer.address, TRANSPORT_PORT).to_string())
        .collect();
    match node.exposure {
        Exposure::Served => [
            json!({ "network.host": plan.address, "http.port": plan.port, "transport.port": TRANSPORT_PORT, "discovery.seed_hosts": seeds }),
            json!({ "path.logs": node.paths.log, ALLOWLIST: [relay_address(node).to_string()] }),
        ],
        Exposure::Isolated => [
            json!({
                "network.host": "127.0.0.1", "http.port": 0, "transport.port": 0, "discovery.seed_hosts": [],
                "path.logs": node.paths.sockets, "node.portsfile": true, "node.pidfile": node.paths.sockets.join(PID_FILE),
                "plugins.security.ssl.http.enabled": true, "plugins.security.ssl.http.clientauth_mode": "REQUIRE",
                "plugins.security.authcz.admin_dn": [format!("CN={ADMIN}")],
            }),
            tls_settings("http"),
        ],
    }
}

/// Describes the node's process and its files. `opensearch.yml` is merged from Mainstay's fixed
/// settings, the planned parameters and the network settings.
pub(super) fn service(node: &Node) -> ServiceSpec {
    let plan = &node.plan;
    let parameters = parameters();
    let dir = config_dir(node);
    let mut tunable: BTreeMap<&str, String> = start_parameters::planned_values(&parameters, node)
        .map(|(parameter, value)| (parameter.name.as_str(), with_unit(parameter, value)))
        .collect();
    // These two are not settings of OpenSearch. They become Java's heap and the disk watermarks.
    let heap = tunable.remove(HEAP).unwrap_or_default();
    let disk_free = tunable.remove(DISK_FREE).unwrap_or_default();
    let watermark =
        |level| (format!("cluster.routing.allocation.disk.watermark.{level}"), disk_free.as_str());
    let fixed = json!({
        "cluster.name": plan.cluster, "node.name": plan.name, "path.data": node.paths.data, "path.repo": [repositories_dir(node)],
        "cluster.initial_cluster_manager_nodes": Vec::from_iter(plan.settings.contains_key(BOOTSTRAP_SETTING).then_some(&plan.name)),
        "cluster.info.update.interval": "10s",
        "plugins.security.nodes_dn": ["CN=node"], "plugins.security.ssl.transport.enforce_hostname_verification": false,
        "plugins.security.allow_default_init_securityindex": true, "plugins.security.restapi.roles_enabled": ["all_access"],
        "plugins.security.filter_securityindex_from_all_requests": true,
        "plugins.security.password.hashing.algorithm": "pbkdf2", "plugins.security.password.hashing.pbkdf2.iterations": PBKDF2_ROUNDS,
    });
    let parts = [
        fixed,
        tls_settings("transport"),
        json!(tunable),
        ["low", "high", "flood_stage"].map(watermark).into_iter().collect(),
    ];
    let settings: serde_json::Map<_, _> = parts
        .iter()
        .chain(&network_settings(node))
        .filter_map(Value::as_object)
        .flatten()
        .map(|(name, value)| (name.clone(), value.clone()))
        .collect();
    // If the certificates cannot be generated, the files are empty, and the server reports that it
    // cannot read them.
    let [ca, certificate, key] =
        derive_certificates(node, "node", P256_KEY_PREFIX).unwrap_or_default();
    // JSON is valid YAML.
    let files = [
        ("opensearch.yml", format!("{:#}", Value::from(settings))),
        ("log4j2.properties", LOGGING.into()),
    ];
    let files =
        files.into_iter().chain([("ca.pem", ca), ("node.pem", certificate), ("node.key", key)]);
    let security = initial_security_files(node)
        .map(|(name, text)| private_file(dir.join("opensearch-security").join(name), text));
    // In a backup, all nodes on a host write the snapshot into the directory of one of them. That
    // node may be added after this one has started, so the sandbox gets the directory of all nodes.
    let nodes_dir = node.paths.root.parent().unwrap_or(&node.paths.root);
    let spec = node
        .instance_spec("java", java_arguments(node, heap.trim_end_matches('b')), "opensearch.log")
        .with_access(nodes_dir);
    let files = files
        .map(|(name, text)| private_file(dir.join(name), text))
        .chain(security)
        .chain([start_parameters::file(&parameters, node)])
        .collect();
    ServiceSpec { files, spec, ready_within: Duration::from_secs(180) }
}

/// Formats a parameter's value for OpenSearch, which wants the unit `b` after a number of bytes.
fn with_unit(parameter: &Parameter, value: &str) -> String {
    start_parameters::in_base_units(parameter, value)
        + if matches!(parameter.kind, ParameterKind::Size { .. }) { "b" } else { "" }
}

/// Returns the arguments that the package's start script would pass to Java. That script is not
/// used, because it first starts two more Java processes.
fn java_arguments(node: &Node, heap: &str) -> Vec<String> {
    const JVM_OPTIONS: &str = "-XX:+UseG1GC -XX:G1ReservePercent=25 -XX:InitiatingHeapOccupancyPercent=30 -XX:+ExitOnOutOfMemoryError \
        -XX:-UsePerfData -Dfile.encoding=UTF-8 -Djava.awt.headless=true -Djna.nosys=true -Dio.netty.noUnsafe=true \
        -Dio.netty.noKeySetOptimization=true -Dio.netty.recycler.maxCapacityPerThread=0 -Dlog4j.shutdownHookEnabled=false \
        -Dlog4j2.disable.jmx=true -Dopensearch.distribution.type=tar -Dopensearch.bundled_jdk=false";
    let home = node.installed.env.get(HOME).cloned().unwrap_or_default();
    let mut args: Vec<String> = JVM_OPTIONS.split_whitespace().map(String::from).collect();
    args.extend(match version_key(&node.installed.version) < vec![3] {
        true => {
            ["-Djava.security.manager=allow".into(), "-Djava.locale.providers=SPI,COMPAT".into()]
        }
        false => [
            format!("-javaagent:{home}/agent/opensearch-agent.jar"),
            "-Djava.locale.providers=SPI,CLDR".into(),
        ],
    });
    args.push(format!("-XX:VMOptionsFile={}", arg(&node.paths.data.join(GUARD_FILE))));
    // An isolated instance is too short-lived to gain from the optimizing JIT compiler.
    args.extend((node.exposure == Exposure::Isolated).then(|| "-XX:TieredStopAtLevel=1".into()));
    args.extend([
        format!("-Xms{heap}"),
        format!("-Xmx{heap}"),
        format!("-Djava.io.tmpdir={}", arg(&temp_dir(node))),
    ]);
    args.extend([
        format!("-Dopensearch.path.home={home}"),
        format!("-Dopensearch.path.conf={}", arg(&config_dir(node))),
    ]);
    args.extend([
        "-cp".into(),
        format!("{home}/lib/*"),
        "org.opensearch.bootstrap.OpenSearch".into(),
    ]);
    args
}

/// The name of the cluster's user, and of its role.
pub(crate) const USER: &str = "app";

/// A low number of rounds is enough, because the passwords are long and random.
pub(super) const PBKDF2_ROUNDS: u32 = 10_000;

/// Returns the security plugin's configuration files. It reads them only when the cluster is
/// bootstrapped.
fn initial_security_files(node: &Node) -> impl Iterator<Item = (String, String)> {
    let domain = |order: u32, authenticator: Value, backend: &str| json!({ "http_enabled": true, "order": order, "http_authenticator": authenticator, "authentication_backend": { "type": backend } });
    let key = json!({ "signing_key": STANDARD.encode(token_key(node)), "roles_key": "roles" });
    // Mainstay logs in with a signed token, and clients with a password.
    let logins = json!({
        "tokens": domain(0, json!({ "type": "jwt", "challenge": false, "config": key }), "noop"),
        "passwords": domain(1, json!({ "type": "basic", "challenge": true }), "internal"),
    });
    let dynamic = json!({ "authc": logins, "do_not_fail_on_forbidden": true, "kibana": { "multitenancy_enabled": false } });
    let configured = [
        ("config", json!({ "config": { "dynamic": dynamic } })),
        ("roles", json!({ USER: roles::cluster_user_role() })),
        (
            "roles_mapping",
            json!({ "all_access": { "backend_roles": [ADMIN] }, USER: { "backend_roles": [USER] } }),
        ),
    ];
    configured
        .into_iter()
        .chain(["internal_users", "action_groups", "tenants"].map(|name| (name, json!({}))))
        .map(|(name, mut content)| {
            content["_meta"] = json!({ "type": name.replace('_', ""), "config_version": 2 });
            (format!("{name}.yml"), format!("{content:#}"))
        })
}
