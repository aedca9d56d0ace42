//! `mainstay sso …`

use crate::{
    args::sso::{ProviderOptions, Verb},
    exit::{Exit, Failure, Outcome},
    input,
    output::{Row, Show, card, grid, lines, local, note, or_dash, paragraphs, yes_no},
    session::Session,
};
use mainstay_api_types::{
    Confirm, MapGroup, RequireSso, SetSso, Sso, SsoAccount, SsoMapping, SsoTestReport,
    request::Request, routes,
};
use mainstay_model::{Role, amount::format_duration, project};
use serde_json::Value;
use std::time::Duration;

const POLL_INTERVAL: Duration = Duration::from_secs(1);

pub(crate) async fn run(s: &Session, verb: Verb) -> Outcome {
    match verb {
        Verb::Set(options) => {
            let body = read_options(options)?;
            check_first_provider(s, &body).await?;
            change(s, routes::set_sso(&body), "save the identity provider").await?
        }
        Verb::Show => s.show(&s.get(routes::show_sso()).await?)?,
        Verb::Map { group, role, administrator } => {
            if administrator && s.common.project.is_some() {
                return Err(Failure::usage(
                    "an administrator has all rights in all projects; for one project, use --role",
                ));
            }
            let would =
                format!("map the group {group} to {}", role.as_deref().unwrap_or("administrator"));
            let role = role.as_deref().and_then(Role::parse);
            change(
                s,
                routes::map_sso_group(&MapGroup { role, ..mapping(s, group, administrator) }),
                &would,
            )
            .await?;
        }
        Verb::Unmap { group, administrator } => {
            let would = format!("remove the mapping of the group {group}");
            change(s, routes::unmap_sso_group(&mapping(s, group, administrator)), &would).await?;
        }
        Verb::Test => return test(s).await,
        Verb::Accounts => s.show(&s.list(routes::list_sso_accounts()).await?)?,
        Verb::Require { switch } => {
            let required = switch == "on";
            let would = if required {
                "refuse passwords, and sign out all users who are not linked"
            } else {
                "accept passwords"
            };
            change(s, routes::require_sso(&RequireSso { required }), would).await?;
        }
        Verb::Remove => remove(s).await?,
    }
    Ok(Exit::Done)
}

fn read_options(options: ProviderOptions) -> Outcome<SetSso> {
    Ok(SetSso {
        name: options.name,
        issuer: options.issuer,
        client_id: options.client_id,
        client_secret: input::secret(options.client_secret_file.as_deref())?,
        scopes: (!options.scopes.is_empty()).then(|| input::list(&options.scopes)),
        groups_claim: options.groups_claim,
        ca: input::optional(options.ca_file)?,
    })
}

/// The first provider needs three options, and the server's error names only one field.
async fn check_first_provider(s: &Session, body: &SetSso) -> Outcome<()> {
    let needed = [
        ("--issuer", body.issuer.is_some()),
        ("--client-id", body.client_id.is_some()),
        ("--client-secret-file", body.client_secret.is_some()),
    ];
    let missing: Vec<&str> =
        needed.into_iter().filter(|(_, is_given)| !is_given).map(|(flag, _)| flag).collect();
    if missing.is_empty() || s.get(routes::show_sso()).await?.provider.is_some() {
        return Ok(());
    }
    Err(Failure::usage(format!("single sign-on is not set up yet; add {}", missing.join(", "))))
}

fn mapping(s: &Session, group: String, administrator: bool) -> MapGroup {
    let name = s.common.project.as_deref().unwrap_or(project::DEFAULT_NAME);
    MapGroup {
        group,
        project: (!administrator).then(|| name.to_string()),
        role: None,
        administrator,
    }
}

async fn change(s: &Session, request: Request<Sso>, would: &str) -> Outcome<()> {
    if let Some(sso) = s.at_once(request, would).await? {
        s.show(&sso)?;
    }
    Ok(())
}

/// The server ends the wait: a test fails when it expires.
async fn test(s: &Session) -> Outcome {
    let started = s.at_once(routes::start_sso_test(), "start a test of single sign-on").await?;
    let Some(started) = started else { return Ok(Exit::Done) };
    note(format!(
        "open this link in a browser before {}, and sign in as the person to test:\n\n{}\n",
        local(started.expires_at),
        started.url
    ));
    loop {
        tokio::time::sleep(POLL_INTERVAL).await;
        let current = s.get(routes::show_sso_test(&started.id)).await?;
        if let Some(error) = current.error {
            return Err(Failure::new(Exit::Failed, error));
        }
        if let Some(report) = current.report {
            s.show(&report)?;
            return Ok(if report.problems.is_empty() { Exit::Done } else { Exit::Failed });
        }
    }
}

async fn remove(s: &Session) -> Outcome<()> {
    let lost = "linked users are signed out and cannot sign in, and their API tokens stop working";
    let name = s.get(routes::show_sso()).await?.provider.map(|provider| provider.name);
    if let Some(name) = name.as_deref().filter(|_| !s.is_dry_run()) {
        note(lost);
        s.confirm_shown(name).await?;
    }
    if s.at_once(
        routes::remove_sso(&Confirm { confirm: name }),
        &format!("remove single sign-on; {lost}"),
    )
    .await?
    .is_some()
    {
        note("single sign-on removed");
    }
    Ok(())
}

impl Show for Sso {
    fn people(&self) -> String {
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
            let role = mapping.role.map_or("administrator", Role::as_str);
            vec![
                mapping.group.clone(),
                or_dash(mapping.project.clone(), |name| name),
                role.to_string(),
            ]
        };
        format!(
            "{settings}\n\n{}",
            grid(&["group", "project", "role"], self.mappings.iter().map(cells))
        )
    }
}

impl Show for SsoTestReport {
    fn people(&self) -> String {
        let claims = self.claims.iter().map(|(name, value)| match value {
            Value::String(text) => vec![name.clone(), text.clone()],
            other => vec![name.clone(), other.to_string()],
        });
        let mut roles: Vec<String> =
            self.roles.iter().map(|(name, role)| format!("{} in {name}", role.as_str())).collect();
        if self.administrator {
            roles.insert(0, "administrator".into());
        }
        let list =
            |all: &[String]| if all.is_empty() { "none".to_string() } else { all.join(", ") };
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
    const NONE: &'static str = "no user has signed in with single sign-on";
    const HEADER: &'static [&'static str] =
        &["user", "groups", "confirmed", "access until", "problem"];
    fn cells(&self) -> Vec<String> {
        vec![
            self.name.clone(),
            self.groups.join(", "),
            or_dash(self.confirmed_at, local),
            self.access_until.map_or_else(|| "suspended".into(), local),
            self.problem.clone().unwrap_or_default(),
        ]
    }
}
