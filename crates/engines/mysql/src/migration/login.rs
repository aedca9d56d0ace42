//! Credentials for the migration source and the cluster. Tools read them from a file, so that no
//! password is in an argument.

use crate::{
    connect::{self, Session},
    dialect::{Vendor, dialect},
    login_file::LoginFile,
    replicate::quote_option,
};
use mainstay_drivers::{Result, engine::Node, migration::SourceDatabase};
use mainstay_engine_support::{arg, host_files, migrating::trusted_certificates};
use mainstay_model::migration::SourceTls;
use sqlx_mysql::MySqlSslMode;

/// Returns the host to connect to. Normally that is the address which Mainstay has already resolved
/// and checked. With TLS verification it must be the name, as the certificate is verified against
/// it. That is safe even if the name now resolves elsewhere: nothing is sent before a MySQL
/// greeting, and no login before a valid certificate for the name.
fn host(source: &SourceDatabase) -> String {
    if source.tls == SourceTls::Verify { source.host.clone() } else { source.address.to_string() }
}

/// Opens a session at the source.
pub(super) async fn session(node: &Node, source: &SourceDatabase) -> Result<Session> {
    let login = connect::login_options(&source.user, &source.password)
        .host(&host(source))
        .port(source.port);
    let login = match source.tls {
        SourceTls::Verify => {
            let trusted =
                async { host_files::read_to_string(trusted_certificates()).unwrap_or_default() };
            let pem = if let Some(ca) = &source.ca { ca.clone() } else { trusted.await };
            login.ssl_mode(MySqlSslMode::VerifyIdentity).ssl_ca_from_pem(pem.into_bytes())
        }
        SourceTls::Require => login.ssl_mode(MySqlSslMode::Required),
        // MySQL accepts a password only over TLS, and generates its own certificate for that.
        SourceTls::Off if dialect(node).needs_tls => login.ssl_mode(MySqlSslMode::Preferred),
        SourceTls::Off => login,
    };
    connect::source_session(login).await
}

/// The option file for a tool that connects to the source, and the file with the certificates that
/// it trusts.
pub(super) struct SourceLogin {
    login: LoginFile,
    _ca: Option<LoginFile>,
}

impl SourceLogin {
    pub fn argument(&self) -> String {
        self.login.argument()
    }
}

/// Writes the option file with which the tools log in at the source. The files are deleted when the
/// result is dropped.
pub(super) async fn source_login(node: &Node, source: &SourceDatabase) -> Result<SourceLogin> {
    let ca = match source.ca.clone() {
        Some(pem) => Some(LoginFile::with_content(node, pem).await?),
        None => None,
    };
    let trusted =
        quote_option(&ca.as_ref().map_or(trusted_certificates().into(), |file| arg(file.path())));
    let tls = match (dialect(node).vendor, source.tls) {
        (Vendor::MySql, SourceTls::Verify) => {
            format!("ssl-mode = VERIFY_IDENTITY\nssl-ca = {trusted}")
        }
        (Vendor::MySql, SourceTls::Require) => "ssl-mode = REQUIRED".into(),
        (Vendor::MySql, SourceTls::Off) => "get-server-public-key".into(),
        (Vendor::MariaDb, SourceTls::Verify) => {
            format!("ssl\nssl-verify-server-cert\nssl-ca = {trusted}")
        }
        (Vendor::MariaDb, SourceTls::Require) => "ssl\nskip-ssl-verify-server-cert".into(),
        (Vendor::MariaDb, SourceTls::Off) => "skip-ssl".into(),
    };
    let host = quote_option(&host(source));
    let user = quote_option(&source.user);
    let password = quote_option(source.password.reveal());
    let lines = format!(
        "[client]\nprotocol = tcp\nhost = {host}\nport = {}\nuser = {user}\npassword = {password}\n{tls}\n",
        source.port
    );
    Ok(SourceLogin { login: LoginFile::with_content(node, lines).await?, _ca: ca })
}

/// Writes an option file for the cluster's user, so that a dump is loaded with no more privileges
/// than clients have.
pub(super) async fn cluster_user_login(node: &Node) -> Result<LoginFile> {
    let user = &node.plan.accounts.user;
    LoginFile::for_user(node, &user.user, &user.password, user.database.as_deref()).await
}
