//! `mainstay cluster attach` and `mainstay restore steps`

use crate::{
    args::attach::Attach,
    exit::Outcome,
    input,
    output::{Format, Show, clean, note, write},
    session::Session,
};
use mainstay_api_types::{AttachCluster, RestoreSteps, routes};
use mainstay_model::backup::RestoreStep;
use std::io::IsTerminal;

pub(crate) async fn attach(session: &Session, args: Attach) -> Outcome<()> {
    let body = AttachCluster {
        name: args.name.clone(),
        engine: args.engine,
        settings: args.settings.into_iter().collect(),
        user: args.username,
        password: input::read_secret(args.password_file.as_deref())?
            .map(|password| password.reveal().into()),
        schedule: args.schedule.to_request(),
    };
    session.perform_and_show(routes::attach_cluster(&body)).await?;
    note(format!(
        "next: mainstay backup create {0}; to see the schedule: mainstay schedule show {0}",
        args.name
    ));
    Ok(())
}

/// Shows the steps of a manual restore. A user at a terminal gets one step at a time.
pub(crate) async fn show_steps(session: &Session, backup: &str) -> Outcome<()> {
    let guide = session.get(routes::show_restore_steps(backup)).await?;
    if session.format() == Format::Json
        || !std::io::stdin().is_terminal()
        || !std::io::stdout().is_terminal()
    {
        return session.show(&guide);
    }
    note("run the commands in another terminal");
    for (index, step) in guide.steps.iter().enumerate() {
        write(&format!("\n{}\n", format_step(index, &guide, step)))?;
        if index + 1 < guide.steps.len() {
            note("press Enter when this step is done, or Ctrl-C to stop");
            let answer =
                tokio::task::spawn_blocking(|| std::io::stdin().read_line(&mut String::new()))
                    .await;
            // Reading 0 bytes means that standard input has ended.
            let has_pressed_enter = matches!(answer, Ok(Ok(1..)));
            if !has_pressed_enter {
                break;
            }
        }
    }
    Ok(())
}

fn format_step(index: usize, guide: &RestoreSteps, step: &RestoreStep) -> String {
    let commands: String =
        step.commands.iter().map(|command| format!("\n    {}", clean(command))).collect();
    format!(
        "Step {} of {}: {}\n  {}{commands}",
        index + 1,
        guide.steps.len(),
        clean(&step.title),
        clean(&step.text)
    )
}

impl Show for RestoreSteps {
    fn to_text(&self) -> String {
        self.steps
            .iter()
            .enumerate()
            .map(|(index, step)| format_step(index, self, step))
            .collect::<Vec<_>>()
            .join("\n\n")
    }
}
