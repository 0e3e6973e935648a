//! Java programs, downloaded with Maven, and the JDK that runs them.

use std::path::{Path, PathBuf};
use std::process::Command;

use crate::Fallible;

/// The launcher of the newest JDK in `/usr/lib/jvm` or `JAVA_HOME`, or else the one on the `PATH`.
pub fn newest_java() -> PathBuf {
    let installed =
        std::fs::read_dir("/usr/lib/jvm").into_iter().flatten().flatten().map(|entry| entry.path());
    let homes = installed.chain(std::env::var_os("JAVA_HOME").map(PathBuf::from));
    let newest = homes.filter(|home| home.join("bin/javac").exists()).max_by_key(|home| java_version(home));
    newest.map_or_else(|| "java".into(), |home| home.join("bin/java"))
}

fn java_version(home: &Path) -> Option<Vec<u32>> {
    let release = std::fs::read_to_string(home.join("release")).ok()?;
    let version = release.lines().find_map(|line| line.strip_prefix("JAVA_VERSION="))?;
    Some(version.split(['"', '.', '-']).filter_map(|part| part.parse().ok()).collect())
}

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
                "org.apache.maven.plugins:maven-dependency-plugin:3.11.0:copy-dependencies",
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
