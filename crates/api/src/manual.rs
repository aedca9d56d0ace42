//! The rendered manual, embedded in the binary. A debug build reads it from `web/manual/dist`
//! instead. It needs no sign-in: it is the same in every installation.

use crate::static_files::{not_built, served};
use axum::{
    http::{HeaderMap, StatusCode},
    response::{IntoResponse, Redirect, Response},
};
use mainstay_model::manual::ROOT;
use rust_embed::{EmbeddedFile, RustEmbed};

#[derive(RustEmbed)]
#[folder = "$MAINSTAY_MANUAL"]
#[allow_missing = true]
struct Files;

const INDEX: &str = "index.html";
const NOT_FOUND: &str = "404.html";

/// `None` if the path is outside the manual. A page is also found without its ending `.html`.
pub fn respond(path: &str, request_headers: &HeaderMap) -> Option<Response> {
    // Links are relative, so the address of a folder must end with a slash.
    let to_folder = || Redirect::temporary(&format!("{path}/")).into_response();
    if path == ROOT {
        return Some(to_folder());
    }
    let name = path.strip_prefix(ROOT)?.strip_prefix('/')?;
    let page = if path.ends_with('/') { format!("{name}{INDEX}") } else { format!("{name}.html") };
    for candidate in [name, page.as_str()] {
        if let Some(file) = read(candidate) {
            return Some(served(candidate, &file, request_headers));
        }
    }
    let is_folder = read(&format!("{name}/{INDEX}")).is_some();
    Some(if is_folder { to_folder() } else { not_found() })
}

/// Returns a file of the manual. A debug build reads it from the disk, so a name that could lead
/// out of the folder, such as one with `..`, is refused.
fn read(name: &str) -> Option<EmbeddedFile> {
    let is_plain = |part: &str| !part.is_empty() && !part.starts_with('.') && !part.contains('\\');
    if name.split('/').all(is_plain) { Files::get(name) } else { None }
}

fn not_found() -> Response {
    let page =
        read(NOT_FOUND).map_or_else(not_built, |file| served(NOT_FOUND, &file, &HeaderMap::new()));
    (StatusCode::NOT_FOUND, page).into_response()
}
