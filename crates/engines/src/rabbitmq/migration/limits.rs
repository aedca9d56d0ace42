//! Checks whether messages fit within the length limits of a queue.
//!
//! A full queue drops its oldest messages or refuses new ones. A shovel returns a refused message
//! to the source again and again, until the delivery limit there drops it.

use serde_json::Value;

/// Each setting, with the field of a queue that it limits.
const LENGTH_LIMITS: [(&str, &str); 2] =
    [("max-length", "messages"), ("max-length-bytes", "message_bytes")];

/// Returns the values that the queue's arguments and its policies have for a setting such as
/// `expires`.
pub(super) fn setting_values<'a>(
    queue: &'a Value,
    name: &str,
) -> impl Iterator<Item = &'a Value> + use<'a> {
    let argument = &queue["arguments"][format!("x-{name}")];
    let policy = &queue["effective_policy_definition"][name];
    [argument, policy].into_iter().filter(|value| !value.is_null())
}

pub(super) fn has_length_limit(queue: &Value) -> bool {
    LENGTH_LIMITS.into_iter().any(|(limit, _)| setting_values(queue, limit).next().is_some())
}

/// Whether `queue` can hold the messages of all `parts` together. An unknown amount does not fit
/// into a limit.
pub(super) fn can_hold(queue: &Value, parts: &[&Value]) -> bool {
    LENGTH_LIMITS.into_iter().all(|(limit, field)| {
        let amount =
            parts.iter().try_fold(0u64, |sum, part| sum.checked_add(part[field].as_u64()?));
        setting_values(queue, limit)
            .filter_map(Value::as_u64)
            .all(|max| amount.is_some_and(|amount| amount <= max))
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    #[test]
    fn duplicates_in_the_target_take_room() {
        let target = json!({ "arguments": { "x-max-length": 10 }, "messages": 4 });
        assert!(can_hold(&target, &[&target, &json!({ "messages": 6 })]));
        assert!(!can_hold(&target, &[&target, &json!({ "messages": 7 })]));
    }

    #[test]
    fn an_unknown_size_fits_only_without_a_limit() {
        let unknown = json!({ "messages": 1 });
        let limited = json!({ "effective_policy_definition": { "max-length-bytes": 100 } });
        assert!(can_hold(&unknown, &[&unknown]));
        assert!(!can_hold(&limited, &[&unknown]));
        assert!(can_hold(&limited, &[&json!({ "message_bytes": 100 })]));
    }
}
