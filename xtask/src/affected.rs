//! Finds the crates and scenarios that changed files can affect, for `.ci/quick`.

use std::collections::BTreeSet;
use std::io::BufRead;
use std::path::{Path, PathBuf};

use serde_json::Value;

use crate::test_tiers::{self, Feature};
use crate::{cargo, output};

const BINARY: &str = "vltava-cli";
/// Every crate's tests depend on it, but use none of its code.
const FEATURES_CRATE: &str = "vltava-features";
/// Workspaces of their own, although their folders are in those of members.
const OTHER_WORKSPACES: [&str; 2] = ["bench/compare", "tests/fuzz/libfuzzer"];

struct Package {
    name: String,
    folder: PathBuf,
    dependencies: Vec<String>,
    test_dependencies: Vec<String>,
}

#[derive(Default, PartialEq, Eq, Debug)]
struct Affected {
    packages: BTreeSet<String>,
    /// Parts of the names of scenarios, of any tier.
    scenarios: BTreeSet<String>,
    /// Whether the binary has changed outside of any feature, so that any scenario may be affected.
    is_shared_code: bool,
}

/// Reads paths from standard input. Prints `package NAME`, `scenario FILTER` and `shared`, one per line.
pub fn run(root: &Path) -> Result<(), String> {
    let changed = std::io::stdin().lock().lines().map(|line| line.map(PathBuf::from));
    let changed: Vec<_> = changed.collect::<Result<_, _>>().map_err(|error| error.to_string())?;
    let affected = select(&changed, &packages(root)?, &test_tiers::features(root)?);
    affected.packages.iter().for_each(|name| println!("package {name}"));
    affected.scenarios.iter().for_each(|filter| println!("scenario {filter}"));
    if affected.is_shared_code {
        println!("shared");
    }
    Ok(())
}

fn packages(root: &Path) -> Result<Vec<Package>, String> {
    let text = output::stdout(cargo::command(root).args(["metadata", "--no-deps", "--format-version=1"]))?;
    let metadata: Value = serde_json::from_str(&text).map_err(|error| format!("cargo metadata: {error}"))?;
    let package = |package: &Value| {
        let dependencies = package["dependencies"].as_array()?;
        let names = |is_for_tests: bool| {
            let of_kind = dependencies.iter().filter(|it| (it["kind"] == "dev") == is_for_tests);
            of_kind
                .filter_map(|it| it["name"].as_str())
                .filter(|it| *it != FEATURES_CRATE)
                .map(str::to_owned)
                .collect()
        };
        Some(Package {
            name: package["name"].as_str()?.to_owned(),
            folder: Path::new(package["manifest_path"].as_str()?)
                .parent()?
                .strip_prefix(root)
                .ok()?
                .to_owned(),
            dependencies: names(false),
            test_dependencies: names(true),
        })
    };
    let packages = metadata["packages"].as_array().and_then(|all| all.iter().map(package).collect());
    packages.ok_or_else(|| "cargo metadata: its output is not understood".to_owned())
}

fn select(changed: &[PathBuf], packages: &[Package], features: &[Feature]) -> Affected {
    let mut affected = Affected::default();
    for file in changed.iter().filter(|file| !OTHER_WORKSPACES.iter().any(|other| file.starts_with(other))) {
        let is_global = ["Cargo.toml", "Cargo.lock", ".cargo"].iter().any(|path| file.starts_with(path));
        let owner = packages
            .iter()
            .filter(|it| file.starts_with(&it.folder))
            .max_by_key(|it| it.folder.components().count());
        let mut rebuilt: BTreeSet<&String> = match is_global {
            true => packages.iter().map(|it| &it.name).collect(),
            false => owner.map(|it| &it.name).into_iter().collect(),
        };
        while let Some(dependent) = packages.iter().find(|it| {
            !rebuilt.contains(&it.name) && it.dependencies.iter().any(|name| rebuilt.contains(name))
        }) {
            rebuilt.insert(&dependent.name);
        }
        let is_tested = |it: &&Package| {
            rebuilt.contains(&it.name) || it.test_dependencies.iter().any(|name| rebuilt.contains(name))
        };
        affected.packages.extend(packages.iter().filter(is_tested).map(|it| it.name.clone()));
        let owners: Vec<_> =
            features.iter().filter(|it| it.folders.iter().any(|folder| file.starts_with(folder))).collect();
        affected.scenarios.extend(owners.iter().flat_map(|feature| feature.scenarios.clone()));
        affected.is_shared_code |= owners.is_empty() && rebuilt.iter().any(|name| *name == BINARY);
    }
    affected
}

#[cfg(test)]
mod tests {
    use super::*;

    fn of(file: &str) -> Affected {
        let root = crate::root();
        select(&[file.into()], &packages(&root).unwrap(), &test_tiers::features(&root).unwrap())
    }

    #[test]
    fn a_change_to_a_feature_affects_its_dependents_and_scenarios_but_no_listener() {
        for file in ["broker/mirroring/src/lib.rs", "crates/mirroring/mirror/src/lib.rs"] {
            let Affected { packages, scenarios, is_shared_code } = of(file);
            assert!(
                ["vltava-broker-mirroring", "vltava-broker", "vltava-sim"]
                    .iter()
                    .all(|it| packages.contains(*it))
            );
            assert!(
                !packages.contains("vltava-broker-grpc") && !packages.contains("vltava-broker-kafka"),
                "{file}"
            );
            assert!(scenarios.contains("mirror_cutover::") && !is_shared_code);
        }
    }

    #[test]
    fn shared_code_affects_every_scenario_and_a_test_helper_only_its_users_tests() {
        assert!(of("broker/core/src/lib.rs").is_shared_code && of("Cargo.lock").is_shared_code);
        let helper = of("broker/testing/src/lib.rs");
        assert!(helper.packages.contains("vltava-broker-kafka") && !helper.packages.contains(BINARY));
        assert_eq!(of("docs/README.md"), Affected::default());
        assert_eq!(of("bench/compare/src/main.rs"), Affected::default());
    }
}
