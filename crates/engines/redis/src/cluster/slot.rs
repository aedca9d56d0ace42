//! Which slot a key belongs to.

use crate::connect::Session;
use mainstay_drivers::Result;
use mainstay_model::{Error, shard::SLOT_COUNT};
use redis::{Value, cmd};

/// CRC-16/XMODEM of the key, or of what is between its first `{` and the next `}` if that is not
/// empty.
pub(super) fn of_key(key: &[u8]) -> u16 {
    let after = key.iter().position(|byte| *byte == b'{').map(|open| &key[open + 1..]);
    let tag = after
        .and_then(|rest| Some(&rest[..rest.iter().position(|byte| *byte == b'}')?]))
        .filter(|tag| !tag.is_empty());
    let step = |crc: u16, _| if crc & 0x8000 == 0 { crc << 1 } else { (crc << 1) ^ 0x1021 };
    tag.unwrap_or(key).iter().fold(0, |crc, byte| (0..8).fold(crc ^ (u16::from(*byte) << 8), step))
        % SLOT_COUNT
}

/// `None` if the command names no key.
pub(crate) async fn of_command(session: &mut Session, words: &[String]) -> Result<Option<u16>> {
    let asked = cmd("COMMAND").arg("GETKEYS").arg(words).to_owned();
    let Some(Value::Array(keys)) =
        session.ask_each("finding the keys of a command", vec![asked], &["ERR"]).await?.pop()
    else {
        return Ok(None);
    };
    let slots: Vec<u16> = keys
        .iter()
        .filter_map(|key| if let Value::BulkString(key) = key { Some(of_key(key)) } else { None })
        .collect();
    match slots.iter().all(|slot| *slot == slots[0]) {
        true => Ok(slots.first().copied()),
        false => Err(Error::invalid(
            "query",
            "its keys are in different slots; use one assertion for each key",
        )),
    }
}

#[cfg(test)]
mod tests {
    use super::of_key;

    /// The numbers are those of the cluster specification and of `CLUSTER KEYSLOT`.
    #[test]
    fn keys_have_the_slots_that_the_server_gives_them() {
        assert_eq!(
            [
                of_key(b"123456789"),
                of_key(b"foo"),
                of_key(b"somekey"),
                of_key(b"foo{hash_tag}"),
                of_key(b"")
            ],
            [0x31c3, 12182, 11058, 2515, 0]
        );
        assert_eq!(
            [of_key(b"foo{{bar}}zap"), of_key(b"foo{bar}{zap}")],
            [of_key(b"{bar"), of_key(b"bar")]
        );
        assert_ne!(of_key(b"foo{}{bar}"), of_key(b"bar"));
    }
}
