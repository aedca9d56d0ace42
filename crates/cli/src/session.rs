//! A command's session with the server: requests, confirmations and waiting for operations. It
//! applies the common flags, so that each command's file contains only what is specific to that
//! command.
//!
//! Once `--dry-run` has shown a plan, or `--no-wait` an operation, a method returns
//! [`Failure::done`]. The command's `?` then ends it, so a command is written only for the real run.
//! A simple command is one call of a method that ends in `_and_show`.

use crate::{
    args::Common,
    context::{self, Environment},
    data_dir,
    exit::{Failure, Outcome},
    follow,
    output::{self, Format, Row, Show, note, note_warnings},
    subject::HasSubject,
};
use futures::{StreamExt, future::LocalBoxFuture};
use mainstay_api_types::{
    InstallEngines, List, Operation, Plan,
    request::{Download, Method, RawRequest, Request},
    routes,
};
use mainstay_client::Client;
use mainstay_model::{Error, ErrorKind, Result, project, text};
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
        let read =
            |file: &Path| std::fs::File::open(file).map_err(Error::from).and_then(text::read);
        let unreadable = |e: Error, file: &Path| {
            Error::invalid("server_ca", format!("cannot read {}: {e}", file.display()))
        };
        let ca = target
            .server_ca
            .as_deref()
            .map(|file| read(file).map_err(|e| unreadable(e, file)))
            .transpose()?;
        let token = target.token.as_ref().map(|token| token.reveal());
        let client = match &target.joined_dir {
            Some(dir) => Client::of_leader(data_dir::leader_route(dir)?, token)?,
            None => Client::trusting(&target.server, token, ca.as_deref().map(str::as_bytes))?,
        };
        let client = client.in_project(common.project.clone());
        Ok(Session {
            client,
            common,
            started_operation: Mutex::default(),
            has_token: target.token.is_some(),
        })
    }

    /// Sends a request of any method as it is: also with `--dry-run`, without an idempotency key,
    /// and without offering to install an engine.
    pub async fn get<T: DeserializeOwned>(&self, request: Request<T>) -> Outcome<T> {
        self.check_reply(self.client.send(&request).await)
    }

    /// Fetches all pages of a list.
    pub async fn list<T: DeserializeOwned>(&self, request: Request<List<T>>) -> Outcome<Vec<T>> {
        self.check_reply(self.client.all(&request).await)
    }

    /// Downloads a file that fits into memory.
    pub(crate) async fn download(&self, request: &Request<Download>) -> Outcome<Vec<u8>> {
        let (mut stream, ..) = self.check_reply(self.client.download(request).await)?;
        let mut bytes = Vec::new();
        while let Some(chunk) = stream.next().await {
            bytes.extend_from_slice(&chunk?);
        }
        Ok(bytes)
    }

    pub(crate) async fn get_and_show<T: Show + DeserializeOwned>(
        &self,
        request: Request<T>,
    ) -> Outcome<()> {
        self.show(&self.get(request).await?)
    }

    pub(crate) async fn list_and_show<T: Row + DeserializeOwned>(
        &self,
        request: Request<List<T>>,
    ) -> Outcome<()> {
        self.show(&self.list(request).await?)
    }

    /// Works like [`send_or_plan`](Self::send_or_plan), and shows the reply.
    pub(crate) async fn send_and_show<T: Show + DeserializeOwned>(
        &self,
        request: Request<T>,
        action: &str,
    ) -> Outcome<()> {
        self.show(&self.send_or_plan(request, action).await?)
    }

    /// Works like [`perform`](Self::perform), and shows the object that the result names.
    pub(crate) async fn perform_and_show<O: HasSubject>(
        &self,
        request: Request<Operation, O>,
    ) -> Outcome<()> {
        let result = self.perform_for_result(request).await?;
        self.get_and_show(result.subject()).await
    }

    pub(crate) fn show<T: Show>(&self, value: &T) -> Outcome<()> {
        output::show(value, self.format())
    }

    /// Returns the URL to which the path of a link is added. A host that does not lead knows none.
    pub(crate) fn link_base(&self) -> &str {
        if self.client.is_of_leader() { "" } else { self.client.server() }
    }

    pub(crate) fn format(&self) -> Format {
        self.common.output.unwrap_or_default()
    }

    /// Returns the project that `--project` names, or the default one.
    pub(crate) fn project(&self) -> &str {
        self.common.project.as_deref().unwrap_or(project::DEFAULT_NAME)
    }

    /// Sends a request that starts no operation. With `--dry-run`, the server only checks it, and
    /// the plan is shown with "would `action`".
    pub(crate) async fn send_or_plan<T: DeserializeOwned, O>(
        &self,
        request: Request<T, O>,
        action: &str,
    ) -> Outcome<T> {
        if self.common.dry_run {
            let plan = self.plan(&request).await?;
            return self.end_with(&Plan { summary: vec![format!("would {action}")], ..plan });
        }
        self.send(&request).await
    }

    /// Works like [`send_or_plan`](Self::send_or_plan) for a request that the server cannot check
    /// without executing it.
    pub(crate) async fn send_or_describe<T: DeserializeOwned, O>(
        &self,
        request: Request<T, O>,
        action: &str,
    ) -> Outcome<T> {
        self.describe_if_dry_run(action)?;
        self.send(&request).await
    }

    /// Ends a dry run with "would `action`", without asking the server.
    pub(crate) fn describe_if_dry_run(&self, action: &str) -> Outcome<()> {
        if !self.common.dry_run {
            return Ok(());
        }
        self.end_with(&Plan {
            kind: "immediate".into(),
            summary: vec![format!("would {action}")],
            steps: vec![],
            warnings: vec!["the server has not checked this request, and may refuse it".into()],
            numbers: Default::default(),
            new_cluster: None,
            summary_messages: vec![],
            warning_messages: vec![],
        })
    }

    /// Ends a dry run with the request's plan.
    pub(crate) async fn plan_if_dry_run(&self, request: &RawRequest) -> Outcome<()> {
        if self.common.dry_run {
            self.preview(request).await?;
        }
        Ok(())
    }

    /// Returns the plan of a request that is about to be sent. A dry run ends with that plan.
    pub(crate) async fn preview(&self, request: &RawRequest) -> Outcome<Plan> {
        let plan = self.plan(request).await?;
        if self.common.dry_run { self.end_with(&plan) } else { Ok(plan) }
    }

    /// Works like [`preview`](Self::preview), and prints the plan before the real request too.
    pub(crate) async fn print_plan(&self, request: &RawRequest) -> Outcome<()> {
        note(self.preview(request).await?.to_text());
        Ok(())
    }

    fn end_with<T>(&self, plan: &Plan) -> Outcome<T> {
        self.show(plan)?;
        Err(Failure::done())
    }

    /// Starts an operation and waits until it has succeeded.
    pub async fn perform<O>(&self, request: Request<Operation, O>) -> Outcome<Operation> {
        self.start_and_finish(&request).await
    }

    /// Works like [`perform`](Self::perform), but returns the operation's result.
    pub async fn perform_for_result<O: DeserializeOwned>(
        &self,
        request: Request<Operation, O>,
    ) -> Outcome<O> {
        Ok(self.start_and_finish(&request).await?.result()?)
    }

    /// Does the work of [`perform`](Self::perform) for a request of any type.
    fn start_and_finish<'a>(
        &'a self,
        request: &'a RawRequest,
    ) -> LocalBoxFuture<'a, Outcome<Operation>> {
        Box::pin(async move {
            self.plan_if_dry_run(request).await?;
            let operation = self.send_raw(request, false).await?;
            self.wait_for_operation(operation).await
        })
    }

    /// Waits until a started operation has succeeded. With `--no-wait`, it shows the operation and
    /// ends the command.
    pub(crate) async fn wait_for_operation(&self, operation: Operation) -> Outcome<Operation> {
        self.track_operation(&operation.id);
        if self.common.no_wait {
            self.show(&operation)?;
            note(format!("to follow the operation: mainstay operation watch {}", operation.id));
            return Err(Failure::done());
        }
        follow::until_succeeded(&self.client, operation).await
    }

    pub(crate) fn is_dry_run(&self) -> bool {
        self.common.dry_run
    }

    /// Records the operation, so that a timeout or an interruption can name it.
    pub(crate) fn track_operation(&self, operation: &str) {
        *self.started_operation.lock() = Some(operation.into());
    }

    pub(crate) fn started_operation(&self) -> Option<String> {
        self.started_operation.lock().clone()
    }

    /// Sends a request, also with `--dry-run`. Unlike [`get`](Self::get), it gives a POST an
    /// idempotency key, and offers to install a missing engine.
    pub async fn send<T: DeserializeOwned, O>(&self, request: &Request<T, O>) -> Outcome<T> {
        self.send_raw(request, false).await
    }

    /// Sends the request as a dry run.
    pub(crate) async fn plan(&self, request: &RawRequest) -> Outcome<Plan> {
        self.send_raw(request, true).await
    }

    /// Sends the request. If the server lacks an engine for it, the engine is installed with the
    /// user's consent, and the request is repeated.
    async fn send_raw<T: DeserializeOwned>(
        &self,
        request: &RawRequest,
        dry_run: bool,
    ) -> Outcome<T> {
        // The same offer is not installed twice, so that the loop ends.
        let mut offers = vec![];
        loop {
            match self.call(request, dry_run).await {
                Err(e) if e.install.is_some() && !offers.contains(&e.install) => {
                    offers.push(e.install.clone());
                    self.install(e).await?;
                }
                reply => return self.check_reply(reply),
            }
        }
    }

    /// Installs the engines that a refusal offers. A dry run shows the plan of the install, and
    /// ends the command.
    pub(crate) fn install(&self, refusal: Error) -> LocalBoxFuture<'_, Outcome<()>> {
        Box::pin(self.install_with_consent(refusal))
    }

    async fn install_with_consent(&self, refusal: Error) -> Outcome<()> {
        let Some(offer) = refusal.install.clone().filter(|_| !self.common.no_install) else {
            return Err(refusal.into());
        };
        let engines = offer.builds.iter().map(|build| build.id.clone()).collect();
        let request =
            routes::install_engine(&InstallEngines { engines, hosts: offer.hosts.clone() });
        if self.common.dry_run {
            let mut plan = self.check_reply(self.try_plan(&request).await)?;
            plan.warnings.push(
                "the command needs this install first; its own plan can be shown only afterwards"
                    .into(),
            );
            return self.end_with(&plan);
        }
        let label = output::clean(&offer.label());
        let size = mainstay_model::amount::approximate_size(offer.download_bytes());
        // The user sees the warnings before the question. Without a question, they come with the
        // server's reply.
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
            (true, false) if !is_interactive() => {
                return Err(refusal
                    .with_hint("to install it now, repeat this command with --yes")
                    .into());
            }
            (true, false) => {
                if !ask_yes_no(&format!(
                    "{label} is not installed. Download {size} and install it?"
                ))
                .await?
                {
                    return Err(Failure::usage(format!(
                        "{label} was not installed; nothing was changed"
                    )));
                }
            }
        }
        let operation = self.check_reply(self.try_send(&request).await)?;
        self.track_operation(&operation.id);
        let ended = follow::until_ended(&self.client, operation).await?;
        *self.started_operation.lock() = None;
        if ended.status == mainstay_api_types::OperationStatus::Succeeded {
            Ok(())
        } else {
            Err(Failure::from_operation(&ended))
        }
    }

    /// Returns the server's error unchanged, for callers that handle some errors themselves.
    pub(crate) async fn try_send<T: DeserializeOwned, O>(
        &self,
        request: &Request<T, O>,
    ) -> Result<T> {
        self.call(request, false).await
    }

    /// Works like [`try_send`](Self::try_send) for a dry run.
    pub(crate) async fn try_plan(&self, request: &RawRequest) -> Result<Plan> {
        self.call(request, true).await
    }

    /// Sends the request once. A POST gets a new idempotency key.
    async fn call<T: DeserializeOwned>(&self, request: &RawRequest, dry_run: bool) -> Result<T> {
        let mut request = request.clone();
        if dry_run {
            request.add_query(&[("dry_run", "true")]);
        }
        if self.common.allow_data_loss && request.is_lossy {
            request.add_query(&[("allow_data_loss", "true")]);
        }
        let idempotency_key =
            (request.method == Method::Post).then(|| format!("{:032x}", rand::random::<u128>()));
        self.client.call(&request, idempotency_key).await
    }

    /// Prints the server's warnings and converts its error. A missing token counts as wrong usage.
    pub(crate) fn check_reply<T>(&self, reply: Result<T>) -> Outcome<T> {
        note_warnings(&self.client.take_warnings());
        reply.map_err(|e| match e.kind {
            ErrorKind::Unauthenticated if !self.has_token && self.client.is_of_leader() => {
                Failure::usage(
                    "this host is not a standby, so it needs a token: use --token or MAINSTAY_TOKEN, or run this on the first host",
                )
            }
            ErrorKind::Unauthenticated if !self.has_token => Failure::usage(format!(
                "no token for {}: run `mainstay login`, or use --token or MAINSTAY_TOKEN",
                self.client.server()
            )),
            _ => e.into(),
        })
    }

    /// Requires `--yes` or the typed name before a destructive request, and shows its plan unless
    /// `--yes` is given. `request` must already contain the name as its confirmation.
    pub(crate) async fn confirm(&self, request: &RawRequest, name: &str) -> Outcome<()> {
        if self.common.yes || self.common.dry_run {
            return Ok(());
        }
        if !is_interactive() {
            let plan = self.try_plan(request).await;
            if let Ok(plan) = &plan {
                note(plan.to_text());
            }
            // --yes would agree to a download too.
            let offer =
                plan.err().and_then(|e| e.install).filter(|offer| offer.download_bytes() > 0);
            let download = offer
                .map(|offer| format!(", which also downloads and installs {}", offer.label()))
                .unwrap_or_default();
            return Err(Failure::usage(format!(
                "confirmation needed, but there is no terminal; to confirm {name}, repeat the command with --yes{download}"
            )));
        }
        let plan = self.plan(request).await?;
        note(plan.to_text());
        require_typed_name(name).await
    }

    /// Prints the warnings of a request's plan, which name its side effects.
    pub(crate) async fn print_warnings(&self, request: &RawRequest) -> Outcome<()> {
        if !self.common.dry_run {
            note_warnings(&self.plan(request).await?.warnings);
        }
        Ok(())
    }

    /// Prints what a request does. If it costs money, a user at a terminal has to agree; scripts
    /// are not asked.
    pub(crate) async fn announce(&self, request: &RawRequest, costs_money: bool) -> Outcome<()> {
        if self.common.dry_run {
            return Ok(());
        }
        let Plan { summary, warnings, .. } = self.plan(request).await?;
        let warnings = warnings.into_iter().map(|warning| format!("warning: {warning}"));
        // Of a plan that rents machines, only the first two lines are printed. They say what is
        // created, and which machines are rented for it.
        let summary_lines = if costs_money { 2 } else { usize::MAX };
        summary
            .into_iter()
            .take(summary_lines)
            .chain(warnings)
            .for_each(|line| note(output::clean(&line)));
        let must_ask = costs_money && !self.common.yes && is_interactive();
        if must_ask && !ask_yes_no("Go on?").await? {
            return Err(Failure::usage("no machine was created"));
        }
        Ok(())
    }

    /// Works like [`confirm`](Self::confirm), but prints the warnings also with `--yes`.
    pub(crate) async fn confirm_with_warnings(
        &self,
        request: &RawRequest,
        name: &str,
    ) -> Outcome<()> {
        if self.common.yes {
            self.print_warnings(request).await?;
        } else if !self.common.dry_run && !is_interactive() {
            // A refusal comes first, so that the user is not told to add --yes in vain.
            self.plan(request).await?;
        }
        self.confirm(request, name).await
    }

    /// Has a user at a terminal confirm a consequence that they may not expect. Scripts are not
    /// asked.
    pub(crate) async fn confirm_if_interactive(
        &self,
        consequence: &str,
        name: &str,
    ) -> Outcome<()> {
        if self.common.yes || self.common.dry_run || !is_interactive() {
            return Ok(());
        }
        note(consequence);
        require_typed_name(name).await
    }

    /// Has a user at a terminal confirm the warnings of a request, if the `numbers` of its plan
    /// have the key `number`.
    pub(crate) async fn confirm_if_plan_has(
        &self,
        request: &RawRequest,
        number: &str,
        name: &str,
    ) -> Outcome<()> {
        if self.common.yes || self.common.dry_run || !is_interactive() {
            return Ok(());
        }
        let plan = self.try_plan(request).await;
        // The dry run's error and the warnings in its headers are dropped, because the real request
        // returns them again.
        self.client.take_warnings();
        match plan.ok().filter(|plan| plan.numbers.contains_key(number)) {
            Some(plan) => {
                self.confirm_if_interactive(&output::clean(&plan.warnings.join(". ")), name).await
            }
            None => Ok(()),
        }
    }

    /// Works like [`confirm`](Self::confirm) for a command that has already shown what would be
    /// lost.
    pub(crate) async fn confirm_without_plan(&self, name: &str) -> Outcome<()> {
        if self.common.yes || self.common.dry_run {
            return Ok(());
        }
        if !is_interactive() {
            return Err(Failure::usage(format!(
                "confirmation needed, but there is no terminal; to confirm {name}, repeat the command with --yes"
            )));
        }
        require_typed_name(name).await
    }
}

/// Whether the user can be asked. The question goes to standard error, and the answer comes from
/// standard input.
pub fn is_interactive() -> bool {
    std::io::stdin().is_terminal() && std::io::stderr().is_terminal()
}

/// Asks a yes-or-no question. Without a terminal, the answer is no.
pub fn ask_yes_no(question: &str) -> LocalBoxFuture<'_, Outcome<bool>> {
    Box::pin(async move {
        Ok(is_interactive()
            && ["y", "yes"]
                .contains(&read_answer(format!("{question} [y/N]")).await?.to_lowercase().as_str()))
    })
}

/// Asks for a line of text. Returns `None` without a terminal.
pub(crate) async fn ask_for_text(prompt: String) -> Outcome<Option<String>> {
    if is_interactive() { read_answer(prompt).await.map(Some) } else { Ok(None) }
}

async fn require_typed_name(name: &str) -> Outcome<()> {
    let answer = read_answer(format!("Type {} to confirm", output::clean(name))).await?;
    if answer == name {
        Ok(())
    } else {
        Err(Failure::usage(format!("the answer is not {name}; nothing was changed")))
    }
}

async fn read_answer(prompt: String) -> Outcome<String> {
    let prompt = output::clean(&prompt);
    let input = tokio::task::spawn_blocking(move || {
        dialoguer::Input::<String>::new().with_prompt(prompt).allow_empty(true).interact_text()
    });
    let answer = input
        .await
        .map_err(Error::internal)?
        .map_err(|e| Failure::usage(format!("the answer could not be read: {e}")))?;
    Ok(answer.trim().to_string())
}

/// Lets the user pick one of the choices that a refusal offers, by number or in full. Without a
/// terminal, the refusal is returned.
pub fn ask_for_choice(refusal: Error) -> LocalBoxFuture<'static, Outcome<String>> {
    Box::pin(async move {
        if refusal.choices.is_empty() || !is_interactive() {
            return Err(refusal.into());
        }
        note(output::clean(&refusal.message));
        let numbered: Vec<String> = refusal
            .choices
            .iter()
            .enumerate()
            .map(|(i, choice)| format!("{} for {}", i + 1, output::clean(choice)))
            .collect();
        let answer = read_answer(format!("Type {}", numbered.join(", or "))).await?;
        let by_number =
            answer.parse::<usize>().ok().and_then(|n| refusal.choices.get(n.checked_sub(1)?));
        let chosen = by_number.or_else(|| refusal.choices.iter().find(|choice| **choice == answer));
        chosen.cloned().ok_or_else(|| Failure::usage("invalid choice; nothing was changed"))
    })
}
