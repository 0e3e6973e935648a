//! Delivers certificates and rotates the CA, without restarts.
//!
//! A rotation keeps the new CA and its certificates in `next/`. After each step all nodes trust each other, and
//! the operator's directory is valid for every other command. An interrupted rotation can therefore be repeated.

use std::fs;
use std::path::Path;

use vltava_transport::{Pem, unusable_authorities};

use super::facts;
use super::host::Host;
use super::properties::CONFIG_DIR;
use super::security_dir::{ADMIN_KEYSTORE, CA_KEY, Certificates, SecurityDir, TRUSTSTORE};
use super::site::Site;
use crate::error::refuse_if_any;
use crate::{DeployError, DeployResult};

const NEXT: &str = "next";

pub fn deliver(site: &mut Site<'_>, renews: bool) -> DeployResult {
    let dir = require_managed_certificates(site)?;
    if renews {
        if !dir.has(CA_KEY) {
            return Err(DeployError::refused(format!(
                "{} has no {CA_KEY}: put the renewed certificates of your CA there, and omit --renew",
                dir.0.display()
            )));
        }
        site.options.issuer.renew(&dir.0)?;
    }
    site.prepare_certificates()?;
    validate(site, &dir)?;
    install(site, &dir, "has the current certificates")
}

pub fn begin_rotation(site: &mut Site<'_>) -> DeployResult {
    let dir = require_managed_certificates(site)?;
    site.prepare_certificates()?;
    if !dir.has(NEXT) {
        create_next(site, &dir)?;
    }
    let next = open_next(site, &dir)?;
    validate(site, &dir)?;
    dir.write(TRUSTSTORE, &Certificates(&dir.authorities()?.0 | &next.authorities()?.0).to_pem())?;
    install(site, &dir, "trusts both CAs")?;
    site.options.progress.report(format!(
        "Give every client {}, which now has both CAs. A client with a certificate of the old CA also needs a new one, \
         such as {}. Then run `deploy/cluster rotate-ca --finish`.",
        dir.0.join(TRUSTSTORE).display(),
        next.0.join(ADMIN_KEYSTORE).display()
    ));
    Ok(())
}

pub fn finish_rotation(site: &mut Site<'_>) -> DeployResult {
    let dir = require_managed_certificates(site)?;
    if !dir.has(NEXT) {
        return Err(DeployError::refused(
            "no rotation is in progress: `deploy/cluster rotate-ca` begins one",
        ));
    }
    site.prepare_certificates()?;
    let next = open_next(site, &dir)?;
    let authorities = next.authorities()?;
    let unprepared = site
        .hosts
        .iter()
        .filter(|host| !authorities.0.is_subset(&Certificates::parse(&host.facts.truststore).0));
    refuse_if_any(Vec::from_iter(unprepared.map(|host| {
        format!(
            "{} does not trust the new CA yet: run `deploy/cluster rotate-ca`, and update the clients",
            host.node
        )
    })))?;
    // A node may have the file without having loaded it.
    install(site, &dir, "trusts both CAs")?;

    for entry in fs::read_dir(&next.0).map_err(DeployError::io(&next.0))? {
        let name = entry.map_err(DeployError::io(&next.0))?.file_name();
        if let Some(name) = name.to_str().filter(|name| name.ends_with(".pem") && *name != TRUSTSTORE) {
            dir.write(name, &next.read(name)?)?;
        }
    }
    if dir.has(CA_KEY) && !next.has(CA_KEY) {
        fs::rename(dir.0.join(CA_KEY), dir.0.join("retired-ca-key.pem")).map_err(DeployError::io(&dir.0))?;
    }
    install(site, &dir, "has a certificate of the new CA")?;
    install(site, &next, "no longer trusts the old CA")?;

    dir.write(TRUSTSTORE, &next.read(TRUSTSTORE)?)?;
    // A half-deleted directory would look like the beginning of another rotation.
    let discarded = tempfile::tempdir_in(&dir.0).map_err(DeployError::io(&dir.0))?;
    fs::rename(&next.0, discarded.path())
        .and_then(|()| discarded.close())
        .map_err(DeployError::io(&next.0))?;
    site.options
        .progress
        .report(format!("The CA is rotated. Replace all other copies of {}.", dir.0.display()));
    Ok(())
}

fn require_managed_certificates(site: &Site<'_>) -> DeployResult<SecurityDir> {
    let dir = site.inventory.security_dir.clone().map(SecurityDir);
    let dir = dir.ok_or_else(|| {
        DeployError::Usage("the inventory has `security = none`, so there are no certificates".into())
    })?;
    let mut problems = Vec::new();
    for host in site.selected() {
        let expected = Path::new(CONFIG_DIR).join(host.node.keystore_name());
        let keystore = host.facts.config.as_ref().and_then(|config| config.text("ssl.keystore.location"));
        if keystore.is_none_or(|name| Path::new(CONFIG_DIR).join(name) != expected) {
            problems.push(format!(
                "{} does not use {}: remove any ssl.keystore.location from the inventory, and run `deploy/cluster restart {}`",
                host.node,
                expected.display(),
                host.node.id
            ));
        } else if host.ssh.output(&["openssl", "version"])?.code != Some(0) {
            problems.push(format!(
                "{}: install openssl, which verifies the certificate that the node serves",
                host.node
            ));
        }
    }
    refuse_if_any(problems).map(|()| dir)
}

fn create_next(site: &Site<'_>, dir: &SecurityDir) -> DeployResult {
    let path = dir.0.join(NEXT);
    if !dir.has(CA_KEY) {
        return Err(DeployError::refused(format!(
            "the certificates come from your own CA: put the new {TRUSTSTORE} and certificates into {}",
            path.display()
        )));
    }
    let temporary = tempfile::tempdir_in(&dir.0).map_err(DeployError::io(&dir.0))?;
    let next = SecurityDir(temporary.path().join(NEXT));
    site.options.issuer.reissue(&dir.0, &next.0)?;
    // CAs that were added for clients stay.
    let mut authorities = next.authorities()?;
    for authority in dir.authorities()?.0 {
        if !dir.is_trusted_by(&site.inventory.nodes[0], &Certificates([authority.clone()].into()).to_pem())? {
            authorities.0.insert(authority);
        }
    }
    next.write(TRUSTSTORE, &authorities.to_pem())?;
    fs::rename(&next.0, &path).map_err(DeployError::io(&path))
}

fn open_next(site: &mut Site<'_>, dir: &SecurityDir) -> DeployResult<SecurityDir> {
    let next = SecurityDir(dir.0.join(NEXT));
    // Without this, an empty directory would get a generated CA.
    next.read(TRUSTSTORE)?;
    next.complete(&site.inventory.nodes, site.options.issuer)?;
    refuse_if_any(site.find_unaccepted_certificates(&next)?)?;
    validate(site, &next)?;
    Ok(next)
}

fn validate(site: &mut Site<'_>, dir: &SecurityDir) -> DeployResult {
    site.prepare_each(|host| match host.is_selected {
        true => host.stage_certificates(dir).and_then(|()| host.validate()),
        false => Ok(()),
    })
}

/// Returns when every selected node that runs has loaded the files.
fn install(site: &Site<'_>, dir: &SecurityDir, outcome: &str) -> DeployResult {
    let progress = site.options.progress;
    for host in site.selected() {
        host.stage_certificates(dir)?;
        host.ssh.run_script("install-certificates", &[host.staging_dir()])?;
    }
    for host in site.selected() {
        if host.facts.process.is_running() {
            progress.wait_until(&format!("{} {outcome}", host.node), || verify_served(host, dir)).map_err(
                |error| {
                    error.with_remedy(
                        "`journalctl -u vltava` on that host has the reason. Repeat the command to resume.",
                    )
                },
            )?;
        }
        progress.report(format!("{} {outcome}", host.node));
    }
    Ok(())
}

fn verify_served(host: &Host<'_>, dir: &SecurityDir) -> DeployResult {
    let node = host.node;
    let address = if node.is_broker() { node.grpc_address() } else { node.controller_address() };
    let report = host.ssh.run_script("served-certificate", &[&address, &node.keystore_name()])?;
    let served = Certificates::parse(&report).0;
    if served.is_empty() || !served.is_subset(&Certificates::parse(&dir.read(&node.keystore_name())?).0) {
        return Err(DeployError::Failed("it still serves another certificate".into()));
    }
    // A handshake shows only the names of the trusted CAs, and generated ones all have the same name.
    let named = facts::values(&report, "authority").count();
    let truststore = dir.read(TRUSTSTORE)?;
    let listed = truststore.matches("BEGIN CERTIFICATE").count();
    let unusable = unusable_authorities(&Pem::Text(truststore))
        .map_err(|error| DeployError::Failed(error.to_string()))?;
    match named == 0 || (named <= listed && named + unusable.len() >= listed) {
        true => Ok(()),
        false => Err(DeployError::Failed(format!("it trusts {named} CAs instead of {listed}"))),
    }
}
