//! Some engines hold a key whose certificate is of Mainstay's CA and names the address that the API has too. A server that shows
//! such a certificate is left before anything is sent to it.

use hyper_util::client::legacy::connect::Connection;
use mainstay_model::fleet::NODE_MARK;
use reqwest::{ClientBuilder, tls::TlsInfo};
use tower::{BoxError, util::MapResultLayer};

pub(crate) fn refuse(builder: ClientBuilder) -> ClientBuilder {
    builder.tls_info(true).connector_layer(MapResultLayer::new(unless_node))
}

fn unless_node<C: Connection>(connected: Result<C, BoxError>) -> Result<C, BoxError> {
    let connection = connected?;
    let mut extras = Default::default();
    connection.connected().get_extras(&mut extras);
    let certificate = extras.get::<TlsInfo>().and_then(TlsInfo::peer_certificate).unwrap_or_default();
    // The CA has signed these bytes, so the mark cannot be written in another way.
    if certificate.windows(NODE_MARK.len()).any(|part| part == NODE_MARK.as_bytes()) {
        return Err("its certificate belongs to a database node, not to Mainstay".into());
    }
    Ok(connection)
}
