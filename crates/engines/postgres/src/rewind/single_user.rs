//! Runs the server in single-user mode on the old data, so that no client and no other node can
//! reach it. The *old data* is that of the former primary, and the *fork* is the point at which the
//! new primary's timeline left its timeline.

use crate::{
    config,
    connect::literal,
    standby_limits,
    tools::{LONG_TIMEOUT, Tool},
};
use mainstay_drivers::{
    Result,
    engine::{Exposure, Node},
    files::{self, unblocked},
};
use mainstay_engine_support::{arg, remove_dir, remove_file};

/// The checkpoint at the end of each run must not remove the WAL that `pg_rewind` reads.
const SETTINGS: [&str; 4] =
    ["--wal_keep_size=1000TB", "--exit_on_error=on", "--search_path=pg_catalog", "--jit=off"];

/// The node and the arguments with which the server is run. No process stays running: each query
/// starts the server anew.
pub(super) struct SingleUser {
    pub node: Node,
    args: Vec<String>,
}

impl SingleUser {
    /// Completes crash recovery. This also writes a checkpoint after the fork, without which
    /// `pg_rewind` would replace no file. `is_kept` says whether the old data is kept after the
    /// rewind. Other data needs no fsync, as an interrupted rewind discards it.
    pub async fn recover(old: &Node, is_kept: bool) -> Result<SingleUser> {
        let node = standby_limits::with_required_limits(&Node {
            exposure: Exposure::Isolated,
            ..old.clone()
        })
        .await?;
        let service = config::service(&node);
        node.put_files(service.files).await?;
        remove_file(&node.paths.data.join("postmaster.pid")).await?;
        // The isolated configuration lacks `wal_level = logical`, without which a logical slot
        // would keep the server from starting.
        for slot in files::read_dir(node.paths.data.join("pg_replslot"))? {
            remove_dir(&slot?.path()).await?;
        }
        let mut args = vec!["--single".to_string(), format!("--fsync={is_kept}")];
        args.extend(service.spec.args);
        args.extend(SETTINGS.map(String::from));
        let server = SingleUser { node, args };
        server.run("postgres", String::new()).await?;
        Ok(server)
    }

    /// Returns a line for each row, with tabs between the values.
    pub async fn query(&self, database: &str, query: &str) -> Result<String> {
        let path = self.node.paths.run.join("rewind.rows");
        // In single-user mode, each line is one statement.
        self.run(
            database,
            format!("COPY ({}) TO {}\n", query.replace('\n', " "), literal(&arg(&path))),
        )
        .await?;
        let rows = unblocked::read_to_string(&path).await?;
        remove_file(&path).await.map(|()| rows)
    }

    pub async fn remove_configuration(self) -> Result<()> {
        for file in config::isolated_files(&self.node) {
            remove_file(&file).await?;
        }
        Ok(())
    }

    async fn run(&self, database: &str, statements: String) -> Result<()> {
        let mut args = self.args.clone();
        args.extend(["--", database].map(String::from));
        Tool {
            name: "postgres",
            args,
            env: vec![],
            stdin: statements.into_bytes(),
            timeout: LONG_TIMEOUT,
        }
        .run_checked(&self.node)
        .await
        .map(drop)
    }
}
