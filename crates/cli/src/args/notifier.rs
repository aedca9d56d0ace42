//! `mainstay notifier …` and `mainstay alert …`

use super::{
    targets::ClusterFilter,
    values::{List, parse_names},
};
use clap::{Args, Subcommand, ValueEnum};
use mainstay_model::threshold::Threshold;
use std::path::PathBuf;

#[derive(Debug, Args)]
pub struct Notifier {
    #[command(subcommand)]
    pub verb: NotifierVerb,
}

#[derive(Debug, Subcommand)]
pub enum NotifierVerb {
    /// Add a notification channel: e-mail, webhook, Slack, Discord, Teams or ntfy
    #[command(after_help = "\
Events:
  problems          everything that needs attention, and the end of alerts and restores (default)
  all               all events, including future types
  backup_succeeded, backup_failed, backup_overdue
  backup_partial    a copy of the backup is missing
  drill_failed      a restore test failed
  storage_unhealthy a backup storage failed its check
  restore_done, promotion_done, resync_done, upgrade_done, migration_done, failover
  alert_raised, alert_cleared
  heartbeat         a request every minute, for a monitoring service that warns when the requests stop;
                    only for a webhook without other events, and not a part of all

A webhook receives a POST request with a JSON body and these headers:
  Mainstay-Event      the event
  Mainstay-Delivery   ID of the message; a retry has the same ID, so use the ID to ignore duplicates
  Mainstay-Signature  t=SECONDS,v1=HEX, where HEX is the HMAC-SHA256 of \"SECONDS.BODY\" with the secret
Without --secret-file, a secret is generated and shown once. That of a heartbeat is not shown.

E-mail is sent with TLS (smtps://) or STARTTLS (smtp://). Unencrypted e-mail is only sent to a mail server on a
loopback address, such as localhost.

Examples:
  mainstay notifier add team --kind slack --url-file slack.url
  mainstay notifier add ops --kind webhook --url https://hooks.example.com/mainstay --secret-file hook.secret
  mainstay notifier add mail --kind email --smtp smtp://mail.example.com --from mainstay@example.com \\
      --to ops@example.com --username mainstay --password-file mail.password --events backup_failed,backup_overdue")]
    Add(Add),
    /// List the notification channels of the project
    #[command(after_help = "Example:\n  mainstay notifier list")]
    List,
    /// Show a notification channel and its undelivered messages
    #[command(after_help = "Example:\n  mainstay notifier show ops")]
    Show(NotifierArgs),
    /// Send a test message and show the response
    #[command(
        after_help = "Exits with 1 if the message was not accepted.\n\nExample:\n  mainstay notifier test ops"
    )]
    Test(NotifierArgs),
    /// Change the events, URL, secret or password of a notification channel
    #[command(after_help = "\
If the channel has a secret, a new URL needs --secret-file too. To change a mail server or the recipients, add another channel.

Examples:
  mainstay notifier set ops --events backup_failed,backup_overdue
  mainstay notifier set team --url-file slack.url
  mainstay notifier set ops --pause")]
    Set(Set),
    /// Remove a notification channel and its unsent messages
    #[command(after_help = "Example:\n  mainstay notifier remove ops")]
    Remove(NotifierArgs),
}

#[derive(Debug, Args)]
pub struct NotifierArgs {
    /// Name or ID of the notification channel
    pub notifier: String,
}

#[derive(Debug, Args)]
pub struct Add {
    /// Name: 2 to 40 lower-case letters, digits and dashes
    pub name: String,
    /// Kind of channel: email, webhook, slack, discord, teams or ntfy
    #[arg(long)]
    pub kind: String,
    /// URL that receives the messages; for ntfy, it ends with the topic
    #[arg(long)]
    pub url: Option<String>,
    /// File with that URL; use it where the URL is a secret, as with Slack, Discord and Teams
    #[arg(long, value_name = "FILE", conflicts_with = "url")]
    pub url_file: Option<PathBuf>,
    /// For webhook: file with the secret that signs the messages [default: generated and shown
    /// once]; for ntfy: an access token
    #[arg(long, value_name = "FILE")]
    pub secret_file: Option<PathBuf>,
    /// For email: mail server, smtps://host[:port], or smtp://host[:port] for STARTTLS
    #[arg(long, value_name = "URL")]
    pub smtp: Option<String>,
    /// For email: sender address
    #[arg(long, value_name = "ADDRESS")]
    pub from: Option<String>,
    /// For email: recipient address; may be repeated
    #[arg(long, value_name = "ADDRESS", num_args = 1.., value_parser = parse_recipients)]
    pub to: Vec<List>,
    /// For email: user name for the mail server
    #[arg(long, value_name = "USER", requires = "password_file")]
    pub username: Option<String>,
    /// For email: file with the password for the mail server
    #[arg(long, value_name = "FILE", requires = "username")]
    pub password_file: Option<PathBuf>,
    /// PEM file with CA certificates to trust in addition to the system CA certificates
    #[arg(long, value_name = "FILE")]
    pub ca_file: Option<PathBuf>,
    /// Events to send, separated by commas [default: problems]
    #[arg(long, value_name = "EVENTS")]
    pub events: Option<Vec<String>>,
}

#[derive(Debug, Args)]
pub struct Set {
    /// Name or ID of the notification channel
    pub notifier: String,
    /// Events to send, separated by commas
    #[arg(long, value_name = "EVENTS")]
    pub events: Option<Vec<String>>,
    /// Disable this notification channel
    #[arg(long, conflicts_with = "resume")]
    pub pause: bool,
    /// Enable this notification channel
    #[arg(long)]
    pub resume: bool,
    /// New URL that receives the messages; not for email
    #[arg(long)]
    pub url: Option<String>,
    /// File with that URL; use it where the URL is a secret, as with Slack, Discord and Teams
    #[arg(long, value_name = "FILE", conflicts_with = "url")]
    pub url_file: Option<PathBuf>,
    /// For webhook: file with the new secret; for ntfy: with the new access token
    #[arg(long, value_name = "FILE", conflicts_with = "password_file")]
    pub secret_file: Option<PathBuf>,
    /// For email: file with the new password
    #[arg(long, value_name = "FILE")]
    pub password_file: Option<PathBuf>,
}

#[derive(Debug, Args)]
pub struct Alert {
    #[command(subcommand)]
    pub verb: AlertVerb,
}

#[derive(Debug, Clone, Copy, Default, ValueEnum)]
pub enum State {
    /// Active alerts
    #[default]
    Open,
    /// Resolved alerts
    Cleared,
    /// Active and resolved alerts
    All,
}

#[derive(Debug, Subcommand)]
pub enum AlertVerb {
    /// List alerts, newest first
    #[command(
        after_help = "Examples:\n  mainstay alert list\n  mainstay alert list shop --state all"
    )]
    List {
        #[command(flatten)]
        filter: ClusterFilter,
        /// Only alerts in this state
        #[arg(long, value_enum, default_value_t)]
        state: State,
    },
    /// Show an alert
    #[command(after_help = "Example:\n  mainstay alert show al_…")]
    Show(AlertArgs),
    /// Mark an alert as seen; it stays active until the problem is solved
    #[command(after_help = "Example:\n  mainstay alert acknowledge al_…")]
    Acknowledge(AlertArgs),
    /// Show or change the thresholds of alerts
    #[command(after_help = "\
Without a cluster name, the command applies to the project. A cluster's thresholds override the project's thresholds.

Examples:
  mainstay alert thresholds
  mainstay alert thresholds --set disk_percent=85
  mainstay alert thresholds shop --set disk_percent=70
  mainstay alert thresholds shop --reset disk_percent")]
    Thresholds(Thresholds),
}

#[derive(Debug, Args)]
pub struct Thresholds {
    /// Cluster name or ID [default: the whole project]
    pub cluster: Option<String>,
    /// Set a threshold, such as disk_percent=85 or lag_bytes=64MB; may be repeated
    #[arg(long, value_name = "NAME=NUMBER", value_parser = parse_threshold)]
    pub set: Vec<(String, u64)>,
    /// Reset a threshold to its default; may be repeated
    #[arg(long, value_name = "NAME", value_parser = parse_names)]
    pub reset: Vec<List>,
}

/// Parses a list of e-mail addresses, or one address with a person's name before it.
fn parse_recipients(text: &str) -> Result<List, String> {
    let addresses = parse_names(text)?;
    Ok(if addresses.iter().all(|address| address.contains('@')) {
        addresses
    } else {
        vec![text.into()]
    })
}

/// Parses `NAME=NUMBER`. The number may have a unit.
fn parse_threshold(text: &str) -> Result<(String, u64), String> {
    const EXPECTED: &str = "expected NAME=NUMBER, with a whole number of the threshold's unit, such as lag_bytes=64MB or lag_minutes=2h";
    let (name, value) = text.split_once('=').ok_or(EXPECTED)?;
    // The server checks the name of a plain number, as it may know more thresholds.
    let number = match value.parse::<u64>() {
        Ok(number) => number,
        Err(_) => {
            Threshold::parse(name).map_err(|e| e.message)?.parse_with_unit(value).ok_or(EXPECTED)?
        }
    };
    Ok((name.to_string(), number))
}

#[derive(Debug, Args)]
pub struct AlertArgs {
    /// Alert ID
    pub alert: String,
}
