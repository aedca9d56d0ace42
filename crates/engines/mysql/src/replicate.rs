//! Creates the data of new nodes: an empty primary, or a replica from a copy of its running
//! primary's files.

pub(super) mod refill;

use crate::{
    MariaDb,
    accounts::bootstrap_statements,
    connect::peer_session,
    gtid::{self, Gtid},
    names::REPLICATION,
    parameters::{charset, lower_case},
    role::{self, Role},
    sizing,
    tools::{base_dir, require_backup_completed, require_success, run_offline, tool},
};
use async_trait::async_trait;
use mainstay_drivers::{
    Result,
    engine::{ClusterPeer, Node, ReplicaSeeding},
    files::{self, unblocked},
    progress::Progress,
};
use mainstay_engine_support::{
    arg, private_file, publish, remove_dir, remove_file, sibling, sync_file_system,
    track_written_bytes,
};
use mainstay_model::{ActionKind, Error, ErrorCode};
use std::path::Path;

/// Creates an empty primary. The files are written without `fsync`, and are synced together before
/// the directory is renamed into place.
pub(super) async fn bootstrap(node: &Node) -> Result<()> {
    let data = &node.paths.data;
    if is_complete(data) {
        return Ok(());
    }
    if let Some(path) = [data, &base_dir(node)].into_iter().find(|path| arg(path).contains(' ')) {
        let message = format!("MariaDB's scripts work in no path with a space: {}", path.display());
        return Err(Error::failed(ErrorCode::PathNotAllowed, message)
            .with_hint("start Mainstay with another --data-dir"));
    }
    let staging = sibling(data, ".new");
    remove_dir(&staging).await?;
    let config = node.paths.run.join("bootstrap.cnf");
    let accounts = node.paths.run.join("bootstrap.sql");
    let lines = format!(
        "[mysqld]\ndatadir = {}\ncharacter_set_server = utf8mb4\ndebug_no_sync = ON\n",
        arg(&staging)
    );
    // A starting server deletes all temporary tables in its `tmpdir`, even those of another server.
    let lines = format!("{lines}tmpdir = {}\n", arg(&node.paths.run));
    let chosen =
        charset::chosen(&node.plan.settings).into_iter().chain([lower_case::config_line(node)]);
    let lines = chosen.fold(lines, |text, (name, value)| format!("{text}{name} = {value}\n"));
    let statements = bootstrap_statements(node)
        .into_iter()
        .fold(String::new(), |script, statement| script + &statement + ";\n");
    node.put_dir(&node.paths.run).await?;
    node.put_files(vec![
        private_file(config.clone(), lines),
        private_file(accounts.clone(), statements),
    ])
    .await?;
    let mut args = vec![
        format!("--defaults-file={}", arg(&config)),
        format!("--basedir={}", arg(&base_dir(node))),
    ];
    args.push(format!("--extra-file={}", arg(&accounts)));
    args.extend(
        ["--auth-root-authentication-method=normal", "--skip-test-db", "--skip-name-resolve"]
            .map(String::from),
    );
    let installed = node.runtime.exec(tool(node, "mariadb-install-db", args)?).await;
    for file in [&config, &accounts] {
        remove_file(file).await?;
    }
    // The script explains some failures only on its standard output.
    let mut installed = installed?;
    if installed.stderr.trim().is_empty() {
        installed.stderr = String::from_utf8_lossy(&installed.stdout)
            .lines()
            .filter(|line| line.contains("ERROR"))
            .collect();
    }
    require_success("mariadb-install-db", node, installed)?;
    role::write(node, &staging, &Role::Primary).await?;
    publish(&staging, data).await
}

/// Whether the data directory is complete. Its role file is written last.
fn is_complete(data: &Path) -> bool {
    files::is_file(role::role_file_path(data))
}

/// Makes the node a replica of `upstream`, from a new copy unless it already has a replica's data.
pub(super) async fn join(node: &Node, upstream: &ClusterPeer, progress: &Progress) -> Result<()> {
    let data = &node.paths.data;
    let role = Role::ReplicaOf {
        address: upstream.address,
        port: upstream.port,
        password: &node.plan.accounts.replication,
    };
    match role::is_replica(data) {
        Some(true) => return role::write(node, data, &role).await.map(drop),
        Some(false) => {
            let message = format!(
                "{} has the data of a primary; move that data away before {} can join",
                data.display(),
                node.plan.name
            );
            return Err(Error::conflict(ErrorCode::DataPresent, message));
        }
        None => {}
    }
    progress.start_phase(&format!("copying the data of {}", upstream.name));
    let staging = sibling(data, ".new");
    remove_dir(&staging).await?;
    tokio::select! {
        copied = copy_primary(node, upstream, &staging) => copied?,
        () = track_written_bytes(&staging, progress) => {
            return Err(Error::failed(ErrorCode::Cancelled, format!("copying the data to {} was cancelled", node.plan.name)));
        }
    }
    role::write(node, &staging, &role).await?;
    publish(&staging, data).await
}

#[async_trait]
impl ReplicaSeeding for MariaDb {
    async fn make_replica(&self, node: &Node, upstream: &ClusterPeer) -> Result<()> {
        let role = Role::ReplicaOf {
            address: upstream.address,
            port: upstream.port,
            password: &node.plan.accounts.replication,
        };
        set_replication_start(node, &node.paths.data).await?;
        role::write(node, &node.paths.data, &role).await?;
        sync_file_system(&node.paths.data).await
    }
}

/// Copies the primary's data into `staging`. `mariadb-backup` reads the primary's files directly,
/// so both nodes must be on one host.
async fn copy_primary(node: &Node, upstream: &ClusterPeer, staging: &Path) -> Result<()> {
    let source = peer_session(node, upstream)
        .await?
        .scalar("looking for its data", "SELECT @@datadir")
        .await?;
    if !files::is_dir(Path::new(&source).join("mysql")) {
        let show = ActionKind::ShowCluster.on(&node.plan.cluster_name).without_names();
        let message = format!(
            "the data of {} is not on this host, although Mainstay has both nodes there; see {show}",
            upstream.name
        );
        return Err(Error::conflict(ErrorCode::OtherHost, message).with_action(show));
    }
    let login = node.paths.run.join("join.cnf");
    let lines = [
        ("user", REPLICATION.to_string()),
        ("password", node.plan.accounts.replication.reveal().into()),
    ];
    let lines = lines.iter().fold("[client]\nskip-ssl\n".to_string(), |text, (name, value)| {
        format!("{text}{name} = {}\n", quote_option(value))
    });
    node.put_files(vec![private_file(login.clone(), lines)]).await?;
    let mut args = vec![
        format!("--defaults-file={}", arg(&login)),
        "--backup".into(),
        format!("--datadir={source}"),
    ];
    args.extend([
        format!("--host={}", upstream.address),
        format!("--port={}", upstream.port),
        format!("--target-dir={}", arg(staging)),
    ]);
    let copied = node.runtime.exec(tool(node, "mariadb-backup", args)?).await;
    remove_file(&login).await?;
    require_backup_completed(node, copied?)?;
    prepare_copy(node, staging).await?;
    set_replication_start(node, staging).await
}

/// Quotes a value for an option file.
pub(super) fn quote_option(value: &str) -> String {
    format!("\"{}\"", value.replace('\\', "\\\\").replace('"', "\\\""))
}

/// Applies the redo log to the copied files. Without this step, a server may start on them and be
/// corrupt.
pub(super) async fn prepare_copy(node: &Node, data: &Path) -> Result<()> {
    let memory = format!("--use-memory={}", sizing::memory_to_prepare(&node.plan.settings));
    let args = vec![
        "--no-defaults".into(),
        "--prepare".into(),
        memory,
        format!("--target-dir={}", arg(data)),
    ];
    require_backup_completed(node, node.runtime.exec(tool(node, "mariadb-backup", args)?).await?)
        .map(drop)
}

/// The files that `mariadb-backup` adds to a copy. The `xtrabackup_` names are those of 10.11.
pub(super) const BACKUP_INFO_FILES: [&str; 9] = [
    "backup-my.cnf",
    "mariadb_backup_binlog_info",
    "mariadb_backup_checkpoints",
    "mariadb_backup_info",
    "mariadb_backup_slave_info",
    "xtrabackup_binlog_info",
    "xtrabackup_binlog_pos_innodb",
    "xtrabackup_checkpoints",
    "xtrabackup_info",
];

/// Reads the last GTID of a copy from its `binlog_info` file, which has a line such as
/// `binlog.000001`, `1479` and `0-77-7`, separated by tabs.
pub(super) async fn last_gtid_of_copy(data: &Path) -> Option<Gtid> {
    let mut info = String::new();
    for name in ["mariadb_backup_binlog_info", "xtrabackup_binlog_info"] {
        info += &unblocked::read_to_string(data.join(name)).await.unwrap_or_default();
    }
    gtid::parse(info.split_whitespace().nth(2)?).into_iter().max_by_key(|gtid| gtid.number)
}

/// Makes replication start exactly where the copy ends. The server keeps that position in
/// `mysql.gtid_slave_pos`, and the copied table has an old one if the primary was ever a replica.
async fn set_replication_start(node: &Node, data: &Path) -> Result<()> {
    let Some(last) = last_gtid_of_copy(data).await else {
        return Err(Error::failed(
            ErrorCode::NoPosition,
            format!("the copy for {} does not say where its primary's log went on", node.plan.name),
        ));
    };
    let insert_position = format!(
        "INSERT INTO mysql.gtid_slave_pos (domain_id, sub_id, server_id, seq_no) VALUES (0, 1, {}, {})",
        last.server, last.number
    );
    run_offline(node, data, &["DELETE FROM mysql.gtid_slave_pos", &insert_position]).await?;
    for name in BACKUP_INFO_FILES {
        remove_file(&data.join(name)).await?;
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn option_files_read_back_what_is_quoted() {
        assert_eq!(quote_option(r#"repl:"\secret"#), r#""repl:\"\\secret""#);
    }
}
