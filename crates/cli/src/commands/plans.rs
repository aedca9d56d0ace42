//! `mainstay plan …`

use crate::{
    args::plan::PlanVerb,
    exit::Outcome,
    output::{Row, or_dash},
    session::Session,
};
use mainstay_api_types::{SizePlan, routes};
use mainstay_model::amount::approximate_size;

pub(crate) async fn run(session: &Session, verb: PlanVerb) -> Outcome<()> {
    match verb {
        PlanVerb::List => session.list_and_show(routes::list_plans()).await,
    }
}

impl Row for SizePlan {
    const EMPTY_MESSAGE: &'static str = "no plans";
    const HEADER: &'static [&'static str] =
        &["name", "cpus", "memory", "disk", "price per month", "note"];
    fn cells(&self) -> Vec<String> {
        let shared = self.shared.then(|| "shared by all nodes, without limits".to_string());
        vec![
            self.name.clone(),
            self.cpus.to_string(),
            approximate_size(self.memory_bytes),
            approximate_size(self.storage_bytes),
            or_dash(self.price_per_month, |price| price.to_string()),
            self.unavailable.clone().or(shared).unwrap_or_default(),
        ]
    }
}
