//! Refuses passwords that an attacker tries first.

use mainstay_model::{Error, ErrorCode, Result};
use zxcvbn::{Score, zxcvbn};

/// The time for the estimate grows much faster than the length, so only this many characters count.
const MAX_CHECKED_CHARS: usize = 64;

/// Fails if about a million guesses find the password. `about_user` holds the user's name and
/// e-mail address. The estimate takes processor time: call it on a thread that may block.
pub fn validate_strength(password: &str, about_user: &[String]) -> Result<()> {
    let prefix: String = password.chars().take(MAX_CHECKED_CHARS).collect();
    let mut user_inputs = vec!["mainstay"];
    user_inputs.extend(about_user.iter().map(String::as_str));
    user_inputs.extend(
        about_user
            .iter()
            .flat_map(|text| text.split(|c: char| !c.is_alphanumeric()))
            .filter(|word| !word.is_empty()),
    );
    if zxcvbn(&prefix, &user_inputs).score() >= Score::Two {
        return Ok(());
    }
    let message = "this password is too common, or too close to your name or address; choose another, such as several unrelated words";
    Err(Error::invalid("password", message).with_code(ErrorCode::CommonPassword))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_what_is_guessed_first_is_refused() {
        let about_user = ["Ada Quenneville".to_string(), "ada@db.example".to_string()];
        for common in [
            "password1234",
            "P@ssw0rd1234",
            "123456789012",
            "qwertyuiop12",
            "mainstay1234",
            "ada@db.example",
            "quenneville1",
        ] {
            let refusal = validate_strength(common, &about_user).unwrap_err();
            assert_eq!(refusal.code, ErrorCode::CommonPassword, "{common}");
            assert!(!refusal.message.contains(common));
        }
        for good in [
            "correct horse",
            "correct horse battery",
            "another good password",
            "a staple of horses",
            "Grüße aus Köln 🙂",
        ] {
            assert_eq!(validate_strength(good, &about_user), Ok(()), "{good}");
        }
    }
}
