//! Sends the alert that the first host is silent, as that host cannot. Two hosts do this, and the
//! second only if the first does not.

use crate::{
    agent::{Agent, CallContext},
    host::{
        files::{blocking, read_json, remove_file, write_json},
        last_contact::LastContact,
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

/// Longer than a restart of Mainstay or the takeover by a standby.
const SILENT_SECONDS: u32 = 20;
/// How much longer the second host waits.
const SECOND_WAITS_SECONDS: u32 = 10;
/// A new control plane asks for the highest claim before it sends its own. The message that
/// resolves the alert waits for that.
const BACK_SECONDS: u32 = 5;
const PARTNER_TIMEOUT: Duration = Duration::from_secs(3);
const RETRY_AFTER: Duration = Duration::from_secs(30);
const TRIES: u32 = 120;
const SEALED_AS: &str = "watch";

impl Agent {
    fn watch_file(&self) -> PathBuf {
        self.config.data_dir.join("agent/watch.json")
    }

    /// It exists while the alert is open.
    fn alert_file(&self) -> PathBuf {
        self.config.data_dir.join("agent/first-host-silent.json")
    }

    pub(crate) async fn set_first_host_watch(
        &self,
        verb: SetFirstHostWatch,
        _: &CallContext,
    ) -> Result<Done> {
        let seal = |watch| {
            self.config.sealer.encrypt(
                SEALED_AS,
                SEALED_AS,
                &serde_json::to_vec(&watch).map_err(Error::internal)?,
            )
        };
        let file = self.watch_file();
        let sealed = verb.watch.map(seal).transpose()?;
        blocking(move || {
            sealed.map_or_else(|| remove_file(&file), |sealed| write_json(&file, &sealed))
        })
        .await
        .map(|()| Done {})
    }

    fn watch(&self) -> Result<Option<FirstHostWatch>> {
        let Some(sealed) = read_json::<String>(&self.watch_file())? else { return Ok(None) };
        // Without the original error, as that would quote a secret.
        serde_json::from_slice(&self.config.sealer.decrypt(SEALED_AS, SEALED_AS, &sealed)?)
            .map_err(|_| Error::integrity("it is not readable"))
    }

    pub(crate) async fn is_first_host_alert_handled(
        &self,
        _: IsFirstHostAlertHandled,
        _: &CallContext,
    ) -> Result<bool> {
        let heard = self.last_contact.heard();
        Ok(heard.was_called && heard.silent_seconds < SILENT_SECONDS / 2 || heard.is_reported)
    }

    /// For a host that joined.
    pub async fn watch_first_host(&self, notifiers: Arc<dyn NotifierFactory>) -> Infallible {
        // Messages that still wait are dropped when newer ones replace them.
        let mut sending = JoinSet::new();
        let mut is_open = self.alert_file().exists();
        // What held when the alert was sent. A recovery or a standby changes both before it is
        // resolved.
        let mut reported = self.watch().ok().flatten().map(|watch| watch.first);
        let mut claim_before = self.claims.highest.get();
        let mut seconds_back = 0;
        loop {
            sleep(Duration::from_secs(1)).await;
            while let Some(sent) = sending.try_join_next() {
                if is_open && sent.unwrap_or(false) {
                    self.last_contact.note_reported();
                }
            }
            let heard = self.last_contact.tick();
            let is_back = heard.was_called && heard.silent_seconds < SILENT_SECONDS;
            seconds_back = if is_open && is_back { seconds_back + 1 } else { 0 };
            if if is_open {
                seconds_back < BACK_SECONDS
            } else {
                heard.silent_seconds < SILENT_SECONDS
            } {
                continue;
            }
            let watch = self
                .watch()
                .inspect_err(|e| tracing::warn!("no alert about the first host can be sent: {e}"))
                .ok()
                .flatten();
            if !is_open && !self.is_due(watch.as_ref(), heard).await {
                continue;
            }
            is_open = !is_open;
            let file = self.alert_file();
            let clock = self.config.clock;
            // On a full disk the alert is still sent.
            let _ =
                blocking(
                    move || if is_open { write_json(&file, &clock()) } else { remove_file(&file) },
                )
                .await;
            let claim = self.claims.highest.get();
            if is_open {
                reported = watch.as_ref().map(|watch| watch.first.clone());
                claim_before = claim.clone();
            }
            let watch = watch.map(|watch| FirstHostWatch {
                first: reported.clone().unwrap_or(watch.first),
                ..watch
            });
            let successor = (claim != claim_before).then_some(claim.machine.as_str());
            let wanted = watch
                .iter()
                .flat_map(|watch| watch.channels.iter().map(move |channel| (watch, channel)));
            let wanted = wanted.filter(|(_, channel)| is_open || channel.wants_resolved);
            let notices = wanted
                .map(|(watch, to)| (to.clone(), notice(watch, to, is_open, successor, clock())));
            sending =
                notices.map(|(to, notice)| send(notifiers.clone(), to, notice, clock)).collect();
        }
    }

    async fn is_due(&self, watch: Option<&FirstHostWatch>, heard: LastContact) -> bool {
        // Nobody can call a machine that lacks its host's address.
        let Some(watch) = watch.filter(|_| self.missing_address().is_none()) else { return false };
        // A host that was removed while it was away is no longer called, and the first host refuses
        // it.
        if let Some(first) = self.first_host.get()
            && timeout(PARTNER_TIMEOUT, first.call(&IsFirstHostAlertHandled {}))
                .await
                .is_ok_and(|r| r.is_err_and(|e| e.kind == ErrorKind::Forbidden))
        {
            let file = self.watch_file();
            let _ = blocking(move || remove_file(&file)).await;
            return false;
        }
        let Some((partner, sends_first)) = &watch.partner else { return true };
        if *sends_first && heard.silent_seconds < SILENT_SECONDS + SECOND_WAITS_SECONDS {
            return false;
        }
        let Some(partner) = self.failover.peers.lock().get(partner).cloned() else { return true };
        !matches!(
            timeout(PARTNER_TIMEOUT, partner.call(&IsFirstHostAlertHandled {})).await,
            Ok(Ok(true))
        )
    }
}

/// `successor` is the machine of a control plane that has replaced the silent one.
fn notice(
    FirstHostWatch { first, own, .. }: &FirstHostWatch,
    channel: &WatchChannel,
    is_open: bool,
    successor: Option<&str>,
    at: Time,
) -> Notification {
    let (kind, title, text) = match is_open {
        true => (
            NotificationKind::AlertRaised,
            format!("{first}: first host unreachable"),
            format!(
                "host {own} has not heard from Mainstay on the first host, {first}, for {SILENT_SECONDS} seconds. If that host is down, there \
                 are no backups, no WAL archiving and no other alerts until it is back. Clusters with automatic failover go on; `mainstay \
                 status` on host {own} shows their primaries. Start Mainstay on {first}, or if the machine is lost, run `mainstay recover \
                 --control-plane` on a new one"
            ),
        ),
        false => (
            NotificationKind::AlertCleared,
            format!("{first}: first host unreachable (resolved)"),
            match successor {
                Some(machine) => {
                    format!(
                        "Host {own} hears from a new Mainstay on machine {machine}, which has replaced the one on {first}"
                    )
                }
                None => format!("Host {own} hears from Mainstay again"),
            },
        ),
    };
    let project = channel.project.clone();
    let object_kind = "host".into();
    let object = first.clone();
    Notification {
        id: NotificationId::new(),
        project,
        kind,
        at,
        cluster: None,
        object_kind,
        object,
        needs_no_action: !is_open,
        title,
        text,
        link: None,
        manual_link: None,
    }
}

/// Whether the channel accepted it.
async fn send(
    notifiers: Arc<dyn NotifierFactory>,
    channel: WatchChannel,
    notice: Notification,
    clock: fn() -> Time,
) -> bool {
    for _ in 0..TRIES {
        let sent = async { notifiers.open(&channel.spec, vec![])?.send(&notice, clock()).await };
        let Err(e) = sent.await else { return true };
        tracing::warn!(
            inside = e.internal_detail,
            "notification channel {} did not accept \"{}\": {e}",
            channel.spec.name,
            notice.title
        );
        if !e.is_transient() {
            break;
        }
        sleep(RETRY_AFTER).await;
    }
    false
}
