//! Changes to the current user that check the password.

use crate::{attempts::limit_signed_in, handler::Http};
use mainstay_api_types as dto;
use mainstay_control::requests::people::profile;
use mainstay_model::Result;

pub(crate) async fn patch_me(http: Http, request: dto::PatchMe) -> Result<dto::Me> {
    http.visitor.audited_person()?;
    limit_signed_in(&http, profile::set_profile(&http.visitor, request)).await
}

pub(crate) async fn change_password(
    http: Http,
    request: dto::ChangePassword,
) -> Result<dto::SessionsEnded> {
    let person = http.visitor.audited_person()?;
    let change = profile::set_password(&http.shared.app, person, &request);
    // In this request, the field with the old password is called `current`.
    limit_signed_in(&http, change).await.map_err(|e| match e.field.as_deref() {
        Some("password") => e.with_field("current"),
        _ => e,
    })
}
