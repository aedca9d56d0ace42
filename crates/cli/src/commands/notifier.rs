//! `mainstay notifier …`

use crate::{
    args::notifier::{Add, NotifierVerb, Set},
    exit::{Exit, Failure, Outcome},
    input,
    output::{Row, Show, card, grid, local_time, note, or_dash, text_or_dash, yes_no},
    session::Session,
};
use mainstay_api_types::{AddNotifier, Notifier, NotifierTest, PatchNotifier, Undelivered, routes};
use mainstay_model::Secret;
use serde::Serialize;
use std::path::PathBuf;

pub(crate) async fn run(session: &Session, verb: NotifierVerb) -> Outcome<()> {
    match verb {
        NotifierVerb::Add(args) => add(session, args).await,
        NotifierVerb::List => session.list_and_show(routes::list_notifiers()).await,
        NotifierVerb::Show(args) => {
            session.get_and_show(routes::show_notifier(&args.notifier)).await
        }
        NotifierVerb::Test(args) => test(session, &args.notifier).await,
        NotifierVerb::Set(args) => set(session, args).await,
        NotifierVerb::Remove(args) => remove(session, &args.notifier).await,
    }
}

fn read_secret(file: &Option<PathBuf>) -> Outcome<Option<String>> {
    Ok(input::read_secret(file.as_deref())?.map(|secret| secret.reveal().into()))
}

/// A new channel, and the secret if it was generated here. The server never returns a secret.
#[derive(Serialize)]
struct AddedNotifier {
    #[serde(flatten)]
    notifier: Notifier,
    #[serde(skip_serializing_if = "Option::is_none")]
    secret: Option<String>,
}

async fn add(session: &Session, args: Add) -> Outcome<()> {
    let kind = args.kind.to_lowercase();
    let given = read_secret(&args.secret_file)?;
    let generate = || Secret::generate(40, rand::random::<u8>).reveal().to_string();
    let generated = (kind == "webhook" && given.is_none()).then(generate);
    let events = args.events.map(|events| input::split_lists(&events));
    // Monitoring services check no signature, so the secret of a heartbeat is not shown.
    let is_heartbeat = events.iter().flatten().any(|event| event == "heartbeat");
    let body = AddNotifier {
        name: args.name,
        kind,
        url: read_secret(&args.url_file)?.or(args.url),
        secret: given.or_else(|| generated.clone()),
        smtp: args.smtp,
        from: args.from,
        to: args.to.concat(),
        username: args.username,
        password: read_secret(&args.password_file)?,
        ca: input::read_optional(args.ca_file)?,
        events,
    };
    let action = format!("add notification channel {}", body.name);
    let notifier = session.send_or_plan(routes::add_notifier(&body), &action).await?;
    let added = AddedNotifier { notifier, secret: generated.filter(|_| !is_heartbeat) };
    session.show(&added)?;
    if added.secret.is_some() {
        note("the secret is shown only once; the receiver needs it to check the signatures");
    }
    note(format!("next: mainstay notifier test {}", added.notifier.name));
    Ok(())
}

async fn test(session: &Session, name: &str) -> Outcome<()> {
    let request = routes::test_notifier(name);
    let action = format!("send a test message to notification channel {name}");
    let report = session.send_or_describe(request, &action).await?;
    session.show(&report)?;
    match report.ok {
        true => Ok(()),
        false => Err(Failure::new(
            Exit::Failed,
            format!("the test message was not accepted: {}", report.said),
        )),
    }
}

async fn set(session: &Session, args: Set) -> Outcome<()> {
    let body = PatchNotifier {
        events: args.events.map(|events| input::split_lists(&events)),
        enabled: (args.pause || args.resume).then_some(args.resume),
        url: read_secret(&args.url_file)?.or(args.url),
        secret: read_secret(&args.secret_file)?,
        password: read_secret(&args.password_file)?,
    };
    let action = format!("change notification channel {}", args.notifier);
    session.send_and_show(routes::set_notifier(&args.notifier, &body), &action).await
}

async fn remove(session: &Session, name: &str) -> Outcome<()> {
    let notifier = session.get(routes::show_notifier(name)).await?;
    session
        .send_or_plan(routes::remove_notifier(name), &format!("remove notification channel {name}"))
        .await?;
    session.show(&notifier)?;
    note(format!("notification channel {} removed", notifier.name));
    Ok(())
}

fn status(notifier: &Notifier) -> &'static str {
    match (notifier.enabled, &notifier.failing_since, notifier.last_delivered_at) {
        (false, ..) => "disabled",
        (_, Some(_), _) => "failing",
        (_, None, Some(_)) => "healthy",
        (_, None, None) => "nothing sent yet",
    }
}

impl Row for Notifier {
    const EMPTY_MESSAGE: &'static str =
        "no notification channels; add one with `mainstay notifier add`";
    const HEADER: &'static [&'static str] = &[
        "name",
        "kind",
        "target",
        "events",
        "status",
        "pending",
        "undeliverable",
        "last delivered",
    ];
    fn cells(&self) -> Vec<String> {
        vec![
            self.name.clone(),
            self.kind.clone(),
            self.target.clone(),
            self.events.join(", "),
            status(self).into(),
            self.pending.to_string(),
            self.dead.to_string(),
            or_dash(self.last_delivered_at, local_time),
        ]
    }
}

fn undelivered_cells(message: &Undelivered) -> Vec<String> {
    let error = text_or_dash(&message.error);
    vec![
        local_time(message.at),
        message.event.clone(),
        message.status.clone(),
        message.tries.to_string(),
        message.title.clone(),
        error,
    ]
}

impl Show for Notifier {
    fn to_text(&self) -> String {
        let card = card(&[
            ("name", self.name.clone()),
            ("id", self.id.clone()),
            ("kind", self.kind.clone()),
            ("target", self.target.clone()),
            ("events", self.events.join(", ")),
            ("status", status(self).into()),
            ("error", text_or_dash(&self.error)),
            ("last delivered", or_dash(self.last_delivered_at, local_time)),
            ("pending", self.pending.to_string()),
            ("undeliverable", self.dead.to_string()),
            ("added", local_time(self.created_at)),
        ]);
        if self.undelivered.is_empty() {
            return card;
        }
        let header = ["time", "event", "status", "tries", "title", "error"];
        format!(
            "{card}\n\nundelivered messages:\n{}",
            grid(&header, self.undelivered.iter().map(undelivered_cells))
        )
    }
}

impl Show for AddedNotifier {
    fn to_text(&self) -> String {
        let secret = self
            .secret
            .as_ref()
            .map(|secret| format!("\n\n{}", card(&[("secret", secret.clone())])));
        format!("{}{}", self.notifier.to_text(), secret.unwrap_or_default())
    }
}

impl Show for NotifierTest {
    fn to_text(&self) -> String {
        card(&[
            ("notification channel", self.notifier.clone()),
            ("accepted", yes_no(self.ok)),
            ("response", self.said.clone()),
        ])
    }
}
