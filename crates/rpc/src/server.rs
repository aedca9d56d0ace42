//! The RPC server, which runs in the agent.

use crate::{
    CONNECTION_WINDOW, Io, MAX_MESSAGE, PING, SILENCE, Verb,
    message::{self, Event, Kind, PERFORM, SERVICE},
    verbs::Cancel,
};
use async_trait::async_trait;
use futures::{Stream, StreamExt};
use mainstay_drivers::progress::Progress;
use mainstay_model::{Error, ErrorCode, Result, claim::Claim};
use parking_lot::Mutex;
use std::{
    convert::Infallible,
    path::Path,
    pin::Pin,
    sync::Arc,
    task::{Context, Poll},
    time::Duration,
};
use tokio::{
    io::{AsyncRead, AsyncWrite, ReadBuf},
    net::UnixListener,
    sync::{mpsc, watch},
};
use tokio_stream::wrappers::{ReceiverStream, UnixListenerStream};
use tonic::{
    Request, Response, Status, Streaming,
    body::Body,
    codegen::http,
    server::{Grpc, NamedService},
    transport::server::{Connected, Server},
};
use tonic_prost::ProstCodec;

/// One incoming call, with its arguments still as JSON.
#[derive(Debug, Clone)]
pub struct Call {
    pub verb: String,
    pub arguments: String,
    pub operation: String,
    pub generation: i64,
    pub claim: Claim,
}

impl Call {
    /// Parses the arguments as the verb `V`.
    pub fn read<V: Verb>(&self) -> Result<V> {
        serde_json::from_str(&self.arguments).map_err(|e| {
            Error::malformed(format!("the arguments of {} are not readable: {e}", V::NAME))
        })
    }
}

/// The byte streams of one call: its output, and the caller's input. A slow reader applies
/// backpressure; writing to one that has disconnected is an error.
#[derive(Clone)]
pub struct Out(
    mpsc::Sender<Result<Event, Status>>,
    Arc<tokio::sync::Mutex<Option<Streaming<message::Request>>>>,
);

/// The reading end of `Out::pair`, which receives a performer's output without a transport.
pub struct Heard(mpsc::Receiver<Result<Event, Status>>);

impl Heard {
    pub async fn next(&mut self) -> Option<Vec<u8>> {
        loop {
            if let Some(Kind::Chunk(bytes)) = self.0.recv().await?.ok()?.kind {
                return Some(bytes);
            }
        }
    }
}

impl Out {
    /// An output and the end to read it from, without a connection.
    pub fn pair() -> (Out, Heard) {
        let (tx, rx) = mpsc::channel(8);
        (Out(tx, Arc::default()), Heard(rx))
    }
    /// The caller's next bytes. `None` both at the end of the input and if the caller is gone, so
    /// the payload must mark its own end.
    pub async fn input(&self) -> Option<Vec<u8>> {
        Some(self.1.lock().await.as_mut()?.message().await.ok()??.input)
    }
    pub async fn chunk(&self, bytes: Vec<u8>) -> Result<()> {
        let event = Event { kind: Some(Kind::Chunk(bytes)) };
        self.0.send(Ok(event)).await.map_err(|_| {
            Error::unavailable(ErrorCode::ReaderGone, "the client closed the connection")
        })
    }
    /// Returns when the reader is gone.
    pub async fn gone(&self) {
        self.0.closed().await;
    }
    pub fn blocking_chunk(&self, bytes: Vec<u8>) -> Result<()> {
        let event = Event { kind: Some(Kind::Chunk(bytes)) };
        self.0.blocking_send(Ok(event)).map_err(|_| {
            Error::unavailable(ErrorCode::ReaderGone, "the client closed the connection")
        })
    }
}

/// Performs verbs. The returned text is the verb's reply as JSON.
#[async_trait]
pub trait Performer: Send + Sync + 'static {
    async fn perform(&self, call: Call, progress: Progress, out: Out) -> Result<String>;

    /// Whether the caller is allowed to call this verb.
    fn admits(&self, _verb: &str) -> bool {
        true
    }
}

#[derive(Clone, Default)]
struct Service {
    running: Arc<Running>,
}

/// The running calls with their operations, so that they can be cancelled.
#[derive(Default)]
struct Running(Mutex<Vec<(String, Progress, watch::Receiver<bool>)>>);

impl Running {
    fn begin(&self, operation: &str, progress: &Progress) -> watch::Sender<bool> {
        let (done, receiver) = watch::channel(false);
        let mut all = self.0.lock();
        all.retain(|(_, _, r)| !*r.borrow() && r.has_changed().is_ok());
        all.push((operation.into(), progress.clone(), receiver));
        done
    }

    /// Cancels all running calls of `operation`, and waits until they have ended, successfully or
    /// not.
    async fn cancel(&self, operation: &str) {
        let mine: Vec<_> = {
            let all = self.0.lock();
            all.iter().filter(|(o, _, _)| o == operation).cloned().collect()
        };
        for (_, progress, mut done) in mine {
            progress.cancel();
            let _ = done.wait_for(|ended| *ended).await;
        }
    }
}

type Events = Pin<Box<dyn Stream<Item = Result<Event, Status>> + Send>>;

impl Service {
    async fn perform(
        self,
        request: Request<Streaming<message::Request>>,
    ) -> Result<Response<Events>, Status> {
        let performer = request
            .extensions()
            .get::<Arc<dyn Performer>>()
            .cloned()
            .ok_or_else(|| Status::internal("no performer"))?;
        let mut input = request.into_inner();
        let r = input.message().await?.ok_or_else(|| Status::invalid_argument("no verb"))?;
        let claim = Claim::decode(&r.claim).unwrap_or_default();
        let call = Call {
            verb: r.verb,
            arguments: r.arguments,
            operation: r.operation,
            generation: r.generation,
            claim,
        };
        let (tx, rx) = mpsc::channel(8);
        // A separate task, so that the verb runs to its end even if the caller disconnects.
        tokio::spawn(run(performer, self.running, call, Out(tx, Arc::new(Some(input).into()))));
        Ok(Response::new(Box::pin(ReceiverStream::new(rx))))
    }
}

impl NamedService for Service {
    const NAME: &'static str = SERVICE;
}

impl tower::Service<http::Request<Body>> for Service {
    type Response = http::Response<Body>;
    type Error = Infallible;
    type Future =
        Pin<Box<dyn Future<Output = std::result::Result<Self::Response, Infallible>> + Send>>;

    fn poll_ready(&mut self, _: &mut Context<'_>) -> Poll<std::result::Result<(), Infallible>> {
        Poll::Ready(Ok(()))
    }

    fn call(&mut self, request: http::Request<Body>) -> Self::Future {
        let service = self.clone();
        Box::pin(async move {
            if request.uri().path() != PERFORM {
                return Ok(Status::unimplemented("the agent has one method").into_http());
            }
            let method = tower::service_fn(move |request| service.clone().perform(request));
            let mut grpc = Grpc::new(ProstCodec::default())
                .apply_max_message_size_config(Some(MAX_MESSAGE), Some(MAX_MESSAGE));
            Ok(grpc.streaming(method, request).await)
        })
    }
}

async fn run(performer: Arc<dyn Performer>, running: Arc<Running>, call: Call, out: Out) {
    let progress = Progress::default();
    let tx = out.0.clone();
    let work = tokio::spawn({
        let progress = progress.clone();
        async move {
            if !performer.admits(&call.verb) {
                return Err(Error::forbidden(
                    "this machine is not allowed to do that; if it was removed as a host, join it again",
                ));
            }
            if call.verb == Cancel::NAME {
                running.cancel(&call.read::<Cancel>()?.operation).await;
                return Ok("{}".into());
            }
            let done = running.begin(&call.operation, &progress);
            let end = performer.perform(call, progress, out).await;
            let _ = done.send(true);
            end
        }
    });
    tokio::pin!(work);
    let mut tick = tokio::time::interval(Duration::from_millis(200));
    let mut said = None;
    let end = loop {
        tokio::select! {
            end = &mut work => break end,
            _ = tick.tick() => {
                let now = progress.look();
                if said.as_ref() != Some(&now) {
                    let p = message::Progress { done: now.done, total: now.total, sentence: now.sentence.clone() };
                    let _ = tx.try_send(Ok(Event { kind: Some(Kind::Progress(p)) }));
                    said = Some(now);
                }
            }
        }
    };
    let end = end
        .unwrap_or_else(|panic| Err(Error::internal(format!("an agent verb panicked: {panic}"))));
    let kind = match end {
        Ok(json) => Kind::Reply(json),
        Err(e) => Kind::Error(serde_json::to_string(&e).unwrap_or_default()),
    };
    let _ = tx.send(Ok(Event { kind: Some(kind) })).await;
}

/// Serves `performer` on a Unix socket (0600) until `shutdown` resolves. Running calls continue in
/// the background; the process decides how long it waits for them.
pub async fn serve(
    socket: &Path,
    performer: Arc<dyn Performer>,
    shutdown: impl Future<Output = ()> + Send,
) -> Result<()> {
    use std::os::unix::fs::PermissionsExt;
    let _ = std::fs::remove_file(socket);
    let listener = UnixListener::bind(socket)?;
    std::fs::set_permissions(socket, std::fs::Permissions::from_mode(0o600))?;
    let connections = UnixListenerStream::new(listener)
        .map(move |io| Ok::<_, std::io::Error>(Connection(Box::new(io?), performer.clone())));
    tokio::select! {
        served = Server::builder().add_service(Service::default()).serve_with_incoming(connections) => {
            served.map_err(|e| Error::failed(ErrorCode::AgentSocket, format!("the agent's socket {} failed: {e}", socket.display())))
        }
        () = shutdown => Ok(()),
    }
}

/// Serves connections from other hosts until the channel closes. Each connection comes with the
/// performer for its caller.
pub async fn serve_connections(
    connections: mpsc::Receiver<(Box<dyn Io>, Arc<dyn Performer>)>,
) -> Result<()> {
    let connections = ReceiverStream::new(connections)
        .map(|(io, performer)| Ok::<_, std::io::Error>(Connection(io, performer)));
    let server = Server::builder()
        .http2_keepalive_interval(Some(PING))
        .http2_keepalive_timeout(Some(SILENCE));
    let mut server = server.initial_connection_window_size(CONNECTION_WINDOW);
    server
        .add_service(Service::default())
        .serve_with_incoming(connections)
        .await
        .map_err(Error::internal)
}

struct Connection(Box<dyn Io>, Arc<dyn Performer>);

impl Connected for Connection {
    type ConnectInfo = Arc<dyn Performer>;

    fn connect_info(&self) -> Self::ConnectInfo {
        self.1.clone()
    }
}

impl AsyncRead for Connection {
    fn poll_read(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        into: &mut ReadBuf<'_>,
    ) -> Poll<std::io::Result<()>> {
        Pin::new(&mut self.0).poll_read(cx, into)
    }
}

impl AsyncWrite for Connection {
    fn poll_write(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        bytes: &[u8],
    ) -> Poll<std::io::Result<usize>> {
        Pin::new(&mut self.0).poll_write(cx, bytes)
    }
    fn poll_flush(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<std::io::Result<()>> {
        Pin::new(&mut self.0).poll_flush(cx)
    }
    fn poll_shutdown(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<std::io::Result<()>> {
        Pin::new(&mut self.0).poll_shutdown(cx)
    }
}
