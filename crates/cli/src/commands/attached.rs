//! `mainstay cluster attach` and `mainstay restore steps`

use super::cluster::first_schedule;
use crate::{
    args::attach::Attach,
    exit::{Exit, Outcome},
    input,
    output::{Format, Show, clean, note, write},
    session::Session,
};
use mainstay_api_types::{AttachCluster, RestoreSteps, routes};
use mainstay_model::backup::RestoreStep;
use std::io::IsTerminal;

pub(crate) async fn attach(s: &Session, a: Attach) -> Outcome {
    let body = AttachCluster {
        name: a.name.clone(),
        engine: a.engine,
        settings: a.settings.into_iter().collect(),
        user: a.username,
        password: input::secret(a.password_file.as_deref())?
            .map(|password| password.reveal().into()),
        schedule: first_schedule(a.schedule),
    };
    let Some(done) = s.result(routes::attach_cluster(&body)).await? else { return Ok(Exit::Done) };
    s.show(&s.get(routes::show_cluster(done.cluster.as_str())).await?)?;
    note(format!(
        "next: mainstay backup create {0}; to see the schedule: mainstay schedule show {0}",
        a.name
    ));
    Ok(Exit::Done)
}

/// A person at a terminal gets one step at a time.
pub(crate) async fn steps(s: &Session, backup: &str) -> Outcome<()> {
    let all = s.get(routes::show_restore_steps(backup)).await?;
    if s.format() == Format::Json
        || !std::io::stdin().is_terminal()
        || !std::io::stdout().is_terminal()
    {
        return s.show(&all);
    }
    note("run the commands in another terminal");
    for (at, step) in all.steps.iter().enumerate() {
        write(&format!("\n{}\n", numbered(at, &all, step)))?;
        if at + 1 < all.steps.len() {
            note("press Enter when this step is done, or Ctrl-C to stop");
            let answer =
                tokio::task::spawn_blocking(|| std::io::stdin().read_line(&mut String::new()))
                    .await;
            if !matches!(answer, Ok(Ok(1..))) {
                break;
            }
        }
    }
    Ok(())
}

fn numbered(at: usize, all: &RestoreSteps, step: &RestoreStep) -> String {
    let commands: String =
        step.commands.iter().map(|command| format!("\n    {}", clean(command))).collect();
    format!(
        "Step {} of {}: {}\n  {}{commands}",
        at + 1,
        all.steps.len(),
        clean(&step.title),
        clean(&step.text)
    )
}

impl Show for RestoreSteps {
    fn people(&self) -> String {
        self.steps
            .iter()
            .enumerate()
            .map(|(at, step)| numbered(at, self, step))
            .collect::<Vec<_>>()
            .join("\n\n")
    }
}
