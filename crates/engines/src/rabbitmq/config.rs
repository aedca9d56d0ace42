//! The parameters of a RabbitMQ node, and the command line and configuration files of its process.
//!
//! RabbitMQ's files work only under the node name that wrote them. So a cluster's first node has
//! the same name in every cluster, and the other nodes are named after their addresses.

use super::{
    member::{FIRST_HOST, FIRST_NODE_NAME, node_name_at},
    own_user,
    queue_type::{self, CLASSIC, QUEUE_TYPE, QUORUM},
};
use mainstay_drivers::{
    engine::{Exposure, Node, ResourceShare, ServiceSpec},
    peers::PeerPorts,
    runtime::{FileSpec, InstanceSpec},
    upgrade::minor_series,
};
use mainstay_engine_support::{
    arg, derive_secret, private_file,
    start_parameters::{self, parameter},
};
use mainstay_model::{
    amount::format_size,
    engine::{Parameter, ParameterKind, RecommendedSetting},
    extra_endpoint,
};
use std::{
    collections::BTreeMap,
    net::{IpAddr, SocketAddr},
    ops::RangeInclusive,
    path::PathBuf,
    time::Duration,
};

/// The environment variable with the directory of the installed version.
pub(super) const HOME: &str = "RABBITMQ_HOME";
/// The setting in which `prepare_start` passes on the first node's address to every other node.
pub(super) const FIRST_ADDRESS_SETTING: &str = "first";
/// RabbitMQ's node directory, inside the data directory.
pub(super) const NODE_DIR: &str = "node";
/// The Erlang flags that replace `epmd` with a fixed distribution port. Each node has that port at
/// its own address. It is not 25672, because the package's own service listens there at all
/// addresses.
pub(super) const NO_EPMD: &str = "-start_epmd false -erl_epmd_port 25670";
const DISTRIBUTION_PORT: u16 = 25670;
pub(super) const PEER_PORTS: PeerPorts = PeerPorts {
    addresses: |_, address| {
        let management_port = management_address(address.ip(), address.port()).port();
        PeerPorts::on_ip_of(
            address,
            stream_ports(address.ip()).chain([DISTRIBUTION_PORT, management_port]),
        )
    },
    require_auth: true,
};
/// The list of enabled plugins, in the run directory.
pub(super) const PLUGINS_FILE: &str = "enabled_plugins";
/// The plugins with which a node starts.
pub(super) const PLUGINS: &str = "[rabbitmq_management].\n";
const MEMORY: &str = "vm_memory_high_watermark.absolute";

pub(super) fn parameters() -> Vec<Parameter> {
    use ParameterKind::{Duration, Integer, OneOf, Size};
    vec![
        parameter(
            "channel_max",
            Integer { min: 1, max: 65_535, unit: None },
            "2047",
            "Most channels of one connection.",
        ),
        parameter(
            "consumer_timeout",
            Duration { min: 60_000, max: 30 * 86_400_000 },
            "30min",
            "How long a consumer may keep a message without acknowledging it.",
        ),
        parameter(
            QUEUE_TYPE,
            OneOf { values: [QUORUM, CLASSIC].map(String::from).into() },
            QUORUM,
            "Type of a durable queue whose client names none. classic works with Celery and priorities, but has no replicas. \
             After a change to quorum, clients must name the type of the classic queues that exist.",
        ),
        parameter(
            "disk_free_limit.absolute",
            Size { min: 1 << 20, max: 1 << 50 },
            "50MB",
            "Publishers wait while less disk space is free.",
        ),
        parameter(
            "heartbeat",
            Integer { min: 0, max: 3600, unit: None },
            "60",
            "Heartbeat timeout in seconds that is proposed to clients.",
        ),
        parameter(
            "max_message_size",
            Size { min: 1 << 10, max: 512 << 20 },
            "16MB",
            "Largest message.",
        ),
        parameter(
            MEMORY,
            Size { min: 0, max: 1 << 40 },
            "0",
            "Publishers wait while a node uses more memory. 0 is 60 % of the machine.",
        ),
    ]
}

pub(super) fn recommended(share: &ResourceShare) -> Vec<RecommendedSetting> {
    let value = format_size(((share.memory_bytes / 10 * 6) >> 20).max(512) << 20);
    vec![RecommendedSetting {
        name: MEMORY.into(),
        value,
        reason: "60 % of the memory of a node, and at least 512MB".into(),
    }]
}

/// Returns the address of the management API for an AMQP port, such as 15672 for 5672.
pub(super) fn management_address(address: IpAddr, port: u16) -> SocketAddr {
    SocketAddr::new(address, extra_endpoint::node_port(port))
}

/// Returns the node's ports for stream replication. A stream replica listens on one of them at all
/// addresses until its leader has connected, so nodes with neighbouring addresses get different
/// ranges.
fn stream_ports(address: IpAddr) -> RangeInclusive<u16> {
    const PORTS_PER_NODE: u16 = 8;
    let number = if let IpAddr::V4(address) = address { address.to_bits() % 1000 } else { 0 };
    let first = 12_000 + number as u16 * PORTS_PER_NODE;
    first..=first + PORTS_PER_NODE - 1
}

pub(super) fn management_socket(node: &Node) -> PathBuf {
    node.paths.sockets.join("api.sock")
}

/// Returns the environment of the server and its tools. The `absent` paths do not exist, and keep
/// RabbitMQ from reading the system's configuration.
pub(super) fn environment(node: &Node) -> BTreeMap<String, String> {
    let run_path = |name: &str| arg(&node.paths.run.join(name));
    let data_path = |name: &str| arg(&node.paths.data.join(name));
    let variables = [
        ("HOME", arg(&node.paths.run)),
        ("LANG", "C.UTF-8".into()),
        ("ERL_INETRC", run_path("inetrc")),
        ("ERL_CRASH_DUMP_SECONDS", "0".into()),
        ("RABBITMQ_CONF_ENV_FILE", run_path("absent.conf")),
        ("RABBITMQ_CONFIG_FILE", run_path("rabbitmq.conf")),
        ("RABBITMQ_CONFIG_FILES", run_path("absent.d")),
        ("RABBITMQ_ADVANCED_CONFIG_FILE", run_path("advanced.config")),
        ("RABBITMQ_ENABLED_PLUGINS_FILE", run_path(PLUGINS_FILE)),
        ("RABBITMQ_PLUGINS_EXPAND_DIR", run_path("plugins")),
        ("RABBITMQ_PID_FILE", run_path("pid")),
        ("RABBITMQ_LOG_BASE", arg(&node.paths.log)),
        ("RABBITMQ_MNESIA_BASE", arg(&node.paths.data)),
        ("RABBITMQ_MNESIA_DIR", data_path(NODE_DIR)),
        ("RABBITMQ_FEATURE_FLAGS_FILE", data_path("feature_flags")),
        ("RABBITMQ_USE_LONGNAME", "true".into()),
    ];
    node.installed
        .env
        .clone()
        .into_iter()
        .chain(variables.map(|(name, value)| (name.into(), value)))
        .collect()
}

pub(super) fn service(node: &Node) -> ServiceSpec {
    /// The flags of the package's start script, except that schedulers are not bound to processors,
    /// which other nodes use too.
    const ERLANG_FLAGS: &str = "-noinput -s rabbit boot -boot start_sasl +W w +pc unicode +P 1048576 +t 5000000 +Q 65536 +zdbbl 128000 +B i \
                         +sbwt none +sbwtdcpu none +sbwtdio none +MBas ageffcbf +MHas ageffcbf +MBlmbcs 512 +MHlmbcs 512 +MMmcs 30 \
                         -syslog logger [] -syslog syslog_error_logger false -kernel prevent_overlapping_partitions false";
    let first_address =
        node.plan.settings.get(FIRST_ADDRESS_SETTING).and_then(|address| address.parse().ok());
    let name = if first_address.is_some() {
        node_name_at(node.plan.address)
    } else {
        FIRST_NODE_NAME.into()
    };
    let distribution_flags = match node.exposure {
        // The management API waits for an unresponsive node until `net_ticktime` has passed, which
        // is a minute by default.
        Exposure::Served => format!(
            "-kernel inet_dist_use_interface {} -kernel net_ticktime 10",
            erlang_address(node.plan.address)
        ),
        Exposure::Isolated => "-dist_listen false".into(),
    };
    let mut env = environment(node);
    env.insert("RABBITMQ_NODENAME".into(), name.clone());
    let spec = InstanceSpec {
        env,
        // If the data directory is missing, the process fails to start instead of starting empty.
        working_dir: node.paths.data.clone(),
        ..node.instance_spec(
            "erl",
            format!("{ERLANG_FLAGS} {NO_EPMD} {distribution_flags} -name {name}")
                .split_whitespace()
                .map(String::from)
                .collect::<Vec<_>>(),
            "rabbitmq.log",
        )
    };
    ServiceSpec {
        files: config_files(node, first_address.unwrap_or(node.plan.address)),
        spec,
        ready_within: Duration::from_secs(120),
    }
}

/// Returns the files of the run directory. `advanced.config` has, as Erlang terms, the settings
/// that are not in `rabbitmq.conf`.
fn config_files(node: &Node, first_address: IpAddr) -> Vec<FileSpec> {
    let feature_flags = feature_flags_entry(node);
    let advanced = match node.exposure {
        // At each tick, the stream coordinator adds one more node as a voter. By default that
        // happens once a minute.
        Exposure::Served => {
            let (low, high) = stream_ports(node.plan.address).into_inner();
            format!(
                "[{{rabbit, [{feature_flags}{{stream_tick_interval, 1000}}]}}, {{osiris, [{{port_range, {{{low}, {high}}}}}]}}].\n"
            )
        }
        Exposure::Isolated => {
            // This list leaves out RabbitMQ's handler for the access log. In 4.3.6, that fails each
            // request whose client has no IP address.
            let handlers = "{cowboy_opts, [{stream_handlers, [cowboy_stream_h]}]}";
            let socket = arg(&management_socket(node));
            let listener = format!("[{{ip, {{local, {socket:?}}}}}, {{port, 0}}, {handlers}]");
            // Queues and streams report their lengths at each tick.
            let ticks = "{quorum_tick_interval, 500}, {stream_tick_interval, 500}";
            format!(
                "[{{rabbit, [{feature_flags}{ticks}]}}, {{rabbitmq_management, [{{tcp_config, {listener}}}]}}].\n"
            )
        }
    };
    let files = [
        (".erlang.cookie", hex::encode(derive_secret(node, "cookie"))),
        ("inetrc", inetrc(node.plan.address, first_address)),
        (PLUGINS_FILE, PLUGINS.into()),
        ("own-user.json", own_user::definitions_json(node)),
        ("rabbitmq.conf", rabbitmq_conf(node)),
        ("advanced.config", advanced),
    ];
    files
        .into_iter()
        .map(|(name, text)| private_file(node.paths.run.join(name), text))
        .chain([start_parameters::file(&parameters(), node)])
        .collect()
}

/// Returns the entry of `advanced.config` that makes a new node leave out the feature flags of the
/// newer versions until an upgrade is finalized. It is empty at other times, when a node without
/// data enables all stable flags. `{rel, [], FLAGS}` means the default flags without `FLAGS`.
fn feature_flags_entry(node: &Node) -> String {
    let Some(old) = node.plan.upgraded_from.as_deref().map(minor_series) else {
        return String::new();
    };
    let flags: String = match old {
        (4, 0) if minor_series(&node.installed.version) == (4, 1) => {
            "{rel, [], ['rabbitmq_4.1.0']}".into()
        }
        (4, 0) => "{rel, [], ['rabbitmq_4.1.0', 'rabbitmq_4.2.0']}".into(),
        (4, 1) => "{rel, [], ['rabbitmq_4.2.0']}".into(),
        // From 4.3 on, other flags would enable their version's flag as a dependency, and patch
        // releases add more such flags. So this lists the flags to enable, and the next start adds
        // the required ones.
        (major, minor) => format!("[khepri_db, 'rabbitmq_{major}.{minor}.0']"),
    };
    format!("{{forced_feature_flags_on_init, {flags}}}, ")
}

/// Returns Erlang's `inetrc`, which resolves the first node's host name and the machine's name. A
/// stream's leader connects to the address to which a replica resolves its own machine's name.
fn inetrc(own_address: IpAddr, first_address: IpAddr) -> String {
    let uname = rustix::system::uname();
    let machine =
        uname.nodename().to_str().ok().and_then(|name| name.split('.').next()).unwrap_or_default();
    // The names are grouped by address, because a second entry for an address would replace the
    // first.
    let mut names = BTreeMap::from([(first_address, vec![FIRST_HOST])]);
    names.entry(own_address).or_default().push(machine);
    names.iter().fold("{lookup, [file]}.\n".into(), |content, (address, names)| {
        format!("{content}{{host, {}, {names:?}}}.\n", erlang_address(*address))
    })
}

fn rabbitmq_conf(node: &Node) -> String {
    let plan = &node.plan;
    let mut lines = vec![
        format!("cluster_name = {}", plan.cluster_name),
        "definitions.import_backend = local_filesystem".into(),
        format!("definitions.local.path = {}", arg(&node.paths.run.join("own-user.json"))),
        // Celery, Spring and other clients need these, which RabbitMQ 4.3 refuses by default.
        "deprecated_features.permit.global_qos = true".into(),
        "deprecated_features.permit.queue_master_locator = true".into(),
        "deprecated_features.permit.transient_nonexcl_queues = true".into(),
        "log.console = true".into(),
        "log.console.use_colors = off".into(),
        "log.file = false".into(),
    ];
    lines.extend(match node.exposure {
        Exposure::Served => [
            format!("listeners.tcp.1 = {}", SocketAddr::new(plan.address, plan.port)),
            format!("management.tcp.ip = {}", plan.address),
            format!("management.tcp.port = {}", management_address(plan.address, plan.port).port()),
        ],
        // An isolated instance imports definitions of any size.
        Exposure::Isolated => [
            "listeners.tcp = none",
            "management.http.max_body_size = 2000000000",
            "collect_statistics_interval = 500",
        ]
        .map(String::from),
    });
    lines.extend(queue_type::configuration(node));
    let parameters = parameters();
    let settings = start_parameters::planned_values(&parameters, node).map(|(parameter, value)| {
        (&parameter.name, start_parameters::in_base_units(parameter, value))
    });
    // The queue type has its lines already, and a memory limit of 0 leaves RabbitMQ's default.
    let settings =
        settings.filter(|(name, value)| *name != QUEUE_TYPE && (*name != MEMORY || value != "0"));
    lines.extend(settings.map(|(name, value)| format!("{name} = {value}")));
    lines.join("\n") + "\n"
}

/// Formats an address as an Erlang tuple. Nodes have IPv4 addresses, in 127.0.0.0/8.
pub(super) fn erlang_address(address: IpAddr) -> String {
    format!("{{{}}}", address.to_string().replace('.', ","))
}
