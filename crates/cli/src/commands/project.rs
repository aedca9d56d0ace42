//! `mainstay project …`

use crate::{
    args::project::ProjectVerb,
    exit::Outcome,
    output::{Row, Show, card, local_time, yes_no},
    session::Session,
};
use mainstay_api_types::{CreateProject, Project, routes};

pub(crate) async fn run(session: &Session, verb: ProjectVerb) -> Outcome<()> {
    match verb {
        ProjectVerb::List => session.list_and_show(routes::list_projects()).await,
        ProjectVerb::Show { name } => session.get_and_show(routes::show_project(&name)).await,
        ProjectVerb::Create { name } => {
            let action = format!("create project {name}");
            session.send_and_show(routes::create_project(&CreateProject { name }), &action).await
        }
        ProjectVerb::RecoveryKey(args) => super::recovery_key::run(session, args).await,
    }
}

impl Row for Project {
    const EMPTY_MESSAGE: &'static str = "no projects";
    const HEADER: &'static [&'static str] = &["name", "id", "created", "recovery key exported"];
    fn cells(&self) -> Vec<String> {
        vec![
            self.name.clone(),
            self.id.clone(),
            local_time(self.created_at),
            yes_no(self.recovery_key_exported),
        ]
    }
}

impl Show for Project {
    fn to_text(&self) -> String {
        card(&[
            ("name", self.name.clone()),
            ("id", self.id.clone()),
            ("created", local_time(self.created_at)),
            ("recovery key exported", yes_no(self.recovery_key_exported)),
        ])
    }
}
