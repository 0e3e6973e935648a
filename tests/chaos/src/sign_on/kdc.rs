//! MIT's KDC on loopback, which only clients contact. Kerberos uses neither DNS nor the system's files.

use std::collections::BTreeSet;
use std::fs::{self, File};
use std::net::{Ipv4Addr, TcpStream, UdpSocket};
use std::path::{Path, PathBuf};
use std::process::{Child, Command};

use vltava_cluster::free_port;
use vltava_tests::wait;

use super::Provider;
use crate::security::{Security, USER};
use crate::{Fallible, START_TIMEOUT, sandbox};

const REALM: &str = "VLTAVA.TEST";
const CONFIG: &str = "krb5.conf";
const SERVICE: &str = "kafka";
/// The brokers' keytab has its keys too, but they must not accept its tickets.
const OTHER_SERVICE: &str = "other";
const BROKER_KEYTAB: &str = "brokers.keytab";
const CLIENT_KEYTAB: &str = "client.keytab";
/// Clients need new tickets several times in a run.
const TICKET_LIFETIME: &str = "40 seconds";

/// The variables that this program and all of its children need.
pub fn environment(dir: &Path) -> [(&'static str, PathBuf); 3] {
    [
        ("KRB5_CONFIG", dir.join(CONFIG)),
        ("KRB5_KDC_PROFILE", dir.join(CONFIG)),
        ("KRB5RCACHEDIR", dir.to_owned()),
    ]
}

pub struct Kdc {
    dir: PathBuf,
    port: u16,
    hosts: BTreeSet<String>,
    process: Option<Child>,
}

impl Kdc {
    pub fn start(dir: &Path, hosts: &BTreeSet<String>) -> Fallible<Self> {
        let mut port = free_port();
        // The KDC also listens for UDP, with which `free_port` reserves its blocks of ports.
        while UdpSocket::bind((Ipv4Addr::LOCALHOST, port)).is_err() {
            port = free_port();
        }
        let mut kdc = Self { dir: dir.to_owned(), port, hosts: hosts.clone(), process: None };
        fs::write(dir.join(CONFIG), kdc.config())?;
        sandbox::run("kdb5_util", &["create", "-s", "-P", "master-password"])?;
        kdc.add_principal(USER, CLIENT_KEYTAB)?;
        for host in hosts {
            for service in [SERVICE, OTHER_SERVICE] {
                kdc.add_principal(&format!("{service}/{host}"), BROKER_KEYTAB)?;
            }
        }
        kdc.resume()?;
        Ok(kdc)
    }

    fn config(&self) -> String {
        let port = self.port;
        let dir = self.dir.display();
        format!(
            r#"[libdefaults]
default_realm = {REALM}
dns_lookup_kdc = false
dns_lookup_realm = false
dns_uri_lookup = false
dns_canonicalize_hostname = false
rdns = false
qualify_shortname = ""
[realms]
{REALM} = {{
    kdc = 127.0.0.1:{port}
    kdc_listen = 127.0.0.1:{port}
    kdc_tcp_listen = 127.0.0.1:{port}
    database_name = {dir}/principals
    key_stash_file = {dir}/stash
}}
[logging]
kdc = STDERR
"#
        )
    }

    fn add_principal(&self, principal: &str, keytab: &str) -> Fallible<()> {
        sandbox::run("kadmin.local", &["addprinc", "-randkey", "-maxlife", TICKET_LIFETIME, principal])?;
        self.add_key(principal, keytab)
    }

    /// Gives the principal a new key version, and appends it to the keytab.
    fn add_key(&self, principal: &str, keytab: &str) -> Fallible<()> {
        sandbox::run("kadmin.local", &["ktadd", "-k", &self.dir.join(keytab).to_string_lossy(), principal])
    }

    fn credentials(&self, tls: vltava_load::Security, service: &str) -> vltava_load::Security {
        tls.with_keytab(self.dir.join(CLIENT_KEYTAB), &format!("{USER}@{REALM}"), service)
    }
}

impl Provider for Kdc {
    fn config_lines(&self, host: &str) -> String {
        format!(
            "listener.name.kafka.sasl.enabled.mechanisms = [\"GSSAPI\"]\n\
             listener.name.kafka.gssapi.sasl.jaas.config = \
             'Krb5LoginModule required keyTab=\"{BROKER_KEYTAB}\" principal=\"{SERVICE}/{host}@{REALM}\";'\n"
        )
    }

    fn valid_credentials(&self, with_password: Security) -> Security {
        Security { kafka: self.credentials(with_password.kafka, SERVICE), ..with_password }
    }

    fn invalid_credentials(&self, tls: &vltava_load::Security) -> Vec<vltava_load::Security> {
        vec![self.credentials(tls.clone(), OTHER_SERVICE)]
    }

    fn stop(&mut self) -> Fallible<bool> {
        let Some(mut process) = self.process.take() else { return Ok(false) };
        process.kill()?;
        process.wait()?;
        Ok(true)
    }

    fn resume(&mut self) -> Fallible<()> {
        let log = self.dir.join("kdc.log");
        let output = File::options().create(true).append(true).open(&log)?;
        self.process = Some(Command::new("krb5kdc").arg("-n").stderr(output).spawn()?);
        Ok(wait::until("the KDC", START_TIMEOUT, || {
            let connected = TcpStream::connect((Ipv4Addr::LOCALHOST, self.port));
            connected
                .map(drop)
                .map_err(|error| format!("{error}\n{}", fs::read_to_string(&log).unwrap_or_default()))
        })?)
    }

    fn rotate_key(&mut self) -> Fallible<()> {
        // A running KDC could issue a ticket for a key that is not in the keytab yet.
        let was_running = self.stop()?;
        self.hosts.iter().try_for_each(|host| self.add_key(&format!("{SERVICE}/{host}"), BROKER_KEYTAB))?;
        if was_running { self.resume() } else { Ok(()) }
    }
}

impl Drop for Kdc {
    fn drop(&mut self) {
        if let Err(error) = self.stop() {
            eprintln!("the KDC can't be stopped: {error}");
        }
    }
}
