//! The payloads of chat services, within their documented limits. Names and messages are text: no
//! markup, link or mention in them takes effect.

use mainstay_drivers::notifier::ChatService;
use mainstay_model::{Time, notification::Notification, text::reformat_times};
use reqwest::Url;
use serde_json::{Value, json};

const OPEN_LABEL: &str = "Open in Mainstay";
const MANUAL_LABEL: &str = "Read the manual";
const DISCORD_GREEN: u32 = 0x2f_9e_44;
const DISCORD_RED: u32 = 0xe0_31_31;
const NTFY_DEFAULT_PRIORITY: u8 = 3;
const NTFY_HIGH_PRIORITY: u8 = 4;

/// Builds the JSON body for a chat service. Only ntfy uses `topic`.
pub(crate) fn payload(chat: ChatService, notification: &Notification, topic: &str) -> Value {
    let text = reformat_times(&notification.text, Time::format_utc);
    let text = if text.trim().is_empty() { &notification.title } else { &text };
    match chat {
        ChatService::Slack => slack(notification, text),
        ChatService::Discord => discord(notification, text),
        ChatService::Teams => teams(notification, text),
        ChatService::Ntfy => ntfy(notification, text, topic),
    }
}

/// The label and the URL of each link.
fn links(notification: &Notification) -> impl Iterator<Item = (&'static str, &str)> {
    [(OPEN_LABEL, &notification.link), (MANUAL_LABEL, &notification.manual_link)]
        .into_iter()
        .filter_map(|(label, url)| Some((label, url.as_deref()?)))
}

/// Escapes each character, and truncates the result to `max_bytes`.
fn truncate(text: &str, max_bytes: usize, escape: fn(char) -> String) -> String {
    let mut truncated = String::new();
    for piece in text.chars().map(escape) {
        if truncated.len() + piece.len() + '…'.len_utf8() > max_bytes {
            return truncated + "…";
        }
        truncated.push_str(&piece);
    }
    truncated
}

/// Builds a Slack message of blocks: a header, the text and the links. Its top-level `text` is the
/// fallback that Slack shows in notifications.
fn slack(notification: &Notification, text: &str) -> Value {
    let escape = |c| match c {
        '&' => "&amp;".into(),
        '<' => "&lt;".into(),
        '>' => "&gt;".into(),
        c => String::from(c),
    };
    let plain = |text: &str, max_bytes| json!({ "type": "plain_text", "text": truncate(text, max_bytes, escape), "emoji": false });
    let mut blocks = vec![
        json!({ "type": "header", "text": plain(&notification.title, 150) }),
        json!({ "type": "section", "text": plain(text, 3000) }),
    ];
    let link = |(label, url): (&str, &str)| json!({ "type": "context", "elements": [{ "type": "mrkdwn", "text": format!("<{}|{label}>", truncate(url, 2900, escape)) }] });
    blocks.extend(links(notification).map(link));
    json!({ "text": truncate(&notification.title, 150, escape), "mrkdwn": false, "blocks": blocks })
}

/// Builds a Discord message with one embed. Markdown is escaped, and mentions are turned off.
fn discord(notification: &Notification, text: &str) -> Value {
    let escape = |c: char| if "\\*_~`|<>[]#-:@".contains(c) { format!("\\{c}") } else { c.into() };
    let mut embed = json!({
        "title": truncate(&notification.title, 256, escape),
        "description": truncate(text, 4096, escape),
        "color": if notification.needs_no_action { DISCORD_GREEN } else { DISCORD_RED },
        "timestamp": notification.at,
    });
    // Discord refuses the whole message if the host of its link has no dot.
    if let Some(link) = notification.link.as_ref().filter(|link| has_dotted_host(link)) {
        embed["url"] = link.as_str().into();
    }
    if let Some(link) = notification.manual_link.as_ref().filter(|link| has_dotted_host(link)) {
        embed["fields"] = json!([{ "name": "Help", "value": format!("[{MANUAL_LABEL}]({link})") }]);
    }
    json!({ "embeds": [embed], "allowed_mentions": { "parse": [] } })
}

fn has_dotted_host(link: &str) -> bool {
    Url::parse(link).is_ok_and(|url| {
        url.host_str().is_some_and(|host| host.trim_end_matches('.').contains('.'))
    })
}

/// Builds a Teams message with an Adaptive Card. It uses `TextRun`, the only text of a card that is
/// not read as Markdown. The texts are truncated because a message may have at most 28 kB.
fn teams(notification: &Notification, text: &str) -> Value {
    let block = |run: Value| json!({ "type": "RichTextBlock", "inlines": [run] });
    let title = truncate(&notification.title, 300, String::from);
    let color = if notification.needs_no_action { "good" } else { "attention" };
    let card = json!({
        "$schema": "http://adaptivecards.io/schemas/adaptive-card.json",
        "type": "AdaptiveCard",
        "version": "1.2",
        "body": [
            block(json!({ "type": "TextRun", "text": title, "weight": "bolder", "size": "medium", "color": color })),
            block(json!({ "type": "TextRun", "text": truncate(text, 4000, String::from) })),
        ],
        "actions": Vec::from_iter(links(notification).map(|(label, url)| json!({ "type": "Action.OpenUrl", "title": label, "url": url }))),
    });
    json!({ "type": "message", "attachments": [{ "contentType": "application/vnd.microsoft.card.adaptive", "contentUrl": null, "content": card }] })
}

/// Builds an ntfy message. The text is truncated because ntfy would turn a longer message into an
/// attachment.
fn ntfy(notification: &Notification, text: &str, topic: &str) -> Value {
    let title = truncate(&notification.title, 250, String::from);
    let message = truncate(text, 3500, String::from);
    let mut body = json!({ "topic": topic, "title": title, "message": message, "priority": if notification.needs_no_action { NTFY_DEFAULT_PRIORITY } else { NTFY_HIGH_PRIORITY } });
    if let Some(link) = &notification.link {
        body["click"] = link.as_str().into();
    }
    if let Some(link) = &notification.manual_link {
        body["actions"] = json!([{ "action": "view", "label": MANUAL_LABEL, "url": link }]);
    }
    body
}

#[cfg(test)]
mod tests {
    use super::*;
    use mainstay_model::{NotificationId, ProjectId, notification::NotificationKind};

    const LINK: &str = "https://db.example.com/p/default/alerts";
    const MANUAL: &str = "https://db.example.com/docs/run/alerts#node_down";

    fn notification(text: &str) -> Notification {
        Notification {
            id: NotificationId::new(),
            project: ProjectId::new(),
            kind: NotificationKind::AlertRaised,
            at: Time::default(),
            cluster: None,
            object_kind: "alert".into(),
            object: String::new(),
            needs_no_action: false,
            title: text.into(),
            text: text.into(),
            link: Some(LINK.into()),
            manual_link: Some(MANUAL.into()),
        }
    }

    fn sent(chat: ChatService, text: &str) -> Value {
        payload(chat, &notification(text), "ops")
    }

    #[test]
    fn markup_and_mentions_stay_text() {
        let text = "<!channel> & @everyone [x](https://a) **b**";
        let slack = sent(ChatService::Slack, text);
        assert_eq!(
            slack["blocks"][1]["text"]["text"],
            "&lt;!channel&gt; &amp; @everyone [x](https://a) **b**"
        );
        assert!(slack["blocks"][1]["text"]["type"] == "plain_text");
        assert!(!slack["text"].to_string().contains('<'));
        let discord = sent(ChatService::Discord, text);
        assert_eq!(
            discord["embeds"][0]["description"],
            r"\<!channel\> & \@everyone \[x\](https\://a) \*\*b\*\*"
        );
        assert_eq!(discord["allowed_mentions"], json!({ "parse": [] }));
        assert_eq!(
            sent(ChatService::Teams, text)["attachments"][0]["content"]["body"][1]["inlines"],
            json!([{ "type": "TextRun", "text": text }])
        );
        assert_eq!(
            (
                &sent(ChatService::Ntfy, text)["message"],
                sent(ChatService::Ntfy, text).get("markdown")
            ),
            (&json!(text), None)
        );
    }

    #[test]
    fn discord_gets_only_links_whose_host_has_a_dot() {
        for (link, is_kept) in [
            (LINK, true),
            ("http://10.0.0.1:8420/p", true),
            ("http://db1:8420/p/a.b", false),
            ("http://db1./", false),
            ("http://[fd00::1]:8420/p", false),
        ] {
            let body = payload(
                ChatService::Discord,
                &Notification { link: Some(link.into()), ..notification("down") },
                "",
            );
            assert_eq!(body["embeds"][0].get("url").is_some(), is_kept, "{link}");
        }
    }

    #[test]
    fn a_long_text_is_cut_to_the_limits_and_keeps_its_link() {
        let limits = [
            (ChatService::Slack, "/blocks/0/text/text", 150),
            (ChatService::Slack, "/blocks/1/text/text", 3000),
            (ChatService::Discord, "/embeds/0/title", 256),
            (ChatService::Discord, "/embeds/0/description", 4096),
            (ChatService::Teams, "", 28_000),
            (ChatService::Ntfy, "/message", 4096),
        ];
        for (chat, field, max_bytes) in limits {
            let body = sent(chat, &"<*ä😀".repeat(20_000));
            let found = body.pointer(field).unwrap();
            let text = found.as_str().map_or_else(|| found.to_string(), String::from);
            assert!(text.len() <= max_bytes, "{chat:?} {field}");
            assert!(text.contains('…'), "{chat:?} {field}");
            assert!(body.to_string().contains(LINK), "{chat:?} {field}");
            assert!(body.to_string().contains(MANUAL), "{chat:?} {field}");
        }
    }
}
