//! A change that has passed its first checks: what it would do, and the code that does it.

use super::{
    caller::Call,
    preview::Preview,
    reply::{IntoReply, Reply},
};
use crate::{App, requests::submit::submit};
use futures::future::BoxFuture;
use mainstay_api_types as dto;
use mainstay_model::{Error, ErrorCode, ErrorKind, Message, OperationId, Result, cluster::Cluster};
use mainstay_operations::Operation;
use mainstay_store::dry_run::until_effect;

/// The function that returns a plan changes nothing. Only the plan's effect does.
pub struct Plan {
    preview: Preview,
    effect: BoxFuture<'static, Result<Reply>>,
    /// The warnings that the answer to a dry run has beside the preview.
    pub header_warnings: Vec<String>,
}

impl Plan {
    pub fn new<T: IntoReply>(
        preview: Preview,
        effect: impl Future<Output = Result<T>> + Send + 'static,
    ) -> Plan {
        let effect = Box::pin(async { effect.await?.into_reply() });
        Plan { preview, effect, header_warnings: vec![] }
    }

    /// A plan whose effect starts an operation.
    pub fn start(
        preview: Preview,
        effect: impl Future<Output = Result<OperationId>> + Send + 'static,
    ) -> Plan {
        Plan::new(preview, async { effect.await.map(Reply::started) })
    }

    /// A plan that submits the operation `O` on the cluster. The preview gets its steps and its lock.
    pub(crate) fn submit<O: Operation>(
        call: Call,
        cluster: Cluster,
        state: O::State,
        preview: Preview,
    ) -> Plan {
        let preview = preview.operation::<O>().locking(cluster.id.as_str());
        Plan::start(
            preview,
            async move { submit::<O>(&call.app, &call.actor, &cluster, &state).await },
        )
    }

    /// Adds warnings that both a dry run and the request itself show.
    pub fn warn(mut self, warnings: impl IntoIterator<Item = impl Into<Message>>) -> Plan {
        let warnings: Vec<Message> = warnings.into_iter().map(Into::into).collect();
        self.preview = self.preview.warn(warnings.clone());
        self.warn_after_effect(warnings)
    }

    /// Like [`Self::warn`], but a dry run returns these warnings in the response header, as the
    /// real request does.
    pub fn warn_in_header(
        mut self,
        warnings: impl IntoIterator<Item = impl Into<Message>>,
    ) -> Plan {
        let warnings: Vec<Message> = warnings.into_iter().map(Into::into).collect();
        self.header_warnings.extend(warnings.iter().map(|warning| warning.text.clone()));
        self.warn_after_effect(warnings)
    }

    fn warn_after_effect(mut self, warnings: Vec<Message>) -> Plan {
        let effect = self.effect;
        self.effect = Box::pin(async { Ok(effect.await?.warn(warnings)) });
        self
    }

    pub async fn apply(self) -> Result<Reply> {
        self.effect.await
    }

    /// Returns the preview. The effect runs up to its first commit or change on a host, so that a
    /// dry run is refused whenever the request itself would be.
    pub async fn dry_run(self, app: &App) -> Result<dto::Plan> {
        // A preview with steps has its own warning about another operation, which may be over when
        // the request comes.
        let warns_of_lock = self.preview.has_operation();
        // A missing `If-Match` header is no refusal either: only the real request must send it.
        let is_refusal = |e: &Error| {
            e.kind != ErrorKind::PreconditionRequired
                && !(warns_of_lock && e.code == ErrorCode::OperationInProgress)
        };
        let shown = self.preview.render(app).await?;
        match until_effect(self.effect).await {
            Some(Err(e)) if is_refusal(&e) => Err(e),
            _ => Ok(shown),
        }
    }
}
