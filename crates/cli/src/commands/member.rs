//! `mainstay member …`

use crate::{
    args::people::MemberVerb,
    exit::{Exit, Failure, Outcome},
    output::{Row, Show, card, local, note, or_dash, yes_no},
    session::Session,
};
use mainstay_api_types::{AddMember, Invitation, Invite, LinkMade, Member, SetRole, routes};
use mainstay_model::{role::Role, user::lookup_key};

pub(crate) async fn run(s: &Session, verb: MemberVerb) -> Outcome {
    match verb {
        MemberVerb::List => s.show(&s.list(routes::list_members(project(s))).await?)?,
        MemberVerb::Invite { email, role, expires } => invite(s, email, &role, expires).await?,
        MemberVerb::Invitations => s.show(&s.list(routes::list_invitations(project(s))).await?)?,
        MemberVerb::Withdraw { invitation } => withdraw(s, &invitation).await?,
        MemberVerb::Add { user, role } => add(s, user, &role).await?,
        MemberVerb::Role { user, role } => set_role(s, &user, &role).await?,
        MemberVerb::Remove { user } => remove(s, &user).await?,
    }
    Ok(Exit::Done)
}

fn project(s: &Session) -> &str {
    s.common.project.as_deref().unwrap_or(mainstay_model::project::DEFAULT_NAME)
}

fn parsed(role: &str) -> Outcome<Role> {
    Role::parse(role).ok_or_else(|| Failure::usage(format!("unknown role {role}")))
}

async fn invite(s: &Session, email: String, role: &str, expires: Option<i64>) -> Outcome<()> {
    let would = format!("invite {email} with the role {role}");
    let ask = routes::invite_member(project(s), &Invite { email, role: parsed(role)?, expires });
    if let Some(made) = s.at_once(ask, &would).await? {
        s.show(&made)?;
        note("the link is shown only once; send it only to the invited user");
    }
    Ok(())
}

async fn withdraw(s: &Session, invitation: &str) -> Outcome<()> {
    let ask = routes::withdraw_invitation(project(s), invitation);
    if s.at_once(ask, &format!("revoke invitation {invitation}")).await?.is_some() {
        note(format!("invitation {invitation} revoked"));
    }
    Ok(())
}

async fn add(s: &Session, user: String, role: &str) -> Outcome<()> {
    let would = format!("add {user} to the project with the role {role}");
    let ask = routes::add_member(project(s), &AddMember { user, role: parsed(role)? });
    if let Some(member) = s.at_once(ask, &would).await? {
        s.show(&member)?;
    }
    Ok(())
}

async fn set_role(s: &Session, user: &str, role: &str) -> Outcome<()> {
    let ask = routes::set_member_role(project(s), user, &SetRole { role: parsed(role)? });
    if let Some(member) = s.at_once(ask, &format!("change the role of {user} to {role}")).await? {
        s.show(&member)?;
    }
    Ok(())
}

async fn remove(s: &Session, user: &str) -> Outcome<()> {
    let ask = routes::remove_member(project(s), user);
    if s.at_once(ask, &format!("remove {user} from the project")).await?.is_some() {
        note(format!("{user} removed from the project"));
        note_mapped_role(s, user).await;
    }
    Ok(())
}

/// A group may still give the user a role. Users who removed themselves may no longer see the
/// members.
async fn note_mapped_role(s: &Session, user: &str) {
    let members = s.list(routes::list_members(project(s))).await.unwrap_or_default();
    let is_user = |member: &&Member| {
        [&member.id, &member.name, &member.email]
            .into_iter()
            .any(|name| lookup_key(name) == lookup_key(user))
    };
    if let Some(role) = members.iter().find(is_user).and_then(|member| member.sso_role) {
        note(format!(
            "{user} still has the role {} through a group of the identity provider",
            role.as_str()
        ));
    }
}

impl Row for Member {
    const NONE: &'static str = "no members";
    const HEADER: &'static [&'static str] =
        &["name", "e-mail", "role", "member since", "last seen", "id"];
    fn cells(&self) -> Vec<String> {
        let role = self.role.as_str();
        let role = if self.administrator { format!("{role}, administrator") } else { role.into() };
        let role =
            if self.sso_role == Some(self.role) { format!("{role} (by group)") } else { role };
        let role = if self.disabled { format!("{role} (disabled)") } else { role };
        vec![
            self.name.clone(),
            self.email.clone(),
            role,
            local(self.added_at),
            or_dash(self.last_seen_at, local),
            self.id.clone(),
        ]
    }
}

impl Show for Member {
    fn people(&self) -> String {
        card(&[
            ("name", self.name.clone()),
            ("e-mail", self.email.clone()),
            ("role", self.role.as_str().into()),
            ("administrator", yes_no(self.administrator)),
            ("member since", local(self.added_at)),
            ("id", self.id.clone()),
        ])
    }
}

impl Row for Invitation {
    const NONE: &'static str = "no invitations";
    const HEADER: &'static [&'static str] = &["id", "e-mail", "role", "created by", "expires"];
    fn cells(&self) -> Vec<String> {
        vec![
            self.id.clone(),
            self.email.clone(),
            self.role.as_str().into(),
            self.made_by.clone(),
            local(self.expires_at),
        ]
    }
}

impl Show for LinkMade {
    fn people(&self) -> String {
        card(&[("link", self.url.clone()), ("expires", or_dash(self.expires_at, local))])
    }
}
