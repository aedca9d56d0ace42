//! From the stream of a backup to a directory that a node serves.

use crate::{
    MariaDb,
    capture::{LAST, STREAM, capture},
    config::isolated_files,
    connect::{Session, admin},
    counts, defaults, events,
    feed::{NOTHING, feed},
    names::{ADMIN, USER},
    prove::{is_alarm, read_all},
    replicate::{NOTES, prepare},
    role::{self, Role},
    tools::tool,
};
use async_trait::async_trait;
use mainstay_drivers::{
    Result,
    engine::{AccountKeeper, Backups, Node, NodePlan, Seeds},
    files,
    progress::Progress,
    runtime::Streams,
    storage::Source,
};
use mainstay_engine_support::{arg as text, give_to, last_words, remove_file, version_key};
use mainstay_model::{
    Error, ErrorCode,
    backup::{Check, Facts},
};
use std::{
    fs::File,
    io,
    os::fd::OwnedFd,
    path::{Path, PathBuf},
};

#[async_trait]
impl Backups for MariaDb {
    async fn capture(&self, node: &Node, progress: &Progress) -> Result<Box<dyn Source>> {
        capture(node, None, progress).await
    }

    async fn prepare(&self, node: &Node, facts: &Facts) -> Result<Vec<Check>> {
        same_series(node, facts)?;
        let data = &node.paths.data;
        give_to(node, data).await?;
        unpack(node).await?;
        if !LAST.iter().any(|name| files::is_file(data.join(name))) {
            return Err(Error::integrity(format!("the backup in {} has no end, so it is not complete", data.display())));
        }
        prepare(node, data).await?;
        Ok(vec![Check::new("stream", true, "all checksums fit, and the log was applied")])
    }

    async fn check(&self, node: &Node, facts: &Facts) -> Result<Vec<Check>> {
        self.ensure(node).await?;
        defaults::try_to_ensure(node).await;
        let mut session = admin(node).await?.patient();
        // Of a primary that this data once had.
        session.run("forgetting replication", "DELETE FROM mysql.gtid_slave_pos").await?;
        events::wake(&mut session).await?;
        Ok(vec![login(&mut session).await?, table_counts(&mut session, facts).await?])
    }

    async fn prove(&self, node: &Node, _facts: &Facts) -> Result<Vec<Check>> {
        read_all(node).await
    }

    /// Galera copies by itself.
    fn seeds(&self, plan: &NodePlan) -> Option<&dyn Seeds> {
        plan.peers.is_none().then_some(self)
    }

    fn is_alarm(&self, line: &str) -> bool {
        is_alarm(line)
    }

    async fn settle(&self, node: &Node) -> Result<()> {
        let data = &node.paths.data;
        for file in NOTES.iter().map(|name| data.join(name)).chain(isolated_files(node)) {
            remove_file(&file).await?;
        }
        role::write(node, data, &Role::Primary).await.map(drop)
    }

    fn download_file(&self) -> Option<&'static str> {
        Some(STREAM)
    }

    fn restored_path(&self, captured: &Path) -> Option<PathBuf> {
        (captured == Path::new(STREAM)).then(|| STREAM.into())
    }

    fn manual_steps(&self, version: &str) -> Vec<String> {
        vec![
            format!("# MariaDB {version} or a later {}; DIR is the folder to which {STREAM} was restored", series(version)),
            format!("mbstream -x -C DIR < DIR/{STREAM}"),
            "mariadb-backup --prepare --target-dir=DIR".into(),
            "chown -R mysql: DIR".into(),
            "# mysql must be able to enter DIR and every folder above it.".into(),
            "runuser -u mysql -- mariadbd --no-defaults --datadir=DIR --socket=DIR/restored.sock --bind-address=127.0.0.1".into(),
            format!("# Accounts keep their old passwords; {ADMIN} is Mainstay's own. Add --skip-grant-tables to log in without one."),
            format!("# The final backup of a deleted cluster has {USER} locked. To unlock it, add --skip-grant-tables and run"),
            format!("# FLUSH PRIVILEGES; ALTER USER {USER} ACCOUNT UNLOCK;"),
        ]
    }
}

/// `11.8.9` -> `11.8`. Files of one series mean nothing to another's tools.
pub(super) fn series(version: &str) -> String {
    version.split('.').take(2).collect::<Vec<_>>().join(".")
}

pub(super) fn same_series(node: &Node, facts: &Facts) -> Result<()> {
    let (theirs, ours) = (&facts.engine_version, &node.installed.version);
    if series(theirs) == series(ours) && version_key(theirs) <= version_key(ours) {
        return Ok(());
    }
    let sentence = format!("the backup was made by version {theirs}, but this node runs {ours}");
    Err(Error::conflict(ErrorCode::VersionMismatch, format!("{sentence}; install {theirs} or a later {}", series(theirs))))
}

/// Each piece of the stream has a checksum.
async fn unpack(node: &Node) -> Result<()> {
    let data = &node.paths.data;
    let path = data.join(STREAM);
    let stream = files::edit(&path).map_err(|e| match e.kind() {
        io::ErrorKind::NotFound => Error::integrity(format!("{} has no {STREAM}, so the backup is not complete", data.display())),
        _ => Error::from(e).context(format!("reading {}", path.display())),
    })?;
    let exec = tool(node, "mbstream", vec!["-x".into(), "-C".into(), text(data)])?;
    let (input, writer) = io::pipe()?;
    let feeding = tokio::task::spawn_blocking(move || feed(stream, writer));
    let out = node.runtime.exec_on(exec, Streams { input: Some(File::from(OwnedFd::from(input))), output: None }).await?;
    match feeding.await.map_err(Error::internal)? {
        // The tool says why it read no further.
        Err(e) if e.kind() != io::ErrorKind::BrokenPipe => return Err(Error::from(e).context(format!("reading {}", path.display()))),
        _ => {}
    }
    if out.status != 0 {
        let said = last_words(&out);
        let is_of_the_host = ["No space left", "Permission denied", "Errcode: 28"].iter().any(|why| said.contains(why));
        let sentence = format!("mbstream could not unpack the backup (exit status {}): {said}", out.status);
        return Err(if is_of_the_host { Error::failed(ErrorCode::ToolFailed, sentence) } else { Error::integrity(sentence) });
    }
    remove_file(&data.join(NOTHING)).await?;
    remove_file(&path).await
}

async fn login(session: &mut Session) -> Result<Check> {
    let version = session.one("reading its version", "SELECT VERSION()").await?;
    Ok(Check::new("started", true, format!("MariaDB {version} started and its accounts are set up")))
}

pub(super) async fn table_counts(session: &mut Session, facts: &Facts) -> Result<Check> {
    let now = counts::tables(session).await?;
    let differs = |(name, wanted): (&String, &u64)| {
        let found = now.get(name).copied().unwrap_or(0);
        (found != *wanted).then(|| format!("{name}: {wanted} in the backup, {found} now"))
    };
    let wrong: Vec<_> = facts.exact.iter().filter_map(differs).collect();
    let detail = if wrong.is_empty() { format!("{} tables", now.values().sum::<u64>()) } else { wrong.join("; ") };
    Ok(Check::new("table_counts", wrong.is_empty(), detail))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_series_is_two_numbers() {
        assert_eq!((series("11.8.9"), series("10.11.18")), ("11.8".into(), "10.11".into()));
    }
}
