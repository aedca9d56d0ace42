//! `mainstay sso …`

use crate::{
    args::sso::{ProviderOptions, Verb},
    exit::{Exit, Failure, Outcome},
    input,
    output::{
        Row, Show, card, grid, lines, local_time, note, or_dash, paragraphs, text_or_dash, yes_no,
    },
    session::Session,
};
use mainstay_api_types::{
    Confirm, MapGroup, RequireSso, SetSso, Sso, SsoAccount, SsoMapping, SsoTestReport, routes,
};
use mainstay_model::{Role, amount::format_duration};
use serde_json::Value;
use std::time::Duration;

const POLL_INTERVAL: Duration = Duration::from_secs(1);

pub(crate) async fn run(session: &Session, verb: Verb) -> Outcome<()> {
    match verb {
        Verb::Set(options) => {
            let body = read_options(options)?;
            check_first_provider(session, &body).await?;
            session.send_and_show(routes::set_sso(&body), "save the identity provider").await
        }
        Verb::Show => session.get_and_show(routes::show_sso()).await,
        Verb::Map { group, role, administrator } => {
            if administrator && session.common.project.is_some() {
                return Err(Failure::usage(
                    "an administrator has all rights in all projects; for one project, use --role",
                ));
            }
            let action =
                format!("map the group {group} to {}", role.as_deref().unwrap_or("administrator"));
            let role = role.as_deref().and_then(Role::parse);
            let body = MapGroup { role, ..mapping(session, group, administrator) };
            session.send_and_show(routes::map_sso_group(&body), &action).await
        }
        Verb::Unmap { group, administrator } => {
            let action = format!("remove the mapping of the group {group}");
            let body = mapping(session, group, administrator);
            session.send_and_show(routes::unmap_sso_group(&body), &action).await
        }
        Verb::Test => test(session).await,
        Verb::Accounts => session.list_and_show(routes::list_sso_accounts()).await,
        Verb::Require { switch } => {
            let required = switch == "on";
            let action = if required {
                "refuse passwords, and sign out all users who are not linked"
            } else {
                "accept passwords"
            };
            session.send_and_show(routes::require_sso(&RequireSso { required }), action).await
        }
        Verb::Remove => remove(session).await,
    }
}

fn read_options(options: ProviderOptions) -> Outcome<SetSso> {
    Ok(SetSso {
        name: options.name,
        issuer: options.issuer,
        client_id: options.client_id,
        client_secret: input::read_secret(options.client_secret_file.as_deref())?,
        scopes: (!options.scopes.is_empty()).then(|| input::split_lists(&options.scopes)),
        groups_claim: options.groups_claim,
        ca: input::read_optional(options.ca_file)?,
    })
}

/// Names all missing options if no provider is set up yet. The server's error would name only one.
async fn check_first_provider(session: &Session, body: &SetSso) -> Outcome<()> {
    let needed = [
        ("--issuer", body.issuer.is_some()),
        ("--client-id", body.client_id.is_some()),
        ("--client-secret-file", body.client_secret.is_some()),
    ];
    let missing: Vec<&str> =
        needed.into_iter().filter(|(_, is_given)| !is_given).map(|(flag, _)| flag).collect();
    if missing.is_empty() || session.get(routes::show_sso()).await?.provider.is_some() {
        return Ok(());
    }
    Err(Failure::usage(format!("single sign-on is not set up yet; add {}", missing.join(", "))))
}

/// Builds a group's mapping without a role: for the whole installation if `administrator` is set,
/// and otherwise for the current project.
fn mapping(session: &Session, group: String, administrator: bool) -> MapGroup {
    MapGroup {
        group,
        project: (!administrator).then(|| session.project().to_string()),
        role: None,
        administrator,
    }
}

/// Starts a test and waits for its result. The wait ends because the server fails a test that
/// expires.
async fn test(session: &Session) -> Outcome<()> {
    let started =
        session.send_or_plan(routes::start_sso_test(), "start a test of single sign-on").await?;
    note(format!(
        "open this link in a browser before {}, and sign in as the person to test:\n\n{}\n",
        local_time(started.expires_at),
        started.url
    ));
    loop {
        tokio::time::sleep(POLL_INTERVAL).await;
        let current = session.get(routes::show_sso_test(&started.id)).await?;
        if let Some(error) = current.error {
            return Err(Failure::new(Exit::Failed, error));
        }
        if let Some(report) = current.report {
            session.show(&report)?;
            let has_passed = report.problems.is_empty();
            return if has_passed { Ok(()) } else { Err(Failure::new(Exit::Failed, "")) };
        }
    }
}

async fn remove(session: &Session) -> Outcome<()> {
    let consequence =
        "linked users are signed out and cannot sign in, and their API tokens stop working";
    let name = session.get(routes::show_sso()).await?.provider.map(|provider| provider.name);
    if let Some(name) = name.as_deref().filter(|_| !session.is_dry_run()) {
        note(consequence);
        session.confirm_without_plan(name).await?;
    }
    let action = format!("remove single sign-on; {consequence}");
    session.send_or_plan(routes::remove_sso(&Confirm { confirm: name }), &action).await?;
    note("single sign-on removed");
    Ok(())
}

impl Show for Sso {
    fn to_text(&self) -> String {
        let Some(provider) = &self.provider else {
            return card(&[
                ("provider", "none; set one up with `mainstay sso set`".into()),
                ("redirect URI", self.redirect_uri.clone()),
            ]);
        };
        let settings = card(&[
            ("name", provider.name.clone()),
            ("issuer", provider.issuer.clone()),
            ("client ID", provider.client_id.clone()),
            ("redirect URI", self.redirect_uri.clone()),
            ("scopes", format!("openid {}", provider.scopes.join(" "))),
            ("groups claim", provider.groups_claim.clone()),
            ("own CA", yes_no(provider.ca.is_some())),
            ("required", yes_no(self.required)),
        ]);
        if self.mappings.is_empty() {
            return format!(
                "{settings}\n\nNo group has a role yet; give one with `mainstay sso map`."
            );
        }
        let cells = |mapping: &SsoMapping| {
            let role = mapping.role.map_or("administrator", |role| role.text(Role::as_str));
            vec![mapping.group.clone(), text_or_dash(&mapping.project), role.to_string()]
        };
        format!(
            "{settings}\n\n{}",
            grid(&["group", "project", "role"], self.mappings.iter().map(cells))
        )
    }
}

impl Show for SsoTestReport {
    fn to_text(&self) -> String {
        let claims = self.claims.iter().map(|(name, value)| match value {
            Value::String(text) => vec![name.clone(), text.clone()],
            other => vec![name.clone(), other.to_string()],
        });
        let mut roles: Vec<String> = self
            .roles
            .iter()
            .map(|(name, role)| format!("{} in {name}", role.text(Role::as_str)))
            .collect();
        if self.administrator {
            roles.insert(0, "administrator".into());
        }
        let list =
            |items: &[String]| if items.is_empty() { "none".to_string() } else { items.join(", ") };
        let delay = format_duration(self.withdrawal_seconds.unsigned_abs() * 1000);
        let summary = card(&[
            ("linked user", self.user.clone().unwrap_or_else(|| "none".into())),
            ("groups", list(&self.groups)),
            ("mapped roles", list(&roles)),
            ("withdrawal", format!("takes effect within {delay}")),
        ]);
        let problems = lines(self.problems.iter().map(|problem| format!("problem: {problem}")));
        paragraphs(&[grid(&["claim", "value"], claims), summary, problems])
    }
}

impl Row for SsoAccount {
    const EMPTY_MESSAGE: &'static str = "no user has signed in with single sign-on";
    const HEADER: &'static [&'static str] =
        &["user", "groups", "confirmed", "access until", "problem"];
    fn cells(&self) -> Vec<String> {
        vec![
            self.name.clone(),
            self.groups.join(", "),
            or_dash(self.confirmed_at, local_time),
            self.access_until.map_or_else(|| "suspended".into(), local_time),
            self.problem.clone().unwrap_or_default(),
        ]
    }
}
