//! The features of a typical storage box: a fingerprint, a directory below the user's home, a slow
//! connection, and a full disk.

use super::*;
use tokio::{
    io::{AsyncReadExt, AsyncWriteExt},
    net::{TcpListener, TcpStream},
};

fn location_mut(spec: &mut StorageSpec) -> &mut SftpLocation {
    let StorageLocation::Sftp(location) = &mut spec.place else { unreachable!() };
    location
}

#[expect(
    clippy::disallowed_methods,
    reason = "the fingerprint is the one that OpenSSH itself tells"
)]
fn fingerprint(server: &SftpServer, key: &str) -> String {
    let out = std::process::Command::new("ssh-keygen")
        .arg("-lf")
        .arg(server.dir.path().join(key))
        .output()
        .unwrap();
    String::from_utf8(out.stdout).unwrap().split_whitespace().nth(1).unwrap().to_owned()
}

#[tokio::test(flavor = "multi_thread")]
async fn a_fingerprint_is_as_good_as_the_key() {
    let Some(server) = SftpServer::start() else { return };
    let mut reference = server.reference(PAGES);
    location_mut(&mut reference.storage).host_key = fingerprint(&server, "host.pub");
    let storages = OpenStorages::new().with_timeout(Duration::from_secs(10));
    let storage = storages.open(&reference, true).await.unwrap();
    storage
        .put(&label(), source_from([file("a", noise(1, 100_000))]), &no_progress())
        .await
        .unwrap();
    location_mut(&mut reference.storage).host_key = fingerprint(&server, "other.pub");
    let error = storages.open(&reference, true).await.err().unwrap();
    assert_eq!(error.code, "host_key_changed", "{error:?}");
    assert_eq!(error.message.matches("SHA256:").count(), 2, "both fingerprints: {error}");
}

/// Starts a proxy that limits uploads to `rate` bytes a second, and returns its port.
async fn start_slow_proxy(server_port: u16, rate: usize) -> u16 {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let port = listener.local_addr().unwrap().port();
    tokio::spawn(async move {
        while let Ok((client, _)) = listener.accept().await {
            let server = TcpStream::connect(("127.0.0.1", server_port)).await.unwrap();
            let (mut from_client, mut to_client) = client.into_split();
            let (mut from_server, mut to_server) = server.into_split();
            tokio::spawn(async move { tokio::io::copy(&mut from_server, &mut to_client).await });
            tokio::spawn(async move {
                let mut piece = vec![0; rate / 20];
                while let Ok(n @ 1..) = from_client.read(&mut piece).await {
                    tokio::time::sleep(Duration::from_secs_f64(n as f64 / rate as f64)).await;
                    if to_server.write_all(&piece[..n]).await.is_err() {
                        break;
                    }
                }
            });
        }
    });
    port
}

/// The data in flight takes longer to arrive than a server may be silent.
#[tokio::test(flavor = "multi_thread")]
async fn a_slow_line_is_not_taken_for_a_dead_one() {
    let Some(server) = SftpServer::start() else { return };
    let mut reference = server.reference(PAGES);
    let location = location_mut(&mut reference.storage);
    location.port = start_slow_proxy(location.port, 500_000).await;
    // A server counts as dead after two silent seconds. Two MiB are in flight at a time, which
    // takes four.
    let storages = OpenStorages::new().with_timeout(Duration::from_secs(6));
    let storage = storages.open(&reference, true).await.unwrap();
    let start = Instant::now();
    let stored = storage
        .put(&label(), source_from([file("a", noise(4, 5 << 20))]), &no_progress())
        .await
        .unwrap();
    assert!(start.elapsed() > Duration::from_secs(8), "the line was not slow");
    assert!(
        start.elapsed() < Duration::from_secs(30),
        "it was sent more than once: {:?}",
        start.elapsed()
    );
    storage.verify(&stored.snapshot, ScrubDepth::Data, &no_progress()).await.unwrap();
}

#[tokio::test(flavor = "multi_thread")]
async fn a_full_disk_is_read_and_emptied() {
    let Some(server) = SftpServer::start() else { return };
    let Some(_mounted) = Tmpfs::new(&server.path(), "size=100m,mode=0700") else { return };
    full::assert_readable_and_prunable(
        &OpenStorages::new(),
        &server.reference(PAGES),
        &server.path(),
    )
    .await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_path_may_begin_where_the_user_arrives() {
    let Some(server) = SftpServer::start() else { return };
    let mut reference = server.reference(PAGES);
    let home = server.dir.path().join("home");
    location_mut(&mut reference.storage).path = "backups/db".into();
    let storages = OpenStorages::new().with_timeout(Duration::from_secs(10));
    let report = storages.check(&reference.storage).await.unwrap();
    assert!(report.rows.iter().all(|r| !r.failed() || r.name == "space"), "{report:#?}");
    let storage = storages.open(&reference, true).await.unwrap();
    storage
        .put(&label(), source_from([file("a", noise(1, 100_000))]), &no_progress())
        .await
        .unwrap();
    assert!(home.join("backups/db").join(reference.project.as_str()).is_dir());
    assert_eq!(storages.discover(&reference.storage).await.unwrap().len(), 1);
    storages.remove(&reference).await.unwrap();
    assert_eq!(fs::read_dir(home.join("backups/db")).unwrap().count(), 0);
}
