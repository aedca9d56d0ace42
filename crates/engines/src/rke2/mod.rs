//! An rke2 server on this host. A backup is a snapshot of its etcd, made by rke2 itself, together
//! with the server token: the cluster's certificates and keys are in the snapshot, encrypted with
//! that token.

use crate::{
    attached::{BackupSource, CapturedFiles, checksum_step, setting, text_parameter},
    etcd::restore::is_intact_snapshot,
    http::{Api, HttpTarget},
};
use async_trait::async_trait;
use mainstay_drivers::{
    Result,
    attached::{AttachedBackups, URL_SETTING},
    engine::{Chunking, EngineInfo, InstalledEngine, Node},
    files,
    progress::Progress,
    runtime::{Runtime, ToolCommand, ToolOutput},
};
use mainstay_engine_support::{
    arg,
    checksummed_source::{ChecksummedItem, list_tree},
    discover_programs, host_files,
    staged::{SERVER_STALL_TIMEOUT, StagingDirectory, new_backup_metadata},
    stderr_summary,
};
use mainstay_model::{
    Error, ErrorCode,
    backup::{BackupMetadata, RestoreStep},
    engine::Parameter,
    text::shell_quote,
};
use reqwest::Method;
use sha2::{Digest, Sha256};
use std::{
    collections::BTreeMap,
    io::Read,
    path::{Path, PathBuf},
    time::Duration,
};

const NAME: &str = "rke2";
const DATA_DIR: &str = "data_dir";
const BIN_DIR: &str = "bin_dir";
const DEFAULT_URL: &str = "https://127.0.0.1:9345";
const SNAPSHOT: &str = "snapshot.db";
const TOKEN: &str = "token";

pub(crate) struct Rke2;

#[async_trait]
impl BackupSource for Rke2 {
    const INFO: EngineInfo = EngineInfo {
        name: NAME,
        title: "rke2",
        purpose: "Backups of a Kubernetes cluster whose rke2 server runs on this host.",
        default_port: 9345,
        install_hint: "manual installation: install Mainstay on a server of the rke2 cluster, which has rke2 in /usr/local/bin or /opt/rke2/bin",
        chunking: Chunking::Fixed(256 * 1024),
        url_scheme: "https",
        download_description: "one .tar.zst file with the etcd snapshot and the server token",
        ..EngineInfo::DEFAULT
    };
    const TEST_STATUS: &'static str = "Real rke2 was never run. Backups and the steps of a restore were tested with a real etcd behind a stub \
        of rke2's commands, on one server.";
    const CAVEAT: &'static str = "A backup has all Kubernetes objects and the server token, but no data of persistent volumes.";

    /// Reports only `1.x`, because rke2 is upgraded without Mainstay. Each backup records the exact
    /// version.
    async fn discover(&self, runtime: &dyn Runtime, extra: &[PathBuf]) -> Vec<InstalledEngine> {
        let programs = discover_programs(runtime, extra, (NAME, &["--version"]), |output| {
            parse_version(output).map(|_| "1.x".into())
        })
        .await;
        // rke2 runs as Mainstay's own user, root, and not as the user that discovery has chosen.
        programs.into_iter().map(|installed| InstalledEngine { user: None, ..installed }).collect()
    }

    fn parameters(&self) -> Vec<Parameter> {
        vec![
            text_parameter(DATA_DIR, "/var/lib/rancher/rke2", "Data directory of the rke2 server."),
            text_parameter(URL_SETTING, DEFAULT_URL, "Address of the rke2 server on this host."),
        ]
    }

    /// Only pings the server, so the result is either `None` or an error.
    async fn find_problem(&self, node: &Node) -> Result<Option<String>> {
        let url = setting(&self.parameters(), node, URL_SETTING);
        let ca = self.read_server_file(node, "tls/server-ca.crt")?;
        let api =
            Api::new(&format!("rke2 at {url}"), HttpTarget::Remote(url, Some(ca)), String::new())
                .with_timeout(Duration::from_millis(2500));
        api.call("asking for its status", Method::GET, "/ping", None).await.map(|_| None)
    }

    async fn capture(&self, node: &Node, progress: &Progress) -> Result<CapturedFiles> {
        progress.start_phase("waiting for rke2 to save a snapshot");
        let staging = StagingDirectory::new(node).await?;
        let mut metadata = new_backup_metadata(node);
        let token = self.read_server_file(node, TOKEN)?;
        let output = self.run_rke2(node, &["--version".into()]).await?;
        metadata.engine_version = parse_version(&String::from_utf8_lossy(&output.stdout))
            .unwrap_or(metadata.engine_version);
        metadata.names.insert(DATA_DIR.into(), setting(&self.parameters(), node, DATA_DIR));
        metadata.names.insert(BIN_DIR.into(), arg(&node.installed.bin_dir));
        let snapshot = staging.0.join(SNAPSHOT);
        self.save_snapshot(node, &snapshot).await?;
        let key = bootstrap_key(&String::from_utf8_lossy(&token));
        tokio::task::spawn_blocking(move || verify_snapshot(&snapshot, &key))
            .await
            .map_err(Error::internal)??;
        let mut items = list_tree(&staging.0)?;
        items.insert(TOKEN.into(), ChecksummedItem::Bytes(token));
        let finish = Box::new(move || {
            // The closure owns the directory, so that it exists until the files were read.
            let _staging = &staging;
            Ok(())
        });
        Ok(CapturedFiles { items, metadata, finish })
    }
}

impl Rke2 {
    fn read_server_file(&self, node: &Node, name: &str) -> Result<Vec<u8>> {
        let path =
            Path::new(&setting(&self.parameters(), node, DATA_DIR)).join("server").join(name);
        let hint = "Mainstay must run as root on a server of the cluster, not on an agent";
        host_files::read(&path).map_err(|e| {
            Error::invalid("settings.data_dir", format!("{} cannot be read: {e}", path.display()))
                .with_hint(hint)
        })
    }

    async fn run_rke2(&self, node: &Node, args: &[String]) -> Result<ToolOutput> {
        let output = node
            .runtime
            .exec(ToolCommand {
                timeout: SERVER_STALL_TIMEOUT,
                ..ToolCommand::new(node.installed.bin_dir.join(NAME), args)
            })
            .await?;
        if output.status == 0 {
            Ok(output)
        } else {
            Err(Error::failed(
                ErrorCode::ToolFailed,
                format!("rke2 {} failed: {}", args[0], stderr_summary(&output)),
            ))
        }
    }

    /// Runs `rke2 etcd-snapshot VERB`.
    async fn etcd_snapshot(
        &self,
        node: &Node,
        verb: &str,
        extra_args: Vec<String>,
    ) -> Result<ToolOutput> {
        let [data_dir, url] =
            [DATA_DIR, URL_SETTING].map(|name| setting(&self.parameters(), node, name));
        let common_args =
            ["etcd-snapshot", verb, &format!("--data-dir={data_dir}"), "--etcd-s3=false"]
                .map(String::from);
        // Older versions lack this flag, so it is passed only for an address other than the
        // default.
        let server_arg = Some(url.trim_end_matches('/'))
            .filter(|url| *url != DEFAULT_URL)
            .map(|url| format!("--etcd-server={url}"));
        self.run_rke2(
            node,
            &common_args.into_iter().chain(server_arg).chain(extra_args).collect::<Vec<_>>(),
        )
        .await
    }

    /// Has rke2 save a snapshot, and links or copies it to `destination`. It is saved in the
    /// server's own snapshot directory: given another one, the server unlists all snapshots that
    /// are not there.
    #[allow(clippy::disallowed_methods, reason = "no engine's user owns either directory")]
    async fn save_snapshot(&self, node: &Node, destination: &Path) -> Result<()> {
        let prefix = format!("mainstay-{}-", node.plan.id).replace('_', "-").to_lowercase();
        let name = format!("{prefix}{}", hex::encode(rand::random::<[u8; 4]>()));
        let saved = self
            .etcd_snapshot(
                node,
                "save",
                vec![format!("--name={name}"), "--etcd-snapshot-compress=false".into()],
            )
            .await;
        let files = match self.etcd_snapshot(node, "ls", vec![]).await {
            Ok(listing) => parse_snapshot_list(&String::from_utf8_lossy(&listing.stdout), &prefix),
            Err(e) => return saved.and(Err(e)),
        };
        // An error must not return early from here on, because rke2's own files are deleted below.
        let copy = async {
            let not_listed = || {
                Error::failed(
                    ErrorCode::SnapshotFailed,
                    "rke2 reported a snapshot, but does not list it; its log may say why",
                )
            };
            let (_, file) = saved.and(
                files
                    .iter()
                    .find(|(listed_name, _)| listed_name.starts_with(&name))
                    .ok_or_else(not_listed),
            )?;
            if tokio::fs::hard_link(file, destination).await.is_err() {
                let copy_error = |e| Error::from(e).context(format!("copying {}", file.display()));
                tokio::fs::copy(file, destination).await.map_err(|e| {
                    copy_error(e).with_hint("url must be the address of the server on this host")
                })?;
            }
            Ok(())
        };
        let copied: Result<()> = copy.await;
        // This also deletes the snapshots of interrupted backups.
        let names: Vec<_> = files.into_keys().collect();
        if !names.is_empty()
            && let Err(e) = self.etcd_snapshot(node, "delete", names).await
        {
            tracing::warn!("rke2 keeps the snapshot {name} until the next backup: {e}");
        }
        copied
    }
}

/// Returns the local snapshots whose names start with `prefix`. Each line of the table is `NAME
/// file://DIR/NAME SIZE CREATED`.
fn parse_snapshot_list(table: &str, prefix: &str) -> BTreeMap<String, PathBuf> {
    let parse_line = |line: &str| {
        // `location` continues with the other columns, so the directory is what precedes the name.
        let (name, location) = line.split_once(" file://")?;
        let name = Some(name.trim()).filter(|name| name.starts_with(prefix))?;
        Some((name.to_string(), Path::new(location.rsplit_once(name)?.0).join(name)))
    };
    table.lines().filter_map(parse_line).collect()
}

#[async_trait]
impl AttachedBackups for Rke2 {
    async fn check_ready(&self, node: &Node) -> Result<()> {
        self.read_server_file(node, TOKEN)?;
        if !host_files::is_dir(
            Path::new(&setting(&self.parameters(), node, DATA_DIR)).join("server/db/etcd"),
        ) {
            return Err(Error::invalid(
                "settings.data_dir",
                "this server has no etcd of its own; attach the cluster on one that has",
            ));
        }
        self.find_problem(node).await.map(drop)
    }

    fn restore_steps(&self, metadata: &BackupMetadata) -> Vec<RestoreStep> {
        let data = shell_quote(metadata.names.get(DATA_DIR).map_or("", String::as_str));
        let version = &metadata.engine_version;
        let start = "systemctl start rke2-server".to_string();
        let bin_dir =
            shell_quote(metadata.names.get(BIN_DIR).map_or("/usr/local/bin", String::as_str));
        // On a new machine, a restore does not accept `--token-file`.
        let reset = format!(
            "RKE2_TOKEN=\"$(cat \"$DIR/{TOKEN}\")\" PATH=\"$PATH\":{bin_dir} rke2 server --data-dir={data} --cluster-reset \
             --cluster-reset-restore-path=\"$DIR/{SNAPSHOT}\" --etcd-s3=false"
        );
        vec![
            checksum_step(),
            RestoreStep::new(
                "Stop rke2 on all servers",
                format!(
                    "They need rke2 {version} or a later minor version. All changes to Kubernetes objects since the backup will be lost."
                ),
                ["systemctl stop rke2-server".into()],
            ),
            RestoreStep::new(
                "Restore the snapshot on one server",
                "If its config.yaml has `server:`, remove that line; if it has `token:`, that must be the backup's. Wait for the message \
                 \"cluster membership has been reset\".",
                [reset],
            ),
            RestoreStep::new(
                "Start that server",
                "It is now the only member of etcd.",
                [start.clone()],
            ),
            RestoreStep::new(
                "Join the other servers again, one at a time",
                "Skip this step if there is one server. Their config.yaml must name the first server and the backup's token.",
                [
                    format!("mv {data}/server/db {data}/server/db.before-restore-\"$(date +%s)\""),
                    start,
                ],
            ),
            RestoreStep::new(
                "Check the cluster",
                "Delete nodes that no longer exist with `kubectl delete node`. Data of persistent volumes is not in this backup.",
                ["kubectl get --raw /readyz".into(), "kubectl get nodes".into()],
            ),
        ]
    }
}

/// Parses a line such as `rke2 version v1.31.1+rke2r1 (909d…)`.
fn parse_version(output: &str) -> Option<String> {
    Some(output.strip_prefix("rke2 version v")?.split_whitespace().next()?.into())
}

/// Returns the etcd key under which rke2 stores its certificates. A token is a password, or
/// `K10<hash of the CA>::server:<password>`.
fn bootstrap_key(token: &str) -> String {
    let login =
        token.trim().strip_prefix("K10").and_then(|rest| rest.split_once("::")?.1.split_once(':'));
    let password = login.map_or(token.trim(), |(_, password)| password);
    format!("/bootstrap/{}", &hex::encode(Sha256::digest(password))[..12])
}

/// Fails unless the snapshot matches its checksum and contains the token's bootstrap key.
fn verify_snapshot(snapshot: &Path, key: &str) -> Result<()> {
    if !is_intact_snapshot(snapshot)? {
        return Err(Error::integrity("the snapshot that rke2 wrote differs from its checksum"));
    }
    let mut file = files::open(snapshot)?;
    let mut window = vec![];
    while (&mut file).take(1 << 20).read_to_end(&mut window)? > 0 {
        if window.windows(key.len()).any(|bytes| bytes == key.as_bytes()) {
            return Ok(());
        }
        // The end of this block is kept, because the key may span two blocks.
        window.drain(..window.len().saturating_sub(key.len()));
    }
    Err(Error::failed(
        ErrorCode::WrongToken,
        "the server token does not open the snapshot; after a rotation of the token, restart rke2-server",
    ))
}

#[cfg(test)]
mod tests {
    #[test]
    fn only_our_local_snapshots_are_taken_from_the_list() {
        let table = "Name Location Size Created\nours-1  file:///a b/ours-1 5 2025\nours-2 s3://b/ours-2 5 2025\nown-1   file:///a/own-1 5 2025";
        assert_eq!(
            super::parse_snapshot_list(table, "ours-"),
            [("ours-1".to_string(), "/a b/ours-1".into())].into()
        );
    }

    #[test]
    fn only_the_password_of_a_token_counts() {
        for token in ["secret", "secret\n", "K10abc::server:secret\n"] {
            assert_eq!(super::bootstrap_key(token), "/bootstrap/2bb80d537b1d");
        }
    }
}
