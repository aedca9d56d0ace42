//! Runs the functions of `host.sh` on a machine. The command line is a fixed text; the script and
//! its values go through standard input.

use async_trait::async_trait;
use mainstay_drivers::{
    progress::Progress,
    ssh::{JoinArguments, MachineEtcd, MachineInspection, RemoteMachine, SshPublicKey},
};
use mainstay_logins::ssh::Connection;
use mainstay_model::{
    Error, ErrorCode, HostId, Result, Secret, fleet::SshLogin, text::shell_quote,
};
use russh::ChannelMsg;
use sha2::{Digest, Sha256};
use std::{
    collections::HashMap,
    io::Read,
    net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr, UdpSocket},
    time::Duration,
};
use tokio::{
    io::{AsyncRead, AsyncReadExt},
    sync::OnceCell,
    time::timeout,
};

const SCRIPT: &str = include_str!("host.sh");
const SERVICE_UNIT: &str = include_str!("../../../../packaging/mainstay.service");
const SHUTDOWN_UNIT: &str = include_str!("../../../../packaging/mainstay-shutdown.service");
const DEFAULT_OPTIONS_FILE: &str = include_str!("../../../../packaging/mainstay.default");
const UPLOAD_COMMAND: &str = "dd of=/usr/local/bin/mainstay.new bs=64k status=none";
/// This path works even after an upgrade has replaced the program's file.
const OWN_PROGRAM: &str = "/proc/self/exe";
/// How long a command may accept no input, or keep running after the end of its input.
const TIMEOUT: Duration = Duration::from_secs(180);
const MAX_OUTPUT: usize = 64 << 10;

pub(super) struct Machine {
    connection: Connection,
    login: SshLogin,
    /// This host's address on the route to the machine, and the machine's address.
    addresses: (IpAddr, IpAddr),
}

pub(super) fn unreachable_error(login: &SshLogin, reason: impl std::fmt::Display) -> Error {
    let hint =
        "check the address, that sshd runs there, and that no firewall blocks the first host";
    Error::unavailable(
        ErrorCode::SshUnreachable,
        format!("no SSH connection to {login}: {reason}; {hint}"),
    )
}

impl Machine {
    pub(super) fn new(
        connection: Connection,
        login: SshLogin,
        peer: SocketAddr,
    ) -> Result<Machine> {
        // Connecting a UDP socket only looks up the route; nothing is sent.
        let socket = UdpSocket::bind((
            if peer.is_ipv4() {
                IpAddr::from(Ipv4Addr::UNSPECIFIED)
            } else {
                Ipv6Addr::UNSPECIFIED.into()
            },
            0,
        ))?;
        socket.connect(peer)?;
        Ok(Machine { connection, login, addresses: (socket.local_addr()?.ip(), peer.ip()) })
    }

    fn as_root(&self, command: &str) -> String {
        if self.login.user == "root" { command.into() } else { format!("sudo -n {command}") }
    }

    async fn call_script_function(&self, function: &str, values: &[&str]) -> Result<String> {
        self.run(&self.as_root("sh -s"), script(function, values).as_bytes(), &Progress::default())
            .await
    }

    /// Runs a command and returns its output. An error contains the last lines of the output.
    async fn run(
        &self,
        command: &str,
        mut input: impl AsyncRead + Unpin + Send,
        progress: &Progress,
    ) -> Result<String> {
        let lost = |e: russh::Error| unreachable_error(&self.login, e);
        let timed_out =
            |_| unreachable_error(&self.login, format!("no progress for {} s", TIMEOUT.as_secs()));
        let (mut reader, writer) = timeout(TIMEOUT, self.connection.channel_open_session())
            .await
            .map_err(timed_out)?
            .map_err(lost)?
            .split();
        writer.exec(true, command).await.map_err(lost)?;
        let send = async {
            let mut buffer = vec![0; 256 << 10];
            while let read @ 1.. = input.read(&mut buffer).await? {
                // If the command has exited, its output explains why.
                if timeout(TIMEOUT, writer.data_bytes(buffer[..read].to_vec()))
                    .await
                    .map_err(timed_out)?
                    .is_err()
                {
                    break;
                }
                progress.add(read as u64);
            }
            let _ = writer.eof().await;
            // All input is sent. This branch now ends only if the command does not exit in time.
            timeout(TIMEOUT, std::future::pending::<Error>()).await.map_err(timed_out)
        };
        let receive = async {
            let mut output = vec![];
            let mut status = None;
            while let Some(message) = reader.wait().await {
                match message {
                    ChannelMsg::Data { data } | ChannelMsg::ExtendedData { data, .. }
                        if output.len() < MAX_OUTPUT =>
                    {
                        output.extend(&data[..])
                    }
                    ChannelMsg::ExitStatus { exit_status } => status = Some(exit_status),
                    _ => {}
                }
            }
            (String::from_utf8_lossy(&output).into_owned(), status)
        };
        // `send` ends only with an error, so a command that succeeds always ends through `receive`.
        match tokio::select! { failed = send => return Err(failed?), ended = receive => ended } {
            (output, Some(0)) => Ok(output),
            (output, Some(status)) => Err(Error::failed(
                ErrorCode::SshFailed,
                format!("{}: {}", self.login, last_lines(&output, status)),
            )),
            (_, None) => Err(unreachable_error(&self.login, "the connection was lost")),
        }
    }
}

/// Builds the input for `sh -s`: all of `host.sh`, then a call of `function` with the quoted
/// values.
fn script(function: &str, values: &[&str]) -> String {
    let quoted: String = values.iter().map(|value| format!(" {}", shell_quote(value))).collect();
    format!("{SCRIPT}\n{function}{quoted}\n")
}

/// Joins the last four lines of the output into one line that is safe to show. If they are empty,
/// it names the exit `status`.
fn last_lines(output: &str, status: u32) -> String {
    let lines: Vec<String> = output
        .lines()
        .map(|line| line.chars().filter(|c| !c.is_control()).take(400).collect())
        .collect();
    let last = lines[lines.len().saturating_sub(4)..].join(" ");
    if last.trim().is_empty() {
        format!("exit status {status}")
    } else {
        last.trim().trim_start_matches("error: ").into()
    }
}

/// The checksum of this running program, which is computed once.
async fn own_sha256() -> Result<&'static str> {
    static SUM: OnceCell<String> = OnceCell::const_new();
    let compute = || {
        let mut file = std::fs::File::open(OWN_PROGRAM)?;
        let mut hash = Sha256::new();
        let mut part = vec![0; 1 << 20];
        while let read @ 1.. = file.read(&mut part)? {
            hash.update(&part[..read]);
        }
        Ok(hex::encode(hash.finalize()))
    };
    SUM.get_or_try_init(|| async {
        tokio::task::spawn_blocking(compute).await.map_err(Error::internal)?
    })
    .await
    .map(String::as_str)
}

/// Parses the `name=value` lines that the script's function `facts` prints. The user's shell may
/// print other lines too.
fn parse_inspection(output: &str, own_hash: &str, now: i64) -> Option<MachineInspection> {
    let values: HashMap<&str, &str> =
        output.lines().filter_map(|line| line.trim().split_once('=')).collect();
    let value_of = |name: &str| values.get(name).copied().filter(|value| !value.is_empty());
    Some(MachineInspection {
        architecture: value_of("architecture")?.into(),
        glibc: value_of("libc").and_then(|libc| libc.strip_prefix("glibc ")).map(String::from),
        clock_skew_seconds: value_of("time")?.parse::<i64>().ok()?.saturating_sub(now),
        has_systemd: value_of("systemd").is_some(),
        is_packaged: value_of("packaged").is_some(),
        has_same_binary: value_of("installed") == Some(own_hash),
        runs_program: value_of("running") == Some(own_hash),
        has_nodes: value_of("nodes").is_some(),
        host: value_of("host").and_then(HostId::parse),
    })
}

#[async_trait]
impl RemoteMachine for Machine {
    fn addresses(&self) -> (IpAddr, IpAddr) {
        self.addresses
    }

    async fn inspect(&self) -> Result<MachineInspection> {
        let own_hash = own_sha256().await?;
        let login = &self.login;
        let output = self.call_script_function("facts", &[]).await.map_err(|e| match e.code {
            ErrorCode::SshFailed => Error::conflict(ErrorCode::MachineUnfit, e.message)
                .context("no command runs as root")
                .with_hint("sign in as root, or as a user who may use sudo without a password"),
            _ => e,
        })?;
        let unreadable = || {
            Error::conflict(
                ErrorCode::MachineUnfit,
                format!("{login} does not run commands: {}", last_lines(&output, 0)),
            )
        };
        parse_inspection(&output, own_hash, jiff::Timestamp::now().as_second())
            .ok_or_else(unreadable)
    }

    async fn inspect_etcd(&self) -> Result<MachineEtcd> {
        let output = self.call_script_function("etcd_facts", &[]).await?;
        let value = |prefix: &str| {
            output
                .lines()
                .find_map(|line| line.trim().strip_prefix(prefix))
                .map(|value| last_lines(value, 0))
        };
        Ok(MachineEtcd {
            installed: value("installed="),
            has_apt: value("apt=").is_some(),
            package: value("package="),
        })
    }

    async fn authorize(&self, key: &SshPublicKey) -> Result<()> {
        self.run("sh -s", script("authorize", &[&key.line]).as_bytes(), &Progress::default())
            .await
            .map(drop)
    }

    async fn revoke(&self, key: &SshPublicKey) -> Result<()> {
        let text = key
            .line
            .split_whitespace()
            .nth(1)
            .ok_or_else(|| Error::internal("the public key has no Base64 text"))?;
        self.run("sh -s", script("revoke", &[text]).as_bytes(), &Progress::default())
            .await
            .map(drop)
    }

    async fn replace_host_key(&self, private: &Secret) -> Result<()> {
        self.call_script_function("replace_host_key", &[private.reveal().trim()]).await.map(drop)
    }

    async fn install(&self, progress: &Progress) -> Result<()> {
        let MachineInspection { has_same_binary, is_packaged, .. } = self.inspect().await?;
        if !has_same_binary {
            let program = tokio::fs::File::open(OWN_PROGRAM).await?;
            progress.set_total(program.metadata().await?.len());
            self.call_script_function("prepare_upload", &[]).await?;
            self.run(&self.as_root(UPLOAD_COMMAND), program, progress).await?;
            self.call_script_function("replace_program", &[own_sha256().await?]).await?;
        }
        let unit = SERVICE_UNIT.replace("ExecStart=/usr/bin/", "ExecStart=/usr/local/bin/");
        let shutdown_unit =
            SHUTDOWN_UNIT.replace(" /usr/bin/mainstay ", " /usr/local/bin/mainstay ");
        if is_packaged {
            Ok(())
        } else {
            self.call_script_function("add_service", &[&unit, DEFAULT_OPTIONS_FILE, &shutdown_unit])
                .await
                .map(drop)
        }
    }

    async fn roll_back(&self) -> Result<()> {
        self.call_script_function("roll_back", &[]).await.map(drop)
    }

    async fn join(
        &self,
        JoinArguments { server, token, name, address }: &JoinArguments,
    ) -> Result<()> {
        let address = address.map(|address| address.to_string()).unwrap_or_default();
        self.call_script_function("join", &[&server.to_string(), token.reveal(), name, &address])
            .await
            .map(drop)
    }

    async fn restart(&self) -> Result<()> {
        self.call_script_function("restart", &[]).await.map(drop)
    }

    async fn last_log_message(&self) -> Result<String> {
        self.call_script_function("log", &[]).await.map(|output| last_lines(&output, 0))
    }

    async fn leave(&self, host: &HostId) -> Result<()> {
        self.call_script_function("leave", &[host.as_str()]).await.map(drop)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_value_is_one_word_whatever_it_contains() {
        assert!(script("f", &["a'; b", "", "$(c)\n"]).ends_with("\nf 'a'\\''; b' '' '$(c)\n'\n"));
    }

    #[test]
    fn facts_are_found_among_other_output() {
        let found =
            parse_inspection("Welcome\r\narchitecture=x86_64\nlibc=glibc 2.36\nnodes=\ninstalled=ab\nrunning=cd\ntime=90\n", "ab", 100).unwrap();
        let expected = MachineInspection {
            architecture: "x86_64".into(),
            glibc: Some("2.36".into()),
            clock_skew_seconds: -10,
            ..Default::default()
        };
        assert_eq!(found, MachineInspection { has_same_binary: true, ..expected });
        assert_eq!(parse_inspection("Please login as the user \"admin\"", "ab", 0), None);
    }
}
