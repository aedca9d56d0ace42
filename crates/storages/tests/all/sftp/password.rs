//! A storage box that has passwords and no keys. OpenSSH would check the passwords of the machine's
//! own users, so the test runs its own SSH server, with OpenSSH's `sftp-server` behind it.

use super::*;
use russh::{
    Channel, ChannelId,
    keys::{PrivateKey, decode_secret_key},
    server::{Auth, ChannelOpenHandle, Config, Handler, Msg, Response, Session, run_stream},
};
use std::process::Stdio;

const PASSWORD: &str = "s3cret, with spaces ";

/// The handler of one connection. Some boxes take the password only by keyboard-interactive
/// authentication.
struct PasswordServer {
    is_interactive: bool,
    channel: Option<Channel<Msg>>,
}

fn authenticate(user: &str, password: &[u8]) -> Auth {
    if user == "u1" && password == PASSWORD.as_bytes() { Auth::Accept } else { Auth::reject() }
}

impl Handler for PasswordServer {
    type Error = russh::Error;

    async fn auth_password(&mut self, user: &str, password: &str) -> Result<Auth, russh::Error> {
        Ok(if self.is_interactive {
            Auth::reject()
        } else {
            authenticate(user, password.as_bytes())
        })
    }

    async fn auth_keyboard_interactive<'a>(
        &'a mut self,
        user: &str,
        _: &str,
        response: Option<Response<'a>>,
    ) -> Result<Auth, russh::Error> {
        let prompts = vec![("Password: ".into(), false)].into();
        Ok(match response {
            _ if !self.is_interactive => Auth::reject(),
            None => Auth::Partial { name: "".into(), instructions: "".into(), prompts },
            Some(mut answers) => authenticate(user, &answers.next().unwrap_or_default()),
        })
    }

    async fn channel_open_session(
        &mut self,
        channel: Channel<Msg>,
        reply: ChannelOpenHandle,
        _: &mut Session,
    ) -> Result<(), russh::Error> {
        reply.accept().await;
        self.channel = Some(channel);
        Ok(())
    }

    #[expect(clippy::disallowed_methods, reason = "the tests need a real server")]
    async fn subsystem_request(
        &mut self,
        id: ChannelId,
        _: &str,
        session: &mut Session,
    ) -> Result<(), russh::Error> {
        session.channel_success(id)?;
        let (mut from, mut to) = tokio::io::split(self.channel.take().unwrap().into_stream());
        let mut server = tokio::process::Command::new("/usr/lib/openssh/sftp-server");
        let mut server =
            server.stdin(Stdio::piped()).stdout(Stdio::piped()).kill_on_drop(true).spawn().unwrap();
        let mut stdin = server.stdin.take().unwrap();
        let mut stdout = server.stdout.take().unwrap();
        tokio::spawn(async move {
            let _server = server;
            tokio::select! {
                _ = tokio::io::copy(&mut from, &mut stdin) => {}
                _ = tokio::io::copy(&mut stdout, &mut to) => {}
            }
        });
        Ok(())
    }
}

async fn start_password_server(key: PrivateKey, is_interactive: bool) -> u16 {
    let mut config = Config::default();
    config.keys = vec![key];
    config.auth_rejection_time = Duration::from_millis(10);
    let config = Arc::new(config);
    let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
    let port = listener.local_addr().unwrap().port();
    tokio::spawn(async move {
        while let Ok((stream, _)) = listener.accept().await {
            let config = config.clone();
            tokio::spawn(async move {
                run_stream(config, stream, PasswordServer { is_interactive, channel: None })
                    .await?
                    .await
            });
        }
    });
    port
}

#[tokio::test(flavor = "multi_thread")]
async fn a_password_logs_in() {
    // The server provides the keys and the directory.
    let Some(server) = SftpServer::start() else { return };
    for is_interactive in [false, true] {
        let port = start_password_server(
            decode_secret_key(server.key("host").reveal(), None).unwrap(),
            is_interactive,
        )
        .await;
        let mut reference = server.reference(PAGES);
        let StorageLocation::Sftp(place) = &mut reference.storage.place else { unreachable!() };
        place.port = port;
        place.user = "u1".into();
        let storages = OpenStorages::new().with_timeout(Duration::from_secs(10));
        reference.storage.secret = Some(Secret::new("password:another"));
        let error = storages.open(&reference, true).await.err().unwrap();
        assert!(error.kind == ErrorKind::Forbidden, "{error:?}");
        assert!(error.message.contains("rejected the password"), "{error:?}");
        assert!(!error.message.contains("another"), "{error:?}");
        reference.storage.secret = Some(Secret::new(format!("password:{PASSWORD}")));
        let storage = storages.open(&reference, true).await.unwrap();
        let stored = storage
            .put(&label(), source_from([file("a", noise(1, 100_000))]), &no_progress())
            .await
            .unwrap();
        storage.verify(&stored.snapshot, ScrubDepth::Data, &no_progress()).await.unwrap();
        let commands = storage.manual_commands(&stored.snapshot, "key", "out").join("\n");
        assert!(commands.contains("ssh -p "), "{commands}");
        assert!(!commands.contains("SSH_KEY_FILE"), "{commands}");
        assert!(!commands.contains("s3cret"), "{commands}");
    }
}
