//! What comes with a storage box: a fingerprint, a directory below the user's home, a slow line, a
//! disk that is full.

use super::*;
use tokio::{
    io::{AsyncReadExt, AsyncWriteExt},
    net::{TcpListener, TcpStream},
};

fn place(spec: &mut StorageSpec) -> &mut SftpLocation {
    let StorageLocation::Sftp(place) = &mut spec.place else { unreachable!() };
    place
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
    place(&mut reference.storage).host_key = fingerprint(&server, "host.pub");
    let storages = OpenStorages::new().with_timeout(Duration::from_secs(10));
    let storage = storages.open(&reference, true).await.unwrap();
    storage.put(&label(), list([file("a", noise(1, 100_000))]), &quiet()).await.unwrap();
    place(&mut reference.storage).host_key = fingerprint(&server, "other.pub");
    let error = storages.open(&reference, true).await.err().unwrap();
    assert_eq!(error.code, "host_key_changed", "{error:?}");
    assert_eq!(error.message.matches("SHA256:").count(), 2, "both fingerprints: {error}");
}

/// Forwards to the server, upwards so many bytes a second.
async fn slow_line(to: u16, rate: usize) -> u16 {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let port = listener.local_addr().unwrap().port();
    tokio::spawn(async move {
        while let Ok((client, _)) = listener.accept().await {
            let server = TcpStream::connect(("127.0.0.1", to)).await.unwrap();
            let (mut up, mut down) = client.into_split();
            let (mut back, mut there) = server.into_split();
            tokio::spawn(async move { tokio::io::copy(&mut back, &mut down).await });
            tokio::spawn(async move {
                let mut piece = vec![0; rate / 20];
                while let Ok(n @ 1..) = up.read(&mut piece).await {
                    tokio::time::sleep(Duration::from_secs_f64(n as f64 / rate as f64)).await;
                    if there.write_all(&piece[..n]).await.is_err() {
                        break;
                    }
                }
            });
        }
    });
    port
}

/// What is on its way takes longer than a server may be silent.
#[tokio::test(flavor = "multi_thread")]
async fn a_slow_line_is_not_taken_for_a_dead_one() {
    let Some(server) = SftpServer::start() else { return };
    let mut reference = server.reference(PAGES);
    let at = place(&mut reference.storage);
    at.port = slow_line(at.port, 500_000).await;
    // Silent for two seconds: dead. Two MiB are on their way at a time, which takes four.
    let storages = OpenStorages::new().with_timeout(Duration::from_secs(6));
    let storage = storages.open(&reference, true).await.unwrap();
    let begun = Instant::now();
    let stored =
        storage.put(&label(), list([file("a", noise(4, 5 << 20))]), &quiet()).await.unwrap();
    assert!(begun.elapsed() > Duration::from_secs(8), "the line was not slow");
    assert!(
        begun.elapsed() < Duration::from_secs(30),
        "it was sent more than once: {:?}",
        begun.elapsed()
    );
    storage.verify(&stored.snapshot, ScrubDepth::Data, &quiet()).await.unwrap();
}

#[tokio::test(flavor = "multi_thread")]
async fn a_full_disk_is_read_and_emptied() {
    let Some(server) = SftpServer::start() else { return };
    let Some(_mounted) = Mounted::new(&server.path(), "size=100m,mode=0700") else { return };
    full::is_read_and_emptied(&OpenStorages::new(), &server.reference(PAGES), &server.path()).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_path_may_begin_where_the_user_arrives() {
    let Some(server) = SftpServer::start() else { return };
    let mut reference = server.reference(PAGES);
    let home = server.dir.path().join("home");
    place(&mut reference.storage).path = "backups/db".into();
    let storages = OpenStorages::new().with_timeout(Duration::from_secs(10));
    let report = storages.check(&reference.storage).await.unwrap();
    assert!(report.rows.iter().all(|r| !r.failed() || r.name == "space"), "{report:#?}");
    let storage = storages.open(&reference, true).await.unwrap();
    storage.put(&label(), list([file("a", noise(1, 100_000))]), &quiet()).await.unwrap();
    assert!(home.join("backups/db").join(reference.project.as_str()).is_dir());
    assert_eq!(storages.discover(&reference.storage).await.unwrap().len(), 1);
    storages.remove(&reference).await.unwrap();
    assert_eq!(fs::read_dir(home.join("backups/db")).unwrap().count(), 0);
}
