//! Rents machines through the APIs of cloud providers, and sets them up as hosts over SSH. A new
//! provider is one file and one line here.

mod digitalocean;
mod ec2;
mod hetzner;
mod http;
mod names;
mod ssh;

pub use ssh::{OpenSsh, known_fingerprint};

use mainstay_drivers::provider::{Provider, ProviderFactory, ProviderSpec};
use mainstay_model::{Error, Result, error::sanitize};
use std::sync::Arc;

type OpenProvider = fn(&ProviderSpec) -> Result<Arc<dyn Provider>>;

const PROVIDERS: [(&str, OpenProvider); 3] =
    [("hetzner", hetzner::open), ("digitalocean", digitalocean::open), ("ec2", ec2::open)];

pub fn kinds() -> Vec<&'static str> {
    PROVIDERS.iter().map(|(kind, _)| *kind).collect()
}

pub struct OpenProviders;

impl ProviderFactory for OpenProviders {
    fn open(&self, spec: &ProviderSpec) -> Result<Arc<dyn Provider>> {
        let wanted = &spec.account.kind;
        let unknown = || {
            Error::invalid(
                "kind",
                format!(
                    "\"{}\" is not a kind of provider; use {}",
                    sanitize(wanted),
                    kinds().join(", ")
                ),
            )
        };
        PROVIDERS
            .iter()
            .find(|(kind, _)| kind == wanted)
            .ok_or_else(unknown)
            .and_then(|(_, open)| open(spec))
    }
}
