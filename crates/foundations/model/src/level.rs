//! The feature level of a cluster: which records, files and messages its nodes may write.
//!
//! Every node can run at a range of levels, and nothing above the cluster's level is written. It is raised on
//! request, when all nodes support the next one, and never lowered. It has nothing to do with the feature
//! levels that Kafka's clients are shown.

use std::fmt;

/// A feature level, from 1. Each named constant is the first level that has the feature.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Level(u32);

/// The first release that can read each level, from level 1 on.
const RELEASES: &[&str] = &["0.1.0", "0.2.0", "0.3.0", "0.4.0", "0.5.0", "0.6.0", "0.7.0"];

impl Level {
    /// The level of release 0.1.0's data, and of a node that has no metadata yet.
    pub const FIRST: Self = Self(1);
    /// The lowest at which a cluster runs. Stored data of any level can be read, and is raised to this one.
    pub const LOWEST: Self = Self(6);
    /// Environment variables that shorten retention apply. Earlier releases ignored them.
    pub const RETENTION_VARIABLES: Self = Self(3);
    /// Metadata positions, which reveal a reverted controller.
    pub const REVERT_DETECTION: Self = Self(6);
    /// Replay remembers the ids of removed topics.
    pub const REMOVED_TOPICS: Self = Self(6);
    /// `unsafe.leader.acks.enable`, which earlier releases do not know.
    pub const LEADER_ACKS_CONFIG: Self = Self(7);
    /// A leader hands over to a follower whose log extends its own, which earlier releases would refuse.
    pub const LEADER_HANDOVER: Self = Self(7);
    /// The evidence that a log had a `log-state`, and how far it was durable. Earlier releases do not maintain it.
    pub const RECOVERY_EVIDENCE: Self = Self(7);
    /// Topics that gain replicas as brokers join: earlier releases would drop that mark.
    pub const REPLICA_GROWTH: Self = Self(7);
    /// Leader epochs that continue above those of a deleted topic with the same name: earlier releases would forget
    /// them.
    pub const RECREATED_TOPIC_EPOCHS: Self = Self(7);
    /// Stored corrections of a wrong clock, which earlier releases do not know.
    pub const CLOCK_CORRECTIONS: Self = Self(7);
    /// ACLs for subnets, which match nobody in earlier releases.
    pub const ACL_SUBNETS: Self = Self(7);
    /// An old password that stays valid beside the new one: earlier releases would refuse it.
    pub const PASSWORD_ROTATION: Self = Self(7);

    /// The highest that this release can read.
    pub const HIGHEST: Self = Self(RELEASES.len() as u32);

    /// Wraps a number; there is no level 0.
    pub const fn new(number: u32) -> Option<Self> {
        if number == 0 { None } else { Some(Self(number)) }
    }

    /// The level as a number, from 1.
    pub const fn get(self) -> u32 {
        self.0
    }

    /// The first release that can read it; `None` for a level that is newer than this release.
    pub fn release(self) -> Option<&'static str> {
        RELEASES.get(self.0 as usize - 1).copied()
    }
}

impl fmt::Display for Level {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.fmt(f)
    }
}

impl fmt::Debug for Level {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "Level({})", self.0)
    }
}

/// The levels at which a node can run.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct LevelRange {
    lowest: Level,
    highest: Level,
}

impl LevelRange {
    /// The range of this release.
    pub const SUPPORTED: Self = Self { lowest: Level::LOWEST, highest: Level::HIGHEST };
    /// The range of release 0.1.0, which does not report one.
    pub const OF_FIRST_RELEASE: Self = Self { lowest: Level::FIRST, highest: Level::FIRST };

    /// From `lowest` to `highest`, inclusive; `None` if that is empty.
    pub fn new(lowest: Level, highest: Level) -> Option<Self> {
        (lowest <= highest).then_some(Self { lowest, highest })
    }

    /// The lowest supported level.
    pub const fn lowest(self) -> Level {
        self.lowest
    }

    /// The highest supported level.
    pub const fn highest(self) -> Level {
        self.highest
    }

    /// Whether `level` can be read.
    pub fn contains(self, level: Level) -> bool {
        self.lowest <= level && level <= self.highest
    }

    /// Why a node with this range can't be in a cluster of `level`, and what to do about it; `None` when it
    /// can.
    pub fn incompatibility(self, level: Level) -> Option<String> {
        if level > self.highest {
            let release = level
                .release()
                .map_or("a newer release".to_owned(), |name| format!("release {name} or later"));
            return Some(format!(
                "it reads feature levels up to {}, not {level}: install {release} on it",
                self.highest
            ));
        }
        (level < self.lowest).then(|| {
            format!(
                "it reads feature levels from {} on, not {level}: run `vltava upgrade finalize` with the \
                 previous release first",
                self.lowest
            )
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_level_has_its_release() {
        assert_eq!(Level::FIRST.release(), Some("0.1.0"));
        assert!(Level::HIGHEST.release().is_some());
        assert_eq!(Level::new(Level::HIGHEST.get() + 1).unwrap().release(), None);
        assert_eq!(Level::new(0), None);
    }

    #[test]
    fn an_incompatible_node_gets_a_remedy() {
        assert_eq!(LevelRange::SUPPORTED.incompatibility(Level::HIGHEST), None);
        let old = LevelRange::OF_FIRST_RELEASE;
        assert_eq!(old.incompatibility(Level::FIRST), None);
        assert!(old.incompatibility(Level::LOWEST).unwrap().contains("release 0.6.0"));
        assert!(LevelRange::SUPPORTED.incompatibility(Level(5)).unwrap().contains("upgrade finalize"));
        assert_eq!(LevelRange::new(Level(2), Level(1)), None);
    }
}
