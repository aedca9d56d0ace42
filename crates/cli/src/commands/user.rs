//! `mainstay user …`

use crate::{
    args::people::UserVerb,
    exit::Outcome,
    output::{Row, Show, card, local_time, note, or_dash, yes_no},
    session::Session,
};
use mainstay_api_types::{
    Confirm, LinkMade, Me, PatchUser, ProjectRole, User, request::Request, routes,
};
use mainstay_model::Role;

pub(crate) async fn run(session: &Session, verb: UserVerb) -> Outcome<()> {
    match verb {
        UserVerb::List => session.list_and_show(routes::list_users()).await,
        UserVerb::Show(args) => session.get_and_show(routes::show_user(&args.user)).await,
        UserVerb::Me => session.get_and_show(routes::show_me()).await,
        UserVerb::Administrator { user, switch } => {
            let on = switch == "on";
            patch(session, &user, PatchUser { administrator: Some(on), ..PatchUser::default() })
                .await
        }
        UserVerb::Disable(args) => {
            patch(session, &args.user, PatchUser { disabled: Some(true), ..PatchUser::default() })
                .await
        }
        UserVerb::Enable(args) => {
            patch(session, &args.user, PatchUser { disabled: Some(false), ..PatchUser::default() })
                .await
        }
        UserVerb::Remove(args) => remove(session, &args.user).await,
        UserVerb::ResetPassword(args) => {
            let action = format!("create a link to set a new password for user {}", args.user);
            create_link(session, routes::create_password_link(&args.user), &action).await
        }
        UserVerb::FirstLink => {
            let action = "create a new link for the first administrator";
            create_link(session, routes::create_first_link(), action).await
        }
    }
}

async fn patch(session: &Session, user: &str, body: PatchUser) -> Outcome<()> {
    let request = routes::patch_user(user, &body);
    session.print_plan(&request).await?;
    session.show(&session.send(&request).await?)
}

async fn remove(session: &Session, user: &str) -> Outcome<()> {
    let user = session.get(routes::show_user(user)).await?;
    let request = routes::delete_user(&user.id, &Confirm { confirm: Some(user.name.clone()) });
    session.print_plan(&request).await?;
    session.confirm_without_plan(&user.name).await?;
    session.send(&request).await?;
    note(format!("user {} deleted", user.name));
    Ok(())
}

async fn create_link(session: &Session, request: Request<LinkMade>, action: &str) -> Outcome<()> {
    session.send_and_show(request, action).await?;
    note("the link is shown only once");
    Ok(())
}

fn roles(roles: &[ProjectRole]) -> String {
    let names =
        roles.iter().map(|entry| format!("{} in {}", entry.role.text(Role::as_str), entry.project));
    names.collect::<Vec<_>>().join(", ")
}

impl Row for User {
    const EMPTY_MESSAGE: &'static str =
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
            or_dash(self.last_seen_at, local_time),
            or_dash(self.disabled_at, local_time),
            yes_no(self.second_factor),
            self.id.clone(),
        ]
    }
}

impl Show for User {
    fn to_text(&self) -> String {
        card(&[
            ("name", self.name.clone()),
            ("e-mail", self.email.clone()),
            ("administrator", yes_no(self.administrator)),
            ("roles", roles(&self.roles)),
            ("second factor", yes_no(self.second_factor)),
            ("created", local_time(self.created_at)),
            ("last seen", or_dash(self.last_seen_at, local_time)),
            ("disabled", or_dash(self.disabled_at, local_time)),
            ("id", self.id.clone()),
        ])
    }
}

impl Show for Me {
    fn to_text(&self) -> String {
        card(&[
            ("kind", self.kind.clone()),
            ("name", self.name.clone()),
            ("administrator", yes_no(self.administrator)),
            ("roles", roles(&self.roles)),
            ("address", self.address.clone()),
        ])
    }
}
