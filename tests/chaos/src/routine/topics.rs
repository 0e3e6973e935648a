//! The topics of a round.

use super::nodes::NODES;

pub const REPLICATION_FACTOR: usize = 3;
/// The initial number of partitions of each application topic.
pub const PARTITIONS: usize = 2;

/// It has many partitions with one record each. Node 1 leads them, and node 2 takes over in its absence.
pub const DORMANT: &str = "dormant";
pub const DORMANT_REPLICAS: [u32; REPLICATION_FACTOR] = [1, 2, 3];
/// Node 2 leads it throughout, so handing the dormant partitions back should not affect it.
pub const BYSTANDER: &str = "bystander";
pub const BYSTANDER_REPLICAS: [u32; REPLICATION_FACTOR] = [2, 3, 4];
/// Enough to reach each of a broker's shards.
pub const BYSTANDER_PARTITIONS: usize = 4;

#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub enum Pace {
    Busy,
    /// Active only between the steps of the plan.
    Quiet,
}

/// A topic of the applications. Transactions have their own, because some consumers cannot filter them.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub struct Topic {
    pub pace: Pace,
    pub is_transactional: bool,
}

impl Topic {
    pub const BUSY: [Self; 2] = Self::with_pace(Pace::Busy);
    pub const QUIET: [Self; 2] = Self::with_pace(Pace::Quiet);
    pub const ALL: [Self; 4] = [Self::BUSY[0], Self::BUSY[1], Self::QUIET[0], Self::QUIET[1]];

    const fn with_pace(pace: Pace) -> [Self; 2] {
        [Self { pace, is_transactional: false }, Self { pace, is_transactional: true }]
    }

    pub fn name(self) -> String {
        let contents = if self.is_transactional { "payments" } else { "orders" };
        format!("{:?}-{contents}", self.pace).to_lowercase()
    }

    /// Each node leads at least one of the quiet topics' initial partitions, and one of the busy ones.
    pub fn replicas(self, partition: usize) -> Vec<u32> {
        let leader = partition + if self.is_transactional { PARTITIONS } else { 0 };
        NODES.into_iter().cycle().skip(leader).take(REPLICATION_FACTOR).collect()
    }
}
