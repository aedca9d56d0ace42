//! The dashboard's files, embedded in the binary. A debug build reads them from `web/dist` instead.

use crate::{
    manual,
    problem::Fault,
    shared::ApiState,
    static_files::{not_built, says, served},
};
use axum::{
    Router,
    http::{HeaderMap, Method, StatusCode, Uri, header},
    response::{IntoResponse, Redirect, Response},
};
use mainstay_model::{Error, ErrorCode, ErrorKind};
use rust_embed::RustEmbed;

#[derive(RustEmbed)]
#[folder = "$MAINSTAY_DASHBOARD"]
#[allow_missing = true]
struct Files;

const INDEX: &str = "index.html";

/// Paths of the dashboard's pages. The dashboard handles the paths below a project itself.
const PAGES: [&str; 8] =
    ["/", "/sign-in", "/sign-in/sso", "/welcome", "/me", "/users", "/sso", "/cli-login"];
const PROJECT_PREFIX: &str = "/p/";

/// Serves all paths outside the API: the manual, a file of the dashboard, or its page. For an
/// unknown path, browsers get the page with status 404, and programs an error.
pub fn router() -> Router<ApiState> {
    Router::new().fallback(page)
}

async fn page(method: Method, uri: Uri, headers: HeaderMap) -> Response {
    let path = uri.path();
    let is_api = path == "/api" || path.starts_with("/api/");
    if is_api || !matches!(method, Method::GET | Method::HEAD) {
        return missing();
    }
    if let Some(response) = manual::respond(path, &headers) {
        return response;
    }
    if path.trim_end_matches('/') == "/login" {
        let query = uri.query().map(|query| format!("?{query}")).unwrap_or_default();
        return Redirect::temporary(&format!("/sign-in{query}")).into_response();
    }
    let name = path.trim_start_matches('/');
    let is_file = name.rsplit('/').next().is_some_and(|last| last.contains('.'));
    match Files::get(name).filter(|_| !name.is_empty()) {
        Some(file) => served(name, &file, &headers),
        None if is_page(path) && !is_file => index(&headers),
        None if says(&headers, header::ACCEPT, "text/html") => {
            // Without the request's headers, the page always has its body, even if it is cached.
            (StatusCode::NOT_FOUND, index(&HeaderMap::new())).into_response()
        }
        None => missing(),
    }
}

fn is_page(path: &str) -> bool {
    !path.contains("//")
        && (path.starts_with(PROJECT_PREFIX)
            || PAGES.contains(&path)
            || PAGES.contains(&path.trim_end_matches('/')))
}

fn index(request_headers: &HeaderMap) -> Response {
    match Files::get(INDEX) {
        Some(file) => served(INDEX, &file, request_headers),
        None => not_built(),
    }
}

fn missing() -> Response {
    Fault(Error::new(
        ErrorKind::NotFound,
        ErrorCode::NoSuchRoute,
        "this route does not exist; see /api/docs",
    ))
    .into_response()
}

#[cfg(test)]
mod tests {
    use super::*;
    use axum::http::HeaderValue;

    async fn get(path: &str) -> Response {
        page(Method::GET, path.parse().unwrap(), HeaderMap::new()).await
    }

    #[tokio::test]
    async fn pages_have_addresses_and_files_do_not_fall_back_to_them() {
        for ok in ["/", "/sign-in", "/p/default/clusters/shop", "/welcome"] {
            let answer = get(ok).await;
            assert_eq!(answer.status(), 200, "{ok}");
            assert!(
                answer.headers()[header::CONTENT_TYPE].to_str().unwrap().starts_with("text/html"),
                "{ok}"
            );
        }
        for none in [
            "/api",
            "/api/v1/nothing",
            "//api/v1/clusters",
            "/API/V1/CLUSTERS",
            "/containers/json",
            "/nothing",
            "/p",
            "/p//",
            "/assets/none.js",
            "/../Cargo.toml",
            "/..%2f..%2fCargo.toml",
            "/%2e%2e/Cargo.toml",
            "/.env",
        ] {
            assert_eq!(get(none).await.status(), 404, "{none}");
        }
        let browser =
            HeaderMap::from_iter([(header::ACCEPT, HeaderValue::from_static("text/html,*/*"))]);
        let mistyped = page(Method::GET, Uri::from_static("/nothing"), browser).await;
        assert_eq!(
            (
                mistyped.status().as_u16(),
                mistyped.headers()[header::CONTENT_TYPE].to_str().unwrap()
            ),
            (404, "text/html; charset=utf-8")
        );
        assert_eq!(
            page(Method::POST, Uri::from_static("/sign-in"), HeaderMap::new()).await.status(),
            404
        );
    }

    /// The top-level paths in the router of the dashboard.
    #[tokio::test]
    async fn every_address_of_the_page_is_served() {
        let router = include_str!("../../../web/src/router.tsx");
        let top = |route: &&str| {
            ["root", "shell"]
                .iter()
                .any(|parent| route.contains(&format!("getParentRoute: () => {parent},")))
        };
        let path =
            |route: &str| Some(route.split_once("path: '")?.1.split_once('\'')?.0.replace('$', ""));
        let paths: Vec<String> =
            router.split("createRoute({").skip(1).filter(top).filter_map(path).collect();
        assert!(paths.len() >= 5, "{paths:?}");
        for path in paths {
            assert_eq!(get(&path).await.status(), 200, "{path}");
        }
    }
}
