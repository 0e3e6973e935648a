//! One locked host: its facts, and the files that are staged on it.

use std::collections::{BTreeMap, BTreeSet};
use std::fs::{self, File};
use std::os::unix::fs::PermissionsExt;
use std::path::Path;
use std::process::Command;
use std::time::UNIX_EPOCH;

use super::drop_ins;
use super::facts::{self, DirectoryFacts, HostFacts};
use super::inventory::Node;
use super::properties::{CONFIG_DIR, Properties};
use super::security_dir::{self, SecurityDir, TRUSTSTORE};
use super::ssh::{Session, Ssh};
use crate::program::{self, ProgramOutput};
use crate::{DeployError, DeployResult};

const BINARY: &str = "/usr/local/bin/vltava";
const UNIT: &str = "/etc/systemd/system/vltava.service";
const COMMAND_CONFIG: &str = "/etc/vltava/node.properties";
const CONFIG_HEADER: &str = "# deploy/cluster overwrites this file. Edit its inventory instead.\n";

/// Contents by absolute path.
type Files = BTreeMap<String, String>;

pub struct Host<'a> {
    pub node: &'a Node,
    pub ssh: Ssh<'a>,
    session: Session,
    pub facts: HostFacts,
    pub is_selected: bool,
    /// It runs with another CA than the cluster's.
    pub has_foreign_ca: bool,
    /// The config that follows from the inventory.
    pub config: Properties,
    /// The version of the staged binary, if there is one.
    pub new_version: Option<String>,
    /// The staged files that differ from the installed ones.
    pub changed_files: Vec<String>,
    /// What the node will log about the staged files when it starts.
    pub warnings: Vec<String>,
}

pub fn inspect(ssh: Ssh<'_>) -> DeployResult<HostFacts> {
    let report = ssh.run_script("inspect", &[])?;
    Ok(HostFacts::parse(&report, UNIX_EPOCH.elapsed().unwrap_or_default().as_secs().cast_signed()))
}

/// Runs the installed binary. With TLS, it authenticates with the node's files below `credentials_root`.
pub fn run_vltava(
    ssh: Ssh<'_>,
    servers: &str,
    credentials_root: Option<&str>,
    arguments: &[&str],
) -> DeployResult<ProgramOutput> {
    let credentials = credentials_root.map(|root| format!("--command-config={root}{COMMAND_CONFIG}"));
    let mut words = vec![BINARY, "--server", servers];
    words.extend(credentials.as_deref());
    words.extend(arguments);
    ssh.output(&words)
}

pub fn stop(ssh: Ssh<'_>) -> DeployResult {
    ssh.run_script("stop", &[]).map(drop)
}

impl<'a> Host<'a> {
    pub fn connect(ssh: Ssh<'a>, is_selected: bool) -> DeployResult<Self> {
        Ok(Self {
            node: ssh.node,
            ssh,
            session: ssh.open_session()?,
            facts: inspect(ssh)?,
            is_selected,
            has_foreign_ca: false,
            config: Properties::default(),
            new_version: None,
            changed_files: Vec::new(),
            warnings: Vec::new(),
        })
    }

    /// Below it, each file has the path that it will have on the host.
    pub fn staging_dir(&self) -> &str {
        &self.session.staging_dir
    }

    fn stage(&self, files: &Files) -> DeployResult {
        let dir = tempfile::Builder::new().permissions(fs::Permissions::from_mode(0o700)).tempdir();
        let dir = dir.map_err(DeployError::io(std::env::temp_dir()))?;
        let mut tar = Command::new("tar");
        // The variable keeps the tar of macOS from adding files with extended attributes.
        tar.current_dir(dir.path()).env("COPYFILE_DISABLE", "1").args(["-cf", "archive"]);
        for (name, text) in files {
            let name = name.trim_start_matches('/');
            let path = dir.path().join(name);
            fs::create_dir_all(path.with_file_name(""))
                .and_then(|()| fs::write(&path, text))
                .map_err(DeployError::io(&path))?;
            tar.arg(name);
        }
        program::run(&mut tar)?.require_success("tar")?;
        let archive = File::open(dir.path().join("archive")).map_err(DeployError::io(dir.path()))?;
        self.ssh
            .run_with_input(&["tar", "--no-same-owner", "-xmf", "-", "-C", self.staging_dir()], archive)
            .map(drop)
    }

    pub fn stage_certificates(&self, dir: &SecurityDir) -> DeployResult {
        let keystore = self.node.keystore_name();
        self.stage(&Files::from([
            (format!("{CONFIG_DIR}/{TRUSTSTORE}"), dir.read(TRUSTSTORE)?),
            (format!("{CONFIG_DIR}/{keystore}"), dir.read(&keystore)?),
            (COMMAND_CONFIG.to_owned(), security_dir::command_config(&keystore)),
        ]))
    }

    pub fn stage_binary(&mut self, binary: &Path) -> DeployResult {
        let staged = format!("{}{BINARY}", self.staging_dir());
        let file = File::open(binary).map_err(DeployError::io(binary))?;
        self.ssh.run_with_input(
            &["sh", "-c", r#"mkdir -p "${0%/*}" && cat > "$0" && chmod 755 "$0""#, &staged],
            file,
        )?;
        let version = self.ssh.output(&[&staged, "--version"])?.require_success(&format!(
            "{}: {} does not run there; name a binary for the host's architecture and glibc with --binary",
            self.node,
            binary.display()
        ))?;
        self.new_version = Some(version.trim().to_owned());
        Ok(())
    }

    pub fn inspect_directories(&mut self) -> DeployResult {
        let dirs: BTreeSet<_> =
            self.facts.config.iter().chain([&self.config]).flat_map(Properties::data_dirs).collect();
        let dirs: Vec<&str> = dirs.iter().filter_map(|dir| dir.to_str()).collect();
        self.facts.directories =
            DirectoryFacts::parse_all(&self.ssh.run_script("inspect-directories", &dirs)?);
        Ok(())
    }

    pub fn stage_config(&self) -> DeployResult {
        let mut files = Files::from([
            (format!("{UNIT}.d/mounts.conf"), drop_ins::mounts(&self.config, &self.facts)),
            (format!("{UNIT}.d/directories.conf"), drop_ins::sandbox(&self.config)),
        ]);
        if self.facts.config.as_ref() != Some(&self.config) {
            files.insert(
                format!("{CONFIG_DIR}/node.toml"),
                format!("{CONFIG_HEADER}{}", self.config.to_toml()),
            );
        }
        if self.new_version.is_some() {
            let unit = self.ssh.deploy_dir.join("systemd/vltava.service");
            files.insert(UNIT.to_owned(), fs::read_to_string(&unit).map_err(DeployError::io(&unit))?);
        }
        self.stage(&files)
    }

    /// Lets the binary that will run check the staged files.
    pub fn validate(&mut self) -> DeployResult {
        let report = self.ssh.run_script("validate", &[self.staging_dir()])?;
        self.changed_files = facts::values(&report, "changed").map(str::to_owned).collect();
        self.warnings = facts::values(&report, "warning").map(str::to_owned).collect();
        Ok(())
    }

    pub fn activate(&self) -> DeployResult {
        let usable = self.facts.directories_of(&self.config).filter(|dir| self.facts.fault_of(dir).is_none());
        let mut arguments = vec![self.staging_dir()];
        arguments.extend(usable.filter(|dir| dir.node_id.is_none()).filter_map(|dir| dir.real_path.to_str()));
        self.ssh.run_script("activate", &arguments).map(drop)
    }

    pub fn describe_changes(&self) -> Vec<String> {
        let mut lines = self.changed_files.clone();
        lines.extend(self.facts.config.iter().flat_map(|installed| installed.diff(&self.config)));
        lines
    }
}
