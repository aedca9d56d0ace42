//! Creates the data of new nodes: an empty primary, or a replica from a copy of its running
//! primary's files.

use crate::{
    MariaDb,
    accounts::first_statements,
    connect::peer,
    gtid::{self, Gtid},
    names::REPLICATION,
    role::{self, Role},
    sizing,
    tools::{base_dir, completed, run_offline, succeeded, tool},
};
use async_trait::async_trait;
use mainstay_drivers::{
    Result,
    engine::{ClusterPeer, Node, ReplicaSeeding},
    files::{self, unblocked},
    progress::Progress,
};
use mainstay_engine_support::{
    arg as text, private_file, publish, remove_dir, remove_file, sibling, sync_file_system, watch,
};
use mainstay_model::{Error, ErrorCode};
use std::path::Path;

/// Creates an empty primary. The files are written without `fsync`, and are synced together before
/// the directory is renamed into place.
pub(super) async fn bootstrap(node: &Node) -> Result<()> {
    let data = &node.paths.data;
    if is_complete(data) {
        return Ok(());
    }
    let fresh = sibling(data, ".new");
    remove_dir(&fresh).await?;
    let config = node.paths.run.join("bootstrap.cnf");
    let accounts = node.paths.run.join("bootstrap.sql");
    let lines = format!(
        "[mysqld]\ndatadir = {}\ncharacter_set_server = utf8mb4\ndebug_no_sync = ON\n",
        text(&fresh)
    );
    // A starting server deletes all temporary tables in its `tmpdir`, even those of another server.
    let lines = format!("{lines}tmpdir = {}\n", text(&node.paths.run));
    let statements =
        first_statements(node).into_iter().fold(String::new(), |all, s| all + &s + ";\n");
    node.put_dir(&node.paths.run).await?;
    node.put_files(vec![
        private_file(config.clone(), lines),
        private_file(accounts.clone(), statements),
    ])
    .await?;
    let mut args = vec![
        format!("--defaults-file={}", text(&config)),
        format!("--basedir={}", text(&base_dir(node))),
    ];
    args.push(format!("--extra-file={}", text(&accounts)));
    args.extend(
        ["--auth-root-authentication-method=normal", "--skip-test-db", "--skip-name-resolve"]
            .map(String::from),
    );
    let made = node.runtime.exec(tool(node, "mariadb-install-db", args)?).await;
    for file in [&config, &accounts] {
        remove_file(file).await?;
    }
    // The script explains some failures only on its standard output.
    let mut made = made?;
    if made.stderr.trim().is_empty() {
        made.stderr = String::from_utf8_lossy(&made.stdout)
            .lines()
            .filter(|line| line.contains("ERROR"))
            .collect();
    }
    succeeded("mariadb-install-db", node, made)?;
    role::write(node, &fresh, &Role::Primary).await?;
    publish(&fresh, data).await
}

/// Whether the data directory is complete. Its role file is written last.
fn is_complete(data: &Path) -> bool {
    files::is_file(role::file(data))
}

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
            let sentence = format!(
                "{} has the data of a primary; move that data away before {} can join",
                data.display(),
                node.plan.name
            );
            return Err(Error::conflict(ErrorCode::DataPresent, sentence));
        }
        None => {}
    }
    progress.start_phase(&format!("copying the data of {}", upstream.name));
    let fresh = sibling(data, ".new");
    remove_dir(&fresh).await?;
    tokio::select! {
        copied = copy(node, upstream, &fresh) => copied?,
        () = watch(&fresh, progress) => {
            return Err(Error::failed(ErrorCode::Cancelled, format!("copying the data to {} was cancelled", node.plan.name)));
        }
    }
    role::write(node, &fresh, &role).await?;
    publish(&fresh, data).await
}

#[async_trait]
impl ReplicaSeeding for MariaDb {
    async fn make_replica(&self, node: &Node, upstream: &ClusterPeer) -> Result<()> {
        let role = Role::ReplicaOf {
            address: upstream.address,
            port: upstream.port,
            password: &node.plan.accounts.replication,
        };
        begin_after_copy(node, &node.paths.data).await?;
        role::write(node, &node.paths.data, &role).await?;
        sync_file_system(&node.paths.data).await
    }
}

/// Copies the primary's data into `staging`. `mariadb-backup` reads the primary's files directly,
/// so both nodes must be on one host.
async fn copy(node: &Node, upstream: &ClusterPeer, fresh: &Path) -> Result<()> {
    let source =
        peer(node, upstream).await?.one("looking for its data", "SELECT @@datadir").await?;
    if !files::is_dir(Path::new(&source).join("mysql")) {
        let sentence = format!(
            "the data of {} is not on this host, although Mainstay has both nodes there; see `mainstay cluster show`",
            upstream.name
        );
        return Err(Error::conflict(ErrorCode::OtherHost, sentence));
    }
    let login = node.paths.run.join("join.cnf");
    let lines = [
        ("user", REPLICATION.to_string()),
        ("password", node.plan.accounts.replication.reveal().into()),
    ];
    let lines = lines.iter().fold("[client]\nskip-ssl\n".to_string(), |all, (name, value)| {
        format!("{all}{name} = {}\n", quoted(value))
    });
    node.put_files(vec![private_file(login.clone(), lines)]).await?;
    let mut args = vec![
        format!("--defaults-file={}", text(&login)),
        "--backup".into(),
        format!("--datadir={source}"),
    ];
    args.extend([
        format!("--host={}", upstream.address),
        format!("--port={}", upstream.port),
        format!("--target-dir={}", text(fresh)),
    ]);
    let copied = node.runtime.exec(tool(node, "mariadb-backup", args)?).await;
    remove_file(&login).await?;
    completed(node, copied?)?;
    prepare(node, fresh).await?;
    begin_after_copy(node, fresh).await
}

/// Quotes a value for an option file.
pub(super) fn quoted(value: &str) -> String {
    format!("\"{}\"", value.replace('\\', "\\\\").replace('"', "\\\""))
}

/// Applies the redo log to the copied files. Without this step, a server may start on them and be
/// corrupt.
pub(super) async fn prepare(node: &Node, data: &Path) -> Result<()> {
    let memory = format!("--use-memory={}", sizing::memory_to_prepare(&node.plan.settings));
    let args = vec![
        "--no-defaults".into(),
        "--prepare".into(),
        memory,
        format!("--target-dir={}", text(data)),
    ];
    completed(node, node.runtime.exec(tool(node, "mariadb-backup", args)?).await?).map(drop)
}

/// The files that `mariadb-backup` adds to a copy. The `xtrabackup_` names are those of 10.11.
pub(super) const NOTES: [&str; 9] = [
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
pub(super) async fn last_of_copy(data: &Path) -> Option<Gtid> {
    let mut info = String::new();
    for name in ["mariadb_backup_binlog_info", "xtrabackup_binlog_info"] {
        info += &unblocked::read_to_string(data.join(name)).await.unwrap_or_default();
    }
    gtid::parse(info.split_whitespace().nth(2)?).into_iter().max_by_key(|gtid| gtid.number)
}

/// Makes replication start exactly where the copy ends. The server keeps that position in
/// `mysql.gtid_slave_pos`, and the copied table has an old one if the primary was ever a replica.
async fn begin_after_copy(node: &Node, data: &Path) -> Result<()> {
    let Some(last) = last_of_copy(data).await else {
        return Err(Error::failed(
            ErrorCode::NoPosition,
            format!("the copy for {} does not say where its primary's log went on", node.plan.name),
        ));
    };
    let place = format!(
        "INSERT INTO mysql.gtid_slave_pos (domain_id, sub_id, server_id, seq_no) VALUES (0, 1, {}, {})",
        last.server, last.number
    );
    run_offline(node, data, &["DELETE FROM mysql.gtid_slave_pos", &place]).await?;
    for name in NOTES {
        remove_file(&data.join(name)).await?;
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn option_files_read_back_what_is_quoted() {
        assert_eq!(quoted(r#"repl:"\secret"#), r#""repl:\"\\secret""#);
    }
}
