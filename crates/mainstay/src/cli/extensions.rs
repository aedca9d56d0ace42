//! `mainstay cluster extensions`

use super::cluster;
use crate::{
    args::extensions::Extensions,
    exit::{Exit, Outcome},
    output::{Row, note, or_dash},
    session::{Ask, Session, nothing},
};
use mainstay_api_types::CreateExtension;
use mainstay_client::segment;
use mainstay_model::engine::Extension;

pub async fn run(s: &Session, a: Extensions) -> Outcome {
    let path = format!("{}/extensions", cluster::path(&a.name));
    let ask = match (&a.create, &a.remove) {
        (Some(name), _) => Some(Ask::post(&path, &CreateExtension { name: name.clone() })),
        (None, Some(name)) => Some(Ask::delete(format!("{path}/{}", segment(name)), &nothing())),
        (None, None) => None,
    };
    let Some(ask) = ask else {
        s.show(&s.list::<Extension>(&path, &[]).await?)?;
        return Ok(Exit::Done);
    };
    if let Some(name) = &a.remove {
        s.confirm(&ask, name).await?;
    }
    let Some(done) = s.perform(ask).await? else { return Ok(Exit::Done) };
    let changed = a.create.or(a.remove);
    let mut all = s.list::<Extension>(&path, &[]).await?;
    all.retain(|e| Some(&e.name) == changed.as_ref());
    s.show(&all)?;
    if done.output.get("restart_needed").is_some_and(|v| v == true) {
        note(format!("the change takes effect after a restart: mainstay cluster restart {}", a.name));
    }
    Ok(Exit::Done)
}

impl Row for Extension {
    const NONE: &'static str = "no extensions";
    const HEADER: &'static [&'static str] = &["extension", "installed version", "available version", "description"];
    fn cells(&self) -> Vec<String> {
        let about = self.install_hint.clone().unwrap_or_else(|| self.about.clone());
        vec![self.name.clone(), or_dash(self.created.clone(), |v| v), or_dash(self.available.clone(), |v| v), about]
    }
}
