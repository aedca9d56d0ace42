//! Moves messages with dynamic shovels. They run in the target, and acknowledge a message at the
//! source only when the target has confirmed it.
//!
//! RabbitMQ writes a shovel's URI to the log of its metadata store, where it outlives the shovel
//! and gets into backups of the files. So the URI never has the user's login, but that of a
//! temporary user of the source. The plugin is enabled only during the move, and only on this node.

use super::{
    limits::{can_hold, has_length_limit},
    queues::{self, QueueKey, REPORT_DELAY, format_names_if_any, queue_key},
    source::Source,
    target,
};
use crate::{
    http::{elements, encode_name, text},
    rabbitmq::{
        api::{delete, get, management_api, run_cli},
        config::{PLUGINS, PLUGINS_FILE},
        definitions,
        member::Member,
    },
};
use mainstay_drivers::{Result, engine::Node, progress::Progress};
use mainstay_engine_support::{arg, migrating::trusted_certificates, private_file, remove_file};
use mainstay_model::{Error, ErrorCode, ErrorKind, Secret, migration::SourceTls, text::pluralize};
use serde_json::{Value, json};
use sha2::{Digest, Sha256};
use std::{
    collections::{BTreeMap, BTreeSet},
    net::{IpAddr, SocketAddr},
    path::PathBuf,
    time::Duration,
};
use tokio::time::{Instant, sleep};

const PLUGIN: &str = "rabbitmq_shovel";
const ACTION: &str = "moving messages";
/// The most shovels at a time. Each one is a connection to the source.
const MAX_SHOVELS: usize = 16;
/// An interruption duplicates at most this many messages of a queue.
const PREFETCH: u32 = 100;
/// The move fails if the number of messages at the source does not fall for this long.
const STALL_TIMEOUT: Duration = Duration::from_secs(60);
/// The time after which the statistics have a queue's size. A queue reports it every five seconds,
/// and the statistics collect it as often.
const STATISTICS_DELAY: Duration = Duration::from_secs(11);
/// The move stops at this much free disk space, which other clusters on the disk need.
const MIN_FREE_BYTES: u64 = 512 << 20;
/// Erlang accepts a wildcard certificate only with this option, which a URI cannot hold.
const ACCEPT_WILDCARDS: &str = "application:set_env(amqp_client, ssl_options, \
    [{customize_hostname_check, \
    [{match_fun, public_key:pkix_verify_hostname_match_fun(https)}]}]).";

/// Moves messages until the source's queues are empty. It removes its shovels and its temporary
/// user even after an error.
pub(super) async fn drain(node: &Node, source: &Source<'_>, progress: &Progress) -> Result<()> {
    let mut shovels = Shovels {
        node,
        source,
        user: format!("mainstay-migration-{}", node.plan.cluster),
        password: Secret::generate(40, rand::random::<u8>),
        running: BTreeSet::new(),
        started_with_limit: BTreeSet::new(),
        overflowing_queues: vec![],
    };
    let run_result = shovels.run(progress).await;
    let stopped = shovels.stop_all().await;
    let deleted = source.delete(&format!("users/{}", encode_name(&shovels.user))).await;
    let leftover = format!("the temporary user {} may be left at the source", shovels.user);
    match (run_result.and(stopped), deleted) {
        (result, Ok(())) => result,
        (Err(e), Err(_)) | (Ok(()), Err(e)) => Err(e.with_hint(leftover)),
    }
}

struct Shovels<'a> {
    node: &'a Node,
    source: &'a Source<'a>,
    /// The temporary user of the source.
    user: String,
    password: Secret,
    /// The queues that have a shovel.
    running: BTreeSet<QueueKey>,
    /// The queues with a length limit that have had a shovel. They get no second one, because the
    /// target may not yet have counted the messages of the first.
    started_with_limit: BTreeSet<QueueKey>,
    /// The source's queues whose messages the target's queues cannot hold.
    overflowing_queues: Vec<Value>,
}

impl Shovels<'_> {
    /// Polls the source every second and adjusts the shovels, until all queues have been empty for
    /// [`REPORT_DELAY`]. Fails if the number of messages has not fallen for [`STALL_TIMEOUT`].
    async fn run(&mut self, progress: &Progress) -> Result<()> {
        progress.start_phase("starting the shovels");
        // The shovels of an interrupted move have another password.
        self.delete_shovels().await?;
        let cleared_at = Instant::now();
        self.prepare().await?;
        let mut fewest_remaining = u64::MAX;
        let mut last_progress = Instant::now();
        let mut last_nonempty = Instant::now();
        loop {
            sleep(Duration::from_secs(1)).await;
            self.require_may_continue(progress).await?;
            let is_stalled = last_progress.elapsed() > STALL_TIMEOUT;
            let nonempty = match self.nonempty_queues().await {
                Ok(nonempty) => nonempty,
                // Starting over would duplicate messages, so a short outage is tolerated.
                Err(e) if e.is_transient() && !is_stalled => {
                    last_nonempty = Instant::now();
                    continue;
                }
                Err(e) => return Err(e),
            };
            let remaining = queues::total_messages(&nonempty);
            if remaining < fewest_remaining {
                fewest_remaining = remaining;
                last_progress = Instant::now();
                let messages = pluralize(remaining, "message");
                progress.start_phase(&format!("{ACTION}; the source still has {messages}"));
            } else if is_stalled && remaining > 0 {
                return Err(format_names_if_any(&self.overflowing_queues).map_or_else(
                    || stalled_error(self.node, &nonempty),
                    |full| length_limit_error(&full),
                ));
            }
            self.adjust_shovels(&nonempty, cleared_at.elapsed() > STATISTICS_DELAY).await?;
            if remaining > 0 {
                last_nonempty = Instant::now();
            } else if last_nonempty.elapsed() > REPORT_DELAY {
                return Ok(());
            }
        }
    }

    /// Returns the source's queues that still have messages, with their lengths and sizes.
    async fn nonempty_queues(&self) -> Result<Vec<Value>> {
        let source_queues = self.source.queues_in_detail().await?;
        let mut nonempty = queues::nonempty_movable_queues(&source_queues)?;
        queues::copy_fields(&mut nonempty, &source_queues, &["message_bytes"]);
        Ok(nonempty)
    }

    /// Creates the temporary user at the source, sets up TLS, and enables the shovel plugin.
    async fn prepare(&self) -> Result<()> {
        let user = json!({ "password": self.password.reveal(), "tags": "" });
        self.source.put(&format!("users/{}", encode_name(&self.user)), &user).await?;
        if let Some(ca) = &self.source.login.ca {
            self.node.put_files(vec![private_file(self.ca_file(), ca.as_str())]).await?;
        }
        if self.source.login.tls == SourceTls::Verify {
            self.run_tool("rabbitmqctl", &["eval", ACCEPT_WILDCARDS]).await?;
        }
        self.run_tool("rabbitmq-plugins", &["enable", "--online", PLUGIN]).await?;
        // A node that restarts must not resume its shovels, as the duplicates may not fit.
        // So the file of enabled plugins gets its usual content again, without the shovel plugin.
        let plugins = private_file(self.node.paths.run.join(PLUGINS_FILE), PLUGINS);
        self.node.put_files(vec![plugins]).await
    }

    /// Fails if the move was cancelled, or if the node's disk is nearly full.
    async fn require_may_continue(&self, progress: &Progress) -> Result<()> {
        if progress.is_cancelled() {
            return Err(Error::conflict(ErrorCode::Cancelled, format!("{ACTION} was cancelled")));
        }
        let free_bytes =
            self.node.runtime.host_resources(&self.node.paths.root).await?.disk_free_bytes;
        if free_bytes < MIN_FREE_BYTES {
            let name = &self.node.plan.name;
            let message = format!("{name} has only {} MB free; free disk space", free_bytes >> 20);
            return Err(Error::new(ErrorKind::NoSpace, ErrorCode::NoRoom, message));
        }
        Ok(())
    }

    /// Stops the shovels of empty queues, and starts shovels for the `nonempty` ones. A queue's
    /// length includes its unacknowledged messages, so the target has confirmed every message of an
    /// empty queue. `are_statistics_current` means that the target's statistics include the
    /// messages of an interrupted move.
    async fn adjust_shovels(
        &mut self,
        nonempty: &[Value],
        are_statistics_current: bool,
    ) -> Result<()> {
        let api = management_api(self.node);
        let wanted: BTreeSet<QueueKey> = nonempty.iter().map(queue_key).collect();
        let emptied: Vec<QueueKey> = self.running.difference(&wanted).cloned().collect();
        for queue in emptied {
            delete(&api, ACTION, &shovel_path(&queue.0, &shovel_name(&queue.1))).await?;
            self.running.remove(&queue);
        }
        // RabbitMQ confirms and drops a message whose queue does not exist.
        let target_queues = target::queues(self.node).await?;
        let target_queues: BTreeMap<QueueKey, &Value> =
            target_queues.iter().map(|queue| (queue_key(queue), queue)).collect();
        if let Some(absent) = format_names_if_any(
            nonempty.iter().filter(|queue| !target_queues.contains_key(&queue_key(queue))),
        ) {
            let message = format!(
                "these queues are new at the source, or have expired in the cluster: {absent}; \
                 declare them in the cluster's management page"
            );
            return Err(Error::failed(ErrorCode::NotCopied, message));
        }
        self.overflowing_queues.clear();
        for source_queue in nonempty {
            let queue = queue_key(source_queue);
            // Without its policies, the limits of a queue are unknown.
            let target_queue = target_queues
                .get(&queue)
                .filter(|entry| !entry["effective_policy_definition"].is_null());
            let Some(&target_queue) = target_queue else { continue };
            let is_limited = has_length_limit(target_queue);
            let has_to_wait =
                is_limited && (!are_statistics_current || self.started_with_limit.contains(&queue));
            if has_to_wait || self.running.len() >= MAX_SHOVELS || self.running.contains(&queue) {
                continue;
            }
            if !can_hold(target_queue, &[target_queue, source_queue]) {
                self.overflowing_queues.push(source_queue.clone());
                continue;
            }
            let max_messages = source_queue["messages"].as_u64().filter(|_| is_limited);
            self.start_shovel(&queue.0, &queue.1, max_messages).await?;
            if is_limited {
                self.started_with_limit.insert(queue.clone());
            }
            self.running.insert(queue);
        }
        Ok(())
    }

    /// Starts a shovel. With `max_messages`, it moves only that many messages, so that later ones
    /// cannot fill the target's queue.
    async fn start_shovel(
        &self,
        vhost: &str,
        queue: &str,
        max_messages: Option<u64>,
    ) -> Result<()> {
        // Some versions require the `configure` permission even to check whether a queue exists.
        let permissions = json!({ "configure": ".*", "write": "^$", "read": ".*" });
        let path = format!("permissions/{}/{}", encode_name(vhost), encode_name(&self.user));
        self.source.put(&path, &permissions).await?;
        let value = json!({
            "src-uri": self.source_uri(vhost),
            "src-queue": queue,
            "src-predeclared": true,
            "src-prefetch-count": PREFETCH,
            "src-delete-after": max_messages.map_or_else(|| json!("never"), Value::from),
            "dest-uri": format!("amqp:///{}", encode_name(vhost)),
            "dest-queue": queue,
            "dest-predeclared": true,
            "ack-mode": "on-confirm",
            // Each reconnection would count against the delivery limit of the source's queue.
            "reconnect-delay": 0,
        });
        let name = shovel_name(queue);
        let shovel = json!({ "component": "shovel", "vhost": vhost, "name": name, "value": value });
        // An import, unlike a PUT of the parameter, needs no permission on the virtual host.
        definitions::upsert(self.node, ACTION, &json!({ "parameters": [shovel] })).await
    }

    fn source_uri(&self, vhost: &str) -> String {
        let login = self.source.login;
        let address_and_vhost = format!(
            "{}:{}@{}/{}",
            encode_name(&self.user),
            encode_name(self.password.reveal()),
            SocketAddr::new(login.address, login.port),
            encode_name(vhost)
        );
        match login.tls {
            SourceTls::Off => format!("amqp://{address_and_vhost}"),
            SourceTls::Require => {
                format!("amqps://{address_and_vhost}?verify=verify_none{}", self.sni_parameter())
            }
            SourceTls::Verify => {
                let own_ca = login.ca.as_ref().map(|_| arg(&self.ca_file()));
                let ca = encode_name(own_ca.as_deref().unwrap_or(trusted_certificates()));
                format!(
                    "amqps://{address_and_vhost}?verify=verify_peer&cacertfile={ca}{}",
                    self.sni_parameter()
                )
            }
        }
    }

    /// Returns the URI parameter with the host name that the certificate must have. The URI itself
    /// has the IP address.
    fn sni_parameter(&self) -> String {
        let host = &self.source.login.host;
        match host.parse::<IpAddr>() {
            Ok(_) => String::new(),
            Err(_) => format!("&server_name_indication={}", encode_name(host)),
        }
    }

    async fn stop_all(&self) -> Result<()> {
        self.delete_shovels().await?;
        self.run_tool("rabbitmq-plugins", &["disable", "--online", PLUGIN]).await?;
        remove_file(&self.ca_file()).await
    }

    async fn delete_shovels(&self) -> Result<()> {
        let api = management_api(self.node);
        let parameters = get(&api, ACTION, "parameters").await?;
        let paths: Vec<String> = elements(&parameters)
            .filter(|parameter| parameter["component"] == "shovel")
            .map(|parameter| shovel_path(text(&parameter["vhost"]), text(&parameter["name"])))
            .collect();
        for path in paths {
            delete(&api, ACTION, &path).await?;
        }
        Ok(())
    }

    async fn run_tool(&self, name: &str, args: &[&str]) -> Result<()> {
        let member = Member::read(self.node).await?.name(self.node);
        run_cli(self.node, name, &member, args).await
    }

    fn ca_file(&self) -> PathBuf {
        self.node.paths.run.join("source-ca.pem")
    }
}

/// Derives a shovel's name from a hash. The queue's own name may be too long for the name of the
/// shovel's connection.
fn shovel_name(queue: &str) -> String {
    format!("mainstay-{}", hex::encode(Sha256::digest(queue.as_bytes())))
}

fn shovel_path(vhost: &str, name: &str) -> String {
    format!("parameters/shovel/{}/{}", encode_name(vhost), encode_name(name))
}

fn length_limit_error(queues: &str) -> Error {
    let message = format!(
        "the rest of these queues stays at the source, as it would exceed their length limit in \
         the cluster, where an interruption may have left duplicates: {queues}. Raise the limit \
         in the cluster's management page, or consume the rest at the source"
    );
    Error::failed(ErrorCode::NotCopied, message)
}

fn stalled_error(node: &Node, nonempty: &[Value]) -> Error {
    let message = format!(
        "these queues at the source have not become shorter for {} s, and still have {}: {}. Stop \
         the source's publishers and consumers, and look in the log of {} for a shovel's error, \
         an alarm, or a message above max_message_size",
        STALL_TIMEOUT.as_secs(),
        pluralize(queues::total_messages(nonempty), "message"),
        format_names_if_any(nonempty).unwrap_or_default(),
        node.plan.name
    );
    Error::failed(ErrorCode::NotCopied, message)
}
