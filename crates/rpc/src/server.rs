//! The RPC server, which runs in the agent.

use crate::{
    CONNECTION_WINDOW, MAX_MESSAGE_BYTES, PING_INTERVAL, PING_TIMEOUT, PeerStream, Verb,
    message::{self, CallEvent, CallEventKind, PERFORM_PATH, SERVICE_NAME},
    verbs::CancelCalls,
};
use async_trait::async_trait;
use futures::{Stream, StreamExt, future::BoxFuture};
use mainstay_drivers::progress::Progress;
use mainstay_model::{Error, ErrorCode, Result, claim::LeadershipClaim};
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
pub struct IncomingCall {
    /// The wire name of the verb (RPC request) to perform.
    pub verb: String,
    /// The verb's arguments, as JSON.
    pub arguments: String,
    /// The ID of the operation that this call belongs to; empty for calls outside an operation.
    pub operation: String,
    /// The operation's fencing token. An agent refuses to change a node for a lower one than it has
    /// already seen for that node.
    pub generation: i64,
    /// The fencing token by which an agent refuses a replaced control plane; the default if the
    /// caller sent none.
    pub claim: LeadershipClaim,
}

impl IncomingCall {
    /// Parses the arguments as the verb `V`.
    pub fn parse<V: Verb>(&self) -> Result<V> {
        serde_json::from_str(&self.arguments).map_err(|e| unreadable_arguments(V::NAME, &e))
    }
}

/// Not generic, so that the message is compiled once and not for each verb.
fn unreadable_arguments(verb: &str, error: &serde_json::Error) -> Error {
    Error::malformed(format!("the arguments of {verb} are not readable: {error}"))
}

/// The byte streams of one call: its output, and the caller's input. A slow reader applies
/// backpressure; writing to one that has disconnected is an error.
#[derive(Clone)]
pub struct CallStreams {
    output: mpsc::Sender<Result<CallEvent, Status>>,
    /// The caller's messages after the first. `None` for in-memory streams.
    input: Arc<tokio::sync::Mutex<Option<Streaming<message::CallRequest>>>>,
}

/// The reading end of `CallStreams::pair`, which receives a handler's output without a transport.
pub struct OutputReceiver(mpsc::Receiver<Result<CallEvent, Status>>);

impl OutputReceiver {
    /// The next chunk of the verb's output; `None` at its end.
    pub async fn next(&mut self) -> Option<Vec<u8>> {
        loop {
            if let Some(CallEventKind::Chunk(bytes)) = self.0.recv().await?.ok()?.kind {
                return Some(bytes);
            }
        }
    }
}

impl CallStreams {
    /// Creates in-memory streams without input, and the receiver of their output.
    pub fn pair() -> (CallStreams, OutputReceiver) {
        let (tx, rx) = mpsc::channel(8);
        (CallStreams { output: tx, input: Arc::default() }, OutputReceiver(rx))
    }
    /// The caller's next bytes. `None` both at the end of the input and if the caller is gone, so
    /// the payload must mark its own end.
    pub async fn read_input(&self) -> Option<Vec<u8>> {
        Some(self.input.lock().await.as_mut()?.message().await.ok()??.input)
    }
    /// Streams these bytes to the caller. Waits for a slow caller, and fails if it has
    /// disconnected.
    pub async fn send_chunk(&self, bytes: Vec<u8>) -> Result<()> {
        let event = CallEvent { kind: Some(CallEventKind::Chunk(bytes)) };
        self.output.send(Ok(event)).await.map_err(|_| {
            Error::unavailable(ErrorCode::ReaderGone, "the client closed the connection")
        })
    }
    /// Waits until the caller has stopped reading the output.
    pub async fn closed(&self) {
        self.output.closed().await;
    }
    /// Streams these bytes to the caller like `send_chunk`, from a thread that may block.
    pub fn blocking_send_chunk(&self, bytes: Vec<u8>) -> Result<()> {
        let event = CallEvent { kind: Some(CallEventKind::Chunk(bytes)) };
        self.output.blocking_send(Ok(event)).map_err(|_| {
            Error::unavailable(ErrorCode::ReaderGone, "the client closed the connection")
        })
    }
}

/// The agent's side of the RPC contract: performs incoming verbs (requests).
#[async_trait]
pub trait VerbHandler: Send + Sync + 'static {
    /// Runs one call to its end, and returns the verb's reply as JSON.
    async fn perform(
        &self,
        call: IncomingCall,
        progress: Progress,
        out: CallStreams,
    ) -> Result<String>;

    /// Whether the caller is allowed to call this verb.
    fn allows(&self, _verb: &str) -> bool {
        true
    }
}

#[derive(Clone, Default)]
struct AgentService {
    running: Arc<RunningCalls>,
}

/// The running calls with their operations, so that they can be cancelled.
#[derive(Default)]
struct RunningCalls(Mutex<Vec<RunningCall>>);

#[derive(Clone)]
struct RunningCall {
    operation: String,
    progress: Progress,
    has_ended: watch::Receiver<bool>,
}

impl RunningCalls {
    /// Registers a call. Send `true` on the returned channel when the call has ended.
    fn begin(&self, operation: &str, progress: &Progress) -> watch::Sender<bool> {
        let (done, receiver) = watch::channel(false);
        let mut all = self.0.lock();
        // Forget the calls that have ended, or whose sender was dropped by a panic.
        all.retain(|call| !*call.has_ended.borrow() && call.has_ended.has_changed().is_ok());
        all.push(RunningCall {
            operation: operation.into(),
            progress: progress.clone(),
            has_ended: receiver,
        });
        done
    }

    /// Cancels all running calls of `operation`, and waits until they have ended, successfully or
    /// not.
    async fn cancel(&self, operation: &str) {
        let calls: Vec<_> = {
            let all = self.0.lock();
            all.iter().filter(|call| call.operation == operation).cloned().collect()
        };
        for mut call in calls {
            call.progress.cancel();
            let _ = call.has_ended.wait_for(|ended| *ended).await;
        }
    }
}

type EventStream = Pin<Box<dyn Stream<Item = Result<CallEvent, Status>> + Send>>;

impl AgentService {
    async fn perform(
        self,
        request: Request<Streaming<message::CallRequest>>,
    ) -> Result<Response<EventStream>, Status> {
        let handler = request
            .extensions()
            .get::<Arc<dyn VerbHandler>>()
            .cloned()
            .ok_or_else(|| Status::internal("no performer"))?;
        let mut input = request.into_inner();
        let first_message =
            input.message().await?.ok_or_else(|| Status::invalid_argument("no verb"))?;
        let claim = LeadershipClaim::decode(&first_message.claim).unwrap_or_default();
        let call = IncomingCall {
            verb: first_message.verb,
            arguments: first_message.arguments,
            operation: first_message.operation,
            generation: first_message.generation,
            claim,
        };
        let (tx, rx) = mpsc::channel(8);
        // A separate task, so that the verb runs to its end even if the caller disconnects.
        tokio::spawn(run(
            handler,
            self.running,
            call,
            CallStreams { output: tx, input: Arc::new(Some(input).into()) },
        ));
        Ok(Response::new(Box::pin(ReceiverStream::new(rx))))
    }
}

impl NamedService for AgentService {
    const NAME: &'static str = SERVICE_NAME;
}

impl tower::Service<http::Request<Body>> for AgentService {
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
            if request.uri().path() != PERFORM_PATH {
                return Ok(Status::unimplemented("the agent has one method").into_http());
            }
            let method = tower::service_fn(move |request| service.clone().perform(request));
            let mut grpc = Grpc::new(ProstCodec::default())
                .apply_max_message_size_config(Some(MAX_MESSAGE_BYTES), Some(MAX_MESSAGE_BYTES));
            Ok(grpc.streaming(method, request).await)
        })
    }
}

/// Runs one call to its end, and sends its progress and then its result to the caller.
async fn run(
    handler: Arc<dyn VerbHandler>,
    running: Arc<RunningCalls>,
    call: IncomingCall,
    out: CallStreams,
) {
    let progress = Progress::default();
    let tx = out.output.clone();
    let work = tokio::spawn({
        let progress = progress.clone();
        async move {
            if !handler.allows(&call.verb) {
                return Err(Error::forbidden(
                    "this machine is not allowed to do that; if it was removed as a host, join it again",
                ));
            }
            if call.verb == CancelCalls::NAME {
                running.cancel(&call.parse::<CancelCalls>()?.operation).await;
                return Ok("{}".into());
            }
            let done = running.begin(&call.operation, &progress);
            let result = handler.perform(call, progress, out).await;
            let _ = done.send(true);
            result
        }
    });
    tokio::pin!(work);
    let mut tick = tokio::time::interval(Duration::from_millis(200));
    let mut last_sent = None;
    let result = loop {
        tokio::select! {
            result = &mut work => break result,
            _ = tick.tick() => {
                let sample = progress.sample();
                if last_sent.as_ref() != Some(&sample) {
                    let update = message::ProgressEvent {
                        done: sample.done,
                        total: sample.total,
                        sentence: sample.sentence.clone(),
                    };
                    // An update is dropped if the caller is slow, so that progress never blocks.
                    let _ = tx.try_send(Ok(CallEvent { kind: Some(CallEventKind::Progress(update)) }));
                    last_sent = Some(sample);
                }
            }
        }
    };
    let result = result
        .unwrap_or_else(|panic| Err(Error::internal(format!("an agent verb panicked: {panic}"))));
    let kind = match result {
        Ok(json) => CallEventKind::Reply(json),
        Err(e) => CallEventKind::Error(serde_json::to_string(&e).unwrap_or_default()),
    };
    let _ = tx.send(Ok(CallEvent { kind: Some(kind) })).await;
}

/// Serves the verb handler on a Unix socket (0600) until `shutdown` resolves. Running calls
/// continue in the background; the process decides how long it waits for them.
pub async fn serve(
    socket: &Path,
    handler: Arc<dyn VerbHandler>,
    shutdown: impl Future<Output = ()> + Send,
) -> Result<()> {
    use std::os::unix::fs::PermissionsExt;
    let _ = std::fs::remove_file(socket);
    let listener = UnixListener::bind(socket)?;
    std::fs::set_permissions(socket, std::fs::Permissions::from_mode(0o600))?;
    let connections = UnixListenerStream::new(listener)
        .map(move |io| Ok::<_, std::io::Error>(CallerConnection(Box::new(io?), handler.clone())));
    tokio::select! {
        served = Server::builder().add_service(AgentService::default()).serve_with_incoming(connections) => {
            served.map_err(|e| Error::failed(ErrorCode::AgentSocket, format!("the agent's socket {} failed: {e}", socket.display())))
        }
        () = shutdown => Ok(()),
    }
}

/// Serves connections from other hosts until the channel closes. Each connection comes with the
/// handler for its caller.
pub fn serve_connections(
    connections: mpsc::Receiver<(Box<dyn PeerStream>, Arc<dyn VerbHandler>)>,
) -> BoxFuture<'static, Result<()>> {
    Box::pin(async move {
        let connections = ReceiverStream::new(connections)
            .map(|(io, handler)| Ok::<_, std::io::Error>(CallerConnection(io, handler)));
        let server = Server::builder()
            .http2_keepalive_interval(Some(PING_INTERVAL))
            .http2_keepalive_timeout(Some(PING_TIMEOUT));
        let mut server = server.initial_connection_window_size(CONNECTION_WINDOW);
        server
            .add_service(AgentService::default())
            .serve_with_incoming(connections)
            .await
            .map_err(Error::internal)
    })
}

/// A connection with the handler for its caller. Tonic puts the `ConnectInfo` into the extensions
/// of each request, which is how the handler reaches `AgentService::perform`.
struct CallerConnection(Box<dyn PeerStream>, Arc<dyn VerbHandler>);

impl Connected for CallerConnection {
    type ConnectInfo = Arc<dyn VerbHandler>;

    fn connect_info(&self) -> Self::ConnectInfo {
        self.1.clone()
    }
}

impl AsyncRead for CallerConnection {
    fn poll_read(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        into: &mut ReadBuf<'_>,
    ) -> Poll<std::io::Result<()>> {
        Pin::new(&mut self.0).poll_read(cx, into)
    }
}

impl AsyncWrite for CallerConnection {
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
