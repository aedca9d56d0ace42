//! Passwords, hashed with Argon2id. Each check needs 19 MiB of memory, so only two run at a time:
//! many sign-in attempts must not use up the machine's memory.

use crate::{App, requests::people::invalid_credentials_error};
use argon2::{
    Argon2,
    password_hash::{PasswordHasher, PasswordVerifier, phc::PasswordHash},
};
use mainstay_identity::passwords::validate_strength;
use mainstay_model::{
    Error, ErrorCode, Result, UserId,
    user::{self, MAX_PASSWORD_CHARS, User},
};
use mainstay_store as store;
use std::time::Duration;
use tokio::sync::{OnceCell, Semaphore};

static HASHING_PERMITS: Semaphore = Semaphore::const_new(2);
const QUEUE_TIMEOUT: Duration = Duration::from_secs(10);
/// A hash to check against if the user does not exist, so that it takes as long.
static DUMMY_HASH: OnceCell<String> = OnceCell::const_new();

/// Fails unless a user with this name and e-mail address may choose the password.
pub async fn validate_new(password: &str, name: &str, email: &str) -> Result<()> {
    user::check_password(password)?;
    let password = password.to_string();
    // Name and address are cut, as they are not validated yet when a user is created.
    let about_user = [name, email].map(|text| text.chars().take(256).collect::<String>());
    run_with_permit(move || validate_strength(&password, &about_user)).await?
}

/// What the store holds for a user without a password.
pub(super) const NO_PASSWORD: &str = "";

/// Whether what the store holds for a user is the hash of a password. A user may have none.
pub fn is_set(hash: &str) -> bool {
    hash.starts_with('$')
}

pub async fn hash(password: &str) -> Result<String> {
    let password = password.to_string();
    run_with_permit(move || {
        Argon2::default()
            .hash_password(password.as_bytes())
            .map(|h| h.to_string())
            .map_err(Error::internal)
    })
    .await?
}

/// Returns whether the password matches `hash`. If the user does not exist (`None`) or has no
/// password, a dummy hash is checked, so that the answer `false` takes the same time. A password
/// that is too long is an error, and is not hashed.
pub async fn verify(password: &str, hash: Option<&str>) -> Result<bool> {
    if password.chars().nth(MAX_PASSWORD_CHARS).is_some() {
        return Err(Error::invalid(
            "password",
            format!("a password can have at most {MAX_PASSWORD_CHARS} characters"),
        ));
    }
    let hash = hash.filter(|hash| is_set(hash));
    let has_hash = hash.is_some();
    let hash = match hash {
        Some(hash) => hash.to_string(),
        None => {
            DUMMY_HASH.get_or_try_init(|| self::hash("nobody has this password")).await?.clone()
        }
    };
    let password = password.to_string();
    let is_right = run_with_permit(move || -> Result<bool> {
        let hash = PasswordHash::new(&hash)
            .map_err(|e| Error::integrity(format!("the password hash is not readable: {e}")))?;
        Ok(Argon2::default().verify_password(password.as_bytes(), &hash).is_ok())
    });
    Ok(is_right.await?? && has_hash)
}

pub(super) async fn require_password(app: &App, id: &UserId, password: &str) -> Result<()> {
    let hash = store::users::password(&mut *app.store.read().await?, id).await?;
    if verify(password, Some(&hash)).await? { Ok(()) } else { Err(invalid_credentials_error()) }
}

/// Returns the user with this name and password. Fails for a disabled user too.
pub(super) async fn user_with_password(app: &App, name: &str, password: &str) -> Result<User> {
    let stored = store::users::named(&mut *app.store.read().await?, name).await?;
    let is_right = verify(password, stored.as_ref().map(|(_, hash)| hash.as_str())).await?;
    let (user, _) = stored
        .filter(|(user, _)| is_right && user.disabled_at.is_none())
        .ok_or_else(invalid_credentials_error)?;
    Ok(user)
}

/// Runs `work` on a blocking thread when one of the permits is free. Fails if none is free in time.
async fn run_with_permit<T: Send + 'static>(
    work: impl FnOnce() -> T + Send + 'static,
) -> Result<T> {
    let busy = || {
        Error::unavailable(
            ErrorCode::SignInBusy,
            "too many sign-ins at the same time; try again in a moment",
        )
    };
    let permit = tokio::time::timeout(QUEUE_TIMEOUT, HASHING_PERMITS.acquire())
        .await
        .map_err(|_| busy())?
        .map_err(Error::internal)?;
    let done = tokio::task::spawn_blocking(work).await.map_err(Error::internal);
    drop(permit);
    done
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn a_password_is_kept_as_argon2id_and_known_again() {
        let one = hash("correct horse").await.unwrap();
        let two = hash("correct horse").await.unwrap();
        assert!(one.starts_with("$argon2id$v=19$m=19456,t=2,p=1$"), "{one}");
        assert_ne!(one, two, "each has a salt of its own");
        assert!(verify("correct horse", Some(&one)).await.unwrap());
        assert!(!verify("correct horsf", Some(&one)).await.unwrap());
        for password in ["nobody has this password", "correct horse"] {
            assert!(!verify(password, None).await.unwrap());
        }
        assert!(verify("correct horse", Some("$argon2id$broken")).await.is_err());
        for hash in [None, Some(one.as_str())] {
            assert_eq!(
                verify(&"x".repeat(1025), hash).await.unwrap_err().field.as_deref(),
                Some("password")
            );
        }
    }
}
