//! Builds the simulator.

use std::path::{Path, PathBuf};

use crate::tools;

pub const SEARCH_PROFILE: &str = "search";

/// The profile for a simulator with these arguments. Only a single seed may use the `requested` one, because
/// the optimized build pays for itself within a few dozen seeds.
pub fn profile(mut args: impl Iterator<Item = String>, requested: Option<String>) -> String {
    requested.filter(|_| !args.any(|arg| arg == "--seeds")).unwrap_or_else(|| SEARCH_PROFILE.to_owned())
}

/// Builds the simulator and returns the path of its binary.
pub fn binary(root: &Path, profile: &str) -> Result<PathBuf, String> {
    if profile != SEARCH_PROFILE {
        return tools::binary(root, profile, "vltava-sim");
    }
    // No other tool uses this profile, so it needs only the simulator's own features. `VLTAVA_BUG` enables a bug.
    tools::build(root, profile, &["--features=vltava-model/seeded-bugs", "--package", "vltava-sim"])?;
    Ok(tools::target(root).join(profile).join("vltava-sim"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_search_is_always_optimized() {
        let of = |args: &str, requested: Option<&str>| {
            profile(args.split(' ').map(str::to_owned), requested.map(str::to_owned))
        };
        assert_eq!(of("--seed 1", None), SEARCH_PROFILE);
        assert_eq!(of("--seed 1", Some("dev")), "dev");
        assert_eq!(of("--from 7 --seeds 2", Some("dev")), SEARCH_PROFILE);
    }
}
