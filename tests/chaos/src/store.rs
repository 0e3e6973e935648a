//! What `--tiers` adds: a remote store that all brokers share.

use std::io::{BufRead, BufReader};
use std::path::Path;
use std::process::{Child, Command, Stdio};

use crate::Fallible;

const S3_PORT: u16 = 23_543;

/// Records leave the disks within seconds, so that lagging readers and new replicas need the store.
pub const TOPIC_CONFIGS: [(&str, &str); 2] =
    [("remote.storage.enable", "true"), ("local.retention.ms", "2000")];

pub struct RemoteStore {
    url: String,
    /// What a process needs in its environment to use it.
    pub environment: Vec<(&'static str, String)>,
    server: Option<Child>,
}

impl RemoteStore {
    pub fn directory(dir: &Path) -> Fallible<Self> {
        std::fs::create_dir(dir)?;
        Ok(Self { url: dir.display().to_string(), environment: Vec::new(), server: None })
    }

    /// Starts `program` as `tests/tiers/serve` describes it, and waits for its bucket.
    pub fn s3(program: &Path, dir: &Path, host: &str) -> Fallible<Self> {
        let environment = vec![
            ("AWS_ENDPOINT_URL", format!("http://{host}:{S3_PORT}")),
            ("AWS_ALLOW_HTTP", "true".to_owned()),
            ("AWS_REGION", "us-east-1".to_owned()),
            ("AWS_ACCESS_KEY_ID", "chaos".to_owned()),
            ("AWS_SECRET_ACCESS_KEY", format!("{:x}", rand::random::<u128>())),
            ("NO_PROXY", host.to_owned()),
        ];
        let server = Command::new(program).arg(dir).envs(environment.clone()).stdout(Stdio::piped()).spawn();
        let mut server = server.map_err(|error| format!("can't run {}: {error}", program.display()))?;
        let output = server.stdout.take().expect("it is piped");
        let store = Self { url: "s3://logs/chaos".to_owned(), environment, server: Some(server) };
        match BufReader::new(output).lines().next().transpose()?.as_deref() {
            Some("ready") => Ok(store),
            _ => Err(format!("{} has not become ready", program.display()).into()),
        }
    }

    pub fn config_lines(&self) -> String {
        format!("remote.log.storage.url = {:?}\nremote.log.manager.task.interval.ms = \"500ms\"\n", self.url)
    }
}

impl Drop for RemoteStore {
    fn drop(&mut self) {
        if let Some(server) = &mut self.server {
            // It may have exited already.
            let _ = server.kill().and_then(|()| server.wait());
        }
    }
}
