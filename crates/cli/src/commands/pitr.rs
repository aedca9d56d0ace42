//! `mainstay cluster pitr …`

use crate::{
    args::cluster::{Pitr, PitrState},
    exit::{Failure, Outcome},
    output::{Show, card, clean, local_time, note, or_dash, yes_no},
    session::Session,
};
use mainstay_api_types::{PointInTime, SetPointInTime, routes};
use mainstay_model::text::pluralize;

pub(crate) async fn run(session: &Session, args: Pitr) -> Outcome<()> {
    let (state, name) = args.state_and_cluster().map_err(Failure::usage)?;
    if state == PitrState::Show {
        return show(session, name).await;
    }
    let body = SetPointInTime {
        on: state == PitrState::On,
        storages: args.storages.concat(),
        keep_days: args.keep_days,
    };
    session.perform(routes::set_point_in_time(name, &body)).await?;
    show(session, name).await?;
    if state == PitrState::On {
        note(format!(
            "next: mainstay restore plan --until TIME --to {name}, or --from-cluster {name} --new NAME"
        ));
    }
    Ok(())
}

async fn show(session: &Session, name: &str) -> Outcome<()> {
    session.get_and_show(routes::show_point_in_time(name)).await
}

/// Describes the recovery window in one line.
pub fn describe_window(pitr: &PointInTime) -> String {
    match (pitr.on, pitr.from, pitr.to) {
        (_, Some(from), Some(to)) => {
            let gaps = if pitr.gaps.is_empty() {
                String::new()
            } else {
                format!(", {}", pluralize(pitr.gaps.len(), "gap"))
            };
            format!(
                "{} to {}{gaps}{}",
                local_time(from),
                local_time(to),
                if pitr.on { "" } else { " (WAL archiving is disabled)" }
            )
        }
        (true, ..) => format!(
            "not available yet: {}",
            pitr.waiting.as_deref().map_or("waiting for a good backup".into(), clean)
        ),
        (false, ..) => "disabled".into(),
    }
}

impl Show for PointInTime {
    fn to_text(&self) -> String {
        let fields = [
            ("enabled", yes_no(self.on)),
            ("recovery window", describe_window(self)),
            ("replay tested to", or_dash(self.replayed_to, local_time)),
            (
                "retention",
                or_dash(self.keep_days, |days| format!("at least {}", pluralize(days, "day"))),
            ),
        ];
        let mut lines = vec![card(&fields)];
        if let (Some(to), Some(waiting)) = (self.to, &self.waiting) {
            lines.push(format!("gap since {}: {}", local_time(to), clean(waiting)));
        }
        lines.extend(
            self.gaps
                .iter()
                .map(|gap| format!("gap: {} to {}", local_time(gap.from), local_time(gap.to))),
        );
        lines.extend(self.storages.iter().map(|archive| {
            let problem = archive
                .trouble
                .as_ref()
                .map(|problem| format!("; {}", clean(problem)))
                .unwrap_or_default();
            format!(
                "storage {}: WAL archived up to {}{problem}",
                clean(&archive.storage),
                or_dash(archive.to, local_time)
            )
        }));
        lines.extend(self.trouble.iter().map(|problem| format!("problem: {}", clean(problem))));
        lines.extend(self.breaks.iter().map(|interruption| {
            format!(
                "interrupted at {}: {}",
                local_time(interruption.at),
                clean(&interruption.sentence)
            )
        }));
        lines.join("\n")
    }
}
