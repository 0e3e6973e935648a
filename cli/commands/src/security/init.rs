//! `vltava security init`.

use std::path::{Path, PathBuf};

use clap::Args;
use serde::Serialize;

use super::folder::{ADMIN, ADMIN_NAME, AUTHORITY, AUTHORITY_KEY, Folder, NODE_NAME, Readers};
use super::{certificate, config_files};
use crate::exit::{CliError, CliResult};
use crate::files;
use crate::output::{self, Format};

/// Make certificates for nodes and an administrator, and config lines for nodes and clients
#[derive(Args, Debug)]
#[command(after_help = "\
Examples:
  vltava security init --hosts a.example,b.example,c.example
  vltava security init --hosts 10.0.0.1 --dir /root/vltava-security --days 365
  vltava security init --hosts a.example+10.0.0.1+localhost,b.example+10.0.0.2+localhost

Existing files are never overwritten. Run the command again with more hosts to issue their certificates \
from the same CA. Use `vltava security renew` before the certificates expire.")]
pub struct InitArgs {
    /// Advertised host names or IP addresses of the nodes, comma-separated. Join several names of one node with +; its files are named after the first
    #[arg(long, required = true, value_name = "HOST", value_delimiter = ',', value_parser = NodeNames::parse)]
    hosts: Vec<NodeNames>,

    /// Output directory
    #[arg(long, value_name = "DIR", default_value = "vltava-security")]
    dir: PathBuf,

    /// Certificate validity in days; the CA certificate is valid for ten years
    #[arg(long, value_name = "N", default_value_t = super::DAYS, value_parser = super::days())]
    days: u32,
}

/// The names in one node's certificate.
#[derive(Clone, Debug)]
struct NodeNames {
    /// The node's files are named after it.
    host: String,
    aliases: Vec<String>,
}

impl NodeNames {
    fn parse(text: &str) -> Result<Self, String> {
        let mut names = text.split('+').map(super::host);
        let host = names.next().unwrap_or_else(|| super::host(""))?;
        Ok(Self { host, aliases: names.collect::<Result<_, _>>()? })
    }

    fn all(&self) -> Vec<String> {
        std::iter::once(&self.host).chain(&self.aliases).cloned().collect()
    }

    /// An existing certificate is kept, so it must already have the aliases.
    fn check_existing(&self, path: &Path) -> CliResult {
        if self.aliases.is_empty() || !path.exists() {
            return Ok(());
        }
        let failed = |why: String| CliError::failed(format!("{}: {why}", path.display()));
        let certificates = certificate::parse_all(&files::read(path)?).map_err(failed)?;
        let names = certificates.first().map(|first| first.names.as_slice()).unwrap_or_default();
        match self.aliases.iter().find(|alias| !names.contains(alias)) {
            None => Ok(()),
            Some(alias) => Err(failed(format!(
                "the existing certificate is not for {alias}: delete the file and repeat the command, to issue one with all names"
            ))),
        }
    }
}

#[derive(Serialize)]
struct InitReport {
    dir: String,
    files: Vec<FileView>,
    #[serde(skip)]
    first_host: String,
}

#[derive(Serialize)]
struct FileView {
    name: String,
    content: String,
    /// Whether it did not exist before.
    written: bool,
}

pub fn run(args: &InitArgs, format: Format) -> CliResult {
    output::print(format, &create_files(args)?, table)
}

/// Each entry of `nodes` has one node's names.
pub fn create_missing(dir: &Path, nodes: &[Vec<String>]) -> CliResult {
    let hosts: Result<_, _> = nodes.iter().map(|names| NodeNames::parse(&names.join("+"))).collect();
    create_files(&InitArgs { hosts: hosts.map_err(CliError::usage)?, dir: dir.to_owned(), days: super::DAYS })
        .map(drop)
}

fn create_files(args: &InitArgs) -> CliResult<InitReport> {
    let folder = Folder::create(&args.dir)?;
    let dir = folder.path_text()?.to_owned();
    let had_authority = folder.path(AUTHORITY).exists();
    let authority = folder.open_or_create_authority()?;
    let mut files = Vec::new();
    let mut note = |name: &str, content: String, written: bool| {
        files.push(FileView { name: name.to_owned(), content, written });
    };
    note(AUTHORITY, "the authority's certificate: for every node and client".into(), !had_authority);
    note(AUTHORITY_KEY, "its key, which signs certificates: keep it here".into(), !had_authority);
    let keystore = |file: &str, name: &str, hosts: &[String]| -> CliResult<bool> {
        if folder.path(file).exists() {
            return Ok(false);
        }
        let signed = authority.sign(name, hosts, args.days).map_err(CliError::failed)?;
        folder.write_new(file, &signed, Readers::Owner)
    };
    for node in &args.hosts {
        let [file, lines] = Folder::node_files(&node.host);
        node.check_existing(&folder.path(&file))?;
        let written = keystore(&file, NODE_NAME, &node.all())?;
        note(&file, format!("key and certificate of the node {}", node.host), written);
        let written = folder.write_new(&lines, &config_files::node(&file), Readers::All)?;
        note(&lines, "lines for its config file".into(), written);
    }
    note(
        ADMIN,
        "key and certificate of an administrator, who may do everything".into(),
        keystore(ADMIN, ADMIN_NAME, &[])?,
    );
    let written = folder.write_new("admin.properties", &config_files::admin(), Readers::Owner)?;
    note("admin.properties", "for `vltava --command-config`, as the administrator".into(), written);
    for (name, text, content) in config_files::clients(&dir) {
        // Users will put their passwords there.
        let written = folder.write_new(name, &text, Readers::Owner)?;
        note(name, content.to_owned(), written);
    }
    Ok(InitReport { dir, files, first_host: args.hosts[0].host.clone() })
}

fn table(report: &InitReport) -> String {
    let InitReport { dir, files, first_host } = report;
    let width = files.iter().map(|file| file.name.len()).max().unwrap_or_default();
    let mut text = format!("In {dir}:\n");
    for file in files {
        let before = if file.written { "" } else { " (was there before)" };
        text.push_str(&format!("  {:width$}  {}{before}\n", file.name, file.content));
    }
    let [keystore, lines] = Folder::node_files(first_host);
    let address = if first_host.contains(':') { format!("[{first_host}]") } else { first_host.clone() };
    text + &format!(
        "
Next, for each node, as for {first_host}:
  1. copy {AUTHORITY} and {keystore} to the folder of its config file, for its user to read and nobody else
  2. put the lines of {lines} at the top of that file
  3. start the node. A cluster that has run without encryption changes over in steps: see ssl.plaintext.enable

Then, from here:
  export VLTAVA_SERVER={address}:7092 VLTAVA_COMMAND_CONFIG={dir}/admin.properties
  vltava users create alice
  vltava acls add --allow alice --producer --consumer --topic alice-test --group alice-test

In a running cluster, the first ACL on a topic or group locks out every client that no ACL allows. `vltava acls add` warns about that.
"
    )
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;
    use std::os::unix::fs::PermissionsExt;

    use vltava_client::Security;

    use super::*;

    fn init(dir: &Path, hosts: &[&str]) -> CliResult<InitReport> {
        let hosts = hosts.iter().map(|host| NodeNames::parse(host).unwrap()).collect();
        create_files(&InitArgs { hosts, dir: dir.to_owned(), days: 10 })
    }

    fn files(dir: &Path) -> BTreeMap<String, (String, u32)> {
        let entries = std::fs::read_dir(dir).unwrap().map(Result::unwrap);
        let read = |entry: std::fs::DirEntry| {
            let mode = entry.metadata().unwrap().permissions().mode() & 0o777;
            let text = std::fs::read_to_string(entry.path()).unwrap();
            (entry.file_name().into_string().unwrap(), (text, mode))
        };
        entries.map(read).collect()
    }

    #[test]
    fn a_second_call_adds_hosts_and_keeps_existing_files() {
        let dir = tempfile::tempdir().unwrap();
        init(dir.path(), &["a", "10.0.0.1"]).unwrap();
        let before = files(dir.path());
        init(dir.path(), &["a", "b"]).unwrap();
        let mut after = files(dir.path());
        for new in ["node-b.pem", "node-b.toml"] {
            assert!(after.remove(new).is_some(), "{new}");
        }
        assert_eq!(before, after);
        for (name, (text, mode)) in &after {
            let is_secret = text.contains("PRIVATE KEY") || text.contains("PASSWORD");
            assert!(!is_secret || *mode == 0o600, "{name} has mode {mode:o}");
        }
        std::fs::remove_file(dir.path().join(AUTHORITY_KEY)).unwrap();
        let error = init(dir.path(), &["c"]).err().unwrap().to_string();
        assert!(error.contains(AUTHORITY_KEY), "no second authority takes the first one's place: {error}");
    }

    #[test]
    fn a_certificate_has_all_names_of_its_node() {
        let dir = tempfile::tempdir().unwrap();
        init(dir.path(), &["a+A.Example+[::1]", "b"]).unwrap();
        let before = files(dir.path());
        let names = |file: &str| certificate::parse_all(&before[file].0).unwrap().remove(0).names;
        assert_eq!(names("node-a.pem"), ["a", "a.example", "::1"]);
        assert_eq!(names("node-b.pem"), ["b"]);
        init(dir.path(), &["a", "a+::1"]).unwrap();
        let error = init(dir.path(), &["b+b.example"]).err().unwrap().to_string();
        assert!(error.contains("node-b.pem") && error.contains("not for b.example"), "{error}");
        assert_eq!(files(dir.path()), before);
        for wrong in ["a+", "+a", "a+b:7092"] {
            assert!(NodeNames::parse(wrong).is_err(), "{wrong}");
        }
    }

    #[test]
    fn the_command_line_accepts_its_files() {
        let dir = tempfile::tempdir().unwrap();
        init(dir.path(), &["a"]).unwrap();
        for name in ["admin.properties", "client.properties"] {
            let text = std::fs::read_to_string(dir.path().join(name)).unwrap();
            Security::from_properties(&text, dir.path()).unwrap();
        }
    }
}
