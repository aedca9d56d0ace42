//! `mainstay cluster extensions`

use crate::{
    args::extensions::Extensions,
    exit::Outcome,
    output::{Row, note, text_or_dash},
    session::Session,
};
use mainstay_api_types::{CreateExtension, routes};
use mainstay_model::{ActionKind, engine::Extension};

pub(crate) async fn run(session: &Session, args: Extensions) -> Outcome<()> {
    let query = [("database", args.database.as_deref())];
    let list = || routes::list_extensions(&args.name).with_optional_query(&query);
    let request = match (&args.create, &args.remove) {
        (Some(name), _) => Some(routes::create_extension(
            &args.name,
            &CreateExtension {
                name: name.clone(),
                database: args.database.clone(),
                schema: args.schema.clone(),
            },
        )),
        (None, Some(name)) => {
            Some(routes::remove_extension(&args.name, name).with_optional_query(&query))
        }
        (None, None) => None,
    };
    let Some(request) = request else {
        return session.list_and_show(list()).await;
    };
    if let Some(name) = &args.remove {
        session.confirm(&request, name).await?;
    }
    let result = session.perform_for_result(request).await?;
    let mut extensions = session.list(list()).await?;
    extensions.retain(|extension| extension.name == result.extension);
    session.show(&extensions)?;
    let permissions = extensions.iter().filter_map(|extension| extension.permission.as_ref());
    for permission in permissions.filter(|permission| permission.granted) {
        let setting = &permission.setting;
        let withdraw =
            ActionKind::ChangeSettings.on(&args.name).with_args(format!("--set {setting}=off"));
        note(format!(
            "{setting} is on. {} To withdraw it: {}",
            permission.allows, withdraw.command
        ));
    }
    if result.restart_needed {
        note(format!(
            "the change takes effect after a restart: mainstay cluster restart {}",
            args.name
        ));
    }
    Ok(())
}

impl Row for Extension {
    const EMPTY_MESSAGE: &'static str = "no extensions";
    const HEADER: &'static [&'static str] =
        &["extension", "installed version", "available version", "description"];
    fn cells(&self) -> Vec<String> {
        let about = match (&self.install_hint, &self.permission) {
            (Some(hint), _) => hint.clone(),
            (None, Some(permission)) if !permission.granted => {
                format!("{} (not allowed; --create allows it)", self.about)
            }
            (None, _) => self.about.clone(),
        };
        vec![self.name.clone(), text_or_dash(&self.created), text_or_dash(&self.available), about]
    }
}
