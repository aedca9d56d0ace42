//! `mainstay member …`

use crate::{
    args::people::MemberVerb,
    exit::{Failure, Outcome},
    output::{Row, Show, card, local_time, note, or_dash, yes_no},
    session::Session,
};
use mainstay_api_types::{AddMember, Invitation, Invite, LinkMade, Member, SetRole, routes};
use mainstay_model::{role::Role, user::lookup_key};

pub(crate) async fn run(session: &Session, verb: MemberVerb) -> Outcome<()> {
    match verb {
        MemberVerb::List => session.list_and_show(routes::list_members(session.project())).await,
        MemberVerb::Invite { email, role, expires } => invite(session, email, &role, expires).await,
        MemberVerb::Invitations => {
            session.list_and_show(routes::list_invitations(session.project())).await
        }
        MemberVerb::Withdraw { invitation } => withdraw(session, &invitation).await,
        MemberVerb::Add { user, role } => add(session, user, &role).await,
        MemberVerb::Role { user, role } => set_role(session, &user, &role).await,
        MemberVerb::Remove { user } => remove(session, &user).await,
    }
}

fn parse_role(role: &str) -> Outcome<Role> {
    Role::parse(role).ok_or_else(|| Failure::usage(format!("unknown role {role}")))
}

async fn invite(session: &Session, email: String, role: &str, expires: Option<i64>) -> Outcome<()> {
    let action = format!("invite {email} with the role {role}");
    let request = routes::invite_member(
        session.project(),
        &Invite { email, role: parse_role(role)?, expires },
    );
    session.send_and_show(request, &action).await?;
    note("the link is shown only once; send it only to the invited user");
    Ok(())
}

async fn withdraw(session: &Session, invitation: &str) -> Outcome<()> {
    let request = routes::withdraw_invitation(session.project(), invitation);
    session.send_or_plan(request, &format!("revoke invitation {invitation}")).await?;
    note(format!("invitation {invitation} revoked"));
    Ok(())
}

async fn add(session: &Session, user: String, role: &str) -> Outcome<()> {
    let action = format!("add {user} to the project with the role {role}");
    let request =
        routes::add_member(session.project(), &AddMember { user, role: parse_role(role)? });
    session.send_and_show(request, &action).await
}

async fn set_role(session: &Session, user: &str, role: &str) -> Outcome<()> {
    let request =
        routes::set_member_role(session.project(), user, &SetRole { role: parse_role(role)? });
    session.print_plan(&request).await?;
    session.show(&session.send(&request).await?)
}

async fn remove(session: &Session, user: &str) -> Outcome<()> {
    let request = routes::remove_member(session.project(), user);
    session.print_plan(&request).await?;
    session.send(&request).await?;
    note(format!("{user} removed from the project"));
    note_mapped_role(session, user).await;
    Ok(())
}

/// Says if a group still gives the removed user a role. Errors are ignored, because users who
/// removed themselves may no longer see the members.
async fn note_mapped_role(session: &Session, user: &str) {
    let members = session.list(routes::list_members(session.project())).await.unwrap_or_default();
    let is_user = |member: &&Member| {
        [&member.id, &member.name, &member.email]
            .into_iter()
            .any(|name| lookup_key(name) == lookup_key(user))
    };
    if let Some(role) = members.iter().find(is_user).and_then(|member| member.sso_role) {
        note(format!(
            "{user} still has the role {} through a group of the identity provider",
            role.text(Role::as_str)
        ));
    }
}

impl Row for Member {
    const EMPTY_MESSAGE: &'static str = "no members";
    const HEADER: &'static [&'static str] =
        &["name", "e-mail", "role", "member since", "last seen", "id"];
    fn cells(&self) -> Vec<String> {
        let role = self.role.text(Role::as_str);
        let role = if self.administrator { format!("{role}, administrator") } else { role.into() };
        let role =
            if self.sso_role == Some(self.role) { format!("{role} (by group)") } else { role };
        let role = if self.disabled { format!("{role} (disabled)") } else { role };
        vec![
            self.name.clone(),
            self.email.clone(),
            role,
            local_time(self.added_at),
            or_dash(self.last_seen_at, local_time),
            self.id.clone(),
        ]
    }
}

impl Show for Member {
    fn to_text(&self) -> String {
        card(&[
            ("name", self.name.clone()),
            ("e-mail", self.email.clone()),
            ("role", self.role.text(Role::as_str).into()),
            ("administrator", yes_no(self.administrator)),
            ("member since", local_time(self.added_at)),
            ("id", self.id.clone()),
        ])
    }
}

impl Row for Invitation {
    const EMPTY_MESSAGE: &'static str = "no invitations";
    const HEADER: &'static [&'static str] = &["id", "e-mail", "role", "created by", "expires"];
    fn cells(&self) -> Vec<String> {
        vec![
            self.id.clone(),
            self.email.clone(),
            self.role.text(Role::as_str).into(),
            self.made_by.clone(),
            if self.suspended { "suspended".into() } else { local_time(self.expires_at) },
        ]
    }
}

impl Show for LinkMade {
    fn to_text(&self) -> String {
        card(&[("link", self.url.clone()), ("expires", or_dash(self.expires_at, local_time))])
    }
}
