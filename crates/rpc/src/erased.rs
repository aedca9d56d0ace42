//! Calls of verbs whose type is erased. There are about 200 verbs, and generic async code is
//! compiled again for each of them in every calling crate. So only the encoding of a verb and the
//! decoding of its reply are generic, and all code between the two works on [`ErasedVerb`] and JSON.

use crate::{Verb, verbs::peers::RepositoryRights};
use futures::future::BoxFuture;
use mainstay_drivers::{progress::ProgressSample, storage::RepositoryRef};
use mainstay_model::{Error, NodeId, Result};
use serde::de::DeserializeOwned;
use std::{
    marker::PhantomData,
    pin::Pin,
    task::{Context, Poll, ready},
};

/// The form of [`Verb`] that can be a trait object. Every verb implements it.
pub trait ErasedVerb: Send + Sync {
    /// See [`Verb::NAME`].
    fn wire_name(&self) -> &'static str;
    /// See [`Verb::node`].
    fn target_node(&self) -> Option<&NodeId>;
    /// See [`Verb::repositories`].
    fn repositories_mut(&mut self) -> (Vec<&mut RepositoryRef>, RepositoryRights);
    /// Encodes the verb's arguments as JSON.
    fn encode_arguments(&self) -> serde_json::Result<String>;
    fn clone_boxed(&self) -> Box<dyn ErasedVerb>;
}

impl<V: Verb> ErasedVerb for V {
    fn wire_name(&self) -> &'static str {
        V::NAME
    }

    fn target_node(&self) -> Option<&NodeId> {
        self.node()
    }

    fn repositories_mut(&mut self) -> (Vec<&mut RepositoryRef>, RepositoryRights) {
        self.repositories()
    }

    fn encode_arguments(&self) -> serde_json::Result<String> {
        serde_json::to_string(self)
    }

    fn clone_boxed(&self) -> Box<dyn ErasedVerb> {
        Box::new(V::clone(self))
    }
}

/// Receives the progress of a running verb.
pub type ProgressCallback<'a> = Box<dyn FnMut(ProgressSample) + Send + 'a>;

/// Returns a callback that discards all progress.
pub fn ignore_progress<'a>() -> ProgressCallback<'a> {
    Box::new(|_: ProgressSample| {})
}

/// The future of a call. It waits for the agent's JSON reply and decodes it as `R`.
#[must_use = "the request is sent only when this future is awaited"]
pub struct PendingReply<'a, R> {
    json: BoxFuture<'a, Result<String>>,
    reply_type: PhantomData<fn() -> R>,
}

impl<'a, R> PendingReply<'a, R> {
    pub fn new(json: BoxFuture<'a, Result<String>>) -> Self {
        PendingReply { json, reply_type: PhantomData }
    }
}

impl<R: DeserializeOwned> Future for PendingReply<'_, R> {
    type Output = Result<R>;

    fn poll(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Result<R>> {
        Poll::Ready(match ready!(self.get_mut().json.as_mut().poll(cx)) {
            Ok(json) => parse_reply(&json),
            Err(error) => Err(error),
        })
    }
}

pub(crate) fn parse_reply<T: DeserializeOwned>(json: &str) -> Result<T> {
    serde_json::from_str(json).map_err(unreadable_reply)
}

fn unreadable_reply(error: serde_json::Error) -> Error {
    Error::internal(format!("the agent's reply is not readable: {error}"))
}
