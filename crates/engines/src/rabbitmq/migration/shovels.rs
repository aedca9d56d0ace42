//! Moves messages with dynamic shovels. They run in the target, and acknowledge a message at the
//! source only when the target has confirmed it.
//!
//! RabbitMQ writes a shovel's URI to the log of its metadata store, where it outlives the shovel
//! and gets into backups of the files. So the URI never has the user's login, but that of a
//! temporary user of the source. The plugin is on only during the move, and only on this node.

use super::{
    limits::{can_hold, has_length_limit},
    queues::{self, QueueKey, REPORT_TIME, key, names},
    source::Source,
    target,
};
use crate::{
    http::{elements, text},
    rabbitmq::{
        api::{api, delete, get, segment, tool},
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
/// Each shovel is a connection to the source.
const MOST_SHOVELS: usize = 16;
/// An interruption duplicates at most this many messages of a queue.
const PREFETCH: u32 = 100;
/// How long the number of messages at the source may fail to reach a new low.
const STALL_TIMEOUT: Duration = Duration::from_secs(60);
/// A queue reports its size every five seconds, and the statistics collect it as often.
const STATISTICS_TIME: Duration = Duration::from_secs(11);
/// Other clusters on the same disk need the rest.
const LEAST_FREE: u64 = 512 << 20;
/// Erlang accepts a wildcard certificate only with this option, which a URI cannot hold.
const ACCEPT_WILDCARDS: &str = "application:set_env(amqp_client, ssl_options, \
    [{customize_hostname_check, \
    [{match_fun, public_key:pkix_verify_hostname_match_fun(https)}]}]).";

/// Returns when the source's queues are empty. Also after an error, it removes what it has created.
pub(super) async fn drain(node: &Node, source: &Source<'_>, progress: &Progress) -> Result<()> {
    let mut shovels = Shovels {
        node,
        source,
        user: format!("mainstay-migration-{}", node.plan.cluster),
        password: Secret::generate(40, rand::random::<u8>),
        running: BTreeSet::new(),
        bounded: BTreeSet::new(),
        without_room: vec![],
    };
    let moved = shovels.run(progress).await;
    let stopped = shovels.stop_all().await;
    let deleted = source.delete(&format!("users/{}", segment(&shovels.user))).await;
    let leftover = format!("the temporary user {} may be left at the source", shovels.user);
    match (moved.and(stopped), deleted) {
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
    /// The queues with a length limit that have had a shovel. They get no second one, as the
    /// target may not yet have counted the messages of the first.
    bounded: BTreeSet<QueueKey>,
    /// The source's queues whose messages the target's queues cannot hold.
    without_room: Vec<Value>,
}

impl Shovels<'_> {
    async fn run(&mut self, progress: &Progress) -> Result<()> {
        progress.start_phase("starting the shovels");
        // The shovels of an interrupted move have another password.
        self.delete_shovels().await?;
        let cleared_at = Instant::now();
        self.prepare().await?;
        let mut fewest = u64::MAX;
        let mut advanced_at = Instant::now();
        let mut filled_at = Instant::now();
        loop {
            sleep(Duration::from_secs(1)).await;
            self.check_may_continue(progress).await?;
            let is_stalled = advanced_at.elapsed() > STALL_TIMEOUT;
            let filled = match self.filled().await {
                Ok(filled) => filled,
                // Starting over would duplicate messages, so a short outage is waited for.
                Err(e) if e.is_transient() && !is_stalled => {
                    filled_at = Instant::now();
                    continue;
                }
                Err(e) => return Err(e),
            };
            let left = queues::total(&filled);
            if left < fewest {
                fewest = left;
                advanced_at = Instant::now();
                let messages = pluralize(left, "message");
                progress.start_phase(&format!("{ACTION}; the source still has {messages}"));
            } else if is_stalled && left > 0 {
                return Err(names(&self.without_room)
                    .map_or_else(|| stalled(self.node, &filled), |full| no_room(&full)));
            }
            self.adjust(&filled, cleared_at.elapsed() > STATISTICS_TIME).await?;
            if left > 0 {
                filled_at = Instant::now();
            } else if filled_at.elapsed() > REPORT_TIME {
                return Ok(());
            }
        }
    }

    /// The source's queues that still have messages, with their lengths and sizes.
    async fn filled(&self) -> Result<Vec<Value>> {
        let all = self.source.queues_in_detail().await?;
        let mut filled = queues::filled(&all)?;
        queues::merge(&mut filled, &all, &["message_bytes"]);
        Ok(filled)
    }

    async fn prepare(&self) -> Result<()> {
        let user = json!({ "password": self.password.reveal(), "tags": "" });
        self.source.put(&format!("users/{}", segment(&self.user)), &user).await?;
        if let Some(ca) = &self.source.login.ca {
            self.node.put_files(vec![private_file(self.ca_file(), ca.as_str())]).await?;
        }
        if self.source.login.tls == SourceTls::Verify {
            self.run_tool("rabbitmqctl", &["eval", ACCEPT_WILDCARDS]).await?;
        }
        self.run_tool("rabbitmq-plugins", &["enable", "--online", PLUGIN]).await?;
        // A node that restarts must not resume its shovels, as the duplicates may not fit.
        let plugins = private_file(self.node.paths.run.join(PLUGINS_FILE), PLUGINS);
        self.node.put_files(vec![plugins]).await
    }

    async fn check_may_continue(&self, progress: &Progress) -> Result<()> {
        if progress.is_cancelled() {
            return Err(Error::conflict(ErrorCode::Cancelled, format!("{ACTION} was cancelled")));
        }
        let free = self.node.runtime.host_resources(&self.node.paths.root).await?.disk_free_bytes;
        if free < LEAST_FREE {
            let name = &self.node.plan.name;
            let sentence = format!("{name} has only {} MB free; free disk space", free >> 20);
            return Err(Error::new(ErrorKind::NoSpace, ErrorCode::NoRoom, sentence));
        }
        Ok(())
    }

    /// Stops the shovels of empty queues, and starts some for the `filled` ones. A queue's length
    /// includes its unacknowledged messages, so the target has confirmed all of an empty one.
    /// `is_counted` says that the target has counted what an interrupted move has brought.
    async fn adjust(&mut self, filled: &[Value], is_counted: bool) -> Result<()> {
        let api = api(self.node);
        let wanted: BTreeSet<QueueKey> = filled.iter().map(key).collect();
        let emptied: Vec<QueueKey> = self.running.difference(&wanted).cloned().collect();
        for queue in emptied {
            delete(&api, ACTION, &shovel_path(&queue.0, &shovel_name(&queue.1))).await?;
            self.running.remove(&queue);
        }
        // RabbitMQ confirms and drops a message whose queue does not exist.
        let own = target::queues(self.node).await?;
        let own: BTreeMap<QueueKey, &Value> = own.iter().map(|queue| (key(queue), queue)).collect();
        if let Some(absent) = names(filled.iter().filter(|queue| !own.contains_key(&key(queue)))) {
            let sentence = format!(
                "these queues are new at the source, or have expired in the cluster: {absent}; \
                 declare them in the cluster's management page"
            );
            return Err(Error::failed(ErrorCode::NotCopied, sentence));
        }
        self.without_room.clear();
        for theirs in filled {
            let queue = key(theirs);
            // Without its policies, the limits of a queue are unknown.
            let ours = own.get(&queue).filter(|one| !one["effective_policy_definition"].is_null());
            let Some(&ours) = ours else { continue };
            let is_limited = has_length_limit(ours);
            let has_to_wait = is_limited && (!is_counted || self.bounded.contains(&queue));
            if has_to_wait || self.running.len() >= MOST_SHOVELS || self.running.contains(&queue) {
                continue;
            }
            if !can_hold(ours, &[ours, theirs]) {
                self.without_room.push(theirs.clone());
                continue;
            }
            let most = theirs["messages"].as_u64().filter(|_| is_limited);
            self.start(&queue.0, &queue.1, most).await?;
            if is_limited {
                self.bounded.insert(queue.clone());
            }
            self.running.insert(queue);
        }
        Ok(())
    }

    /// The shovel moves `most` messages, so that later ones cannot fill the target's queue.
    async fn start(&self, vhost: &str, queue: &str, most: Option<u64>) -> Result<()> {
        // Some versions want the right to configure a queue even to ask whether it exists.
        let rights = json!({ "configure": ".*", "write": "^$", "read": ".*" });
        let path = format!("permissions/{}/{}", segment(vhost), segment(&self.user));
        self.source.put(&path, &rights).await?;
        let value = json!({
            "src-uri": self.source_uri(vhost),
            "src-queue": queue,
            "src-predeclared": true,
            "src-prefetch-count": PREFETCH,
            "src-delete-after": most.map_or_else(|| json!("never"), Value::from),
            "dest-uri": format!("amqp:///{}", segment(vhost)),
            "dest-queue": queue,
            "dest-predeclared": true,
            "ack-mode": "on-confirm",
            // Each reconnection would count against the delivery limit of the source's queue.
            "reconnect-delay": 0,
        });
        let name = shovel_name(queue);
        let shovel = json!({ "component": "shovel", "vhost": vhost, "name": name, "value": value });
        // An import, unlike a PUT of the parameter, needs no permission on the virtual host.
        definitions::add(self.node, ACTION, &json!({ "parameters": [shovel] })).await
    }

    fn source_uri(&self, vhost: &str) -> String {
        let login = self.source.login;
        let place = format!(
            "{}:{}@{}/{}",
            segment(&self.user),
            segment(self.password.reveal()),
            SocketAddr::new(login.address, login.port),
            segment(vhost)
        );
        match login.tls {
            SourceTls::Off => format!("amqp://{place}"),
            SourceTls::Require => {
                format!("amqps://{place}?verify=verify_none{}", self.server_name())
            }
            SourceTls::Verify => {
                let own = login.ca.as_ref().map(|_| arg(&self.ca_file()));
                let ca = segment(own.as_deref().unwrap_or(trusted_certificates()));
                format!("amqps://{place}?verify=verify_peer&cacertfile={ca}{}", self.server_name())
            }
        }
    }

    /// The URI has the address, so the name that the certificate must have is a parameter.
    fn server_name(&self) -> String {
        let host = &self.source.login.host;
        match host.parse::<IpAddr>() {
            Ok(_) => String::new(),
            Err(_) => format!("&server_name_indication={}", segment(host)),
        }
    }

    async fn stop_all(&self) -> Result<()> {
        self.delete_shovels().await?;
        self.run_tool("rabbitmq-plugins", &["disable", "--online", PLUGIN]).await?;
        remove_file(&self.ca_file()).await
    }

    async fn delete_shovels(&self) -> Result<()> {
        let api = api(self.node);
        let all = get(&api, ACTION, "parameters").await?;
        let paths: Vec<String> = elements(&all)
            .filter(|one| one["component"] == "shovel")
            .map(|one| shovel_path(text(&one["vhost"]), text(&one["name"])))
            .collect();
        for path in paths {
            delete(&api, ACTION, &path).await?;
        }
        Ok(())
    }

    async fn run_tool(&self, name: &str, args: &[&str]) -> Result<()> {
        let member = Member::read(self.node).await?.name(self.node);
        tool(self.node, name, &member, args).await
    }

    fn ca_file(&self) -> PathBuf {
        self.node.paths.run.join("source-ca.pem")
    }
}

/// A queue's own name may be too long for the name of the shovel's connection.
fn shovel_name(queue: &str) -> String {
    format!("mainstay-{}", hex::encode(Sha256::digest(queue.as_bytes())))
}

fn shovel_path(vhost: &str, name: &str) -> String {
    format!("parameters/shovel/{}/{}", segment(vhost), segment(name))
}

fn no_room(queues: &str) -> Error {
    let sentence = format!(
        "the rest of these queues stays at the source, as it would exceed their length limit in \
         the cluster, where an interruption may have left duplicates: {queues}. Raise the limit \
         in the cluster's management page, or consume the rest at the source"
    );
    Error::failed(ErrorCode::NotCopied, sentence)
}

fn stalled(node: &Node, filled: &[Value]) -> Error {
    let sentence = format!(
        "these queues at the source have not become shorter for {} s, and still have {}: {}. Stop \
         the source's publishers and consumers, and look in the log of {} for a shovel's error, \
         an alarm, or a message above max_message_size",
        STALL_TIMEOUT.as_secs(),
        pluralize(queues::total(filled), "message"),
        names(filled).unwrap_or_default(),
        node.plan.name
    );
    Error::failed(ErrorCode::NotCopied, sentence)
}
