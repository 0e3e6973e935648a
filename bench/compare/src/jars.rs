//! Java programs, downloaded with Maven.

use std::path::{Path, PathBuf};
use std::process::Command;

use crate::Fallible;

pub fn kafka() -> Fallible<PathBuf> {
    Ok(fetch("kafka", "pom.xml")
        .map_err(|error| format!("{error}; --kafka names a folder with Kafka's jars"))?)
}

/// The version that the client tests use.
pub fn mirror_maker() -> Fallible<PathBuf> {
    fetch("mirror-maker", "../../tests/clients/connect/pom.xml")
}

/// Downloads the dependencies of a POM into `target/NAME`, unless they are already there.
fn fetch(name: &str, pom: &str) -> Fallible<PathBuf> {
    let here = Path::new(env!("CARGO_MANIFEST_DIR"));
    let jars = here.join("target").join(name);
    let complete = jars.join("complete");
    if !complete.exists() {
        println!("Downloading {name} with Maven");
        let status = Command::new("mvn")
            .args(["--quiet", "--batch-mode", "--file"])
            .arg(here.join(pom))
            .args([
                "org.apache.maven.plugins:maven-dependency-plugin:3.8.1:copy-dependencies",
                "-DincludeScope=runtime",
            ])
            .arg(format!("-DoutputDirectory={}", jars.display()))
            .status()
            .map_err(|error| format!("mvn does not run: {error}"))?;
        if !status.success() {
            return Err(format!("Maven failed to download {name}: see above").into());
        }
        std::fs::write(complete, "")?;
    }
    Ok(jars)
}
