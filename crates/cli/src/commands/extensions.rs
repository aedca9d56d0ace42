//! `mainstay cluster extensions`

use crate::{
    args::extensions::Extensions,
    exit::{Exit, Outcome},
    output::{Row, note, or_dash},
    session::Session,
};
use mainstay_api_types::{CreateExtension, routes};
use mainstay_model::engine::Extension;

pub(crate) async fn run(s: &Session, a: Extensions) -> Outcome {
    let query = Vec::from_iter(a.database.as_deref().map(|database| ("database", database)));
    let list = || routes::list_extensions(&a.name).with_query(&query);
    let ask = match (&a.create, &a.remove) {
        (Some(name), _) => Some(routes::create_extension(
            &a.name,
            &CreateExtension { name: name.clone(), database: a.database.clone() },
        )),
        (None, Some(name)) => Some(routes::remove_extension(&a.name, name).with_query(&query)),
        (None, None) => None,
    };
    let Some(ask) = ask else {
        s.show(&s.list(list()).await?)?;
        return Ok(Exit::Done);
    };
    if let Some(name) = &a.remove {
        s.confirm(&ask, name).await?;
    }
    let Some(done) = s.result(ask).await? else { return Ok(Exit::Done) };
    let mut all = s.list(list()).await?;
    all.retain(|e| e.name == done.extension);
    s.show(&all)?;
    if done.restart_needed {
        note(format!(
            "the change takes effect after a restart: mainstay cluster restart {}",
            a.name
        ));
    }
    Ok(Exit::Done)
}

impl Row for Extension {
    const NONE: &'static str = "no extensions";
    const HEADER: &'static [&'static str] =
        &["extension", "installed version", "available version", "description"];
    fn cells(&self) -> Vec<String> {
        let about = self.install_hint.clone().unwrap_or_else(|| self.about.clone());
        vec![
            self.name.clone(),
            or_dash(self.created.clone(), |v| v),
            or_dash(self.available.clone(), |v| v),
            about,
        ]
    }
}
