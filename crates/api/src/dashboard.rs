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

/// The paths of the dashboard's pages outside a project.
const PAGES: [&str; 8] =
    ["/", "/sign-in", "/sign-in/sso", "/welcome", "/me", "/users", "/sso", "/cli-login"];
/// The pages below `/p/PROJECT`.
#[rustfmt::skip]
const PROJECT_PAGES: [&str; 12] = [
    "alerts", "audit", "backups", "bin", "clusters", "groups", "hosts", "members", "operations",
    "recovery", "storages", "tokens",
];
/// The pages below `/p/PROJECT/clusters/CLUSTER`.
#[rustfmt::skip]
const CLUSTER_PAGES: [&str; 17] = [
    "access", "activity", "audit", "backups", "changes", "data", "databases", "indices", "logs",
    "metrics", "nodes", "queues", "restores", "settings", "terminal", "topics", "users",
];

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

/// Whether the dashboard has a page at this path. Projects and clusters are not looked up, as only
/// those who have signed in may learn their names.
fn is_page(path: &str) -> bool {
    if path.contains("//") {
        return false;
    }
    let trimmed = path.trim_end_matches('/');
    match trimmed.split('/').collect::<Vec<_>>()[..] {
        ["", "p", _] | ["", "p", _, "clusters", _] => true,
        ["", "p", _, page] => PROJECT_PAGES.contains(&page),
        ["", "p", _, "clusters", _, page] => CLUSTER_PAGES.contains(&page),
        _ => PAGES.contains(&path) || PAGES.contains(&trimmed),
    }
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
            "/p/default/nothing",
            "/p/default/hosts/db1",
            "/p/default/clusters/shop/nothing",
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

    #[tokio::test]
    async fn every_address_of_the_page_is_served() {
        let router = include_str!("../../../web/src/router.tsx");
        let full_path = |route: &str| {
            let prefix = match route.split_once("getParentRoute: () => ")?.1.split_once(',')?.0 {
                "root" | "shell" => "",
                "projectRoute" => "/p/default",
                "clusterRoute" => "/p/default/clusters/shop",
                other => panic!("the path of the route {other} is unknown"),
            };
            let path = route.split_once("path: '")?.1.split_once('\'')?.0.replace('$', "");
            Some(format!("{prefix}{path}"))
        };
        let paths: Vec<String> =
            router.split("createRoute({").skip(1).filter_map(full_path).collect();
        assert!(paths.len() >= PAGES.len() + PROJECT_PAGES.len() + CLUSTER_PAGES.len());
        for path in paths {
            assert_eq!(get(&path).await.status(), 200, "{path}");
        }
    }

    #[test]
    fn the_dashboard_calls_the_same_alerts_critical() {
        let kinds = mainstay_model::alert::AlertKind::CRITICAL;
        let list = kinds.map(|kind| format!("  '{}',\n", kind.as_str())).concat();
        let source = include_str!("../../../web/src/shared/lib/outages.ts");
        assert!(source.contains(&format!("OUTAGES = [\n{list}]")), "{list}");
    }
}
