//! The OS user that files and processes are given to. Only root can do this; otherwise the user in
//! a spec is ignored.

use mainstay_model::{Error, ErrorCode, Result, error::sanitize};
use nix::unistd::User;

#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Owner {
    pub name: String,
    pub uid: u32,
    pub gid: u32,
}

pub(crate) fn is_root() -> bool {
    rustix::process::geteuid().is_root()
}

/// Looks up the user. `None` stands for Mainstay's own user.
pub(crate) fn resolve(user: Option<&str>) -> Result<Option<Owner>> {
    let Some(name) = user.filter(|_| is_root()) else { return Ok(None) };
    match User::from_name(name) {
        Ok(Some(user)) => {
            Ok(Some(Owner { name: name.into(), uid: user.uid.as_raw(), gid: user.gid.as_raw() }))
        }
        Ok(None) => Err(Error::failed(
            ErrorCode::NoSuchUser,
            format!(
                "this host has no user \"{0}\"; install the package of the database engine, or create the user: useradd --system {0}",
                sanitize(name)
            ),
        )),
        Err(e) => Err(Error::failed(
            ErrorCode::NoSuchUser,
            format!("could not look up the user \"{}\": {e}", sanitize(name)),
        )),
    }
}
