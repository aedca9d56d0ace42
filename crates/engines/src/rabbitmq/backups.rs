//! Takes and restores both kinds of backup: a running broker's definitions, and a stopped broker's
//! files. A restore creates the first node, which the others then join.

use super::{
    NAME, RabbitMq,
    api::{current_queues, format_names, management_api, queues_with_lengths},
    config::NODE_DIR,
    definitions,
    member::{self, FIRST_NODE_NAME, Member},
    members::is_first_and_alone,
    merge::{self, ORIGIN_FILE, Origin},
};
use crate::http::elements;
use async_trait::async_trait;
use mainstay_drivers::{
    Result,
    engine::{AccountManager, Backups, ColdBackups, Node, TargetCluster},
    files::unblocked,
    progress::Progress,
    runtime::InstanceState,
    storage::SnapshotSource,
    upgrade::same_series,
    wait::Wait,
};
use mainstay_engine_support::{
    checksummed_source::{self, CHECKSUMS_FILE, ChecksummedItem, ChecksummedSource},
    chown_to_node_user, remove_file, require_backup_not_newer, served_instance,
};
use mainstay_model::{
    ActionKind, Error, ErrorCode,
    backup::{BackupMetadata, Check, DEFINITIONS_ONLY, WITH_MESSAGES},
    node::NodeRole,
    text::pluralize,
};
use std::{
    path::{Path, PathBuf},
    time::Duration,
};
use tokio::{runtime::Handle, time::sleep};

/// How long to wait for one more queue to start.
const QUEUE_START_TIMEOUT: Duration = Duration::from_secs(120);
/// How long to wait for one more queue to report its length.
const LENGTH_REPORT_TIMEOUT: Duration = Duration::from_secs(20);

pub(super) fn has_messages(metadata: &BackupMetadata) -> bool {
    metadata.contents.as_deref() == Some(WITH_MESSAGES)
}

fn new_metadata(node: &Node, contents: &str) -> BackupMetadata {
    BackupMetadata {
        engine: NAME.into(),
        engine_version: node.installed.version.clone(),
        contents: Some(contents.into()),
        node: node.plan.name.clone(),
        role: Some(NodeRole::Primary),
        as_of: Some(jiff::Timestamp::now().into()),
        ..BackupMetadata::default()
    }
}

#[async_trait]
impl ColdBackups for RabbitMq {
    async fn capture(&self, node: &Node, _progress: &Progress) -> Result<Box<dyn SnapshotSource>> {
        if !is_first_and_alone(node).await? {
            let backup = ActionKind::BackUpWithStop.on(&node.plan.cluster_name);
            let message =
                format!("the files of {} work only under its name; run {backup}", node.plan.name);
            return Err(Error::conflict(ErrorCode::SeveralNodes, message).with_action(backup));
        }
        capture_files(node, None, None).await
    }

    async fn capture_member(
        &self,
        node: &Node,
        copy: Option<&Path>,
    ) -> Result<Box<dyn SnapshotSource>> {
        let member = Member::read(node).await?;
        if member.joins.is_some() {
            let message = format!(
                "{} has not joined the other nodes yet; try again when it has, or remove it",
                node.plan.name
            );
            return Err(Error::conflict(ErrorCode::NotInitialised, message));
        }
        capture_files(node, copy, Some(Origin::new(node, &member))).await
    }
}

/// Reads the files in `copy` or, without a copy, in the node's data directory. In that case the
/// backup fails if the node is started meanwhile. `origin` is given if the node is one part of a
/// backup of all nodes, and is stored beside its files.
async fn capture_files(
    node: &Node,
    copy: Option<&Path>,
    origin: Option<Origin>,
) -> Result<Box<dyn SnapshotSource>> {
    let before = node.runtime.inspect(&served_instance(node)).await?;
    let data = copy.unwrap_or(&node.paths.data).to_owned();
    let mut items = tokio::task::spawn_blocking(move || checksummed_source::list_tree(&data))
        .await
        .map_err(Error::internal)??;
    // A restore writes its own membership file.
    items.remove(Path::new(member::FILE));
    if let Some(origin) = origin {
        let bytes = serde_json::to_vec(&origin).map_err(Error::internal)?;
        items.insert(ORIGIN_FILE.into(), ChecksummedItem::Bytes(bytes));
    }
    let metadata = new_metadata(node, WITH_MESSAGES);
    if copy.is_some() {
        return Ok(Box::new(ChecksummedSource::new(items, move || Ok(metadata.clone()))));
    }
    let node = node.clone();
    let handle = Handle::current();
    let finish = move || {
        let after = handle.block_on(node.runtime.inspect(&served_instance(&node)))?;
        match after.state != InstanceState::Running && after == before {
            true => Ok(metadata.clone()),
            false => Err(Error::conflict(
                ErrorCode::StartedMeanwhile,
                format!("{} was started during its backup; try again", node.plan.name),
            )),
        }
    };
    Ok(Box::new(ChecksummedSource::new(items, finish)))
}

#[async_trait]
impl Backups for RabbitMq {
    fn check_restore_target(
        &self,
        metadata: &BackupMetadata,
        _target: &TargetCluster<'_>,
    ) -> Result<Vec<String>> {
        Ok(Vec::from_iter(
            (!has_messages(metadata))
                .then(|| "this backup has no messages: all queues are empty afterwards".into()),
        ))
    }

    async fn capture(&self, node: &Node, _progress: &Progress) -> Result<Box<dyn SnapshotSource>> {
        let mut metadata = new_metadata(node, DEFINITIONS_ONLY);
        let exported = definitions::export(node).await?;
        metadata.exact.extend(
            definitions::KINDS.map(|kind| {
                (format!("definitions.{kind}"), elements(&exported[kind]).count() as u64)
            }),
        );
        let file =
            ChecksummedItem::Bytes(serde_json::to_vec_pretty(&exported).map_err(Error::internal)?);
        Ok(Box::new(ChecksummedSource::new([(definitions::FILE.into(), file)].into(), move || {
            Ok(metadata.clone())
        })))
    }

    fn caveat(&self) -> Option<&'static str> {
        Some(
            "A backup of a running RabbitMQ has its definitions (users, exchanges, queues, bindings, policies), but no messages. To back up \
             the messages too, let all nodes stop for a short time (`--stop-nodes`).",
        )
    }

    fn cold_backups(&self) -> Option<&dyn ColdBackups> {
        Some(self)
    }

    async fn prepare_restore(&self, node: &Node, metadata: &BackupMetadata) -> Result<Vec<Check>> {
        require_backup_not_newer(node, metadata)?;
        let series = |version: &str| version.split('.').take(2).collect::<Vec<_>>().join(".");
        if has_messages(metadata)
            && !same_series(&series(&metadata.engine_version), &series(&node.installed.version), 2)
        {
            let message = format!(
                "messages are restored by the series that wrote them; install RabbitMQ {}",
                series(&metadata.engine_version)
            );
            return Err(Error::failed(ErrorCode::WrongVersion, message));
        }
        // A backup of several nodes has a folder for each, and those are merged into one node.
        let folders = merge::node_folders(&node.paths.data)?;
        let checks = match folders.is_empty() {
            true => vec![checksummed_source::verify(&node.paths.data).await?],
            false => merge::merge(node, &folders).await?,
        };
        Member::default().write(node).await?;
        chown_to_node_user(node, &node.paths.data).await?;
        Ok(checks)
    }

    /// Imports the definitions if the backup has only those, sets up the accounts, and checks that
    /// all queues start.
    async fn check_restore(&self, node: &Node, metadata: &BackupMetadata) -> Result<Vec<Check>> {
        let mut checks = vec![];
        if !has_messages(metadata) {
            let bytes = unblocked::read(node.paths.data.join(definitions::FILE)).await?;
            let exported = serde_json::from_slice(&bytes).map_err(|e| {
                Error::integrity(format!("{} is not readable: {e}", definitions::FILE))
            })?;
            checks.push(definitions::import(node, &exported).await?);
        }
        self.ensure(node).await?;
        checks.push(check_queues_run(node, metadata).await?);
        Ok(checks)
    }

    async fn run_test_checks(&self, node: &Node, _metadata: &BackupMetadata) -> Result<Vec<Check>> {
        let response = management_api(node)
            .fetch(reqwest::Method::GET, "/api/health/checks/virtual-hosts", None)
            .await?;
        Ok(vec![match response.body["status"].as_str() {
            Some("ok") => {
                Check::new("virtual_hosts", true, "every virtual host has opened its message store")
            }
            Some("failed") => Check::new("virtual_hosts", false, response.reason()),
            _ => Check::skipped("virtual_hosts", response.reason()),
        }])
    }

    fn is_damage_report(&self, line: &str) -> bool {
        [
            "checksum_validation_failure",
            "ra_log_segment_crc_check_failure",
            "ra_log_segment_unexpected_eof",
        ]
        .iter()
        .any(|phrase| line.contains(phrase))
    }

    async fn finish_restore(&self, node: &Node) -> Result<()> {
        remove_file(&node.paths.data.join(definitions::FILE)).await
    }

    fn restored_path(&self, captured: &Path) -> Option<PathBuf> {
        Some(captured.into())
    }

    fn manual_steps(&self, version: &str) -> Vec<String> {
        vec![
            "# DIR is the folder to which the backup was restored".into(),
            format!(
                "# If DIR has folders node-01 and so on, do the following for each, with that \
                 folder as DIR, and start the nodes together. Each runs at the address in its \
                 {ORIGIN_FILE}; one that has a \"first\" there is named rabbit@ADDRESS, and finds \
                 {} at that one.",
                member::FIRST_HOST
            ),
            format!("env -C DIR sha256sum --check --quiet {CHECKSUMS_FILE}"),
            "chown -R rabbitmq: DIR".into(),
            "# The users of the backup, such as admin, come back with the passwords that they had."
                .into(),
            format!(
                "# If DIR has {}, import it into a running RabbitMQ {version} or later:",
                definitions::FILE
            ),
            format!("rabbitmqctl import_definitions DIR/{}", definitions::FILE),
            format!(
                "# Otherwise add '127.0.0.1 {}' to /etc/hosts, and start RabbitMQ {version} on the files:",
                member::FIRST_HOST
            ),
            format!(
                "env RABBITMQ_NODENAME={FIRST_NODE_NAME} RABBITMQ_USE_LONGNAME=true RABBITMQ_MNESIA_DIR=DIR/{NODE_DIR} \
                 RABBITMQ_FEATURE_FLAGS_FILE=DIR/feature_flags rabbitmq-server"
            ),
            format!(
                "# The tools then need the node's name: rabbitmqctl --longnames --node {FIRST_NODE_NAME} list_queues"
            ),
        ]
    }
}

/// Waits until all restored queues run. A queue that does not start may just be slow, so a timeout
/// is an error and not a failed check.
async fn check_queues_run(node: &Node, metadata: &BackupMetadata) -> Result<Check> {
    let mut fewest_pending = usize::MAX;
    let mut wait = Wait::new(QUEUE_START_TIMEOUT, Duration::from_millis(200));
    loop {
        let queues = current_queues(&management_api(node)).await?;
        let down: Vec<_> = queues
            .iter()
            .filter(|queue| !matches!(queue["state"].as_str(), Some("running" | "idle" | "live")))
            .collect();
        if let Some(crashed) = down.iter().find(|queue| queue["state"] == "crashed") {
            return Ok(Check::new(
                "queues",
                false,
                format!("the queue {} crashed when it read its files", format_names([*crashed])),
            ));
        }
        if down.is_empty() {
            let messages = if has_messages(metadata) {
                format!(", with {}", describe_message_count(node).await?)
            } else {
                String::new()
            };
            return Ok(Check::new(
                "queues",
                true,
                format!("{} running{messages}", pluralize(queues.len(), "queue")),
            ));
        }
        if down.len() < fewest_pending {
            fewest_pending = down.len();
            wait.reset();
        }
        if !wait.tick().await {
            return Err(Error::timed_out(format!(
                "these queues of the restored data did not start: {}",
                format_names(down)
            )));
        }
    }
}

/// Describes how many messages the queues have. In an isolated instance, queues report their length
/// twice a second.
async fn describe_message_count(node: &Node) -> Result<String> {
    let mut fewest_pending = usize::MAX;
    let interval = Duration::from_millis(1500);
    let mut wait = Wait::new(LENGTH_REPORT_TIMEOUT, interval);
    sleep(interval).await;
    loop {
        let queues = queues_with_lengths(&management_api(node)).await?;
        let total = pluralize(
            queues.iter().filter_map(|queue| queue["messages"].as_u64()).sum::<u64>(),
            "message",
        );
        let unreported: Vec<_> =
            queues.iter().filter(|queue| !queue["messages"].is_u64()).collect();
        if unreported.is_empty() {
            return Ok(total);
        }
        if unreported.len() < fewest_pending {
            fewest_pending = unreported.len();
            wait.reset();
        }
        if !wait.tick().await {
            return Ok(format!(
                "{total}, not counting {}, which reported no length",
                format_names(unreported)
            ));
        }
    }
}
