//! Chooses the build profile of the simulator from the number of seeds.

use crate::tools;

/// From this many seeds on, the faster binary saves more CPU time than its longer build costs: see
/// docs/contributing/testing.md.
const MANY_SEEDS: u64 = 1000;

/// The profile for a simulator with these arguments.
pub fn profile(mut args: impl Iterator<Item = String>) -> String {
    let seeds = args.find(|arg| arg == "--seeds").and_then(|_| args.next()?.parse().ok());
    if seeds.is_some_and(|seeds: u64| seeds >= MANY_SEEDS) { "search".to_owned() } else { tools::profile() }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_many_seeds_are_worth_the_longer_build() {
        let of = |args: &str| profile(args.split_whitespace().map(str::to_owned));
        assert_eq!(of("--seed 1000"), tools::profile());
        assert_eq!(of("--seeds 999 --from 30000"), tools::profile());
        assert_eq!(of("--from 7 --seeds 1000 --jobs 2"), "search");
        assert_eq!(of("--seeds"), tools::profile());
        assert_eq!(of("--seeds many"), tools::profile());
    }
}
