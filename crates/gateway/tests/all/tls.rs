//! Clients that speak TLS, those that do not, and those that fail at it.

use crate::world::*;
use mainstay_gateway::{Authority, TlsOptions, TlsSettings};
use mainstay_model::{
    Time,
    route::{ClientTls, ClusterRoute, EncryptionRequest, RouteTarget},
};
use rustls::{
    ClientConfig, RootCertStore,
    pki_types::{CertificateDer, ServerName},
};
use std::{
    fs, io,
    net::IpAddr,
    path::Path,
    sync::{
        Arc,
        atomic::{AtomicI64, Ordering::SeqCst},
    },
    time::{Duration, SystemTime},
};
use tokio::{
    io::{AsyncReadExt, AsyncWriteExt},
    net::TcpStream,
    time::timeout,
};
use tokio_rustls::{TlsConnector, client::TlsStream};

const ASKS: &[u8] = &[0, 0, 0, 8, 4, 210, 22, 47];
const ASKS_OTHERWISE: &[u8] = &[0, 0, 0, 8, 4, 210, 22, 48];

pub fn now() -> Time {
    Time::from_micros(
        SystemTime::now().duration_since(SystemTime::UNIX_EPOCH).unwrap().as_micros() as i64
    )
}

/// A gateway with a CA of its own, for clients that ask as those of an engine do.
async fn world(clock: fn() -> Time) -> World {
    let dir = tempfile::tempdir().unwrap();
    let options = TlsOptions { dir: dir.path().join("tls"), clock };
    Authority::open(&options.dir, clock()).unwrap();
    let request = |message: &[u8], answer: &[u8]| EncryptionRequest {
        message: message.into(),
        answer: answer.into(),
        accepted: answer == b"S",
    };
    let clients = ClientTls {
        requests: vec![request(ASKS, b"S"), request(ASKS_OTHERWISE, b"N")],
        protocols: vec!["shop".into()],
        flag: None,
    };
    TlsSettings { names: vec!["db.example".into()], clients, ..TlsSettings::default() }
        .write(&options.dir)
        .unwrap();
    World::with_tls(dir, 100, Some(options)).await
}

pub fn trusting(ca: &CertificateDer<'static>, protocol: Option<&str>) -> TlsConnector {
    let mut roots = RootCertStore::empty();
    roots.add(ca.clone()).unwrap();
    let provider = Arc::new(rustls::crypto::aws_lc_rs::default_provider());
    let builder = ClientConfig::builder_with_provider(provider)
        .with_safe_default_protocol_versions()
        .unwrap();
    let mut config = builder.with_root_certificates(roots).with_no_client_auth();
    config.alpn_protocols = protocol.into_iter().map(|p| p.as_bytes().to_vec()).collect();
    Arc::new(config).into()
}

pub fn ca(dir: &Path) -> CertificateDer<'static> {
    Authority::read(&dir.join("tls"), now()).unwrap().certificate().clone()
}

pub async fn secured(
    connector: &TlsConnector,
    stream: TcpStream,
) -> io::Result<TlsStream<TcpStream>> {
    let address: IpAddr = stream.peer_addr()?.ip();
    timeout(DEFAULT_TIMEOUT, connector.connect(ServerName::from(address), stream))
        .await
        .expect("a handshake or an end")
}

/// Sends a request for encryption, and says what it is answered.
async fn asks(stream: &mut TcpStream, request: &[u8]) -> u8 {
    stream.write_all(&request[..3]).await.unwrap();
    stream.flush().await.unwrap();
    stream.write_all(&request[3..]).await.unwrap();
    timeout(DEFAULT_TIMEOUT, stream.read_u8()).await.expect("an answer").unwrap()
}

#[tokio::test]
async fn tls_and_plain_text_reach_the_backend_at_the_same_address() {
    let world = world(now).await;
    let backend = Backend::new("one").await;
    // It says nothing until it is told something, as a database does.
    let quiet = Hearer::new().await;
    let mut route = route(fresh(), RouteTarget::To(vec![quiet.at.clone()]));
    assert!(world.client.set(&route).await.unwrap().tls);
    let at = route.read_write.listen.clone();
    let connector = trusting(&ca(world.dir.path()), Some("shop"));

    let direct = connect_from(2, &at).await.unwrap();
    let mut asked = connect_from(2, &at).await.unwrap();
    assert_eq!(asks(&mut asked, ASKS_OTHERWISE).await, b'N');
    assert_eq!(asks(&mut asked, ASKS).await, b'S');
    for stream in [direct, asked] {
        let mut stream = secured(&connector, stream).await.unwrap();
        assert_eq!(stream.get_ref().1.alpn_protocol(), Some(&b"shop"[..]));
        stream.write_all(b"inside TLS").await.unwrap();
        // Without TLS's own goodbye, as many clients leave.
        stream.get_mut().0.shutdown().await.unwrap();
    }
    let mut plain = connect_from(2, &at).await.unwrap();
    plain.write_all(b"plain text").await.unwrap();
    plain.shutdown().await.unwrap();
    eventually("all are heard", async || quiet.heard().len() == 3).await;
    let mut heard = quiet.heard();
    heard.sort();
    assert_eq!(heard, [&b"inside TLS"[..], b"inside TLS", b"plain text"]);
    eventually("the sessions end", async || world.status(&route).await.read_write_sessions == 0)
        .await;

    // A backend that speaks first is heard by a client that says nothing.
    route.generation += 1;
    route.read_write.target = led_to(&backend);
    world.client.set(&route).await.unwrap();
    assert_eq!(reached(2, &at).await.as_deref(), Some("one"));
}

#[tokio::test]
async fn a_peer_outside_the_list_is_told_why_inside_tls() {
    let world = world(now).await;
    let mut route = route(fresh(), RouteTarget::Hold);
    route.allow_list = allow(&["127.0.0.7"]);
    route.refusal = b"not allowed".into();
    world.client.set(&route).await.unwrap();
    let mut stream = connect_from(2, &route.read_write.listen).await.unwrap();
    assert_eq!(asks(&mut stream, ASKS).await, b'S');
    let mut stream = secured(&trusting(&ca(world.dir.path()), None), stream).await.unwrap();
    stream.write_all(b"hello").await.unwrap();
    let mut heard = Vec::new();
    stream.read_to_end(&mut heard).await.unwrap();
    assert_eq!(heard, route.refusal);
}

/// Echoes what comes, and says nothing before.
pub async fn echoing() -> mainstay_model::cluster::SocketAddress {
    let at = fresh();
    let listener = tokio::net::TcpListener::bind(addr(&at)).await.unwrap();
    tokio::spawn(async move {
        while let Ok((mut stream, _)) = listener.accept().await {
            tokio::spawn(async move {
                let (mut from, mut to) = stream.split();
                tokio::io::copy(&mut from, &mut to).await?;
                to.write_all(b"bye").await
            });
        }
    });
    at
}

#[tokio::test]
async fn tls_sessions_are_held_cut_and_half_closed_like_others() {
    let world = world(now).await;
    let mut route = route(fresh(), RouteTarget::Hold);
    world.client.set(&route).await.unwrap();
    let connector = trusting(&ca(world.dir.path()), None);
    let waiting = connect_from(2, &route.read_write.listen).await.unwrap();
    let early = tokio::spawn(async move { secured(&connector, waiting).await });
    eventually("it waits", async || world.status(&route).await.waiting == 1).await;
    let backend = echoing().await;
    route.read_write.target = RouteTarget::To(vec![backend]);
    world.client.set(&route).await.unwrap();
    let mut stream = early.await.unwrap().unwrap();
    assert!(echoes(&mut stream, "hello").await);

    let connector = trusting(&ca(world.dir.path()), None);
    let mut half = secured(&connector, connect_from(3, &route.read_write.listen).await.unwrap())
        .await
        .unwrap();
    half.write_all(&vec![b'x'; 1 << 20]).await.unwrap();
    half.shutdown().await.unwrap();
    let mut rest = Vec::new();
    timeout(DEFAULT_TIMEOUT, half.read_to_end(&mut rest)).await.unwrap().unwrap();
    assert_eq!((rest.len(), &rest[1 << 20..]), ((1 << 20) + 3, &b"bye"[..]));

    route.allow_list = allow(&["127.0.0.3"]);
    assert_eq!(world.client.set(&route).await.unwrap().read_write_sessions, 0);
    assert!(!echoes(&mut stream, "still here").await);
}

#[tokio::test]
async fn a_client_that_trusts_another_ca_fails_with_its_own_error() {
    let world = world(now).await;
    let route = route(fresh(), RouteTarget::To(vec![echoing().await]));
    world.client.set(&route).await.unwrap();
    let other = tempfile::tempdir().unwrap();
    let stranger = Authority::open(&other.path().join("tls"), now()).unwrap().certificate().clone();
    let stream = connect_from(2, &route.read_write.listen).await.unwrap();
    let error = secured(&trusting(&stranger, None), stream).await.unwrap_err();
    assert!(error.to_string().contains("UnknownIssuer"), "{error}");
    eventually("it is counted, and gone", async || {
        let status = world.status(&route).await;
        (status.refused, status.read_write_sessions) == (1, 0)
    })
    .await;
}

#[tokio::test]
async fn a_handshake_that_never_ends_has_an_end() {
    let world = world(now).await;
    let route = route(fresh(), RouteTarget::To(vec![echoing().await]));
    world.client.set(&route).await.unwrap();
    let mut stuck = connect_from(2, &route.read_write.listen).await.unwrap();
    assert_eq!(asks(&mut stuck, ASKS).await, b'S');
    let mut quick = connect_from(2, &route.read_write.listen).await.unwrap();
    assert!(echoes(&mut quick, "no waiting").await);
    let end =
        timeout(DEFAULT_TIMEOUT + Duration::from_secs(5), stuck.read_u8()).await.expect("an end");
    assert_eq!(end.unwrap_err().kind(), io::ErrorKind::ConnectionReset);
    assert_eq!(world.status(&route).await.refused, 1);
}

static DAYS_AGO: AtomicI64 = AtomicI64::new(80);

fn behind() -> Time {
    now().plus_days(-DAYS_AGO.load(SeqCst))
}

#[tokio::test]
async fn a_renewed_certificate_cuts_nobody() {
    let world = world(behind).await;
    let route = route(fresh(), RouteTarget::To(vec![echoing().await]));
    world.client.set(&route).await.unwrap();
    let connector = trusting(&ca(world.dir.path()), None);
    let connect = async || {
        secured(&connector, connect_from(2, &route.read_write.listen).await.unwrap()).await.unwrap()
    };
    let shown =
        |stream: &TlsStream<TcpStream>| stream.get_ref().1.peer_certificates().unwrap()[0].clone();
    let mut old = connect().await;
    assert_eq!(shown(&old), shown(&connect().await));
    DAYS_AGO.store(0, SeqCst);
    let mut new = connect().await;
    assert_ne!(shown(&old), shown(&new));
    assert!(echoes(&mut old, "still here").await);
    assert!(echoes(&mut new, "here").await);
}

#[tokio::test]
async fn without_the_ca_key_plain_text_goes_on_and_tls_ends_at_once() {
    let mut world = world(now).await;
    world.stop().await;
    fs::remove_file(world.dir.path().join("tls/ca.key")).unwrap();
    world.start(100).await;
    let route = route(fresh(), RouteTarget::To(vec![echoing().await]));
    assert!(!world.client.set(&route).await.unwrap().tls);
    let mut plain = connect_from(2, &route.read_write.listen).await.unwrap();
    assert!(echoes(&mut plain, "as ever").await);
    // The engine answers for itself: this one echoes.
    let mut asking = connect_from(2, &route.read_write.listen).await.unwrap();
    assert_eq!(asks(&mut asking, ASKS).await, ASKS[0]);
    let stranger =
        Authority::open(&world.dir.path().join("other"), now()).unwrap().certificate().clone();
    let direct = connect_from(2, &route.read_write.listen).await.unwrap();
    assert!(secured(&trusting(&stranger, None), direct).await.is_err());
}

#[tokio::test]
async fn what_speaks_of_another_connection_inside_tls_is_told_to_every_target() {
    const CODE: u32 = 80_877_102;
    let world = world(now).await;
    let servers = [Hearer::new().await, Hearer::new().await, Hearer::new().await];
    let all = RouteTarget::To(servers.iter().map(|s| s.at.clone()).collect());
    let route = ClusterRoute { cancel_request_code: Some(CODE), ..route(fresh(), all) };
    world.client.set(&route).await.unwrap();
    let connector = trusting(&ca(world.dir.path()), None);
    let cancel = [&16u32.to_be_bytes()[..], &CODE.to_be_bytes(), b"pid.", b"key."].concat();
    let login = [&16u32.to_be_bytes()[..], &196_608u32.to_be_bytes(), b"user", b"shop"].concat();
    for (message, heard_by) in [(&cancel, 3), (&login, 1)] {
        let mut client = connect_from(1, &route.read_write.listen).await.unwrap();
        assert_eq!(asks(&mut client, ASKS).await, b'S');
        let mut client = secured(&connector, client).await.unwrap();
        client.write_all(&message[..5]).await.unwrap();
        client.write_all(&message[5..]).await.unwrap();
        client.shutdown().await.unwrap();
        let heard = || servers.iter().filter(|s| s.heard().contains(message)).count();
        eventually("they heard it", async || saw(heard()) == heard_by).await;
    }
}
