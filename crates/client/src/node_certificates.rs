//! Refuses a server that presents a database node's certificate, before any request is sent. Some
//! engines hold the key of a certificate that Mainstay's CA signed for the same address as the
//! API's, so they could pose as the API.

use hyper_util::client::legacy::connect::Connection;
use mainstay_model::fleet::NODE_MARKER_NAME;
use reqwest::{ClientBuilder, tls::TlsInfo};
use tower::{BoxError, util::MapResultLayer};

pub(crate) fn refuse(builder: ClientBuilder) -> ClientBuilder {
    builder.tls_info(true).connector_layer(MapResultLayer::new(refuse_node_certificate))
}

fn refuse_node_certificate<C: Connection>(connected: Result<C, BoxError>) -> Result<C, BoxError> {
    let connection = connected?;
    let mut extras = Default::default();
    connection.connected().get_extras(&mut extras);
    let certificate =
        extras.get::<TlsInfo>().and_then(TlsInfo::peer_certificate).unwrap_or_default();
    // The CA has signed these bytes, so the mark cannot be written in another way.
    if certificate.windows(NODE_MARKER_NAME.len()).any(|part| part == NODE_MARKER_NAME.as_bytes()) {
        return Err("its certificate belongs to a database node, not to Mainstay".into());
    }
    Ok(connection)
}
