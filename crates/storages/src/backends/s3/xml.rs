//! Parses the XML responses of S3 servers leniently: namespaces are ignored, and a missing element
//! reads as empty.

use mainstay_model::{Error, ErrorCode, Result};
use roxmltree::{Document, Node};

pub fn parse<T>(body: &[u8], read: impl FnOnce(Node) -> T) -> Result<T> {
    let text = std::str::from_utf8(body).map_err(|_| unreadable("it is not UTF-8"))?;
    // Some servers send a byte order mark or white space before the declaration.
    let document = Document::parse(text.trim_start_matches(['\u{feff}', ' ', '\n', '\r', '\t']))
        .map_err(unreadable)?;
    Ok(read(document.root_element()))
}

fn unreadable(reason: impl std::fmt::Display) -> Error {
    Error::failed(
        ErrorCode::StorageProtocol,
        format!("the storage's answer is not the XML of an S3 server: {reason}"),
    )
}

/// Returns the trimmed text of the child element `name`.
pub fn text(node: Node, name: &str) -> String {
    let found = node.children().find(|n| n.tag_name().name() == name);
    found.and_then(|n| n.text()).unwrap_or_default().trim().to_owned()
}

pub fn escaped(text: &str) -> String {
    text.replace('&', "&amp;").replace('<', "&lt;").replace('>', "&gt;")
}

/// Returns the `Code` and `Message` of an error reply, or empty strings.
pub fn error_details(body: &[u8]) -> (String, String) {
    let read = |root: Node| match root.tag_name().name() {
        "Error" => (text(root, "Code"), text(root, "Message")),
        _ => Default::default(),
    };
    parse(body, read).unwrap_or_default()
}

/// Returns the region for which the reply says that requests must be signed.
pub fn signing_region(body: &[u8]) -> Option<String> {
    parse(body, |root| text(root, "Region")).ok().filter(|r| !r.is_empty())
}
