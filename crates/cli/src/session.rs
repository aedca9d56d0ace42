//! A command's session with the server: requests, confirmations and waiting for operations. It
//! applies the common flags, so that each command's file contains only what is specific to that
//! command.

use crate::{
    args::Common,
    context::{self, Environment},
    exit::{Exit, Failure, Outcome},
    follow,
    output::{self, Format, Show, note},
};
use futures::future::LocalBoxFuture;
use mainstay_api_types::{
    InstallEngines, List, Operation, Plan,
    request::{Method, RawRequest, Request},
    routes,
};
use mainstay_client::Client;
use mainstay_model::{Error, ErrorKind, Result, text};
use parking_lot::Mutex;
use serde::de::DeserializeOwned;
use std::{io::IsTerminal, path::Path};

pub struct Session {
    pub(crate) client: Client,
    pub common: Common,
    /// The ID of the operation that the command waits for. It is printed if the command ends first.
    started_operation: Mutex<Option<String>>,
    has_token: bool,
}

impl Session {
    pub fn open(common: Common) -> Result<Session> {
        let target = context::resolve(&common, &Environment::read())?;
        let read = |file: &Path| {
            std::fs::read(file).map_err(Error::from).and_then(|bytes| text::decode(&bytes))
        };
        let unread = |e: Error, file: &Path| {
            Error::invalid("server_ca", format!("cannot read {}: {e}", file.display()))
        };
        let ca = target
            .server_ca
            .as_deref()
            .map(|file| read(file).map_err(|e| unread(e, file)))
            .transpose()?;
        let client = Client::trusting(
            &target.server,
            target.token.as_ref().map(|t| t.reveal()),
            ca.as_deref().map(str::as_bytes),
        )?;
        let client = client.in_project(common.project.clone());
        Ok(Session {
            client,
            common,
            started_operation: Mutex::default(),
            has_token: target.token.is_some(),
        })
    }

    pub async fn get<T: DeserializeOwned>(&self, request: Request<T>) -> Outcome<T> {
        self.heard(self.client.send(&request).await)
    }

    pub async fn list<T: DeserializeOwned>(&self, request: Request<List<T>>) -> Outcome<Vec<T>> {
        self.heard(self.client.all(&request).await)
    }

    pub(crate) fn show<T: Show>(&self, value: &T) -> Outcome<()> {
        output::show(value, self.format())
    }

    pub(crate) fn format(&self) -> Format {
        self.common.output.unwrap_or_default()
    }

    /// A verb that is over when it is answered. With `--dry-run` the server only checks it.
    pub(crate) async fn at_once<T: DeserializeOwned, O>(
        &self,
        ask: Request<T, O>,
        would: &str,
    ) -> Outcome<Option<T>> {
        if self.common.dry_run {
            self.show(&Plan { summary: vec![format!("would {would}")], ..self.plan(&ask).await? })?;
            return Ok(None);
        }
        self.send(&ask).await.map(Some)
    }

    /// The same for a verb that the server cannot check without doing it. With `--dry-run` it is
    /// only put in words.
    pub(crate) async fn unchecked<T: DeserializeOwned, O>(
        &self,
        ask: Request<T, O>,
        would: &str,
    ) -> Outcome<Option<T>> {
        if self.common.dry_run {
            let plan = Plan {
                kind: "immediate".into(),
                summary: vec![format!("would {would}")],
                steps: vec![],
                warnings: vec!["the server has not checked this request, and may refuse it".into()],
                numbers: Default::default(),
            };
            self.show(&plan)?;
            return Ok(None);
        }
        self.send(&ask).await.map(Some)
    }

    /// A verb that is an operation, followed to its good end unless the flags say otherwise. `None`
    /// says that what there is to show was shown: the plan, or the operation itself.
    pub async fn perform<O>(&self, ask: Request<Operation, O>) -> Outcome<Option<Operation>> {
        self.start_and_finish(&ask).await
    }

    /// As [`perform`](Self::perform), but returns the operation's result.
    pub async fn result<O: DeserializeOwned>(
        &self,
        ask: Request<Operation, O>,
    ) -> Outcome<Option<O>> {
        Ok(self
            .start_and_finish(&ask)
            .await?
            .map(|operation| operation.result::<O>())
            .transpose()?)
    }

    fn start_and_finish<'a>(
        &'a self,
        ask: &'a RawRequest,
    ) -> LocalBoxFuture<'a, Outcome<Option<Operation>>> {
        Box::pin(async move {
            if self.common.dry_run {
                self.show(&self.plan(ask).await?)?;
                return Ok(None);
            }
            let operation: Operation = self.send_raw(ask, false).await?;
            self.finish(operation).await
        })
    }

    /// Sees an operation that was just begun to its end.
    pub(crate) async fn finish(&self, operation: Operation) -> Outcome<Option<Operation>> {
        self.remember(&operation.id);
        if self.common.no_wait {
            self.show(&operation)?;
            note(format!("to follow the operation: mainstay operation watch {}", operation.id));
            return Ok(None);
        }
        let ended = follow::to_the_end(&self.client, operation).await?;
        if ended.status == mainstay_api_types::OperationStatus::Succeeded {
            Ok(Some(ended))
        } else {
            Err(Failure::of_operation(&ended))
        }
    }

    pub(crate) fn is_dry_run(&self) -> bool {
        self.common.dry_run
    }

    pub(crate) fn remember(&self, operation: &str) {
        *self.started_operation.lock() = Some(operation.into());
    }

    pub(crate) fn started_operation(&self) -> Option<String> {
        self.started_operation.lock().clone()
    }

    pub async fn send<T: DeserializeOwned, O>(&self, ask: &Request<T, O>) -> Outcome<T> {
        self.send_raw(ask, false).await
    }

    /// Sends the request as a dry run.
    pub(crate) async fn plan(&self, ask: &RawRequest) -> Outcome<Plan> {
        self.send_raw(ask, true).await
    }

    /// If the server lacks an engine for the request, that is installed with the user's consent,
    /// and the request is repeated.
    async fn send_raw<T: DeserializeOwned>(&self, ask: &RawRequest, dry_run: bool) -> Outcome<T> {
        let mut offers = vec![];
        loop {
            match self.answer(ask, dry_run).await {
                Err(e) if e.install.is_some() && !offers.contains(&e.install) => {
                    offers.push(e.install.clone());
                    self.install(e).await?;
                }
                answer => return self.heard(answer),
            }
        }
    }

    /// Installs what a refusal offers. In a dry run it shows that, and the command ends.
    pub(crate) fn install(&self, refusal: Error) -> LocalBoxFuture<'_, Outcome<()>> {
        Box::pin(self.install_with_consent(refusal))
    }

    async fn install_with_consent(&self, refusal: Error) -> Outcome<()> {
        let Some(offer) = refusal.install.clone().filter(|_| !self.common.no_install) else {
            return Err(refusal.into());
        };
        let engines = offer.builds.iter().map(|build| build.id.clone()).collect();
        let ask = routes::install_engine(&InstallEngines { engines, hosts: offer.hosts.clone() });
        if self.common.dry_run {
            let mut plan = self.heard(self.try_plan(&ask).await)?;
            plan.warnings.push(
                "the command needs this install first; its own plan can be shown only afterwards"
                    .into(),
            );
            self.show(&plan)?;
            return Err(Failure::new(Exit::Done, ""));
        }
        let label = output::clean(&offer.label());
        let size = mainstay_model::amount::approximate_size(offer.download_bytes());
        // The user is asked with the warnings in sight. Otherwise they come with the server's
        // answer.
        if offer.download_bytes() > 0 && !self.common.yes {
            offer
                .builds
                .iter()
                .filter_map(|build| build.warning())
                .for_each(|text| note(format!("warning: {}", output::clean(&text))));
        }
        match (offer.download_bytes() > 0, self.common.yes) {
            (false, _) => note(format!("installing {label}")),
            (true, true) => note(format!("installing {label} ({size} to download)")),
            (true, false) if !can_ask() => {
                return Err(refusal
                    .with_hint("to install it now, repeat this command with --yes")
                    .into());
            }
            (true, false) => {
                if !is_agreed(&format!("{label} is not installed. Download {size} and install it?"))
                    .await?
                {
                    return Err(Failure::usage(format!(
                        "{label} was not installed; nothing was changed"
                    )));
                }
            }
        }
        let operation = self.heard(self.try_send(&ask).await)?;
        self.remember(&operation.id);
        let ended = follow::to_the_end(&self.client, operation).await?;
        *self.started_operation.lock() = None;
        if ended.status == mainstay_api_types::OperationStatus::Succeeded {
            Ok(())
        } else {
            Err(Failure::of_operation(&ended))
        }
    }

    /// Returns the server's error unchanged, for callers that handle some errors themselves.
    pub(crate) async fn try_send<T: DeserializeOwned, O>(&self, ask: &Request<T, O>) -> Result<T> {
        self.answer(ask, false).await
    }

    /// The same for a dry run.
    pub(crate) async fn try_plan(&self, ask: &RawRequest) -> Result<Plan> {
        self.answer(ask, true).await
    }

    async fn answer<T: DeserializeOwned>(&self, ask: &RawRequest, dry_run: bool) -> Result<T> {
        let mut ask = ask.clone();
        if dry_run {
            ask.add_query(&[("dry_run", "true")]);
        }
        let idempotency_key =
            (ask.method == Method::Post).then(|| format!("{:032x}", rand::random::<u128>()));
        self.client.call(&ask, idempotency_key).await
    }

    /// Passes on what was warned of. A refusal for want of a token is the caller's usage.
    pub(crate) fn heard<T>(&self, answer: Result<T>) -> Outcome<T> {
        for warning in self.client.take_warnings() {
            note(format!("warning: {warning}"));
        }
        answer.map_err(|e| match e.kind {
            ErrorKind::Unauthenticated if !self.has_token => Failure::usage(format!(
                "no token for {}: run `mainstay login`, or use --token or MAINSTAY_TOKEN",
                self.client.server()
            )),
            _ => e.into(),
        })
    }

    /// Before something is lost: the name has to be typed, or `--yes` said. `ask` carries the name
    /// as its confirmation already; its plan is shown to whoever has to type.
    pub(crate) async fn confirm(&self, ask: &RawRequest, name: &str) -> Outcome<()> {
        if self.common.yes || self.common.dry_run {
            return Ok(());
        }
        if !can_ask() {
            // --yes would agree to a download too.
            let offer = self
                .try_plan(ask)
                .await
                .err()
                .and_then(|e| e.install)
                .filter(|offer| offer.download_bytes() > 0);
            let also = offer
                .map(|offer| format!(", which also downloads and installs {}", offer.label()))
                .unwrap_or_default();
            return Err(Failure::usage(format!(
                "confirmation needed, but there is no terminal; to confirm {name}, repeat the command with --yes{also}"
            )));
        }
        let plan = self.plan(ask).await?;
        note(plan.people());
        typed(name).await
    }

    /// For a request that is not asked about: prints what it changes besides what was asked for.
    pub(crate) async fn warn(&self, ask: &RawRequest) -> Outcome<()> {
        if !self.common.dry_run {
            self.plan(ask)
                .await?
                .warnings
                .iter()
                .for_each(|warning| note(format!("warning: {}", output::clean(warning))));
        }
        Ok(())
    }

    /// Says what a request does. If that costs money, a person at a terminal is asked; scripts
    /// meant it.
    pub(crate) async fn announce(&self, ask: &RawRequest, costs_money: bool) -> Outcome<()> {
        if self.common.dry_run {
            return Ok(());
        }
        let Plan { summary, warnings, .. } = self.plan(ask).await?;
        let warnings = warnings.into_iter().map(|warning| format!("warning: {warning}"));
        summary
            .into_iter()
            .take(if costs_money { 2 } else { usize::MAX })
            .chain(warnings)
            .for_each(|line| note(output::clean(&line)));
        match costs_money && !self.common.yes && can_ask() && !is_agreed("Go on?").await? {
            true => Err(Failure::usage("no machine was created")),
            false => Ok(()),
        }
    }

    /// As [`confirm`](Self::confirm), and `--yes` still prints the warnings.
    pub(crate) async fn confirm_warned(&self, ask: &RawRequest, name: &str) -> Outcome<()> {
        if self.common.yes || !can_ask() {
            self.warn(ask).await?;
        }
        self.confirm(ask, name).await
    }

    /// Has a person at a terminal agree to what they may not have meant. Scripts meant it.
    pub(crate) async fn agree(&self, to: &str, name: &str) -> Outcome<()> {
        if self.common.yes || self.common.dry_run || !can_ask() {
            return Ok(());
        }
        note(to);
        typed(name).await
    }

    /// The same for the warnings of a request whose plan has this number.
    pub(crate) async fn agree_if_planned(
        &self,
        ask: &RawRequest,
        number: &str,
        name: &str,
    ) -> Outcome<()> {
        if self.common.yes || self.common.dry_run || !can_ask() {
            return Ok(());
        }
        let plan = self.try_plan(ask).await;
        // The request itself returns the same error and the same warnings.
        self.client.take_warnings();
        match plan.ok().filter(|plan| plan.numbers.contains_key(number)) {
            Some(plan) => self.agree(&output::clean(&plan.warnings.join(". ")), name).await,
            None => Ok(()),
        }
    }

    /// The same where what would be lost was shown already.
    pub(crate) async fn confirm_shown(&self, name: &str) -> Outcome<()> {
        if self.common.yes || self.common.dry_run {
            return Ok(());
        }
        if !can_ask() {
            return Err(Failure::usage(format!(
                "confirmation needed, but there is no terminal; to confirm {name}, repeat the command with --yes"
            )));
        }
        typed(name).await
    }
}

/// Both ends: the question is asked on standard error and answered on standard input.
fn can_ask() -> bool {
    std::io::stdin().is_terminal() && std::io::stderr().is_terminal()
}

/// `false` without a terminal.
pub fn is_agreed(question: &str) -> LocalBoxFuture<'_, Outcome<bool>> {
    Box::pin(async move {
        Ok(can_ask()
            && ["y", "yes"]
                .contains(&asked(format!("{question} [y/N]")).await?.to_lowercase().as_str()))
    })
}

/// `None` without a terminal.
pub(crate) async fn ask_for(prompt: String) -> Outcome<Option<String>> {
    if can_ask() { asked(prompt).await.map(Some) } else { Ok(None) }
}

async fn typed(name: &str) -> Outcome<()> {
    let answer = asked(format!("Type {} to confirm", output::clean(name))).await?;
    if answer == name {
        Ok(())
    } else {
        Err(Failure::usage(format!("the answer is not {name}; nothing was changed")))
    }
}

async fn asked(prompt: String) -> Outcome<String> {
    let asked = tokio::task::spawn_blocking(move || {
        dialoguer::Input::<String>::new().with_prompt(prompt).allow_empty(true).interact_text()
    });
    let answer = asked
        .await
        .map_err(Error::internal)?
        .map_err(|e| Failure::usage(format!("the answer could not be read: {e}")))?;
    Ok(answer.trim().to_string())
}

/// Has a person choose where a server would not: by number, or in full. Without a terminal the
/// refusal stands.
pub fn choose(refusal: Error) -> LocalBoxFuture<'static, Outcome<String>> {
    Box::pin(async move {
        if refusal.choices.is_empty() || !can_ask() {
            return Err(refusal.into());
        }
        note(output::clean(&refusal.message));
        let numbered: Vec<String> = refusal
            .choices
            .iter()
            .enumerate()
            .map(|(n, c)| format!("{} for {}", n + 1, output::clean(c)))
            .collect();
        let answer = asked(format!("Type {}", numbered.join(", or "))).await?;
        let by_number =
            answer.parse::<usize>().ok().and_then(|n| refusal.choices.get(n.checked_sub(1)?));
        let chosen = by_number.or_else(|| refusal.choices.iter().find(|c| **c == answer));
        chosen.cloned().ok_or_else(|| Failure::usage("invalid choice; nothing was changed"))
    })
}
