//! MinIO on loopback, with one bucket that has object lock. It checks signatures and policies, and
//! hands out temporary credentials.

use mainstay_logins::sigv4::{CanonicalRequest, Signer};
use mainstay_model::{Secret, text::percent_encode};
use mainstay_testkit::{missing, reserve_port, until};
use sha2::{Digest, Sha256};
use std::{
    io::{Read, Write},
    net::TcpStream,
    path::Path,
    process::{Child, Command, Stdio},
};

const ACCESS_KEY: &str = "AKIAEXAMPLE";
const SECRET_KEY: &str = "the-secret-key-of-the-test";

pub struct Minio {
    server: Child,
    command: Command,
    dir: tempfile::TempDir,
    address: String,
}

/// Returns the text of each XML element with this name.
fn elements(xml: &str, name: &str) -> Vec<String> {
    xml.split(&format!("<{name}>"))
        .skip(1)
        .map(|rest| rest.split('<').next().unwrap().to_owned())
        .collect()
}

impl Minio {
    pub fn start() -> Option<Minio> {
        Minio::start_at("127.0.0.1")
    }

    /// Starts the server at an address of the test's network.
    pub fn start_at(ip: &str) -> Option<Minio> {
        let program = Path::new(env!("CARGO_MANIFEST_DIR")).join("../../.deps/minio/usr/bin/minio");
        if !program.exists() {
            missing("MinIO; scripts/fetch.sh minio .deps/minio installs it");
            return None;
        }
        let dir = tempfile::tempdir().unwrap();
        let address = format!("{ip}:{}", reserve_port([127, 0, 0, 1]));
        let mut command = Command::new(program);
        command
            .args(["server", "--quiet", "--address", &address])
            .arg(dir.path().join("data"))
            .env("HOME", dir.path());
        command.envs([
            ("MINIO_ROOT_USER", ACCESS_KEY),
            ("MINIO_ROOT_PASSWORD", SECRET_KEY),
            ("MINIO_BROWSER", "off"),
            ("MINIO_UPDATE", "off"),
        ]);
        command.stdin(Stdio::null()).stdout(Stdio::null()).stderr(Stdio::null());
        let server = command.spawn().unwrap();
        let minio = Minio { server, command, dir, address };
        let lock = [("x-amz-bucket-object-lock-enabled", "true".to_owned())];
        until("MinIO makes the bucket", || {
            minio.send("s3", ("PUT", "/vault", ""), &lock, "").map(drop)
        });
        Some(minio)
    }

    pub fn stop(&mut self) {
        let _ = self.server.kill();
        let _ = self.server.wait();
    }

    /// Starts the stopped server again, with its data.
    pub fn resume(&mut self) {
        self.server = self.command.spawn().unwrap();
        until("MinIO answers", || self.send("s3", ("GET", "/vault", "max-keys=1"), &[], ""));
    }

    /// Sends a signed request. The response is returned as an error unless its status is 2xx.
    fn send(
        &self,
        service: &str,
        request_line: (&str, &str, &str),
        headers: &[(&'static str, String)],
        body: &str,
    ) -> Result<String, String> {
        let (method, path, query) = request_line;
        let payload = &hex::encode(Sha256::digest(body));
        let signer = Signer {
            access_key: ACCESS_KEY,
            secret: &Secret::new(SECRET_KEY),
            region: "us-east-1",
            service,
        };
        let signed = signer.headers(
            &CanonicalRequest { method, host: &self.address, path, query, headers, payload },
            jiff::Timestamp::now(),
        );
        let lines: String = headers
            .iter()
            .chain(&signed)
            .map(|(name, value)| format!("{name}: {value}\r\n"))
            .collect();
        let mut stream = TcpStream::connect(&self.address).map_err(|e| e.to_string())?;
        write!(stream, "{method} {path}?{query} HTTP/1.0\r\nhost: {}\r\n{lines}content-length: {}\r\n\r\n{body}", self.address, body.len())
            .map_err(|e| e.to_string())?;
        let mut response = String::new();
        stream.read_to_string(&mut response).map_err(|e| e.to_string())?;
        if response.starts_with("HTTP/1.0 2") { Ok(response) } else { Err(response) }
    }

    fn list(&self, query: &str) -> Vec<String> {
        let response = self.send("s3", ("GET", "/vault", query), &[], "").unwrap();
        assert_eq!(elements(&response, "IsTruncated"), ["false"]);
        elements(&response, "Key")
    }

    pub fn keys(&self) -> Vec<String> {
        self.list("list-type=2")
    }

    /// Returns the key of each version and of each delete marker.
    pub fn versions(&self) -> Vec<String> {
        self.list("versions=")
    }

    pub fn delete(&self, key: &str) {
        self.send("s3", ("DELETE", &format!("/vault/{key}"), ""), &[], "").unwrap();
    }

    /// Permanently deletes all versions that no lock protects, and hides the others with delete
    /// markers.
    pub fn destroy(&self) {
        let response = self.send("s3", ("GET", "/vault", "versions="), &[], "").unwrap();
        for version in response.split("<Version>").skip(1) {
            let [key, id] = ["Key", "VersionId"].map(|name| elements(version, name).remove(0));
            let _locked = self.send(
                "s3",
                ("DELETE", &format!("/vault/{key}"), &format!("versionId={id}")),
                &[],
                "",
            );
        }
        self.keys().iter().for_each(|key| self.delete(key));
    }

    /// Returns an unmodified `restic` command for the repository that contains the object `key`.
    pub fn restic(&self, key: &str) -> Command {
        let mut restic = Command::new("restic");
        restic.args([
            "--no-cache",
            "-r",
            &format!("s3:http://{}/vault/{}", self.address, key.rsplitn(3, '/').last().unwrap()),
        ]);
        restic
            .envs([("AWS_ACCESS_KEY_ID", ACCESS_KEY), ("AWS_SECRET_ACCESS_KEY", SECRET_KEY)])
            .stdin(Stdio::null());
        restic
    }

    /// Replaces an object with garbage, as ransomware would.
    pub fn overwrite(&self, key: &str) {
        self.send("s3", ("PUT", &format!("/vault/{key}"), ""), &[], "pay us").unwrap();
    }

    /// Returns the flags of `storage add` and `recover`, with the root credentials.
    pub fn flags(&self) -> Vec<String> {
        self.flags_with(ACCESS_KEY, &[("--secret-key-file", SECRET_KEY)])
    }

    /// Returns the flags with temporary credentials that cannot delete versions.
    pub fn temporary_flags(&self) -> Vec<String> {
        self.flags_of_role(&[("Allow", "s3:*"), ("Deny", "s3:DeleteObjectVersion")])
    }

    pub fn read_only_flags(&self) -> Vec<String> {
        self.flags_of_role(&[
            ("Allow", "s3:GetObject"),
            ("Allow", "s3:ListBucket"),
            ("Allow", "s3:GetBucketLocation"),
        ])
    }

    /// Returns the flags with temporary credentials that have the policy in the manual.
    pub fn documented_flags(&self) -> Vec<String> {
        let page = super::clients::repository_root().join("docs/backups/backup-storage.md");
        let page = std::fs::read_to_string(page).unwrap();
        let block = page.split("```json").nth(1).unwrap().split("```").next().unwrap();
        let policy: serde_json::Value = serde_json::from_str(block).unwrap();
        self.flags_of_policy(&policy.to_string().replace(":::backups", ":::vault"))
    }

    fn flags_of_role(&self, rules: &[(&str, &str)]) -> Vec<String> {
        let statement = |(effect, action): &(&str, &str)| serde_json::json!({ "Effect": effect, "Action": [action], "Resource": ["arn:aws:s3:::*"] });
        let statements: Vec<_> = rules.iter().map(statement).collect();
        let policy =
            serde_json::json!({ "Version": "2012-10-17", "Statement": statements }).to_string();
        self.flags_of_policy(&policy)
    }

    fn flags_of_policy(&self, policy: &str) -> Vec<String> {
        let body =
            format!("Action=AssumeRole&Policy={}&Version=2011-06-15", percent_encode(policy));
        let form = [("content-type", "application/x-www-form-urlencoded".to_owned())];
        let response = self.send("sts", ("POST", "/", ""), &form, &body).unwrap();
        let [key, secret, token] = ["AccessKeyId", "SecretAccessKey", "SessionToken"]
            .map(|name| elements(&response, name).remove(0));
        self.flags_with(&key, &[("--secret-key-file", &secret), ("--session-token-file", &token)])
    }

    fn flags_with(&self, key: &str, secrets: &[(&str, &str)]) -> Vec<String> {
        let location = format!(
            "--kind s3 --endpoint http://{} --bucket vault --prefix shop --access-key {key}",
            self.address
        );
        let mut flags: Vec<String> = location.split(' ').map(String::from).collect();
        for (flag, secret) in secrets {
            let file = self.dir.path().join(format!("{key}{flag}"));
            std::fs::write(&file, secret).unwrap();
            flags.extend([flag.to_string(), file.display().to_string()]);
        }
        flags
    }
}

impl Drop for Minio {
    fn drop(&mut self) {
        self.stop();
    }
}
