//! The RPC client, with which the control plane calls an agent.

use crate::{
    CONNECTION_WINDOW, Io, MAX_MESSAGE, PING, SILENCE, Verb,
    message::{Event, Kind, PERFORM, Request},
};
use bytes::Bytes;
use futures::{Stream, StreamExt, future::BoxFuture, stream};
use hyper_util::rt::TokioIo;
use mainstay_drivers::progress::{Progress, Snapshot};
use mainstay_model::{Error, ErrorCode, Result, claim::Claim};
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
pub struct Agent {
    inner: Grpc<Channel>,
    /// The error message for a failed connection.
    silent: Arc<str>,
    claim: SharedClaim,
}

/// The control plane's claim, shared by its connections, so that a change applies to all their
/// later calls.
#[derive(Clone, Default)]
pub struct SharedClaim(Arc<Mutex<Claim>>);

impl SharedClaim {
    pub fn get(&self) -> Claim {
        self.0.lock().clone()
    }

    pub fn set(&self, claim: Claim) {
        *self.0.lock() = claim;
    }
}

/// Makes a connection to another host.
pub type Dial = Arc<dyn Fn() -> BoxFuture<'static, std::io::Result<Box<dyn Io>>> + Send + Sync>;

/// The bytes that a streaming verb returns.
pub type Chunks = Pin<Box<dyn Stream<Item = Result<Bytes>> + Send>>;

impl Agent {
    /// A client for the local agent. Connects lazily: if the agent is not there yet, the first call
    /// fails.
    pub fn on_socket(path: PathBuf) -> Result<Self> {
        let connect = tower::service_fn(move |_: Uri| {
            let path = path.clone();
            async move { UnixStream::connect(path).await.map(TokioIo::new) }
        });
        let endpoint =
            Endpoint::from_static("http://agent.invalid").connect_timeout(Duration::from_secs(5));
        Ok(Self::over(endpoint.connect_with_connector_lazy(connect)))
    }

    /// A client for an agent on another host. `silent` is the error message if it cannot be
    /// reached.
    pub fn dialing(dial: Dial, silent: &str) -> Self {
        Self::over(channel(dial)).when_silent(silent)
    }

    /// Sets the error message for an unreachable agent.
    pub fn when_silent(self, silent: &str) -> Self {
        Agent { silent: silent.into(), ..self }
    }

    /// Makes every call carry this claim.
    pub fn with_claim(self, claim: &SharedClaim) -> Self {
        Agent { claim: claim.clone(), ..self }
    }

    /// A client over any channel; tests use one in memory.
    pub fn over(channel: Channel) -> Self {
        let inner = Grpc::new(channel)
            .max_decoding_message_size(MAX_MESSAGE)
            .max_encoding_message_size(MAX_MESSAGE);
        let silent = "the agent on this host does not answer; databases keep running, and Mainstay will retry".into();
        Agent { inner, silent, claim: SharedClaim::default() }
    }

    /// Calls a verb as part of `operation`, fenced by `generation`, and reports its progress to
    /// `progress`. Dropping the future does not stop the agent: the verb runs to its end, and a
    /// repeated call waits for it or finds it done.
    pub async fn perform<V: Verb>(
        &self,
        operation: &str,
        generation: i64,
        verb: &V,
        mut progress: impl FnMut(Snapshot) + Send,
    ) -> Result<V::Reply> {
        read(&self.reply(request(operation, generation, verb)?, &mut progress).await?)
    }

    /// Boxed and not generic over verbs, so that the gRPC code is not compiled again for each
    /// caller.
    fn reply<'a>(
        &'a self,
        request: Request,
        progress: &'a mut (dyn FnMut(Snapshot) + Send),
    ) -> BoxFuture<'a, Result<String>> {
        Box::pin(async move {
            let mut events = self.events(request, None).await?;
            while let Some(event) = events.message().await.map_err(|e| lost(&self.silent, &e))? {
                match event.kind {
                    Some(Kind::Progress(p)) => {
                        progress(Snapshot { done: p.done, total: p.total, sentence: p.sentence })
                    }
                    Some(Kind::Reply(json)) => return Ok(json),
                    Some(Kind::Error(json)) => return Err(read::<Error>(&json)?),
                    Some(Kind::Chunk(_)) | None => {}
                }
            }
            Err(Error::unavailable(
                ErrorCode::AgentReplyLost,
                "the agent's reply was lost; you can safely try again",
            ))
        })
    }

    /// Calls a verb outside any operation: at generation 0 and without progress. Despite the name,
    /// the verb may change or delete data.
    pub async fn look<V: Verb>(&self, verb: &V) -> Result<V::Reply> {
        self.perform("", 0, verb, |_| {}).await
    }

    /// Calls a verb that streams bytes. The stream ends with an error if the verb fails.
    pub async fn chunks<V: Verb>(&self, verb: &V) -> Result<Chunks> {
        self.stream(request("", 0, verb)?, None, Progress::default()).await
    }

    /// Like `chunks`, and also streams `input` to the verb. `progress` is updated while the
    /// returned stream is read.
    pub async fn exchange<V: Verb>(
        &self,
        verb: &V,
        input: Option<mpsc::Receiver<Vec<u8>>>,
        progress: &Progress,
    ) -> Result<Chunks> {
        self.stream(request("", 0, verb)?, input, progress.clone()).await
    }

    fn stream(
        &self,
        request: Request,
        input: Option<mpsc::Receiver<Vec<u8>>>,
        progress: Progress,
    ) -> BoxFuture<'_, Result<Chunks>> {
        let next = |(mut events, progress, silent): (
            tonic::Streaming<Event>,
            Progress,
            Arc<str>,
        )| async move {
            loop {
                let Some(event) = events.message().await.map_err(|e| lost(&silent, &e))? else {
                    return Err(Error::unavailable(
                        ErrorCode::AgentReplyLost,
                        "the agent stopped sending before the end",
                    ));
                };
                match event.kind {
                    Some(Kind::Chunk(bytes)) => {
                        return Ok(Some((Bytes::from(bytes), (events, progress, silent))));
                    }
                    Some(Kind::Error(json)) => return Err(read::<Error>(&json)?),
                    Some(Kind::Reply(_)) => return Ok(None),
                    Some(Kind::Progress(p)) if !p.sentence.is_empty() || p.done > 0 => {
                        progress.show(&Snapshot {
                            done: p.done,
                            total: p.total,
                            sentence: p.sentence,
                        });
                    }
                    Some(Kind::Progress(_)) | None => {}
                }
            }
        };
        Box::pin(async move {
            let events = self.events(request, input).await?;
            Ok(Box::pin(stream::try_unfold((events, progress, self.silent.clone()), next))
                as Chunks)
        })
    }

    async fn events(
        &self,
        request: Request,
        input: Option<mpsc::Receiver<Vec<u8>>>,
    ) -> Result<tonic::Streaming<Event>> {
        let request = Request { claim: self.claim.get().encode(), ..request };
        let mut inner = self.inner.clone();
        inner.ready().await.map_err(|e| lost(&self.silent, &e))?;
        let input = ReceiverStream::new(input.unwrap_or_else(|| mpsc::channel(1).1))
            .map(with_input as fn(_) -> _);
        let requests = tonic::Request::new(stream::iter([request]).chain(input));
        let answered = inner
            .streaming(
                requests,
                PathAndQuery::from_static(PERFORM),
                ProstCodec::<Request, Event>::default(),
            )
            .await;
        Ok(answered.map_err(|e| lost(&self.silent, &e))?.into_inner())
    }
}

/// HTTP/2 to another host. It connects when it is first used, and again after the connection was
/// lost.
pub fn channel(dial: Dial) -> Channel {
    let connect = tower::service_fn(move |_: Uri| {
        let dialed = dial();
        async move { dialed.await.map(TokioIo::new) }
    });
    let endpoint = Endpoint::from_static("http://agent.invalid")
        .http2_keep_alive_interval(PING)
        .keep_alive_timeout(SILENCE);
    endpoint.initial_connection_window_size(CONNECTION_WINDOW).connect_with_connector_lazy(connect)
}

fn with_input(input: Vec<u8>) -> Request {
    Request { input, ..Request::default() }
}

fn request<V: Verb>(operation: &str, generation: i64, verb: &V) -> Result<Request> {
    let arguments = serde_json::to_string(verb).map_err(Error::internal)?;
    Ok(Request {
        verb: V::NAME.into(),
        arguments,
        operation: operation.into(),
        generation,
        ..Request::default()
    })
}

fn read<T: serde::de::DeserializeOwned>(json: &str) -> Result<T> {
    serde_json::from_str(json)
        .map_err(|e| Error::internal(format!("the agent's reply is not readable: {e}")))
}

/// The error for a transport failure, after which it is unknown whether the verb ran.
fn lost(silent: &str, why: &(dyn std::error::Error + 'static)) -> Error {
    let first = std::iter::successors(Some(why), |e| e.source()).last().unwrap_or(why);
    Error::unavailable(ErrorCode::AgentUnreachable, silent).with_inside(first)
}
