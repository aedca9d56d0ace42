//! Texts as the fields of a response. A message becomes three fields: its text `x`, the commands
//! that it suggests in `x_actions`, and the times that it mentions in `x_times`.

use mainstay_model::{Action, Message};

/// The fields `x`, `x_actions` and `x_times`.
pub type TextFields = (Option<String>, Vec<Action>, Vec<String>);

pub fn optional_text(message: Option<impl Into<Message>>) -> TextFields {
    let Some(message) = message else { return TextFields::default() };
    let Message { text, actions, times } = message.into().with_times();
    (Some(text), actions, times)
}

/// Converts a text that is stored apart from its actions. It gets only those that it quotes, as the others
/// may belong to an earlier text.
pub fn stored_text(text: Option<&str>, actions: &[Action]) -> TextFields {
    optional_text(text.map(|text| Message::quoting(text, actions)))
}

/// The fields `warnings` and `warning_messages`, and others like them.
pub fn text_list(
    messages: impl IntoIterator<Item = impl Into<Message>>,
) -> (Vec<String>, Vec<Message>) {
    let both = |message: Message| (message.text.clone(), message.with_times());
    messages.into_iter().map(Into::into).map(both).unzip()
}
