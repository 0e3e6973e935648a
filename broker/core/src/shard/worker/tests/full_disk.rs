//! A completely full disk without a reserve: operations that need space wait, and no directory fails.

use vltava_storage::{RESERVE, Storage};

use super::*;

impl Follower {
    /// Removes the reserve and all free space.
    pub(super) fn fill(&self) {
        self.storage.remove_dir_all(&std::path::Path::new(DIR).join(RESERVE)).unwrap();
        self.storage.set_capacity(Some(self.storage.used()));
    }

    fn assert_works(&self) {
        assert_eq!(self.worker.state.directories.failed(), []);
    }

    /// Runs turns and repeats the leader's response until the log ends at `end`.
    pub(super) fn wait_for_end(&mut self, end: u64, response: impl Fn() -> LeaderResponse) {
        let deadline = Instant::now() + Duration::from_secs(20);
        while self.shared.log_end() != Offset::new(end) {
            assert!(Instant::now() < deadline, "it ends at {}", self.shared.log_end());
            let entered = self.runtime.enter();
            assert!(matches!(self.worker.turn(), LoopControl::Continue));
            drop(entered);
            self.respond(response());
        }
    }
}

/// A follower with five records, each in its own segment, whose leader has changed.
fn follower() -> Follower {
    let mut follower = Follower::new(1);
    follower.config.segment_bytes = 100;
    follower.assign(1);
    follower.agree();
    follower.get(0..5, 1);
    follower.wait_until_durable(5);
    follower.assign(3);
    follower
}

#[test]
fn a_truncation_waits_for_space() {
    let mut follower = follower();
    let response = || LeaderResponse::Diverging { epoch: LeaderEpoch::new(1), end: Offset::new(2) };
    follower.fill();
    follower.respond(response());
    follower.assert_works();
    assert_eq!(follower.shared.log_end(), Offset::new(5));
    // Recovery must not truncate either: the replica may have led meanwhile.
    assert_eq!(follower.after_power_cut().log_end(), Offset::new(5));
    follower.storage.set_capacity(None);
    follower.wait_for_end(2, response);
    follower.agree();
    follower.get(2..4, 3);
    follower.wait_until_durable(4);
    assert_eq!(follower.after_power_cut().log_end(), Offset::new(4));
    follower.assert_works();
}

#[test]
fn a_reset_to_a_new_start_offset_waits_for_space() {
    let mut follower = follower();
    let response = || start_at(90);
    follower.fill();
    follower.respond(response());
    follower.assert_works();
    assert_eq!(follower.shared.log_end(), Offset::new(5));
    assert_eq!(follower.after_power_cut().log_end(), Offset::new(5));
    follower.storage.set_capacity(None);
    follower.wait_for_end(90, response);
    let log = follower.after_power_cut();
    assert_eq!((log.log_start(), log.log_end()), (Offset::new(90), Offset::new(90)));
    follower.assert_works();
}

#[test]
fn creating_a_replica_waits_for_space() {
    let mut follower = Follower::new(1);
    let error = std::io::ErrorKind::StorageFull;
    let path = partition().to_string();
    follower.storage.inject(Fault { at: FaultPoint::Name, path, after: 0, times: 100, error });
    follower.assign(1);
    follower.maintain();
    follower.assert_works();
    assert!(matches!(*follower.shared.role(), ReplicaRole::Offline));
    follower.storage.heal();
    follower.maintain();
    follower.agree();
    follower.get(0..5, 1);
    follower.wait_until_durable(5);
}
