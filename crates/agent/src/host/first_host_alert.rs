//! Sends the alert that the first host is unreachable, which that host cannot send itself. Two
//! hosts watch it, and the second sends the alert only if the other does not.
//!
//! The first host is the one that runs the control plane. A watch is the configuration that it
//! sends to a watching host: the names of the hosts, the notification channels, and the other
//! watching host, called the partner. A claim identifies a control plane, so a changed claim means
//! that another one has taken over.

use crate::{
    agent::{Agent, CallContext},
    host::{
        files::{blocking, read_json, remove_file, write_json},
        last_contact::LastContact,
        network::STANDBY_FILE,
    },
};
use mainstay_drivers::notifier::NotifierFactory;
use mainstay_model::{
    Error, ErrorKind, NotificationId, Result, Time,
    notification::{Notification, NotificationKind},
};
use mainstay_rpc::verbs::{
    Done, FirstHostWatch, IsFirstHostAlertHandled, SetFirstHostWatch, WatchChannel,
};
use std::{convert::Infallible, path::PathBuf, sync::Arc, time::Duration};
use tokio::{
    task::JoinSet,
    time::{sleep, timeout},
};

/// The alert is sent after this many seconds without a call. That is longer than a restart of
/// Mainstay.
const ALERT_AFTER_SILENT_SECONDS: u32 = 20;
/// The same on a standby: longer than a failover of Mainstay's database and a takeover together.
const STANDBY_ALERT_AFTER_SILENT_SECONDS: u32 = 60;
/// How much longer the second watching host waits.
const SECOND_HOST_DELAY_SECONDS: u32 = 10;
/// How long the message that resolves the alert waits, as a new control plane asks for the highest
/// claim before it sends its own.
const RESOLVE_DELAY_SECONDS: u32 = 5;
const PARTNER_TIMEOUT: Duration = Duration::from_secs(3);
const RETRY_AFTER: Duration = Duration::from_secs(30);
const SEND_ATTEMPTS: u32 = 120;
/// The label under which the watch is encrypted on disk, as its channels have secrets.
const CIPHER_CONTEXT: &str = "watch";

impl Agent {
    fn watch_file(&self) -> PathBuf {
        self.config.data_dir.join("agent/watch.json")
    }

    /// Returns the path of a file that exists while the alert is open.
    fn alert_file(&self) -> PathBuf {
        self.config.data_dir.join("agent/first-host-silent.json")
    }

    fn is_standby(&self) -> bool {
        self.config.data_dir.join(STANDBY_FILE).exists()
    }

    fn alert_after_seconds(&self) -> u32 {
        match self.is_standby() {
            true => STANDBY_ALERT_AFTER_SILENT_SECONDS,
            false => ALERT_AFTER_SILENT_SECONDS,
        }
    }

    pub(crate) async fn set_first_host_watch(
        &self,
        verb: SetFirstHostWatch,
        _: &CallContext,
    ) -> Result<Done> {
        let encrypt = |watch| {
            self.config.sealer.encrypt(
                CIPHER_CONTEXT,
                CIPHER_CONTEXT,
                &serde_json::to_vec(&watch).map_err(Error::internal)?,
            )
        };
        let file = self.watch_file();
        let encrypted = verb.watch.map(encrypt).transpose()?;
        blocking(move || match encrypted {
            Some(encrypted) => write_json(&file, &encrypted),
            None => remove_file(&file),
        })
        .await?;
        Ok(Done {})
    }

    fn read_watch(&self) -> Result<Option<FirstHostWatch>> {
        let Some(encrypted) = read_json::<String>(&self.watch_file())? else { return Ok(None) };
        // The original error is dropped, as it could quote a secret.
        serde_json::from_slice(&self.config.sealer.decrypt(
            CIPHER_CONTEXT,
            CIPHER_CONTEXT,
            &encrypted,
        )?)
        .map_err(|_| Error::integrity("it is not readable"))
    }

    /// Tells the partner whether it need not send the alert: this host still hears the first host,
    /// or has sent the alert itself.
    pub(crate) async fn is_first_host_alert_handled(
        &self,
        _: IsFirstHostAlertHandled,
        _: &CallContext,
    ) -> Result<bool> {
        let contact = self.last_contact.get();
        let hears_first_host =
            contact.was_called && contact.silent_seconds < ALERT_AFTER_SILENT_SECONDS / 2;
        Ok(hears_first_host || contact.is_reported)
    }

    /// Raises and resolves the alert. It runs on every joined host, and never returns.
    pub async fn watch_first_host(&self, notifiers: Arc<dyn NotifierFactory>) -> Infallible {
        // Messages that still wait are dropped when newer ones replace them.
        let mut sending = JoinSet::new();
        let mut is_alert_open = self.alert_file().exists();
        // These two keep the first host's name and the claim from when the alert was sent. A
        // recovery or a standby changes both before the alert is resolved.
        let mut reported_name = self.read_watch().ok().flatten().map(|watch| watch.first);
        let mut claim_before = self.claims.highest.get();
        let mut seconds_reachable = 0;
        loop {
            sleep(Duration::from_secs(1)).await;
            // Note an alert that a channel has accepted, so that the partner does not repeat it.
            while let Some(sent) = sending.try_join_next() {
                if is_alert_open && sent.unwrap_or(false) {
                    self.last_contact.record_alert_sent();
                }
            }
            // Decide whether the alert has to be raised or resolved in this second.
            let contact = self.last_contact.tick();
            let is_reachable =
                contact.was_called && contact.silent_seconds < ALERT_AFTER_SILENT_SECONDS;
            seconds_reachable =
                if is_alert_open && is_reachable { seconds_reachable + 1 } else { 0 };
            let is_unchanged = if is_alert_open {
                seconds_reachable < RESOLVE_DELAY_SECONDS
            } else {
                contact.silent_seconds < self.alert_after_seconds()
            };
            if is_unchanged {
                continue;
            }
            let watch = self
                .read_watch()
                .inspect_err(|e| tracing::warn!("no alert about the first host can be sent: {e}"))
                .ok()
                .flatten();
            if !is_alert_open && !self.should_alert(watch.as_ref(), contact).await {
                continue;
            }
            // Record the change, and then notify the channels.
            is_alert_open = !is_alert_open;
            let file = self.alert_file();
            let clock = self.config.clock;
            // On a full disk the alert is still sent.
            let _ = blocking(move || {
                if is_alert_open { write_json(&file, &clock()) } else { remove_file(&file) }
            })
            .await;
            let claim = self.claims.highest.get();
            if is_alert_open {
                reported_name = watch.as_ref().map(|watch| watch.first.clone());
                claim_before = claim.clone();
            }
            let watch = watch.map(|watch| FirstHostWatch {
                first: reported_name.clone().unwrap_or(watch.first),
                ..watch
            });
            let successor = (claim != claim_before).then_some(claim.machine.as_str());
            // This aborts the messages about the previous state that were not sent yet.
            sending = JoinSet::new();
            let Some(watch) = watch else { continue };
            let outage = is_alert_open
                .then(|| describe_outage(&watch, contact.silent_seconds, self.is_standby()));
            for channel in &watch.channels {
                if is_alert_open || channel.wants_resolved {
                    let notification =
                        build_notification(&watch, channel, outage.as_deref(), successor, clock());
                    sending.spawn(send_with_retries(
                        notifiers.clone(),
                        channel.clone(),
                        notification,
                        clock,
                    ));
                }
            }
        }
    }

    /// Whether this host has to send the alert now.
    async fn should_alert(&self, watch: Option<&FirstHostWatch>, contact: LastContact) -> bool {
        // Nobody can call a machine that lacks its host's address.
        let Some(watch) = watch.filter(|_| self.missing_address().is_none()) else { return false };
        // This comes before any call: seconds are not counted while one waits for a lost host.
        let is_second = matches!(watch.partner, Some((_, true)));
        if is_second
            && contact.silent_seconds < self.alert_after_seconds() + SECOND_HOST_DELAY_SECONDS
        {
            return false;
        }
        // A host that was removed while it was away is no longer called, and the first host refuses
        // it.
        if let Some(first_host) = self.first_host.get()
            && timeout(PARTNER_TIMEOUT, first_host.call(&IsFirstHostAlertHandled {}))
                .await
                .is_ok_and(|r| r.is_err_and(|e| e.kind == ErrorKind::Forbidden))
        {
            let file = self.watch_file();
            let _ = blocking(move || remove_file(&file)).await;
            return false;
        }
        let Some((partner, _)) = &watch.partner else { return true };
        let Some(partner) = self.failover.peers.lock().get(partner).cloned() else { return true };
        let answer = timeout(PARTNER_TIMEOUT, partner.call(&IsFirstHostAlertHandled {})).await;
        let is_handled_by_partner = matches!(answer, Ok(Ok(true)));
        !is_handled_by_partner
    }
}

fn describe_outage(
    FirstHostWatch { first: first_host, own: this_host, .. }: &FirstHostWatch,
    seconds: u32,
    is_standby: bool,
) -> String {
    if is_standby {
        return format!(
            "standby {this_host} has seen no host run the control plane for {seconds} seconds; the \
             last one was {first_host}. There are no backups, no WAL archiving and no other alerts. \
             Run `mainstay status` on host {this_host}, and follow its advice"
        );
    }
    format!(
        "host {this_host} has not heard from Mainstay on the first host, {first_host}, for {seconds} \
         seconds. If that host is down, there are no backups, no WAL archiving and no other alerts \
         until it is back. Clusters with automatic failover go on; `mainstay status` on host \
         {this_host} shows their primaries. Start Mainstay on {first_host}, or if the machine is \
         lost, run `mainstay recover --control-plane` on a new one"
    )
}

/// Builds the alert with the text in `outage`, or else the message that resolves it. `successor` is
/// the machine of a control plane that has replaced the silent one.
fn build_notification(
    FirstHostWatch { first: first_host, own: this_host, .. }: &FirstHostWatch,
    channel: &WatchChannel,
    outage: Option<&str>,
    successor: Option<&str>,
    at: Time,
) -> Notification {
    let (kind, title, text) = match outage {
        Some(text) => (
            NotificationKind::AlertRaised,
            format!("{first_host}: first host unreachable"),
            text.into(),
        ),
        None => (
            NotificationKind::AlertCleared,
            format!("{first_host}: first host unreachable (resolved)"),
            match successor {
                Some(machine) => {
                    format!(
                        "Host {this_host} hears from a new Mainstay on machine {machine}, which has replaced the one on {first_host}"
                    )
                }
                None => format!("Host {this_host} hears from Mainstay again"),
            },
        ),
    };
    let project = channel.project.clone();
    let object_kind = "host".into();
    let object = first_host.clone();
    Notification {
        id: NotificationId::new(),
        project,
        kind,
        at,
        cluster: None,
        object_kind,
        object,
        needs_no_action: outage.is_none(),
        title,
        text,
        link: None,
        manual_link: None,
    }
}

/// Returns whether the channel accepted the notification.
async fn send_with_retries(
    notifiers: Arc<dyn NotifierFactory>,
    channel: WatchChannel,
    notification: Notification,
    clock: fn() -> Time,
) -> bool {
    for _ in 0..SEND_ATTEMPTS {
        let sent =
            async { notifiers.open(&channel.spec, vec![])?.send(&notification, clock()).await };
        let Err(e) = sent.await else { return true };
        tracing::warn!(
            inside = e.internal_detail,
            "notification channel {} did not accept \"{}\": {e}",
            channel.spec.name,
            notification.title
        );
        if !e.is_transient() {
            break;
        }
        sleep(RETRY_AFTER).await;
    }
    false
}
