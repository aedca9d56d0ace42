//! Collects the metrics for one scrape, and encodes them in the text format of Prometheus or
//! OpenMetrics. Each scrape starts with empty families, so adding to a counter once sets its value.

use mainstay_model::{Error, Result};
use prometheus_client::{
    encoding::text,
    metrics::{counter::Counter, family::Family, gauge::Gauge},
    registry::Registry,
};
use std::{collections::BTreeMap, sync::atomic::AtomicU64};

pub(super) type Labels = Vec<(&'static str, String)>;
type Gauges = Family<Labels, Gauge<f64, AtomicU64>>;

#[derive(Default)]
pub(super) struct Families {
    registry: Registry,
    known: BTreeMap<String, Gauges>,
    counters: BTreeMap<String, Family<Labels, Counter>>,
}

impl Families {
    pub fn set(&mut self, name: &str, help: &str, labels: &Labels, value: f64) {
        let family = self.known.entry(name.into()).or_insert_with(|| {
            let family = Gauges::default();
            self.registry.register(format!("mainstay_{name}"), help, family.clone());
            family
        });
        family.get_or_create(labels).set(value);
    }

    /// The name of the series is `name` with `_total`. No gauge may have this `name`.
    pub fn set_counter(&mut self, name: &str, help: &str, labels: &Labels, value: u64) {
        let family = self.counters.entry(name.into()).or_insert_with(|| {
            let family = Family::<Labels, Counter>::default();
            self.registry.register(format!("mainstay_{name}"), help, family.clone());
            family
        });
        family.get_or_create(labels).inc_by(value);
    }

    /// The formats differ only in the lines that describe a counter: OpenMetrics names it without
    /// `_total` there.
    pub fn encode(&self, is_openmetrics: bool) -> Result<String> {
        let mut out = String::new();
        text::encode(&mut out, &self.registry).map_err(Error::internal)?;
        if is_openmetrics {
            return Ok(out);
        }
        for name in self.counters.keys() {
            for keyword in ["HELP", "TYPE"] {
                out = out.replacen(
                    &format!("\n# {keyword} mainstay_{name} "),
                    &format!("\n# {keyword} mainstay_{name}_total "),
                    1,
                );
            }
        }
        Ok(out)
    }
}
