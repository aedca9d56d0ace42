//! The preflight checks of a migration.

use super::{
    limits::{can_hold, setting_values},
    policies,
    queues::{self, format_names_if_any, is_movable},
    source::{MANAGEMENT_PORT, Source},
    target,
};
use crate::{
    http::{elements, text},
    rabbitmq::api::contains_name,
};
use mainstay_drivers::{
    Result,
    engine::Node,
    migration::{MigrationPreflight, SourceDatabase},
};
use mainstay_engine_support::migrating::{
    PREFLIGHT_TIMEOUT, disk_space_check, preflight_with_checks, sanitize_server_message,
    source_timeout_check,
};
use mainstay_model::{
    ErrorCode,
    migration::{MigrationCheck, SourceTls},
    text::pluralize,
};
use serde_json::Value;
use std::{net::SocketAddr, time::Duration};
use tokio::{
    io::{AsyncReadExt, AsyncWriteExt},
    net::TcpStream,
    time::timeout,
};

const GREETING_TIMEOUT: Duration = Duration::from_secs(10);
/// The default delivery limit of quorum queues since RabbitMQ 4.0.
const DEFAULT_DELIVERY_LIMIT: u64 = 20;

/// Checks that the cluster is empty, and that the source can be read and copied. Without a
/// `source`, only the cluster is checked. The result counts queues as its `tables`.
pub(super) async fn check(
    node: &Node,
    source: Option<&SourceDatabase>,
) -> Result<MigrationPreflight> {
    let mut checks = vec![match target::describe_contents(node).await? {
        None => MigrationCheck::ok("target", "the cluster is empty"),
        Some(contents) => MigrationCheck::stop(
            "target",
            format!("the cluster is not empty; it has {contents}"),
            "migrate into a new cluster",
        ),
    }];
    let Some(login) = source else { return Ok(preflight_with_checks(checks)) };
    let (definitions, source_queues) = match timeout(PREFLIGHT_TIMEOUT, read_source(node, login))
        .await
    {
        Ok(Ok(source_data)) => source_data,
        failed => {
            checks.push(
                failed.ok().and_then(|result| result.err()).unwrap_or_else(source_timeout_check),
            );
            return Ok(preflight_with_checks(checks));
        }
    };
    checks.push(MigrationCheck::ok(
        "login",
        format!("{} is an administrator", sanitize_server_message(&login.user)),
    ));
    checks.push(check_amqp_port(login).await);
    let unmoved = unmoved_message_notes(&source_queues);
    checks.extend(check_definitions(node, &definitions, &login.database, unmoved));
    checks.extend(check_queues(&source_queues));
    let bytes = source_queues
        .iter()
        .filter(|queue| is_movable(queue))
        .filter_map(|queue| queue["message_bytes"].as_u64())
        .fold(0, u64::saturating_add);
    checks.push(disk_space_check(
        bytes,
        node.runtime.host_resources(&node.paths.root).await?.disk_free_bytes,
    ));
    let tables = source_queues.iter().filter(|queue| !queues::is_temporary(queue)).count() as u64;
    Ok(MigrationPreflight { bytes, tables, drains_source: true, ..preflight_with_checks(checks) })
}

/// Reads the source's definitions and queues, or returns the check that says why it cannot.
async fn read_source(
    node: &Node,
    login: &SourceDatabase,
) -> std::result::Result<(Value, Vec<Value>), MigrationCheck> {
    let source = Source::new(node, login).map_err(|e| {
        let fix = format!("correct the URL or the CA; the only option is {MANAGEMENT_PORT}");
        MigrationCheck::stop("options", e.message, &fix)
    })?;
    let failed_check = |e: mainstay_model::Error| {
        let fix = if e.code == ErrorCode::CertificateRefused {
            "name the source's CA with --ca-file, or use the host name that the certificate has"
        } else if e.code == ErrorCode::SourceInvalid {
            "correct the virtual host in the URL, or leave it out to migrate all"
        } else if e.code == ErrorCode::SourceRefused {
            "check the user and the password; the user needs the tag administrator"
        } else {
            "check the address, and name the port of the management API with ?management_port=; \
             for a server without TLS, turn encryption off (with the scheme amqp://)"
        };
        MigrationCheck::stop("login", e.message, fix)
    };
    let definitions = source.definitions().await.map_err(failed_check)?;
    // Older brokers export the tags as one string, and newer ones as a list.
    let is_login_as_administrator = |user: &Value| {
        let tags = &user["tags"];
        user["name"] == login.user.as_str()
            && (contains_name(tags, "administrator") || text(tags).contains("administrator"))
    };
    // The shovels log in as a temporary user, which only RabbitMQ's internal authentication backend
    // can hold.
    if !elements(&definitions["users"]).any(is_login_as_administrator) {
        let finding = format!(
            "the source itself does not store the administrator {}",
            sanitize_server_message(&login.user)
        );
        return Err(MigrationCheck::stop(
            "login",
            finding,
            "use one that is not from LDAP or OAuth",
        ));
    }
    Ok((definitions, source.queues_in_detail().await.map_err(failed_check)?))
}

/// Checks that the port speaks AMQP. The shovels connect only after the point of no return, so a
/// wrong port must be found here.
async fn check_amqp_port(login: &SourceDatabase) -> MigrationCheck {
    const METHOD_FRAME: u8 = 1;
    let address = SocketAddr::new(login.address, login.port);
    let fix = "name the AMQP port in the URL: usually 5671 for amqps://, and 5672 for amqp://";
    let Ok(Ok(mut stream)) = timeout(GREETING_TIMEOUT, TcpStream::connect(address)).await else {
        return MigrationCheck::stop("port", format!("{address} accepts no connections"), fix);
    };
    let greeting = async {
        stream.write_all(b"AMQP\x00\x00\x09\x01").await?;
        stream.read_u8().await
    };
    // A port without TLS answers the protocol header with a method frame. Any other port is assumed
    // to use TLS; no handshake is tried.
    let is_plain = matches!(timeout(GREETING_TIMEOUT, greeting).await, Ok(Ok(METHOD_FRAME)));
    match (is_plain, login.tls == SourceTls::Off) {
        (true, false) => MigrationCheck::stop("port", format!("{address} does not use TLS"), fix),
        (false, true) => {
            MigrationCheck::stop("port", format!("{address} does not speak AMQP without TLS"), fix)
        }
        _ => MigrationCheck::ok("port", format!("{address} accepts connections")),
    }
}

/// Checks the definitions of the virtual host `vhost`, or of all if that is empty. `more_notes` name
/// further things that are left out.
pub(super) fn check_definitions(
    node: &Node,
    exported: &Value,
    vhost: &str,
    more_notes: Vec<String>,
) -> Vec<MigrationCheck> {
    match target::select(node, exported, vhost) {
        Ok(selection) => {
            let mut checks = vec![check_left_out([selection.notes, more_notes].concat())];
            checks.extend(policies::check_keys(&selection.definitions));
            checks
        }
        Err(e) => {
            let fix = "replace them at the source, or migrate only another virtual host";
            vec![MigrationCheck::stop("definitions", e.message, fix)]
        }
    }
}

fn check_left_out(notes: Vec<String>) -> MigrationCheck {
    if notes.is_empty() {
        return MigrationCheck::ok("definitions", "no definition is left out");
    }
    let fix = "make sure that the applications do not need these, or replace them afterwards";
    MigrationCheck::warning("definitions", notes.join("; "), fix)
}

/// Returns a note for each kind of queue whose messages stay at the source, and that the
/// definitions do not reveal.
pub(super) fn unmoved_message_notes(source_queues: &[Value]) -> Vec<String> {
    let streams = format_names_if_any(
        source_queues.iter().filter(|queue| queue["type"] == "stream"),
    )
    .map(|streams| format!("left out the messages of streams, which start empty: {streams}"));
    let exclusive =
        format_names_if_any(source_queues.iter().filter(|queue| queue["exclusive"] == true))
            .map(|queues| format!("left out exclusive queues, with their messages: {queues}"));
    streams.into_iter().chain(exclusive).collect()
}

/// Warns of what the move does to the messages of these queues. A check stops the migration if a
/// queue reports no length, or if its messages would not fit into its own limits.
fn check_queues(source_queues: &[Value]) -> Vec<MigrationCheck> {
    let nonempty = match queues::nonempty_movable_queues(source_queues) {
        Ok(nonempty) => nonempty,
        Err(e) => return vec![MigrationCheck::stop("messages", e.message, "check the source")],
    };
    let mut checks = vec![MigrationCheck::warning(
        "messages",
        format!(
            "the source's queues are emptied, which cannot be undone: {} will be moved to the \
             cluster. After an interruption, some may arrive twice",
            pluralize(queues::total_messages(&nonempty), "message")
        ),
        "stop all publishers and consumers of the source first",
    )];
    checks.push(MigrationCheck::warning(
        "routing keys",
        "a moved message loses its exchange, and its routing key becomes the name of its queue; \
         that also applies when it is dead-lettered",
        "if consumers need the original routing key, let them empty the source's queues first",
    ));
    checks.extend(queues::names_with_consumers(source_queues).map(|consumed| {
        MigrationCheck::warning(
            "consumers",
            format!("these queues have consumers or unacknowledged messages: {consumed}"),
            "stop them, or the migration fails before it moves a message",
        )
    }));
    let movable =
        || source_queues.iter().filter(|queue| is_movable(queue) && queue["messages"] != 0);
    let is_limited = |queue: &&Value| {
        let limits = ["message-ttl", "expires", "max-length", "max-length-bytes"];
        limits.into_iter().any(|limit| setting_values(queue, limit).next().is_some())
    };
    checks.extend(format_names_if_any(movable().filter(is_limited)).map(|limited| {
        MigrationCheck::warning(
            "limits",
            format!(
                "these queues have a TTL or a length limit, by which the cluster may drop or \
                 dead-letter moved messages; a TTL starts again there: {limited}"
            ),
            "connect the consumers to the cluster as soon as the migration has ended",
        )
    }));
    let counts_deliveries = |queue: &&Value| {
        let mut limits = setting_values(queue, "delivery-limit").filter_map(Value::as_u64);
        queue["type"] == "quorum" && limits.any(|limit| limit < DEFAULT_DELIVERY_LIMIT)
    };
    checks.extend(format_names_if_any(movable().filter(counts_deliveries)).map(|low_limit| {
        MigrationCheck::warning(
            "delivery limits",
            format!(
                "an interruption counts as a failed delivery at the source, so these queues with \
                 a low delivery limit may drop or dead-letter messages: {low_limit}"
            ),
            "raise their delivery limit, or consume their messages first",
        )
    }));
    checks.extend(format_names_if_any(movable().filter(|queue| !can_hold(queue, &[*queue]))).map(|full| {
        MigrationCheck::stop(
            "full queues",
            format!("these queues are above their length limit, or report no size: {full}"),
            "consume some of their messages, raise their limit, or turn on the source's statistics",
        )
    }));
    checks
}

#[cfg(test)]
mod tests {
    use super::*;
    use mainstay_model::migration::describe_blockers;
    use serde_json::json;

    #[test]
    fn consumers_and_limits_are_warnings_and_a_full_queue_is_an_obstacle() {
        let checks_for = |messages: u64| {
            check_queues(&[json!({
                "vhost": "/", "name": "orders", "type": "quorum", "messages": messages,
                "consumers": 1, "arguments": { "x-max-length": 10 },
                "effective_policy_definition": { "delivery-limit": 2 },
            })])
        };
        let checks = checks_for(10);
        let check_names: Vec<&str> = checks.iter().map(|check| check.name.as_str()).collect();
        assert_eq!(
            check_names,
            ["messages", "routing keys", "consumers", "limits", "delivery limits"]
        );
        assert!(checks[0].detail.contains("emptied"), "{checks:?}");
        assert_eq!(describe_blockers(&checks), None);
        assert!(
            describe_blockers(&checks_for(11)).is_some_and(|reason| reason.contains("above their"))
        );
    }
}
