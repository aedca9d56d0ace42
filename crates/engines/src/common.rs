//! What every engine needs and none owns.

use aws_lc_rs::hmac;
use mainstay_drivers::{
    Result,
    engine::{Exposure, Installed, Node},
    progress::Progress,
    runtime::{Exec, ExecOutput, FileSpec, InstanceId, InstanceState, Runtime},
};
use mainstay_model::{
    Error, Kind, Time,
    backup::Facts,
    node::{EngineState, Observed},
};
use std::{
    collections::BTreeMap,
    os::unix::fs::MetadataExt,
    path::{Path, PathBuf},
    time::Duration,
};
use tokio::time::sleep;

/// The instance that serves a node. (An isolated one has a name only its starter knows.)
pub(crate) fn served_instance(node: &Node) -> InstanceId {
    InstanceId(node.plan.id.to_string())
}

/// Numbers of a version, so that `9.6 < 15.2 < 15.18` sorts as people mean it.
pub(crate) fn version_key(version: &str) -> Vec<u32> {
    version.split('.').map(|part| part.chars().take_while(char::is_ascii_digit).collect::<String>().parse().unwrap_or(0)).collect()
}

/// Where packages may be: the system, and the folders into which one was unpacked.
pub(crate) fn roots(extra: &[PathBuf]) -> impl Iterator<Item = &Path> {
    std::iter::once(Path::new("/")).chain(extra.iter().map(PathBuf::as_path))
}

pub(crate) fn newest_first(mut found: Vec<Installed>) -> Vec<Installed> {
    found.sort_by_key(|installed| std::cmp::Reverse(version_key(&installed.version)));
    found.dedup_by(|a, b| a.version == b.version);
    found
}

/// Every `program` in `usr/bin`, `usr/local/bin` or `opt/<program>/bin`, whose version `read` finds in what it prints with `args`.
pub(crate) async fn programs(
    runtime: &dyn Runtime,
    extra: &[PathBuf],
    (program, args): (&str, &[&str]),
    read: fn(&str) -> Option<String>,
) -> Vec<Installed> {
    let (mut found, user) = (vec![], os_user(program).or_else(|| os_user("nobody")));
    let own = format!("opt/{program}/bin");
    let places: Vec<_> = roots(extra).flat_map(|root| ["usr/bin", "usr/local/bin", &own].map(|place| root.join(place))).collect();
    for bin_dir in places {
        if bin_dir.join(program).is_file() {
            let asked = runtime.exec(Exec { timeout: Duration::from_secs(10), ..tool(bin_dir.join(program), args, None) }).await;
            let version = asked.ok().and_then(|out| read(&String::from_utf8_lossy(&out.stdout)));
            found.extend(version.map(|version| Installed { version, bin_dir, user: user.clone(), env: BTreeMap::new() }));
        }
    }
    newest_first(found)
}

pub(crate) fn tool(program: PathBuf, args: &[impl ToString], user: Option<String>) -> Exec {
    let (args, timeout) = (args.iter().map(ToString::to_string).collect(), Duration::from_secs(600));
    Exec { program, args, env: BTreeMap::new(), working_dir: "/".into(), user, stdin: vec![], timeout, background: false }
}

/// The version in the name of a file in `dir` that is called `<prefix><version>.jar`.
pub(crate) fn jar_version(dir: &Path, prefix: &str) -> Option<String> {
    std::fs::read_dir(dir).ok()?.flatten().find_map(|jar| {
        let version = jar.file_name().to_str()?.strip_prefix(prefix)?.strip_suffix(".jar")?.to_string();
        version.starts_with(|c: char| c.is_ascii_digit()).then_some(version)
    })
}

/// A secret for one purpose that all nodes of a cluster know, and that says nothing of the others.
pub(crate) fn derived(node: &Node, purpose: &str) -> [u8; 32] {
    let sum = hmac::sign(&hmac::Key::new(hmac::HMAC_SHA256, node.plan.accounts.admin.reveal().as_bytes()), purpose.as_bytes());
    std::array::from_fn(|at| sum.as_ref()[at])
}

/// The first word of a question, in lower case, and the name that follows it, without quotes around it.
pub(crate) fn verb_and_name(question: &str) -> (String, &str) {
    let (verb, name) = question.trim().split_once(' ').map_or((question.trim(), ""), |(verb, name)| (verb, name.trim_start()));
    let bare = ['"', '\''].iter().find_map(|quote| name.strip_prefix(*quote)?.strip_suffix(*quote));
    (verb.to_ascii_lowercase(), bare.unwrap_or(name))
}

pub(crate) fn private_file(path: PathBuf, content: impl Into<Vec<u8>>) -> FileSpec {
    FileSpec { path, content: content.into(), mode: 0o600 }
}

/// What a node is on whose address nobody listens: the runtime knows whether there is a process.
pub(crate) async fn without_server(node: &Node, now: Time) -> Observed {
    let unseen = Observed::unknown(now, "the server does not accept connections");
    let (state, detail) = match node.runtime.inspect(&served_instance(node)).await.map(|instance| instance.state) {
        _ if node.exposure == Exposure::Isolated => return unseen,
        Ok(InstanceState::Running) => (EngineState::Starting, Some("the process is running, but does not accept connections yet".into())),
        Ok(InstanceState::Crashed { detail }) => (EngineState::Crashed, Some(detail)),
        Ok(InstanceState::Stopped) => (EngineState::Stopped, None),
        Err(_) => return unseen,
    };
    Observed { state, detail, ..unseen }
}

/// A file's format grows with the server's version: an older server cannot read a newer one's.
pub(crate) fn not_newer(node: &Node, facts: &Facts) -> Result<()> {
    let (theirs, ours) = (version_key(&facts.engine_version), version_key(&node.installed.version));
    let major_minor = |v: &[u32]| [v.first().copied().unwrap_or(0), v.get(1).copied().unwrap_or(0)];
    if major_minor(&theirs) <= major_minor(&ours) {
        return Ok(());
    }
    let sentence = format!("the backup was made by {} {}, but {} is installed", facts.engine, facts.engine_version, node.installed.version);
    Err(Error::failed("version_too_old", format!("{sentence}; install {} or later", facts.engine_version)))
}

/// The error of a node that must not start empty.
pub(crate) fn data_lost(node: &Node, missing: &Path) -> Error {
    let (name, cluster) = (&node.plan.name, &node.plan.cluster_name);
    let way_out = match node.plan.peers.as_ref().is_some_and(|peers| !peers.is_empty()) {
        true => format!("run `mainstay cluster resync {cluster} --node {name}`"),
        false => "restore a backup".into(),
    };
    Error::failed("data_lost", format!("{name} has lost its data ({} is missing) and does not start empty; {way_out}", missing.display()))
}

/// Whether the package's user exists here, by the file every Linux has.
pub(crate) fn os_user(name: &str) -> Option<String> {
    let users = std::fs::read_to_string("/etc/passwd").ok()?;
    users.lines().any(|line| line.split(':').next() == Some(name)).then(|| name.to_string())
}

/// Makes everything below `dir` belong to the OS user, where the agent may do that and has not yet.
pub(crate) async fn give_to(user: Option<&str>, dir: &Path) -> Result<()> {
    let Some((uid, gid)) = user.filter(|_| rustix::process::geteuid().is_root()).and_then(ids) else { return Ok(()) };
    let dir = dir.to_owned();
    tokio::task::spawn_blocking(move || Ok(give(&dir, uid, gid)?)).await.map_err(Error::internal)?
}

fn ids(user: &str) -> Option<(u32, u32)> {
    let users = std::fs::read_to_string("/etc/passwd").ok()?;
    let line = users.lines().find(|line| line.split(':').next() == Some(user))?;
    let mut numbers = line.split(':').skip(2);
    Some((numbers.next()?.parse().ok()?, numbers.next()?.parse().ok()?))
}

/// Links are given, never followed.
fn give(path: &Path, uid: u32, gid: u32) -> std::io::Result<()> {
    let metadata = std::fs::symlink_metadata(path)?;
    if metadata.uid() != uid || metadata.gid() != gid {
        std::os::unix::fs::lchown(path, Some(uid), Some(gid))?;
    }
    if metadata.is_dir() {
        for entry in std::fs::read_dir(path)? {
            give(&entry?.path(), uid, gid)?;
        }
    }
    Ok(())
}

/// Where the shared libraries of an unpacked package lie (`<root>/usr/lib/<triplet>`), as
/// `LD_LIBRARY_PATH` wants it.
pub(crate) fn library_path(root: &Path) -> Option<String> {
    let lib = root.join("usr/lib");
    let mut dirs: Vec<PathBuf> = std::fs::read_dir(&lib).ok()?.flatten().map(|e| e.path()).filter(|p| p.is_dir()).collect();
    dirs.retain(|p| p.file_name().is_some_and(|n| n.to_string_lossy().contains("-linux-")));
    dirs.sort();
    (!dirs.is_empty()).then(|| dirs.iter().map(|p| p.to_string_lossy()).collect::<Vec<_>>().join(":"))
}

/// The last three lines a tool said on stderr.
pub(crate) fn last_words(out: &ExecOutput) -> String {
    let lines: Vec<_> = out.stderr.lines().map(str::trim).filter(|l| !l.is_empty()).collect();
    if lines.is_empty() { "no output".into() } else { lines[lines.len().saturating_sub(3)..].join("; ") }
}

/// A path as an argument. Paths of nodes are ours and UTF-8.
pub(crate) fn arg(path: &Path) -> String {
    path.to_string_lossy().into_owned()
}

pub(crate) fn sibling(path: &Path, suffix: &str) -> PathBuf {
    let mut name = path.file_name().unwrap_or_default().to_os_string();
    name.push(suffix);
    path.with_file_name(name)
}

/// Makes everything written to this file system durable with one call, instead of one fsync a
/// file, which is most of what creating a database directory takes.
pub(crate) async fn sync_file_system(dir: &Path) -> Result<()> {
    let dir = dir.to_owned();
    tokio::task::spawn_blocking(move || Ok(rustix::fs::syncfs(std::fs::File::open(dir)?).map_err(std::io::Error::from)?))
        .await
        .map_err(Error::internal)?
}

/// Removes a directory if it is there.
pub(crate) async fn remove_dir(dir: &Path) -> Result<()> {
    match tokio::fs::remove_dir_all(dir).await {
        Err(e) if e.kind() != std::io::ErrorKind::NotFound => Err(Error::from(e).context(format!("removing {}", dir.display()))),
        _ => Ok(()),
    }
}

/// Removes a file if it is there.
pub(crate) async fn remove_file(file: &Path) -> Result<()> {
    match tokio::fs::remove_file(file).await {
        Err(e) if e.kind() != std::io::ErrorKind::NotFound => Err(Error::from(e).context(format!("removing {}", file.display()))),
        _ => Ok(()),
    }
}

/// Makes a finished directory durable, then gives it the name that means "complete".
pub(crate) async fn publish(fresh: &Path, data: &Path) -> Result<()> {
    sync_file_system(fresh).await?;
    tokio::fs::rename(fresh, data)
        .await
        .map_err(|e| Error::from(e).context(format!("moving the new data directory to {}", data.display())))?;
    let parent = data.parent().unwrap_or(Path::new("/")).to_owned();
    tokio::task::spawn_blocking(move || Ok(std::fs::File::open(parent)?.sync_all()?)).await.map_err(Error::internal)?
}

/// Copies the data of a stopped node into `to`, as its user. File systems that can do it share the blocks of the files.
pub(crate) async fn copy_data(node: &Node, to: &Path, progress: &Progress) -> Result<()> {
    node.runtime.put_dir(node.installed.user.as_deref(), to, 0o700).await?;
    let args = ["-a", "--reflink=auto", "--", &arg(&node.paths.data.join(".")), &arg(to)].map(String::from);
    let exec = Exec {
        program: "/bin/cp".into(),
        args: args.into(),
        // None of the engine's libraries: this is a program of the host.
        env: [("LC_ALL".to_string(), "C".to_string())].into(),
        working_dir: node.paths.root.clone(),
        user: node.installed.user.clone(),
        stdin: vec![],
        timeout: Duration::from_secs(30 * 60),
        background: false,
    };
    let out = unless_cancelled(node.runtime.exec(exec), to, progress).await?;
    match out.status {
        0 => Ok(()),
        _ => Err(upgrade_failed(format!("the data could not be copied: {}", last_words(&out)))),
    }
}

/// Ends the tool where the upgrade is cancelled, and counts what it has written.
pub(crate) async fn unless_cancelled(
    tool: impl Future<Output = Result<ExecOutput>>,
    writes: &Path,
    progress: &Progress,
) -> Result<ExecOutput> {
    tokio::select! {
        out = tool => out,
        () = watch(writes, progress) => Err(Error::conflict("cancelled", "the upgrade was cancelled")),
    }
}

pub(crate) fn upgrade_failed(sentence: String) -> Error {
    match sentence.contains("No space left on device") {
        true => Error::new(Kind::NoSpace, "no_space", sentence),
        false => Error::failed("upgrade_failed", sentence),
    }
}

/// Counts what has arrived; ends when the work is to be given up.
pub(crate) async fn watch(fresh: &Path, progress: &Progress) {
    let mut seen = 0;
    while !progress.is_cancelled() {
        sleep(Duration::from_millis(500)).await;
        let dir = fresh.to_owned();
        let now = tokio::task::spawn_blocking(move || bytes_below(&dir)).await.unwrap_or(seen);
        progress.add(now.saturating_sub(seen));
        seen = seen.max(now);
    }
}

fn bytes_below(dir: &Path) -> u64 {
    let Ok(entries) = std::fs::read_dir(dir) else { return 0 };
    entries
        .flatten()
        .map(|e| match e.metadata() {
            Ok(m) if m.is_dir() => bytes_below(&e.path()),
            Ok(m) => m.len(),
            Err(_) => 0,
        })
        .sum()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn versions_sort_by_number() {
        let mut v = vec!["9.6.1", "15.18", "7.0.15", "15.2"];
        v.sort_by_key(|v| std::cmp::Reverse(version_key(v)));
        assert_eq!(v, ["15.18", "15.2", "9.6.1", "7.0.15"]);
    }

    #[test]
    fn a_full_disk_is_told_from_a_refusal() {
        assert_eq!(upgrade_failed("cp: No space left on device".into()).kind, Kind::NoSpace);
        assert_eq!(upgrade_failed("Checking for presence of required libraries: fatal".into()).code, "upgrade_failed");
    }
}
