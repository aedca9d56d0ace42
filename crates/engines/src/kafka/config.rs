//! The parameters of a Kafka node, the command line and configuration of its process, and the
//! formatting of its storage.

use base64::{Engine as _, engine::general_purpose::URL_SAFE_NO_PAD};
use mainstay_drivers::{
    Result,
    engine::{Exposure, Node, ServiceSpec},
    peers::PeerPorts,
    runtime::{FileSpec, InstanceSpec, ToolCommand},
    upgrade::minor_series,
};
use mainstay_engine_support::{
    arg, derive_secret, netns, private_file, publish, remove_dir, sibling,
    start_parameters::{self, parameter},
    stderr_summary,
};
use mainstay_model::{
    Error, ErrorCode, Sensitive,
    engine::{Parameter, ParameterKind, TextForm},
};
use std::{
    net::SocketAddr,
    path::{Path, PathBuf},
    time::Duration,
};

pub(super) const HOME_VARIABLE: &str = "KAFKA_HOME";
pub(super) const HEAP_SETTING: &str = "heap_size";
pub(super) const ADMIN: &str = "mainstay";
/// A file in the log directory, without which the server does not start.
pub(super) const META_PROPERTIES: &str = "meta.properties";
/// The port for other brokers and Mainstay, at each node's own address.
pub(super) const INTERNAL_PORT: u16 = 29092;
/// The port for the other controllers, at each node's own address.
pub(super) const CONTROLLER_PORT: u16 = 29093;
pub(super) const PEER_PORTS: PeerPorts = PeerPorts {
    addresses: |_, address| PeerPorts::on_ip_of(address, [INTERNAL_PORT, CONTROLLER_PORT]),
    require_auth: true,
};
/// The number of replicas of each partition, unless the cluster has fewer nodes.
pub(super) const MAX_REPLICAS: usize = 3;
/// This setting is derived from the number of nodes when a node starts.
pub(super) const REPLICATION_FACTOR: &str = "default.replication.factor";
const ADVERTISED_HOST: &str = "advertised.host";

/// The network client logs only errors, because it would warn many times a second about a node that
/// is down.
const LOGGING: &str = "\
appender.console.type = Console
appender.console.name = console
appender.console.layout.type = PatternLayout
appender.console.layout.pattern = %d{ISO8601} %p %c{1} %m%n
rootLogger.level = warn
rootLogger.appenderRef.console.ref = console
logger.server.name = kafka.server.KafkaRaftServer
logger.server.level = info
logger.network.name = org.apache.kafka.clients.NetworkClient
logger.network.level = error
";

pub(super) fn parameters() -> Vec<Parameter> {
    use ParameterKind::{Boolean, Duration, Integer, Size, Text};
    let count = |max| Integer { min: 1, max, unit: None };
    vec![
        parameter(
            ADVERTISED_HOST,
            Text { form: Some(TextForm::Host), is_line: false },
            "",
            "Host name by which clients reach the endpoints. Default: the address of the cluster's endpoint.",
        ),
        parameter(
            "auto.create.topics.enable",
            Boolean,
            "on",
            "Create a topic when a client first uses it.",
        ),
        parameter(
            HEAP_SETTING,
            Size { min: 256 << 20, max: 31 << 30 },
            "1GB",
            "Most memory of the Java heap.",
        ),
        parameter(
            "log.flush.interval.messages",
            count(1 << 40),
            "1",
            "Messages between writes to disk. More than 1 is faster; a power cut loses them.",
        ),
        parameter(
            "log.retention.ms",
            Duration { min: 60_000, max: 36_500 * 86_400_000 },
            "7d",
            "How long messages are kept, unless their topic says otherwise. To keep them for good, use 36500d.",
        ),
        parameter(
            "message.max.bytes",
            Size { min: 64 << 10, max: 50 << 20 },
            "1MB",
            "Largest batch of messages, unless its topic says otherwise.",
        ),
        parameter(
            "num.partitions",
            count(1000),
            "1",
            "Partitions of a topic that is created without a number.",
        ),
    ]
}

pub(super) fn log_dir(node: &Node) -> PathBuf {
    node.paths.data.join("logs")
}

/// Returns the number in a node's name, which is never reused. The temporary node of a restore test
/// has no number, and gets 1.
pub(super) fn broker_id(name: &str) -> i32 {
    name.rsplit('-').next().and_then(|number| number.parse().ok()).unwrap_or(1)
}

/// Returns the password with which the brokers and Mainstay log in.
pub(super) fn admin_password(node: &Node) -> String {
    hex::encode(derive_secret(node, "brokers"))
}

/// Returns the other nodes of the cluster. An isolated node has none.
fn peers(node: &Node) -> impl Iterator<Item = &mainstay_drivers::engine::ClusterPeer> {
    node.plan.peers.iter().flatten().filter(|_| node.exposure == Exposure::Served)
}

pub(super) fn replication_factor(node: &Node) -> usize {
    MAX_REPLICAS.min(1 + peers(node).count())
}

pub(super) fn settings_file(node: &Node) -> PathBuf {
    node.paths.run.join("server.properties")
}

/// Returns the address at which clients are told to connect to this broker: its endpoint, or else
/// its own address. The setting `advertised.host` overrides the host, and the machine's name
/// replaces a wildcard address.
fn advertised_address(node: &Node) -> String {
    let plan = &node.plan;
    let (host, port) = plan
        .endpoint
        .clone()
        .map_or((plan.address.to_string(), plan.port), |endpoint| (endpoint.host, endpoint.port));
    let host = match plan.settings.get(ADVERTISED_HOST).filter(|host| !host.is_empty()) {
        Some(chosen) => chosen.clone(),
        None if ["0.0.0.0", "::"].contains(&&*host) => {
            rustix::system::uname().nodename().to_string_lossy().into()
        }
        None => host,
    };
    mainstay_model::cluster::SocketAddress { host, port }.to_string()
}

/// Returns the properties of the listeners. An isolated node has no listener for clients.
fn listener_settings(node: &Node) -> Vec<(&'static str, String)> {
    let address_at = |port| SocketAddr::new(netns::address(node), port);
    let secret = admin_password(node);
    let is_served = node.exposure == Exposure::Served;
    let internal = format!(
        "INTERNAL://{},CONTROLLER://{}",
        address_at(INTERNAL_PORT),
        address_at(CONTROLLER_PORT)
    );
    let with_clients = |address: String| {
        if is_served { format!("CLIENT://{address},{internal}") } else { internal.clone() }
    };
    let controllers = peers(node)
        .map(|peer| SocketAddr::new(peer.address, CONTROLLER_PORT))
        .chain([address_at(CONTROLLER_PORT)]);
    let jaas_config = format!(
        "org.apache.kafka.common.security.plain.PlainLoginModule required username=\"{ADMIN}\" password=\"{secret}\" user_{ADMIN}=\"{secret}\";"
    );
    vec![
        ("listeners", with_clients(address_at(node.plan.port).to_string())),
        ("advertised.listeners", with_clients(advertised_address(node))),
        (
            "controller.quorum.bootstrap.servers",
            controllers.map(|address| address.to_string()).collect::<Vec<_>>().join(","),
        ),
        ("listener.name.internal.plain.sasl.jaas.config", jaas_config.clone()),
        ("listener.name.controller.plain.sasl.jaas.config", jaas_config),
    ]
}

/// Returns `server.properties` for a broker that keeps its data in `log_dir`.
fn server_properties(node: &Node, log_dir: &Path) -> FileSpec {
    // With this registration timeout, a node waits for a majority as long as it takes.
    const FIXED_PROPERTIES: &str = "process.roles=broker,controller
controller.listener.names=CONTROLLER
inter.broker.listener.name=INTERNAL
listener.security.protocol.map=CLIENT:SASL_PLAINTEXT,INTERNAL:SASL_PLAINTEXT,CONTROLLER:SASL_PLAINTEXT
sasl.enabled.mechanisms=PLAIN
sasl.mechanism.inter.broker.protocol=PLAIN
sasl.mechanism.controller.protocol=PLAIN
listener.name.client.sasl.enabled.mechanisms=SCRAM-SHA-512
listener.name.client.scram-sha-512.sasl.jaas.config=org.apache.kafka.common.security.scram.ScramLoginModule required;
authorizer.class.name=org.apache.kafka.metadata.authorizer.StandardAuthorizer
super.users=User:mainstay
initial.broker.registration.timeout.ms=2000000000
offsets.topic.num.partitions=12
transaction.state.log.num.partitions=12
share.coordinator.state.topic.num.partitions=12
";
    let parameters = parameters();
    let factor = replication_factor(node);
    let mut lines = vec![
        ("node.id", broker_id(&node.plan.name).to_string()),
        ("log.dirs", arg(log_dir).replace('\\', "\\\\")),
    ];
    let factors = [
        REPLICATION_FACTOR,
        "offsets.topic.replication.factor",
        "transaction.state.log.replication.factor",
    ];
    lines.extend(
        factors
            .into_iter()
            .chain(["share.coordinator.state.topic.replication.factor"])
            .map(|name| (name, factor.to_string())),
    );
    // The internal topics keep these values even after nodes are removed, so they must be 1.
    lines.extend(
        ["transaction.state.log.min.isr", "share.coordinator.state.topic.min.isr"]
            .map(|name| (name, "1".into())),
    );
    lines.extend(listener_settings(node));
    // The heap size and the advertised host are parameters of Mainstay, not properties of Kafka.
    for (parameter, value) in start_parameters::planned_values(&parameters, node)
        .filter(|(parameter, _)| ![HEAP_SETTING, ADVERTISED_HOST].contains(&&*parameter.name))
    {
        let boolean =
            (parameter.kind == ParameterKind::Boolean).then(|| (value == "on").to_string());
        lines.push((
            &parameter.name,
            boolean.unwrap_or_else(|| start_parameters::in_base_units(parameter, value)),
        ));
    }
    if node.exposure == Exposure::Isolated {
        // Restored messages must not be deleted or compacted before they are counted. A default for
        // topics cannot ensure that: a topic may override it, and Kafka refuses a topic whose own
        // settings contradict it.
        lines.extend([
            ("log.initial.task.delay.ms", "86400000".into()),
            ("log.cleaner.enable", "false".into()),
        ]);
    }
    // Java reads the file as Latin-1.
    let escaped = |c: u16| {
        char::from_u32(c.into())
            .filter(char::is_ascii)
            .map_or_else(|| format!("\\u{c:04x}"), String::from)
    };
    let text: String = lines.iter().map(|(name, value)| format!("{name}={value}\n")).collect();
    private_file(
        settings_file(node),
        FIXED_PROPERTIES.to_string() + &text.encode_utf16().map(escaped).collect::<String>(),
    )
}

fn logging_file(node: &Node) -> FileSpec {
    private_file(node.paths.run.join("log4j2.properties"), LOGGING)
}

/// Returns the arguments of `java` that run one of Kafka's main classes with the planned heap size.
fn java_arguments(node: &Node, is_short_lived: bool, class: &str) -> Vec<String> {
    let parameters = parameters();
    let home = node.installed.env.get(HOME_VARIABLE).cloned().unwrap_or_default();
    let heap = start_parameters::planned_values(&parameters, node)
        .filter(|(parameter, _)| parameter.name == HEAP_SETTING);
    let mut args: Vec<String> = heap
        .map(|(parameter, value)| {
            format!("-Xmx{}", start_parameters::in_base_units(parameter, value))
        })
        .collect();
    args.extend(
        [
            "-XX:+UseG1GC",
            "-XX:MaxGCPauseMillis=20",
            "-XX:+ExitOnOutOfMemoryError",
            "-XX:-UsePerfData",
        ]
        .map(String::from),
    );
    // A short-lived process does not gain from the optimizing JIT compiler.
    args.extend(is_short_lived.then(|| "-XX:TieredStopAtLevel=1".into()));
    args.extend([
        format!("-Djava.io.tmpdir={}", arg(&node.paths.run)),
        format!("-Dlog4j2.configurationFile={}", arg(&logging_file(node).path)),
    ]);
    args.extend(["-cp".into(), format!("{home}/libs/*"), class.into()]);
    args
}

pub(super) fn service(node: &Node) -> ServiceSpec {
    let is_isolated = node.exposure == Exposure::Isolated;
    let spec = InstanceSpec {
        env: [("LC_ALL".to_string(), "C.UTF-8".to_string())].into(),
        grace: Duration::from_secs(30),
        ..node.instance_spec(
            "java",
            [java_arguments(node, is_isolated, "kafka.Kafka"), vec![arg(&settings_file(node))]]
                .concat(),
            "kafka.log",
        )
    };
    ServiceSpec {
        files: vec![
            server_properties(node, &log_dir(node)),
            logging_file(node),
            start_parameters::file(&parameters(), node),
        ],
        spec,
        ready_within: Duration::from_secs(300),
    }
}

/// Formats the log directory of a node that joins the cluster with the ID `cluster_to_join`, or
/// that starts a new cluster.
pub(super) async fn format_storage(node: &Node, cluster_to_join: Option<&str>) -> Result<()> {
    let staging_dir = sibling(&log_dir(node), ".new");
    remove_dir(&staging_dir).await?;
    remove_dir(&log_dir(node)).await?;
    node.put_dir(&node.paths.data).await?;
    node.put_files(vec![server_properties(node, &staging_dir), logging_file(node)]).await?;
    let id = cluster_to_join
        .map_or_else(|| URL_SAFE_NO_PAD.encode(rand::random::<[u8; 16]>()), Into::into);
    let quorum =
        if cluster_to_join.is_some() { "--no-initial-controllers" } else { "--standalone" };
    let is_short_lived = true;
    let mut args = java_arguments(node, is_short_lived, "kafka.tools.StorageTool");
    args.extend([
        "format".into(),
        format!("--cluster-id={id}"),
        format!("--config={}", arg(&settings_file(node))),
        quorum.into(),
    ]);
    // Without this flag, a new log directory gets the highest `metadata.version`, which would
    // finalize an upgrade.
    if let Some((major, minor)) = node.plan.upgraded_from.as_deref().map(minor_series) {
        args.push(format!("--release-version={major}.{minor}"));
    }
    let command = ToolCommand { env: Default::default(), ..node.tool_command("java", &args) };
    let output = node
        .runtime
        .exec(mainstay_drivers::runtime::ToolCommand { env: service(node).spec.env, ..command })
        .await?;
    if output.status != 0 {
        return Err(Error::failed(
            ErrorCode::ToolFailed,
            format!(
                "Kafka could not create the files of {}: {}",
                node.plan.name,
                Sensitive(stderr_summary(&output))
            ),
        ));
    }
    publish(&staging_dir, &log_dir(node)).await
}
