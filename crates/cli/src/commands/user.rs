//! `mainstay user …`

use crate::{
    args::people::UserVerb,
    exit::{Exit, Outcome},
    output::{Row, Show, card, local, note, or_dash, yes_no},
    session::Session,
};
use mainstay_api_types::{
    Confirm, LinkMade, Me, PatchUser, ProjectRole, User, request::Request, routes,
};

pub(crate) async fn run(s: &Session, verb: UserVerb) -> Outcome {
    match verb {
        UserVerb::List => s.show(&s.list(routes::list_users()).await?)?,
        UserVerb::Show(a) => s.show(&s.get(routes::show_user(&a.user)).await?)?,
        UserVerb::Me => s.show(&s.get(routes::show_me()).await?)?,
        UserVerb::Administrator { user, switch } => {
            let on = switch == "on";
            let would = format!(
                "{} {user}",
                if on {
                    "grant administrator rights to"
                } else {
                    "revoke the administrator rights of"
                }
            );
            patch(s, &user, PatchUser { administrator: Some(on), ..PatchUser::default() }, &would)
                .await?;
        }
        UserVerb::Disable(a) => {
            let would = format!("disable user {}", a.user);
            patch(s, &a.user, PatchUser { disabled: Some(true), ..PatchUser::default() }, &would)
                .await?;
        }
        UserVerb::Enable(a) => {
            let would = format!("enable user {}", a.user);
            patch(s, &a.user, PatchUser { disabled: Some(false), ..PatchUser::default() }, &would)
                .await?;
        }
        UserVerb::Remove(a) => remove(s, &a.user).await?,
        UserVerb::ResetPassword(a) => {
            let would = format!("create a link to set a new password for user {}", a.user);
            link(s, routes::create_password_link(&a.user), &would).await?;
        }
        UserVerb::FirstLink => {
            link(s, routes::create_first_link(), "create a new link for the first administrator")
                .await?;
        }
    }
    Ok(Exit::Done)
}

async fn patch(s: &Session, user: &str, body: PatchUser, would: &str) -> Outcome<()> {
    if let Some(user) = s.at_once(routes::patch_user(user, &body), would).await? {
        s.show(&user)?;
    }
    Ok(())
}

async fn remove(s: &Session, user: &str) -> Outcome<()> {
    let found = s.get(routes::show_user(user)).await?;
    let lost =
        format!("all sessions, memberships and tokens of user {} are deleted too", found.name);
    if !s.is_dry_run() {
        note(&lost);
    }
    s.confirm_shown(&found.name).await?;
    let ask = routes::delete_user(&found.id, &Confirm { confirm: Some(found.name.clone()) });
    if s.at_once(ask, &format!("delete user {}; {lost}", found.name)).await?.is_some() {
        note(format!("user {} deleted", found.name));
    }
    Ok(())
}

async fn link(s: &Session, ask: Request<LinkMade>, would: &str) -> Outcome<()> {
    if let Some(made) = s.at_once(ask, would).await? {
        s.show(&made)?;
        note("the link is shown only once");
    }
    Ok(())
}

fn roles(all: &[ProjectRole]) -> String {
    let each = all.iter().map(|r| format!("{} in {}", r.role.as_str(), r.project));
    each.collect::<Vec<_>>().join(", ")
}

impl Row for User {
    const NONE: &'static str =
        "no users; `mainstay user first-link` creates a link for the first administrator";
    const HEADER: &'static [&'static str] = &[
        "name",
        "e-mail",
        "administrator",
        "roles",
        "last seen",
        "disabled",
        "second factor",
        "id",
    ];
    fn cells(&self) -> Vec<String> {
        vec![
            self.name.clone(),
            self.email.clone(),
            yes_no(self.administrator),
            roles(&self.roles),
            or_dash(self.last_seen_at, local),
            or_dash(self.disabled_at, local),
            yes_no(self.second_factor),
            self.id.clone(),
        ]
    }
}

impl Show for User {
    fn people(&self) -> String {
        card(&[
            ("name", self.name.clone()),
            ("e-mail", self.email.clone()),
            ("administrator", yes_no(self.administrator)),
            ("roles", roles(&self.roles)),
            ("second factor", yes_no(self.second_factor)),
            ("created", local(self.created_at)),
            ("last seen", or_dash(self.last_seen_at, local)),
            ("disabled", or_dash(self.disabled_at, local)),
            ("id", self.id.clone()),
        ])
    }
}

impl Show for Me {
    fn people(&self) -> String {
        card(&[
            ("kind", self.kind.clone()),
            ("name", self.name.clone()),
            ("administrator", yes_no(self.administrator)),
            ("roles", roles(&self.roles)),
            ("address", self.address.clone()),
        ])
    }
}
