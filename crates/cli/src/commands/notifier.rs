//! `mainstay notifier …`

use crate::{
    args::notifier::{Add, NotifierVerb, Set},
    exit::{Exit, Failure, Outcome},
    input,
    output::{Row, Show, card, grid, local, note, or_dash, yes_no},
    session::Session,
};
use mainstay_api_types::{AddNotifier, Notifier, NotifierTest, PatchNotifier, Undelivered, routes};
use mainstay_model::Secret;
use serde::Serialize;
use std::path::PathBuf;

pub(crate) async fn run(s: &Session, verb: NotifierVerb) -> Outcome {
    match verb {
        NotifierVerb::Add(a) => add(s, a).await?,
        NotifierVerb::List => s.show(&s.list(routes::list_notifiers()).await?)?,
        NotifierVerb::Show(a) => s.show(&s.get(routes::show_notifier(&a.notifier)).await?)?,
        NotifierVerb::Test(a) => return test(s, &a.notifier).await,
        NotifierVerb::Set(a) => set(s, a).await?,
        NotifierVerb::Remove(a) => remove(s, &a.notifier).await?,
    }
    Ok(Exit::Done)
}

fn secret(file: &Option<PathBuf>) -> Outcome<Option<String>> {
    Ok(input::secret(file.as_deref())?.map(|secret| secret.reveal().into()))
}

/// What was added, and the secret that was drawn for it here: the server never shows one.
#[derive(Serialize)]
struct AddedNotifier {
    #[serde(flatten)]
    notifier: Notifier,
    #[serde(skip_serializing_if = "Option::is_none")]
    secret: Option<String>,
}

async fn add(s: &Session, a: Add) -> Outcome<()> {
    let kind = a.kind.to_lowercase();
    let given = secret(&a.secret_file)?;
    let draw = || Secret::generate(40, rand::random::<u8>).reveal().to_string();
    let drawn = (kind == "webhook" && given.is_none()).then(draw);
    let body = AddNotifier {
        name: a.name,
        kind,
        url: secret(&a.url_file)?.or(a.url),
        secret: given.or_else(|| drawn.clone()),
        smtp: a.smtp,
        from: a.from,
        to: a.to.concat(),
        username: a.username,
        password: secret(&a.password_file)?,
        ca: input::optional(a.ca_file)?,
        events: a.events.map(|events| input::list(&events)),
    };
    let would = format!("add notification channel {}", body.name);
    let Some(notifier) = s.at_once(routes::add_notifier(&body), &would).await? else {
        return Ok(());
    };
    let added = AddedNotifier { notifier, secret: drawn };
    s.show(&added)?;
    if added.secret.is_some() {
        note("the secret is shown only once; the receiver needs it to check the signatures");
    }
    note(format!("next: mainstay notifier test {}", added.notifier.name));
    Ok(())
}

async fn test(s: &Session, name: &str) -> Outcome {
    let ask = routes::test_notifier(name);
    let Some(report) =
        s.unchecked(ask, &format!("send a test message to notification channel {name}")).await?
    else {
        return Ok(Exit::Done);
    };
    s.show(&report)?;
    match report.ok {
        true => Ok(Exit::Done),
        false => Err(Failure::new(
            Exit::Failed,
            format!("the test message was not accepted: {}", report.said),
        )),
    }
}

async fn set(s: &Session, a: Set) -> Outcome<()> {
    let body = PatchNotifier {
        events: a.events.map(|events| input::list(&events)),
        enabled: (a.pause || a.resume).then_some(a.resume),
        url: secret(&a.url_file)?.or(a.url),
        secret: secret(&a.secret_file)?,
        password: secret(&a.password_file)?,
    };
    let would = format!("change notification channel {}", a.notifier);
    if let Some(notifier) = s.at_once(routes::set_notifier(&a.notifier, &body), &would).await? {
        s.show(&notifier)?;
    }
    Ok(())
}

async fn remove(s: &Session, name: &str) -> Outcome<()> {
    let notifier = s.get(routes::show_notifier(name)).await?;
    let removed = s
        .at_once(routes::remove_notifier(name), &format!("remove notification channel {name}"))
        .await?;
    if removed.is_some() {
        s.show(&notifier)?;
        note(format!("notification channel {} removed", notifier.name));
    }
    Ok(())
}

/// One word for how it fares.
fn status(n: &Notifier) -> &'static str {
    match (n.enabled, &n.failing_since, n.last_delivered_at) {
        (false, ..) => "disabled",
        (_, Some(_), _) => "failing",
        (_, None, Some(_)) => "healthy",
        (_, None, None) => "nothing sent yet",
    }
}

impl Row for Notifier {
    const NONE: &'static str = "no notification channels; add one with `mainstay notifier add`";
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
            or_dash(self.last_delivered_at, local),
        ]
    }
}

fn row(u: &Undelivered) -> Vec<String> {
    let error = u.error.clone().unwrap_or_else(|| "-".into());
    vec![
        local(u.at),
        u.event.clone(),
        u.status.clone(),
        u.tries.to_string(),
        u.title.clone(),
        error,
    ]
}

impl Show for Notifier {
    fn people(&self) -> String {
        let card = card(&[
            ("name", self.name.clone()),
            ("id", self.id.clone()),
            ("kind", self.kind.clone()),
            ("target", self.target.clone()),
            ("events", self.events.join(", ")),
            ("status", status(self).into()),
            ("error", self.error.clone().unwrap_or_else(|| "-".into())),
            ("last delivered", or_dash(self.last_delivered_at, local)),
            ("pending", self.pending.to_string()),
            ("undeliverable", self.dead.to_string()),
            ("added", local(self.created_at)),
        ]);
        if self.undelivered.is_empty() {
            return card;
        }
        let header = ["time", "event", "status", "tries", "title", "error"];
        format!(
            "{card}\n\nundelivered messages:\n{}",
            grid(&header, self.undelivered.iter().map(row))
        )
    }
}

impl Show for AddedNotifier {
    fn people(&self) -> String {
        let secret =
            self.secret.as_ref().map(|s| format!("\n\n{}", card(&[("secret", s.clone())])));
        format!("{}{}", self.notifier.people(), secret.unwrap_or_default())
    }
}

impl Show for NotifierTest {
    fn people(&self) -> String {
        card(&[
            ("notification channel", self.notifier.clone()),
            ("accepted", yes_no(self.ok)),
            ("response", self.said.clone()),
        ])
    }
}
