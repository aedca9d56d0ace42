//! Runs MirrorMaker 2 in its dedicated mode, which is the only one that opens no port.
//!
//! Both passwords are in its environment. Its files and its topics have only placeholders.

use super::{
    settings::MAX_MESSAGE_BYTES,
    source::{PLAIN, SourceBrokers},
};
use crate::kafka::config::{self, ADMIN, HOME_VARIABLE, INTERNAL_PORT};
use base64::{Engine as _, prelude::BASE64_STANDARD};
use mainstay_drivers::{
    Result,
    engine::Node,
    files::unblocked,
    runtime::{ToolCommand, ToolOutput},
};
use mainstay_engine_support::{
    arg, host_files, migrating::sanitize_server_message, netns, private_file, remove_dir,
    stderr_summary,
};
use mainstay_model::{Error, ErrorCode, Sensitive, cluster::SocketAddress, migration::SourceTls};
use std::{
    collections::BTreeMap,
    net::{IpAddr, SocketAddr},
    path::PathBuf,
};

/// The source connector and its task log here when they fail. MirrorMaker keeps running in that
/// case.
const FAILURES_LOG: &str = "failures.log";
const ERRORS_LOG: &str = "errors.log";

/// The logs leave out the checkpoint connector, which always fails without offset syncs, and whose
/// error would mislead.
const LOGGING: &str = "\
appender.errors.type = File
appender.errors.name = errors
appender.errors.fileName = errors.log
appender.errors.layout.type = PatternLayout
appender.errors.layout.pattern = %m%n%ex
appender.errors.filter.unused.type = StringMatchFilter
appender.errors.filter.unused.text = MirrorCheckpointConnector
appender.errors.filter.unused.onMatch = DENY
appender.errors.filter.unused.onMismatch = NEUTRAL
appender.failures.type = File
appender.failures.name = failures
appender.failures.fileName = failures.log
appender.failures.layout.type = PatternLayout
appender.failures.layout.pattern = %m%n%ex
appender.failures.filter.used.type = StringMatchFilter
appender.failures.filter.used.text = MirrorSourceConnector
appender.failures.filter.used.onMatch = NEUTRAL
appender.failures.filter.used.onMismatch = DENY
rootLogger.level = error
rootLogger.appenderRef.errors.ref = errors
";

/// An error from one of these classes means that the connector or its task has stopped.
const FATAL_LOGGERS: [&str; 5] = [
    "mirror.MirrorHerder",
    "mirror.Scheduler",
    "runtime.Worker",
    "runtime.WorkerConnector",
    "runtime.WorkerTask",
];

/// The settings that are the same in every migration. Heartbeats are off here, and offset syncs in
/// [`FLOW_PROPERTIES`], so that nothing is written at the source.
const FIXED_PROPERTIES: &str = "\
clusters=mainstay-source,mainstay-target
config.providers=env
config.providers.env.class=org.apache.kafka.common.config.provider.EnvVarConfigProvider
plugin.discovery=service_load
emit.heartbeats.enabled=false
replication.policy.class=org.apache.kafka.connect.mirror.IdentityReplicationPolicy
config.storage.replication.factor=1
offset.storage.replication.factor=1
offset.storage.partitions=1
status.storage.replication.factor=1
status.storage.partitions=1
mainstay-source.consumer.isolation.level=read_committed
mainstay-source.consumer.allow.auto.create.topics=false
mainstay-target.plugin.discovery=service_load
mainstay-target.security.protocol=SASL_PLAINTEXT
mainstay-target.sasl.mechanism=PLAIN
mainstay-target.sasl.jaas.config=${env:TARGET_LOGIN}
mainstay-target.producer.enable.idempotence=true
mainstay-target.producer.acks=all
mainstay-target.producer.compression.type=zstd
mainstay-target.producer.batch.size=131072
mainstay-target.producer.linger.ms=20
mainstay-target.producer.buffer.memory=134217728
";

/// The settings of the flow from the source to the target. A single task keeps MirrorMaker from
/// moving partitions between tasks, which could repeat messages. Even the identity policy prefixes
/// a topic whose name ends with `heartbeats` with the source's name, so a transformation removes
/// it.
const FLOW_PROPERTIES: &str = "\
enabled=true
tasks.max=1
topics=.*
replication.factor=1
heartbeats.topic.replication.factor=1
emit.offset-syncs.enabled=false
emit.checkpoints.enabled=false
sync.group.offsets.enabled=false
sync.topic.acls.enabled=false
sync.topic.configs.enabled=false
refresh.topics.enabled=false
refresh.groups.enabled=false
transforms=name
transforms.name.type=org.apache.kafka.connect.transforms.RegexRouter
transforms.name.regex=mainstay-source[.](.*heartbeats)
transforms.name.replacement=$1
";

/// MirrorMaker cannot be told to accept any certificate. In both TLS modes, it trusts exactly the
/// certificates that Mainstay has accepted from the brokers.
const TLS_PROPERTIES: &str = "\
mainstay-source.ssl.truststore.type=PEM
mainstay-source.ssl.truststore.location=brokers.pem
mainstay-source.ssl.endpoint.identification.algorithm=
";

fn libs_dir(node: &Node) -> PathBuf {
    PathBuf::from(node.installed.env.get(HOME_VARIABLE).cloned().unwrap_or_default()).join("libs")
}

/// Returns the names of the jars that the installation lacks. Jars of another version do not work.
pub(super) fn missing_jars(node: &Node) -> Vec<String> {
    let parts = ["mirror", "mirror-client", "runtime", "transforms"];
    let jars = parts.map(|part| format!("connect-{part}-{}.jar", node.installed.version));
    jars.into_iter().filter(|jar| !host_files::is_file(libs_dir(node).join(jar))).collect()
}

fn mirror_dir(node: &Node) -> PathBuf {
    node.paths.run.join("mirror")
}

pub(super) async fn remove_files(node: &Node) -> Result<()> {
    remove_dir(&mirror_dir(node)).await
}

fn jaas_config(mechanism: &str, user: &str, password: &str) -> String {
    let quote = |text: &str| text.replace('\\', "\\\\").replace('"', "\\\"");
    let module = if mechanism == PLAIN { "plain.Plain" } else { "scram.Scram" };
    format!(
        "org.apache.kafka.common.security.{module}LoginModule required username=\"{}\" \
         password=\"{}\";",
        quote(user),
        quote(password)
    )
}

fn log4j_config() -> String {
    let mut lines = LOGGING.to_string();
    for (number, class) in FATAL_LOGGERS.iter().enumerate() {
        lines += &format!("logger.fatal{number}.name = org.apache.kafka.connect.{class}\n");
        lines += &format!("logger.fatal{number}.level = error\n");
        lines += &format!("logger.fatal{number}.appenderRef.failures.ref = failures\n");
    }
    lines
}

fn mirror_properties(node: &Node, source: &SourceBrokers) -> String {
    let mut servers = vec![];
    for broker in source.brokers.values() {
        let address = SocketAddress { host: broker.host.clone(), port: broker.address.port() };
        servers.push(address.to_string());
    }
    let has_tls = source.login.tls != SourceTls::Off;
    let sasl = if source.mechanism.is_some() { "SASL_" } else { "" };
    let transport = if has_tls { "SSL" } else { "PLAINTEXT" };
    let target = SocketAddr::new(netns::address(node), INTERNAL_PORT);
    let mut lines = vec![
        format!("mainstay-source.bootstrap.servers={}", servers.join(",")),
        format!("mainstay-source.security.protocol={sasl}{transport}"),
        format!("mainstay-target.bootstrap.servers={target}"),
        format!("mainstay-target.producer.max.request.size={MAX_MESSAGE_BYTES}"),
    ];
    if let Some(mechanism) = source.mechanism {
        lines.push(format!("mainstay-source.sasl.mechanism={mechanism}"));
        lines.push("mainstay-source.sasl.jaas.config=${env:SOURCE_LOGIN}".into());
    }
    let flow =
        format!("{FLOW_PROPERTIES}topics.exclude=__.*,{}", source.skipped.regular_expressions());
    lines.extend(flow.lines().map(|line| format!("mainstay-source->mainstay-target.{line}")));
    let tls = if has_tls { TLS_PROPERTIES } else { "" };
    format!("{FIXED_PROPERTIES}{tls}{}\n", lines.join("\n"))
}

/// Returns the hosts file for Java, which then resolves no other names. So a name cannot lead to an
/// address that the egress policy has not checked.
fn hosts_file(source: &SourceBrokers) -> String {
    let mut lines = String::new();
    for broker in source.brokers.values() {
        if broker.host.parse::<IpAddr>().is_err() {
            lines += &format!("{} {}\n", broker.address.ip(), broker.host);
        }
    }
    lines
}

fn broker_certificates_pem(source: &SourceBrokers) -> String {
    let mut pem = String::new();
    for der in source.brokers.values().filter_map(|broker| broker.certificate.as_ref()) {
        let encoded = BASE64_STANDARD.encode(der);
        pem += &format!("-----BEGIN CERTIFICATE-----\n{encoded}\n-----END CERTIFICATE-----\n");
    }
    pem
}

/// Writes MirrorMaker's files, and returns the command that runs it until it is killed.
pub(super) async fn prepare(node: &Node, source: &SourceBrokers) -> Result<ToolCommand> {
    let folder = mirror_dir(node);
    remove_files(node).await?;
    node.put_dir(&folder).await?;
    let files = vec![
        private_file(folder.join("mirror.properties"), mirror_properties(node, source)),
        private_file(folder.join("log4j2.properties"), log4j_config()),
        private_file(folder.join("hosts"), hosts_file(source)),
        private_file(folder.join("brokers.pem"), broker_certificates_pem(source)),
    ];
    node.put_files(files).await?;
    let mut env = BTreeMap::from([
        ("LC_ALL".to_string(), "C.UTF-8".to_string()),
        ("TARGET_LOGIN".to_string(), jaas_config(PLAIN, ADMIN, &config::admin_password(node))),
    ]);
    if let Some(mechanism) = source.mechanism {
        let login = jaas_config(mechanism, &source.login.user, source.login.password.reveal());
        env.insert("SOURCE_LOGIN".into(), login);
    }
    let args: [String; 10] = [
        "-Xmx1g".into(),
        "-XX:+ExitOnOutOfMemoryError".into(),
        "-XX:-UsePerfData".into(),
        format!("-Djava.io.tmpdir={}", arg(&folder)),
        format!("-Djdk.net.hosts.file={}", arg(&folder.join("hosts"))),
        format!("-Dlog4j2.configurationFile={}", arg(&folder.join("log4j2.properties"))),
        "-cp".into(),
        arg(&libs_dir(node).join("*")),
        "org.apache.kafka.connect.mirror.MirrorMaker".into(),
        "mirror.properties".into(),
    ];
    let command = node.tool_command("java", args);
    Ok(ToolCommand { env, working_dir: folder, background: true, ..command })
}

/// Returns the last two lines of a log that are not part of a stack trace, with the password
/// masked.
fn last_causes(log: &str, password: &str) -> Option<String> {
    let lines: Vec<&str> =
        log.lines().filter(|line| line.starts_with(|c: char| !c.is_whitespace())).collect();
    let mut last = lines[lines.len().saturating_sub(2)..].join("; ");
    if !password.is_empty() {
        last = last.replace(password, "***");
    }
    (!last.is_empty()).then(|| sanitize_server_message(&last))
}

/// Returns the last errors in one of MirrorMaker's logs, or `None` if it is missing or empty.
async fn read_log(node: &Node, source: &SourceBrokers, name: &str) -> Option<String> {
    let log = unblocked::read(mirror_dir(node).join(name)).await.ok()?;
    let causes = last_causes(&String::from_utf8_lossy(&log), source.login.password.reveal())?;
    Some(Sensitive(causes).to_string())
}

/// Fails if MirrorMaker's connector or task has failed.
pub(super) async fn require_task_running(node: &Node, source: &SourceBrokers) -> Result<()> {
    let Some(reason) = read_log(node, source, FAILURES_LOG).await else { return Ok(()) };
    Err(Error::failed(ErrorCode::ToolFailed, format!("MirrorMaker failed: {reason}")))
}

/// Returns an error with the last error in MirrorMaker's log. `problem` completes the sentence
/// "MirrorMaker has …".
pub(super) async fn failure_error(node: &Node, source: &SourceBrokers, problem: &str) -> Error {
    let reason = read_log(node, source, ERRORS_LOG).await.unwrap_or_else(|| "none".into());
    let message = format!("MirrorMaker has {problem}; its last error: {reason}");
    Error::failed(ErrorCode::ToolFailed, message)
}

/// Describes MirrorMaker's exit, for [`failure_error`].
pub(super) fn describe_exit(output: &ToolOutput) -> String {
    format!(
        "ended with status {} ({})",
        output.status,
        Sensitive(sanitize_server_message(&stderr_summary(output)))
    )
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_password_cannot_leave_its_quotes() {
        let login = jaas_config(PLAIN, "app", r#"a\" b="c"#);
        assert!(login.ends_with(r#"username="app" password="a\\\" b=\"c";"#), "{login}");
    }

    #[test]
    fn a_failure_has_its_cause_and_no_password() {
        let log = "Task failed\nOuter: a\n\tat x\nCaused by: bad hunter2\n\t... 3 more\n\n";
        assert_eq!(last_causes(log, "hunter2").as_deref(), Some("Outer: a; Caused by: bad ***"));
        assert_eq!(last_causes("", ""), None);
    }
}
