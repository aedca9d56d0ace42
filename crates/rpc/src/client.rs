//! The RPC client, with which the control plane calls an agent.

use crate::{
    CONNECTION_WINDOW, MAX_MESSAGE_BYTES, PING_INTERVAL, PING_TIMEOUT, PeerStream, Verb,
    erased::{ErasedVerb, PendingReply, ProgressCallback, ignore_progress, parse_reply},
    message::{CallEvent, CallEventKind, CallRequest, PERFORM_PATH, ProgressEvent},
};
use bytes::Bytes;
use futures::{Stream, StreamExt, future::BoxFuture, stream};
use hyper_util::rt::TokioIo;
use mainstay_drivers::progress::{Progress, ProgressSample};
use mainstay_model::{Error, ErrorCode, Message, Result, claim::LeadershipClaim};
use parking_lot::Mutex;
use std::{path::PathBuf, pin::Pin, sync::Arc, time::Duration};
use tokio::{net::UnixStream, sync::mpsc};
use tokio_stream::wrappers::ReceiverStream;
use tonic::{
    client::Grpc,
    codegen::http::uri::PathAndQuery,
    transport::{Channel, Endpoint, Uri},
};
use tonic_prost::ProstCodec;

/// A connection to one agent. Cheap to clone; reconnects by itself.
#[derive(Clone)]
pub struct AgentClient {
    inner: Grpc<Channel>,
    /// The error message for a failed connection.
    unreachable_message: Arc<Message>,
    claim: SharedClaim,
}

/// The fencing token by which agents tell the active control plane from a replaced one. All agent
/// clients share it, so that a change applies to all their later calls.
#[derive(Clone, Default)]
pub struct SharedClaim(Arc<Mutex<LeadershipClaim>>);

impl SharedClaim {
    /// The control plane's current leadership claim: the fencing token that its calls carry.
    pub fn get(&self) -> LeadershipClaim {
        self.0.lock().clone()
    }

    /// Replaces the leadership claim that all later calls carry.
    pub fn set(&self, claim: LeadershipClaim) {
        *self.0.lock() = claim;
    }
}

/// Makes a connection to another host.
pub type Dialer =
    Arc<dyn Fn() -> BoxFuture<'static, std::io::Result<Box<dyn PeerStream>>> + Send + Sync>;

/// The output of a streaming RPC request, in chunks of bytes.
pub type ChunkStream = Pin<Box<dyn Stream<Item = Result<Bytes>> + Send>>;

impl AgentClient {
    /// A client for the local agent. Connects lazily: if the agent is not there yet, the first call
    /// fails.
    pub fn local(path: PathBuf) -> Result<Self> {
        let connect = tower::service_fn(move |_: Uri| {
            let path = path.clone();
            async move { UnixStream::connect(path).await.map(TokioIo::new) }
        });
        let endpoint =
            Endpoint::from_static("http://agent.invalid").connect_timeout(Duration::from_secs(5));
        Ok(Self::from_channel(endpoint.connect_with_connector_lazy(connect)))
    }

    /// A client for an agent on another host. `unreachable_message` is the error message if it
    /// cannot be reached.
    pub fn remote(dial: Dialer, unreachable_message: impl Into<Message>) -> Self {
        Self::from_channel(channel(dial)).with_unreachable_message(unreachable_message)
    }

    /// Sets the error message for an unreachable agent.
    pub fn with_unreachable_message(self, message: impl Into<Message>) -> Self {
        AgentClient { unreachable_message: Arc::new(message.into()), ..self }
    }

    /// Makes every call carry this leadership claim, by which agents refuse a replaced control
    /// plane.
    pub fn with_claim(self, claim: &SharedClaim) -> Self {
        AgentClient { claim: claim.clone(), ..self }
    }

    /// A client over any channel; tests use one in memory.
    pub fn from_channel(channel: Channel) -> Self {
        let inner = Grpc::new(channel)
            .max_decoding_message_size(MAX_MESSAGE_BYTES)
            .max_encoding_message_size(MAX_MESSAGE_BYTES);
        let unreachable_message = Arc::new(Message::from(
            "the agent on this host does not answer; databases keep running, and Mainstay will \
             retry",
        ));
        AgentClient { inner, unreachable_message, claim: SharedClaim::default() }
    }

    /// Sends an RPC request as part of `operation`, with the fencing token `generation`, and
    /// reports its progress to `progress`. Dropping the future does not stop the agent: the request
    /// runs to its end, and a repeated call waits for it or finds it done.
    pub fn perform<'a, V: Verb>(
        &'a self,
        operation: &'a str,
        generation: i64,
        verb: &'a V,
        progress: impl FnMut(ProgressSample) + Send + 'a,
    ) -> PendingReply<'a, V::Reply> {
        PendingReply::new(self.perform_erased(operation, generation, verb, Box::new(progress)))
    }

    /// Like `perform`, for a verb of any type. Returns the reply as JSON.
    pub fn perform_erased<'a>(
        &'a self,
        operation: &'a str,
        generation: i64,
        verb: &'a dyn ErasedVerb,
        mut progress: ProgressCallback<'a>,
    ) -> BoxFuture<'a, Result<String>> {
        Box::pin(async move {
            let request = encode_request(operation, generation, verb)?;
            let mut events = self.events(request, None).await?;
            while let Some(event) = events
                .message()
                .await
                .map_err(|e| transport_error(&self.unreachable_message, &e))?
            {
                match event.kind {
                    Some(CallEventKind::Progress(update)) => progress(to_sample(update)),
                    Some(CallEventKind::Reply(json)) => return Ok(json),
                    Some(CallEventKind::Error(json)) => return Err(parse_reply::<Error>(&json)?),
                    Some(CallEventKind::Chunk(_)) | None => {}
                }
            }
            Err(Error::unavailable(
                ErrorCode::AgentReplyLost,
                "the agent's reply was lost; you can safely try again",
            ))
        })
    }

    /// Sends an RPC request outside any operation: with fencing token 0 and without progress. The
    /// request may change or delete data.
    pub fn call<'a, V: Verb>(&'a self, verb: &'a V) -> PendingReply<'a, V::Reply> {
        PendingReply::new(self.perform_erased("", 0, verb, ignore_progress()))
    }

    /// Calls a verb that streams bytes. The stream ends with an error if the verb fails.
    pub fn call_streaming<'a, V: Verb>(
        &'a self,
        verb: &'a V,
    ) -> BoxFuture<'a, Result<ChunkStream>> {
        self.stream_erased(verb, None, Progress::default())
    }

    /// Like `call_streaming`, and also streams `input` to the verb. `progress` is updated while the
    /// returned stream is read.
    pub fn call_with_input<'a, V: Verb>(
        &'a self,
        verb: &'a V,
        input: Option<mpsc::Receiver<Vec<u8>>>,
        progress: &Progress,
    ) -> BoxFuture<'a, Result<ChunkStream>> {
        self.stream_erased(verb, input, progress.clone())
    }

    /// Like `call_with_input`, for a verb of any type.
    pub fn stream_erased<'a>(
        &'a self,
        verb: &'a dyn ErasedVerb,
        input: Option<mpsc::Receiver<Vec<u8>>>,
        progress: Progress,
    ) -> BoxFuture<'a, Result<ChunkStream>> {
        // Reads events up to the next chunk. The reply ends the stream.
        let next = |(mut events, progress, unreachable_message): (
            tonic::Streaming<CallEvent>,
            Progress,
            Arc<Message>,
        )| async move {
            loop {
                let Some(event) = events
                    .message()
                    .await
                    .map_err(|e| transport_error(&unreachable_message, &e))?
                else {
                    return Err(Error::unavailable(
                        ErrorCode::AgentReplyLost,
                        "the agent stopped sending before the end",
                    ));
                };
                match event.kind {
                    Some(CallEventKind::Chunk(bytes)) => {
                        return Ok(Some((
                            Bytes::from(bytes),
                            (events, progress, unreachable_message),
                        )));
                    }
                    Some(CallEventKind::Error(json)) => return Err(parse_reply::<Error>(&json)?),
                    Some(CallEventKind::Reply(_)) => return Ok(None),
                    Some(CallEventKind::Progress(update))
                        if !update.sentence.is_empty() || update.done > 0 =>
                    {
                        progress.mirror(&to_sample(update));
                    }
                    Some(CallEventKind::Progress(_)) | None => {}
                }
            }
        };
        Box::pin(async move {
            let request = encode_request("", 0, verb)?;
            let events = self.events(request, input).await?;
            Ok(Box::pin(stream::try_unfold(
                (events, progress, self.unreachable_message.clone()),
                next,
            )) as ChunkStream)
        })
    }

    /// Starts a call: sends `request` with the current claim, then `input`, and returns the events
    /// of the response.
    async fn events(
        &self,
        request: CallRequest,
        input: Option<mpsc::Receiver<Vec<u8>>>,
    ) -> Result<tonic::Streaming<CallEvent>> {
        let request = CallRequest { claim: self.claim.get().encode(), ..request };
        let mut inner = self.inner.clone();
        inner.ready().await.map_err(|e| transport_error(&self.unreachable_message, &e))?;
        // Without input, a receiver whose sender is dropped gives an empty stream.
        let input = ReceiverStream::new(input.unwrap_or_else(|| mpsc::channel(1).1))
            .map(input_message as fn(_) -> _);
        let requests = tonic::Request::new(stream::iter([request]).chain(input));
        let response = inner
            .streaming(
                requests,
                PathAndQuery::from_static(PERFORM_PATH),
                ProstCodec::<CallRequest, CallEvent>::default(),
            )
            .await;
        Ok(response.map_err(|e| transport_error(&self.unreachable_message, &e))?.into_inner())
    }
}

/// Creates an HTTP/2 channel to another host. It connects when it is first used, and again after
/// the connection was lost.
pub fn channel(dial: Dialer) -> Channel {
    let connect = tower::service_fn(move |_: Uri| {
        let connection = dial();
        async move { connection.await.map(TokioIo::new) }
    });
    let endpoint = Endpoint::from_static("http://agent.invalid")
        .http2_keep_alive_interval(PING_INTERVAL)
        .keep_alive_timeout(PING_TIMEOUT);
    endpoint.initial_connection_window_size(CONNECTION_WINDOW).connect_with_connector_lazy(connect)
}

fn to_sample(update: ProgressEvent) -> ProgressSample {
    ProgressSample { done: update.done, total: update.total, sentence: update.sentence }
}

fn input_message(input: Vec<u8>) -> CallRequest {
    CallRequest { input, ..CallRequest::default() }
}

fn encode_request(operation: &str, generation: i64, verb: &dyn ErasedVerb) -> Result<CallRequest> {
    Ok(CallRequest {
        verb: verb.wire_name().into(),
        arguments: verb.encode_arguments().map_err(Error::internal)?,
        operation: operation.into(),
        generation,
        ..CallRequest::default()
    })
}

/// The error for a transport failure, after which it is unknown whether the verb ran.
fn transport_error(
    unreachable_message: &Message,
    error: &(dyn std::error::Error + 'static),
) -> Error {
    let root_cause = std::iter::successors(Some(error), |e| e.source()).last().unwrap_or(error);
    Error::unavailable(ErrorCode::AgentUnreachable, unreachable_message.clone())
        .with_internal_detail(root_cause)
}
