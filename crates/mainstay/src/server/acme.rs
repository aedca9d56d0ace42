//! `mainstay up --acme`: orders the public certificate whenever that is due, and stores it with the
//! account.

use super::{config::Config, data_dir, tls};
use mainstay_cli::args::process::Up;
use mainstay_control::{
    App, plan::monitoring::public_certificate::PublicCertificate,
    requests::monitoring::public_certificate, tasks::supervisor,
};
use mainstay_identity::acme::{
    self, Certificates, Failure, Flags, IssuedCertificate, Record, Settings,
};
use mainstay_model::{Error, Result, text};
use std::{
    io::ErrorKind,
    net::IpAddr,
    path::{Path, PathBuf},
    sync::Arc,
    time::Duration,
};
use tokio_util::sync::CancellationToken;

const TASK: &str = "acme";
/// The longest sleep between two checks, as the clock can jump and a machine can be suspended.
const LONGEST_SLEEP_SECONDS: f64 = 60.0;

/// Reads the ACME settings from the flags. Returns `None` without `--acme`.
pub fn settings(up: &Up) -> Result<Option<Settings>> {
    if !up.acme.acme {
        return Ok(None);
    }
    let read = |file: &Path| {
        let content = std::fs::File::open(file).map_err(Error::from).and_then(text::read);
        content.map_err(|e| {
            Error::invalid("acme_directory_ca", format!("{} cannot be read: {e}", file.display()))
        })
    };
    let directory_ca = up.acme.acme_directory_ca.as_deref().map(read).transpose()?;
    let flags = Flags {
        public_url: up.public_url.as_deref(),
        listen: up.listen,
        directory: up.acme.acme_directory.as_deref(),
        directory_ca: directory_ca.as_deref(),
        email: up.acme.acme_email.as_deref(),
        http_port: up.acme.acme_http_port,
    };
    Settings::new(flags).map(Some)
}

/// Puts the stored certificate into use, and renews it until `shutdown`. Call it before the
/// background tasks start, so that an open alert outlasts a restart.
pub(super) fn start(
    app: &Arc<App>,
    config: &Config,
    https: Option<&tls::HttpsConfig>,
    data_dir: &Path,
    shutdown: &CancellationToken,
) {
    let Some(settings) = config.acme.clone() else { return };
    let Some(certificates) = https.and_then(|https| https.acme.clone()) else { return };
    let file = tls::authority_dir(data_dir).join("acme.json");
    let stored = read_record(&file).inspect_err(|e| {
        tracing::error!("{} cannot be read, and is replaced: {e}", file.display())
    });
    let mut record = Record::resume(stored.unwrap_or_default(), settings, super::now());
    if let Some(issued) = &record.issued
        && let Err(failure) = certificates.load(&issued.chain, &issued.key)
    {
        tracing::error!("the certificate in {} is replaced: {}", file.display(), failure.reason);
        record.issued = None;
    }
    let renewal = Renewal {
        app: app.clone(),
        certificates,
        address: config.listen.ip(),
        file,
        record,
        is_saved: true,
    };
    public_certificate::report(app, renewal.state());
    tokio::spawn(shutdown.clone().run_until_cancelled_owned(renewal.run()));
}

fn read_record(file: &Path) -> Result<Option<Record>> {
    let bytes = match std::fs::read(file) {
        Err(e) if e.kind() == ErrorKind::NotFound => return Ok(None),
        read => read?,
    };
    // The message of the parser can quote a key.
    serde_json::from_slice(&bytes).map_err(|_| Error::integrity("the file is damaged"))
}

struct Renewal {
    app: Arc<App>,
    certificates: Arc<Certificates>,
    address: IpAddr,
    file: PathBuf,
    record: Record,
    /// Whether `file` is up to date with `record`. If not, the next check writes it.
    is_saved: bool,
}

impl Renewal {
    async fn run(mut self) {
        let app = self.app.clone();
        loop {
            supervisor::run_supervised(&app, TASK, self.order_if_due()).await;
            public_certificate::report(&app, self.state());
            let now = super::now();
            let seconds = self.record.next_order(now).seconds_since(now);
            tokio::time::sleep(Duration::from_secs_f64(seconds.clamp(1.0, LONGEST_SLEEP_SECONDS)))
                .await;
        }
    }

    /// Asks the CA when to renew the certificate, if that is due. A failure leaves the planned
    /// renewal unchanged, so it raises no alert.
    async fn fetch_advice_if_due(&mut self) {
        let now = super::now();
        let Some(issued) = self.record.due_for_check(now) else { return };
        let advice = acme::fetch_renewal_advice(&self.record.settings, issued, now).await;
        if let Err(reason) = &advice {
            tracing::warn!(
                "the CA at {} did not say when to renew the public certificate ({reason}); \
                 Mainstay asks again in an hour",
                self.record.settings.ca()
            );
        }
        self.record.end_check(advice.ok(), now);
        self.is_saved = false;
    }

    /// Orders a certificate if that is due. A failed order is no error here: it is stored in the
    /// record, which `state` reports.
    async fn order_if_due(&mut self) -> Result<()> {
        self.fetch_advice_if_due().await;
        let now = super::now();
        if now < self.record.next_order(now) {
            return if self.is_saved { Ok(()) } else { self.save() };
        }
        self.record.begin_order(now);
        let result = self.order().await;
        self.record.end_order(result, super::now());
        let saved = self.save();
        let state = self.state();
        tracing::info!("{}", state.sentence(super::now()));
        public_certificate::audit_order(&self.app, &state).await?;
        saved
    }

    /// Orders a certificate. The attempt is saved first, so that it is known after a restart.
    async fn order(&mut self) -> Result<IssuedCertificate, Failure> {
        self.save()
            .map_err(|e| Failure::new(format!("{e}; check the disk of the data directory")))?;
        acme::order(&mut self.record, &self.certificates, self.address, super::now).await
    }

    fn save(&mut self) -> Result<()> {
        let json = serde_json::to_vec(&self.record).map_err(Error::internal)?;
        let written = data_dir::write_secret(&self.file, &json);
        self.is_saved = written.is_ok();
        written.map_err(|e| e.context(format!("{} cannot be written", self.file.display())))
    }

    fn state(&self) -> PublicCertificate {
        PublicCertificate {
            name: self.record.settings.name.clone(),
            ca: self.record.settings.ca().into(),
            until: self.record.issued.as_ref().map(|issued| issued.until),
            next_order: self.record.next_order(super::now()),
            failure: self.record.failure().map(String::from),
        }
    }
}
