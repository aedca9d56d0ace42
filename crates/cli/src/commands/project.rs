//! `mainstay project …`

use crate::{
    args::project::ProjectVerb,
    exit::{Exit, Outcome},
    output::{Row, Show, card, local, note, yes_no},
    session::Session,
};
use mainstay_api_types::{CreateProject, Project, routes};

pub(crate) async fn run(s: &Session, verb: ProjectVerb) -> Outcome {
    match verb {
        ProjectVerb::List => s.show(&s.list(routes::list_projects()).await?)?,
        ProjectVerb::Show { name } => s.show(&s.get(routes::show_project(&name)).await?)?,
        ProjectVerb::Create { name } => create(s, name).await?,
        ProjectVerb::RecoveryKey(a) => return super::recovery_key::run(s, a).await,
    }
    Ok(Exit::Done)
}

async fn create(s: &Session, name: String) -> Outcome<()> {
    let would = format!("create project {name}");
    if let Some(project) =
        s.at_once(routes::create_project(&CreateProject { name }), &would).await?
    {
        s.show(&project)?;
        note(format!(
            "next, save a recovery key and keep it on another machine: mainstay project recovery-key {} --file FILE",
            project.name
        ));
    }
    Ok(())
}

impl Row for Project {
    const NONE: &'static str = "no projects";
    const HEADER: &'static [&'static str] = &["name", "id", "created", "recovery key exported"];
    fn cells(&self) -> Vec<String> {
        vec![
            self.name.clone(),
            self.id.clone(),
            local(self.created_at),
            yes_no(self.recovery_key_exported),
        ]
    }
}

impl Show for Project {
    fn people(&self) -> String {
        card(&[
            ("name", self.name.clone()),
            ("id", self.id.clone()),
            ("created", local(self.created_at)),
            ("recovery key exported", yes_no(self.recovery_key_exported)),
        ])
    }
}
