//! Responses for the files of the dashboard and of the manual.

use axum::{
    http::{HeaderMap, HeaderValue, StatusCode, header},
    response::{IntoResponse, Response},
};
use flate2::{Compression, write::GzEncoder};
use parking_lot::Mutex;
use rust_embed::EmbeddedFile;
use std::{
    collections::HashMap,
    io::Write,
    sync::{Arc, LazyLock},
};

/// The dashboard's components create style elements. Scripts are loaded only from files.
const POLICY: &str = "default-src 'self'; script-src 'self'; style-src 'self' 'unsafe-inline'; img-src 'self' data:; connect-src 'self'; \
                      frame-ancestors 'none'; base-uri 'none'; form-action 'self'";

const NOT_BUILT: &str = include_str!("static_files/not-built.html");

/// The page of a binary that was built without these files.
pub fn not_built() -> Response {
    ([(header::CONTENT_TYPE, "text/html; charset=utf-8")], NOT_BUILT).into_response()
}

/// Whether the request's header `name` contains the text `needle`.
pub fn says(request_headers: &HeaderMap, name: header::HeaderName, needle: &str) -> bool {
    request_headers.get(name).and_then(|v| v.to_str().ok()).is_some_and(|v| v.contains(needle))
}

/// Responds with the file, compressed if it is text and the client accepts gzip. The response is
/// 304 if the client has the current version.
pub fn served(name: &str, file: &EmbeddedFile, request_headers: &HeaderMap) -> Response {
    let tag = format!("\"{}\"", hex::encode(&file.metadata.sha256_hash()[..12]));
    let mut headers = HeaderMap::new();
    let mut put = |name: header::HeaderName, value: &str| {
        if let Ok(value) = HeaderValue::from_str(value) {
            headers.insert(name, value);
        }
    };
    put(header::ETAG, &tag);
    put(header::CACHE_CONTROL, cache_control(name));
    put(header::VARY, "accept-encoding");
    put(header::CONTENT_SECURITY_POLICY, POLICY);
    if says(request_headers, header::IF_NONE_MATCH, &tag) {
        return (StatusCode::NOT_MODIFIED, headers).into_response();
    }
    let kind = kind(name);
    put(header::CONTENT_TYPE, kind);
    let zipped = is_text(kind) && says(request_headers, header::ACCEPT_ENCODING, "gzip");
    let body =
        if zipped { compress_cached(&tag, &file.data) } else { Arc::new(file.data.to_vec()) };
    if zipped {
        put(header::CONTENT_ENCODING, "gzip");
    }
    (headers, body.as_ref().clone()).into_response()
}

/// The files in `assets/` have a hash in their name, so they never change and are cached for a
/// year.
fn cache_control(name: &str) -> &'static str {
    if name.starts_with("assets/") { "public, max-age=31536000, immutable" } else { "no-cache" }
}

/// Returns the media type for a file name.
fn kind(name: &str) -> &'static str {
    match name.rsplit_once('.').map_or("", |(_, end)| end) {
        "html" => "text/html; charset=utf-8",
        "js" | "mjs" => "text/javascript; charset=utf-8",
        "css" => "text/css; charset=utf-8",
        "json" | "map" => "application/json",
        "webmanifest" => "application/manifest+json",
        "svg" => "image/svg+xml",
        "png" => "image/png",
        "ico" => "image/x-icon",
        "woff2" => "font/woff2",
        "txt" => "text/plain; charset=utf-8",
        _ => "application/octet-stream",
    }
}

fn is_text(kind: &str) -> bool {
    kind.starts_with("text/") || kind.contains("json") || kind.contains("svg")
}

/// Compresses each file once: there are a few hundred, and they stay the same while Mainstay runs.
fn compress_cached(tag: &str, data: &[u8]) -> Arc<Vec<u8>> {
    static ZIPPED: LazyLock<Mutex<HashMap<String, Arc<Vec<u8>>>>> = LazyLock::new(Mutex::default);
    let mut cache = ZIPPED.lock();
    if let Some(zipped) = cache.get(tag) {
        return zipped.clone();
    }
    let mut encoder = GzEncoder::new(Vec::with_capacity(data.len() / 3), Compression::default());
    let zipped =
        encoder.write_all(data).and_then(|()| encoder.finish()).map(Arc::new).unwrap_or_default();
    cache.insert(tag.into(), zipped.clone());
    zipped
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn what_has_its_hash_in_its_name_is_kept_and_the_page_is_not() {
        assert!(cache_control("assets/index-3f2a.js").contains("immutable"));
        assert_eq!([cache_control("index.html"), cache_control("theme.js")], ["no-cache"; 2]);
        assert_eq!(kind("assets/a.b.js"), "text/javascript; charset=utf-8");
        assert!(POLICY.contains("script-src 'self';"));
        assert!(POLICY.matches("unsafe").count() == 1);
    }

    #[test]
    fn what_is_zipped_comes_out_the_same() {
        let data = "main ".repeat(1000).into_bytes();
        let zipped = compress_cached("\"x\"", &data);
        let mut out = Vec::new();
        std::io::Read::read_to_end(&mut flate2::read::GzDecoder::new(zipped.as_slice()), &mut out)
            .unwrap();
        assert!(zipped.len() < 200);
        assert!(out == data);
    }
}
