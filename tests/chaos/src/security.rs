//! What `--secured` adds: TLS and authentication as `vltava security init` configures them, and a user for
//! the load.

use std::collections::BTreeSet;
use std::fs;
use std::io::Write;
use std::path::Path;
use std::process::{Command, Stdio};
use std::time::{Duration, Instant};

use crate::Fallible;

pub const USER: &str = "chaos";
const PASSWORD: &str = "430-km-of-river";
/// The administrator's `--command-config` file, and the template for other users.
pub const ADMINISTRATOR: &str = "admin.properties";
const CLIENT: &str = "client.properties";

/// Certificates are backdated by this much, so that nodes whose clocks are behind accept them.
const BACKDATE: Duration = Duration::from_secs(60 * 86_400);
/// How long brokers may take to learn the user's ACLs.
const ACL_TIMEOUT: Duration = Duration::from_secs(30);

/// TLS and login settings for the load; by default neither is used.
#[derive(Clone, Debug, Default)]
pub struct Security {
    pub grpc: vltava_client::Security,
    pub kafka: vltava_load::Security,
}

/// Runs the command line in the directory of the config files.
pub struct Cli<'a> {
    pub binary: &'a Path,
    pub dir: &'a Path,
}

impl Cli<'_> {
    pub fn run(&self, args: &[&str], input: &str, environment: &[(&str, &Path)]) -> Fallible<()> {
        let mut command = Command::new(self.binary);
        command.current_dir(self.dir).args(args).envs(environment.iter().copied());
        command.stdin(Stdio::piped()).stdout(Stdio::null()).stderr(Stdio::piped());
        let mut child = command.spawn()?;
        // Dropping stdin closes the pipe. If the command has exited already, its error is reported below.
        let _ = child.stdin.take().ok_or("there is no standard input")?.write_all(input.as_bytes());
        let output = child.wait_with_output()?;
        match output.status.success() {
            true => Ok(()),
            false => {
                Err(format!("vltava {}: {}", args.join(" "), String::from_utf8_lossy(&output.stderr)).into())
            }
        }
    }
}

/// Creates certificates for `hosts` in `dir`, backdated if the clock library is available.
pub fn create_certificates(
    binary: &Path,
    dir: &Path,
    hosts: &BTreeSet<String>,
    clock: Option<&Path>,
) -> Fallible<()> {
    let hosts: Vec<&str> = hosts.iter().map(String::as_str).collect();
    let file = dir.join("certificates.clock");
    fs::write(&file, (-i64::try_from(BACKDATE.as_nanos())?).to_ne_bytes())?;
    let shifted = clock.map(|library| [("LD_PRELOAD", library), ("VLTAVA_CHAOS_CLOCK", file.as_path())]);
    let args = ["security", "init", "--hosts", &hosts.join(","), "--dir", "."];
    Cli { binary, dir }.run(&args, "", shifted.as_ref().map_or(&[][..], |shifted| &shifted[..]))
}

/// The config lines for a node on `host`.
pub fn config_lines(dir: &Path, host: &str) -> Fallible<String> {
    Ok(fs::read_to_string(dir.join(format!("node-{host}.toml")))?)
}

/// TLS without a login, for public HTTP pages.
pub fn tls(dir: &Path) -> Fallible<vltava_load::Security> {
    Ok(vltava_load::Security::ssl(&dir.join("ca.pem"))?)
}

/// The administrator authenticates with a certificate.
pub fn administrator(dir: &Path) -> Fallible<vltava_client::Security> {
    let text = fs::read_to_string(dir.join(ADMINISTRATOR))?;
    Ok(vltava_client::Security::from_properties(&text, dir)?)
}

/// Creates a user with all permissions that the load needs, and waits until each broker knows them.
pub fn create_user(binary: &Path, dir: &Path, servers: &str) -> Fallible<Security> {
    let cli = Cli { binary, dir };
    let global = ["--server", servers, "--command-config", ADMINISTRATOR];
    cli.run(&[&global[..], &["users", "create", USER]].concat(), PASSWORD, &[])?;
    let all = ["--topic", "*", "--group", "*", "--transactional-id", "*", "--cluster"];
    let add = ["acls", "add", "--allow", USER, "--operation", "all"];
    cli.run(&[&global[..], &add, &all].concat(), "", &[])?;
    let deadline = Instant::now() + ACL_TIMEOUT;
    for server in servers.split(',') {
        let here = ["--server", server, "--command-config", ADMINISTRATOR];
        let check = [&here[..], &["acls", "can-i", USER, "alter", "--cluster"]].concat();
        while let Err(error) = cli.run(&check, "", &[]) {
            if Instant::now() > deadline {
                return Err(error);
            }
            std::thread::sleep(Duration::from_millis(200));
        }
    }
    let text = fs::read_to_string(dir.join(CLIENT))?.replace("\"USER\"", &format!("\"{USER}\""));
    let text = text.replace("\"PASSWORD\"", &format!("\"{PASSWORD}\""));
    Ok(Security {
        grpc: vltava_client::Security::from_properties(&text, dir)?,
        kafka: tls(dir)?.log_in(USER, PASSWORD)?,
    })
}
