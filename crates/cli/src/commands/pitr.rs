//! `mainstay cluster pitr …`

use crate::{
    args::cluster::{Pitr, PitrState},
    exit::{Exit, Failure, Outcome},
    output::{Show, card, clean, local, note, or_dash, yes_no},
    session::Session,
};
use mainstay_api_types::{PointInTime, SetPointInTime, routes};
use mainstay_model::text::pluralize;

pub(crate) async fn set(s: &Session, a: Pitr) -> Outcome {
    let (state, name) = a.state_and_cluster().map_err(Failure::usage)?;
    if state == PitrState::Show {
        return show(s, name).await;
    }
    let body = SetPointInTime {
        on: state == PitrState::On,
        storages: a.storages.concat(),
        keep_days: a.keep_days,
    };
    if s.perform(routes::set_point_in_time(name, &body)).await?.is_none() {
        return Ok(Exit::Done);
    }
    show(s, name).await?;
    if state == PitrState::On {
        note(format!(
            "next: mainstay restore plan --until TIME --to {name}, or --from-cluster {name} --new NAME"
        ));
    }
    Ok(Exit::Done)
}

async fn show(s: &Session, name: &str) -> Outcome {
    s.show(&s.get(routes::show_point_in_time(name)).await?)?;
    Ok(Exit::Done)
}

/// One line of a cluster's card.
pub fn line(p: &PointInTime) -> String {
    match (p.on, p.from, p.to) {
        (_, Some(from), Some(to)) => {
            let gaps = if p.gaps.is_empty() {
                String::new()
            } else {
                format!(", {}", pluralize(p.gaps.len(), "gap"))
            };
            format!(
                "{} to {}{gaps}{}",
                local(from),
                local(to),
                if p.on { "" } else { " (WAL archiving is disabled)" }
            )
        }
        (true, ..) => format!(
            "not available yet: {}",
            p.waiting.as_deref().map_or("waiting for a good backup".into(), clean)
        ),
        (false, ..) => "disabled".into(),
    }
}

impl Show for PointInTime {
    fn people(&self) -> String {
        let fields = [
            ("enabled", yes_no(self.on)),
            ("recovery window", line(self)),
            ("retention", or_dash(self.keep_days, |d| format!("at least {}", pluralize(d, "day")))),
        ];
        let mut lines = vec![card(&fields)];
        if let (Some(to), Some(waiting)) = (self.to, &self.waiting) {
            lines.push(format!("gap since {}: {}", local(to), clean(waiting)));
        }
        lines
            .extend(self.gaps.iter().map(|g| format!("gap: {} to {}", local(g.from), local(g.to))));
        lines.extend(self.storages.iter().map(|p| {
            let trouble = p.trouble.as_ref().map(|t| format!("; {}", clean(t))).unwrap_or_default();
            format!(
                "storage {}: WAL archived up to {}{trouble}",
                clean(&p.storage),
                or_dash(p.to, local)
            )
        }));
        lines.extend(self.trouble.iter().map(|t| format!("problem: {}", clean(t))));
        lines.extend(
            self.breaks
                .iter()
                .map(|b| format!("interrupted at {}: {}", local(b.at), clean(&b.sentence))),
        );
        lines.join("\n")
    }
}
