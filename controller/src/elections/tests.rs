//! Tests of elections: each rule by itself, then a model of logs in which no clean leader may lack a
//! committed record.

use rand::rngs::StdRng;
use rand::seq::{IndexedRandom, SliceRandom};
use rand::{RngExt, SeedableRng};
use vltava_model::racks::PreferredRacks;
use vltava_model::{LeaderEpoch, PartitionEpoch};

use super::*;

fn nodes(ids: &[u32]) -> Vec<NodeId> {
    ids.iter().copied().map(NodeId::new).collect()
}

fn partition(isr: &[u32], elr: &[u32], leader: Option<u32>) -> PartitionImage {
    PartitionImage {
        replicas: nodes(&[1, 2, 3]),
        isr: nodes(isr),
        elr: nodes(elr),
        leader: leader.map(NodeId::new),
        directories: vec![None; 3],
        ..PartitionImage::default()
    }
}

const SAFE: ElectionRules = ElectionRules::clean(2);

fn alive(ids: &'static [u32]) -> impl Fn(NodeId) -> bool {
    move |node| ids.contains(&node.get())
}

#[test]
fn a_leader_in_the_isr_stays() {
    let before = partition(&[1, 2, 3], &[], Some(2));
    let after = PartitionChange::of(&before, SAFE, &alive(&[1])).without(NodeId::new(3)).build().unwrap();
    assert_eq!((after.leader, after.isr), (Some(NodeId::new(2)), nodes(&[1, 2])));
    assert_eq!((after.leader_epoch, after.partition_epoch), (LeaderEpoch::ZERO, PartitionEpoch::new(1)));
    assert!(PartitionChange::of(&before, SAFE, &alive(&[1])).build().is_none());
}

#[test]
fn the_first_replica_in_sync_takes_over() {
    let before = partition(&[3, 2, 1], &[], Some(1));
    let after = PartitionChange::of(&before, SAFE, &alive(&[2, 3])).without(NodeId::new(1)).build().unwrap();
    assert_eq!((after.leader, &after.isr), (Some(NodeId::new(2)), &nodes(&[3, 2])));
    assert_eq!((after.leader_epoch, after.partition_epoch), (LeaderEpoch::new(1), PartitionEpoch::new(1)));
    assert!(after.elr.is_empty(), "the ISR is large enough");
}

#[test]
fn a_drained_broker_leads_only_what_no_other_in_sync_can_lead() {
    let drained = || nodes(&[2]);
    let before = partition(&[1, 2, 3], &[], Some(1));
    let lost = |may_lead: &dyn Fn(NodeId) -> bool| {
        let change = PartitionChange::of(&before, SAFE, may_lead).with_drained(drained());
        change.without(NodeId::new(1)).build().unwrap().leader
    };
    assert_eq!(lost(&alive(&[2, 3])), Some(NodeId::new(3)), "it comes later in the assignment");
    assert_eq!(lost(&alive(&[2])), Some(NodeId::new(2)), "better than no leader");
    // A drained leader keeps leading until another is elected.
    let leads = partition(&[1, 2, 3], &[], Some(2));
    assert!(PartitionChange::of(&leads, SAFE, &alive(&[1, 2, 3])).with_drained(drained()).build().is_none());
    let mut preferred = partition(&[1, 2, 3], &[], Some(1));
    preferred.replicas = nodes(&[2, 1, 3]);
    let may_lead = alive(&[1, 2, 3]);
    let back = PartitionChange::of(&preferred, SAFE, &may_lead)
        .with_drained(drained())
        .preferring(preferred.preferred_leader());
    assert!(back.build().is_none(), "its leaderships do not return to it");
    // The same applies to the ELR.
    let nobody = partition(&[], &[2, 3], None);
    let after = PartitionChange::of(&nobody, SAFE, &may_lead).with_drained(drained()).build().unwrap();
    assert_eq!(after.leader, Some(NodeId::new(3)));
}

#[test]
fn a_replica_that_leaves_a_small_isr_stays_eligible() {
    let may_lead = alive(&[2, 3]);
    let before = partition(&[1, 2], &[], Some(1));
    let one = PartitionChange::of(&before, SAFE, &may_lead).without(NodeId::new(1)).build().unwrap();
    assert_eq!((&one.isr, &one.elr, one.leader), (&nodes(&[2]), &nodes(&[1]), Some(NodeId::new(2))));
    let none = PartitionChange::of(&one, SAFE, &alive(&[3])).without(NodeId::new(2)).build().unwrap();
    assert_eq!((&none.isr, &none.elr, none.leader), (&nodes(&[]), &nodes(&[1, 2]), None));
    assert_eq!(none.last_known_elr, nodes(&[2]), "the last leader is remembered");
    assert_eq!(none.leader_epoch, LeaderEpoch::new(2));

    let back = PartitionChange::of(&none, SAFE, &alive(&[1, 3])).build().unwrap();
    assert_eq!((&back.isr, &back.elr, back.leader), (&nodes(&[1]), &nodes(&[2]), Some(NodeId::new(1))));
    assert_eq!(back.leader_recovery, LeaderRecovery::Recovered);
    let grown = PartitionChange::of(&back, SAFE, &alive(&[1, 3])).with_isr(nodes(&[1, 3])).build().unwrap();
    assert_eq!((&grown.elr, &grown.last_known_elr), (&nodes(&[]), &nodes(&[])));
}

#[test]
fn no_elr_member_is_elected_while_the_isr_is_not_empty() {
    let before = partition(&[2], &[1], None);
    assert!(PartitionChange::of(&before, SAFE, &alive(&[1])).build().is_none());
}

#[test]
fn only_an_unclean_election_elects_outside_the_isr_and_elr() {
    let before = partition(&[1], &[2], Some(1));
    let outsider = alive(&[3]);
    let after = PartitionChange::of(&before, SAFE, &outsider).without(NodeId::new(1)).build().unwrap();
    assert_eq!((after.leader, &after.elr), (None, &nodes(&[1, 2])));

    let unclean = ElectionRules { unclean: UncleanElection::Allowed, ..SAFE };
    let after = PartitionChange::of(&after, unclean, &outsider).build().unwrap();
    assert_eq!((after.leader, &after.isr), (Some(NodeId::new(3)), &nodes(&[3])));
    assert_eq!(after.leader_recovery, LeaderRecovery::Recovering);
    assert!(after.elr.is_empty(), "an unclean election clears the ELR");
}

#[test]
fn the_last_leader_returns_when_every_replica_may_lack_records() {
    let lost = LogDefect::MayLackRecords;
    let nobody = alive(&[]);
    let before = partition(&[1, 2], &[], Some(1));
    let first =
        PartitionChange::of(&before, SAFE, &nobody).with_defect(NodeId::new(2), lost).build().unwrap();
    let second =
        PartitionChange::of(&first, SAFE, &nobody).with_defect(NodeId::new(1), lost).build().unwrap();
    assert_eq!((second.leader, &second.elr, &second.last_known_elr), (None, &nodes(&[]), &nodes(&[1, 2])));
    assert!(
        PartitionChange::of(&second, SAFE, &alive(&[2, 3])).build().is_none(),
        "it waits for the last leader"
    );
    let back = PartitionChange::of(&second, SAFE, &alive(&[1, 2])).build().unwrap();
    assert_eq!((back.leader, back.leader_recovery), (Some(NodeId::new(1)), LeaderRecovery::Recovering));

    let wiped = PartitionChange::of(&second, SAFE, &nobody).with_defect(NodeId::new(1), LogDefect::Empty);
    let wiped = wiped.build().unwrap();
    assert_eq!(wiped.last_known_elr, nodes(&[2]), "an empty log is never the last resort");
    assert!(PartitionChange::of(&wiped, SAFE, &alive(&[1])).build().is_none());
}

#[test]
fn a_damaged_replica_leaves_the_isr_and_raises_the_leader_epoch() {
    let may_lead = alive(&[1, 2, 3]);
    let before = partition(&[1, 2, 3], &[], Some(1));
    let leader = PartitionChange::of(&before, SAFE, &may_lead).damaged(NodeId::new(1), "a bit".into());
    let leader = leader.build().unwrap();
    assert_eq!((leader.leader, &leader.isr), (Some(NodeId::new(2)), &nodes(&[2, 3])));
    assert!(leader.is_damaged(NodeId::new(1)) && !leader.damaged[0].was_eligible, "it will be emptied");
    let follower = PartitionChange::of(&before, SAFE, &may_lead).damaged(NodeId::new(3), "a bit".into());
    let follower = follower.build().unwrap();
    assert_eq!((follower.leader, &follower.isr), (Some(NodeId::new(1)), &nodes(&[1, 2])));
    assert_eq!(follower.leader_epoch, LeaderEpoch::new(1), "the leader must forget its progress");
    let again = PartitionChange::of(&follower, SAFE, &may_lead).damaged(NodeId::new(3), "a bit".into());
    assert_eq!(again.build().unwrap().leader_epoch, LeaderEpoch::new(2));
    let emptied =
        PartitionChange::of(&follower, SAFE, &may_lead).with_defect(NodeId::new(3), LogDefect::Empty);
    let emptied = emptied.build().unwrap();
    assert_eq!(
        (&emptied.damaged[..], &emptied.emptied, &emptied.isr),
        (&[][..], &nodes(&[3]), &nodes(&[1, 2]))
    );
    let back = PartitionChange::of(&emptied, SAFE, &may_lead).with_isr(nodes(&[1, 2, 3])).build().unwrap();
    assert!(back.emptied.is_empty());
}

#[test]
fn there_is_no_clean_election_while_the_only_complete_replica_is_damaged() {
    let alone = ElectionRules { min_insync_replicas: 1, ..SAFE };
    let everybody = alive(&[1, 2, 3]);
    // 2 may lack records, and led before; 3 is behind.
    let mut before = partition(&[1], &[], Some(1));
    before.last_known_elr = nodes(&[2]);
    let offline = PartitionChange::of(&before, alone, &everybody).damaged(NodeId::new(1), "a bit".into());
    let offline = offline.build().unwrap();
    assert_eq!((offline.leader, &offline.isr, &offline.elr), (None, &nodes(&[]), &nodes(&[])));
    assert!(offline.damaged[0].was_eligible);
    assert!(PartitionChange::of(&offline, alone, &everybody).build().is_none());

    // The operator restores it,
    let restored = PartitionChange::of(&offline, alone, &everybody).restored(NodeId::new(1)).build().unwrap();
    assert_eq!(
        (restored.leader, restored.leader_recovery),
        (Some(NodeId::new(1)), LeaderRecovery::Recovered)
    );
    // or gives its records up, after which it does not count any more.
    let unclean = ElectionRules { unclean: UncleanElection::Allowed, ..alone };
    let after_unclean = PartitionChange::of(&offline, unclean, &everybody).build().unwrap();
    assert_eq!(
        (after_unclean.leader, after_unclean.leader_recovery),
        (Some(NodeId::new(2)), LeaderRecovery::Recovering)
    );
    let late =
        PartitionChange::of(&after_unclean, alone, &everybody).restored(NodeId::new(1)).build().unwrap();
    assert!(late.elr.is_empty() && late.isr == nodes(&[2]) && late.damaged.is_empty());

    // The last leader is not elected while a damaged replica with more records may still be restored.
    let mut waiting = partition(&[], &[1], None);
    waiting.last_known_elr = nodes(&[2]);
    let found = PartitionChange::of(&waiting, SAFE, &everybody).damaged(NodeId::new(1), "a bit".into());
    assert_eq!(found.build().unwrap().leader, None);

    // A crash may have cost a damaged replica its unsynced records.
    let crashed = PartitionChange::of(&offline, alone, &everybody);
    let crashed = crashed.with_defect(NodeId::new(1), LogDefect::MayLackRecords).build().unwrap();
    assert!(!crashed.damaged[0].was_eligible);
}

#[test]
fn an_unclean_election_loses_as_little_as_it_can() {
    let unclean = ElectionRules { unclean: UncleanElection::Allowed, ..SAFE };
    let elected = |image: &PartitionImage, may_lead: &dyn Fn(NodeId) -> bool| {
        PartitionChange::of(image, unclean, may_lead).build().and_then(|after| after.leader).map(NodeId::get)
    };
    let mut image = partition(&[], &[3], None);
    assert_eq!(elected(&image, &alive(&[1, 2, 3])), Some(3), "it has everything, so nothing is lost");
    image.emptied = nodes(&[1]);
    assert_eq!(elected(&image, &alive(&[1, 2])), Some(2), "1 is known to be empty");
    assert_eq!(elected(&image, &alive(&[1])), Some(1), "better than no leader");
    image.emptied.clear();
    assert_eq!(elected(&image, &alive(&[1, 2])), Some(1));
    image.last_known_elr = nodes(&[3, 2]);
    assert_eq!(elected(&image, &alive(&[1, 2])), Some(2), "it was eligible once");
    image.damaged = vec![DamagedReplica { node: NodeId::new(2), what: "a bit".into(), was_eligible: false }];
    assert_eq!(elected(&image, &alive(&[1, 2])), Some(1), "a damaged replica is never elected");
    assert_eq!(elected(&image, &alive(&[2])), None);
}

#[test]
fn the_preferred_replica_leads_when_it_is_in_sync() {
    let may_lead = alive(&[1, 2, 3]);
    let before = partition(&[2, 1], &[], Some(2));
    let after =
        PartitionChange::of(&before, SAFE, &may_lead).preferring(before.preferred_leader()).build().unwrap();
    assert_eq!((after.leader, after.isr), (Some(NodeId::new(1)), nodes(&[2, 1])));
    let lags = partition(&[2, 3], &[], Some(2));
    assert!(
        PartitionChange::of(&lags, SAFE, &may_lead).preferring(lags.preferred_leader()).build().is_none()
    );
    let fenced = alive(&[2, 3]);
    assert!(
        PartitionChange::of(&before, SAFE, &fenced).preferring(before.preferred_leader()).build().is_none()
    );
}

const BROKERS: usize = 5;

/// One partition, first on three of the brokers, with their logs; a record is a number that is never used
/// twice.
struct Model {
    image: PartitionImage,
    rules: ElectionRules<'static>,
    racks: BrokerRacks,
    synced: bool,
    logs: Vec<Vec<u32>>,
    /// Brokers whose process runs.
    running: Vec<bool>,
    /// Brokers that the image shows as active.
    active: Vec<bool>,
    /// Brokers whose log is damaged, which the image shows.
    damaged: Vec<bool>,
    committed: Vec<u32>,
    next: u32,
}

impl Model {
    fn new(min_insync_replicas: u32, synced: bool) -> Self {
        Self {
            image: PartitionImage {
                replicas: nodes(&[0, 1, 2]),
                isr: nodes(&[0, 1, 2]),
                leader: Some(NodeId::new(0)),
                directories: vec![None; 3],
                ..PartitionImage::default()
            },
            rules: ElectionRules::clean(min_insync_replicas),
            racks: (0..).map(NodeId::new).zip("aabbc".chars().map(String::from)).collect(),
            synced,
            logs: vec![Vec::new(); BROKERS],
            running: vec![true; BROKERS],
            active: vec![true; BROKERS],
            damaged: vec![false; BROKERS],
            committed: Vec::new(),
            next: 0,
        }
    }

    /// The leader, if its process runs and knows it.
    fn leader(&self) -> Option<usize> {
        let leader = self.image.leader?.get() as usize;
        (self.running[leader] && self.active[leader]).then_some(leader)
    }

    fn change(&mut self, change: impl FnOnce(PartitionChange) -> PartitionChange) {
        let active = self.active.clone();
        let may_lead = |node: NodeId| active[node.get() as usize];
        let Some(after) =
            change(PartitionChange::of(&self.image, self.rules, &may_lead).with_racks(self.racks.clone()))
                .build()
        else {
            return;
        };
        assert_eq!(after.contradiction(), None, "{after:?}");
        assert_eq!(after.partition_epoch, self.image.partition_epoch.next());
        let epochs = after.leader_epoch.get() - self.image.leader_epoch.get();
        let found_damaged = after.damaged.len() > self.image.damaged.len();
        let dropped: Vec<_> =
            self.image.replicas.iter().copied().filter(|node| !after.has_replica(*node)).collect();
        let raised = after.leader != self.image.leader || found_damaged || !dropped.is_empty();
        assert_eq!(epochs, u32::from(raised), "one leader for each epoch");
        if let Some(leader) = after.leader {
            assert!(after.isr.contains(&leader));
        }
        let elected = after.leader != self.image.leader;
        let unclean = elected && after.leader_recovery == LeaderRecovery::Recovering;
        self.image = after;
        for node in dropped {
            self.logs[node.get() as usize].clear();
            self.damaged[node.get() as usize] = false;
        }
        if let (true, Some(leader)) = (unclean, self.leader()) {
            assert!(!self.synced, "no synced replica can lack records");
            // Records that the unclean leader lacks are lost, as its recovery state says.
            let log = &self.logs[leader];
            let kept = self.committed.iter().zip(log).take_while(|(a, b)| a == b).count();
            self.committed.truncate(kept);
            self.image.leader_recovery = LeaderRecovery::Recovered;
        }
    }

    fn step(&mut self, random: &mut StdRng) {
        let node = random.random_range(0..BROKERS);
        let id = NodeId::new(node as u32);
        let leader = self.leader();
        match random.random_range(0..13) {
            0 | 1 => {
                if let Some(leader) = leader {
                    self.logs[leader].push(self.next);
                    self.next += 1;
                }
            }
            2 | 3 => {
                let follows = self.image.has_replica(id) && self.running[node] && !self.damaged[node];
                if let Some(leader) = leader.filter(|_| follows) {
                    self.logs[node] = self.logs[leader].clone();
                }
            }
            4 => self.commit(),
            5 => {
                if leader.is_some_and(|leader| leader != node) {
                    self.change(|change| change.without(id));
                }
            }
            6 => self.expand(node, id),
            7 => {
                if self.running[node] && random.random_ratio(1, 2) {
                    self.crash(node, random);
                }
            }
            8 => self.fence(node, id),
            9 if random.random_ratio(1, 3) => self.damage(node, id),
            10 => self.repair(node, id),
            11 => self.reassign(random),
            _ => self.restart(node, id),
        }
        self.check();
    }

    /// Starts or cancels a reassignment.
    fn reassign(&mut self, random: &mut StdRng) {
        let mut target = nodes(&[0, 1, 2, 3, 4]);
        target.shuffle(random);
        target.truncate(random.random_range(1..4));
        if random.random_ratio(1, 3) {
            target = self.image.original().collect();
        }
        let after = reassignment::towards(&self.image, &target, |_| None);
        self.change(|change| change.reassigned(after));
    }

    fn commit(&mut self) {
        let isr = &self.image.isr;
        let replicas = self.image.effective_replica_count();
        let Some(leader) = self.leader().filter(|_| self.rules.is_enough(isr, replicas, &self.racks)) else {
            return;
        };
        let log = &self.logs[leader];
        let members = self.image.isr.iter().map(|node| &self.logs[node.get() as usize]);
        let shared = |other: &Vec<u32>| log.iter().zip(other).take_while(|(a, b)| a == b).count();
        let end = members.map(shared).min().unwrap_or(0);
        if end > self.committed.len() {
            self.committed = log[..end].to_vec();
        }
    }

    /// The leader takes a replica into the ISR that has all that it has.
    fn expand(&mut self, node: usize, id: NodeId) {
        let Some(leader) = self.leader() else { return };
        if !self.active[node]
            || !self.image.has_replica(id)
            || self.damaged[node]
            || self.logs[node] != self.logs[leader]
            || self.image.isr.contains(&id)
        {
            return;
        }
        let mut isr = self.image.isr.clone();
        isr.push(id);
        self.change(|change| change.with_isr(isr));
    }

    fn crash(&mut self, node: usize, random: &mut StdRng) {
        self.running[node] = false;
        if !self.synced {
            let kept = random.random_range(0..=self.logs[node].len());
            self.logs[node].truncate(kept);
        }
    }

    fn damage(&mut self, node: usize, id: NodeId) {
        if self.running[node] && !self.damaged[node] && self.image.has_replica(id) {
            self.damaged[node] = true;
            self.change(|change| change.damaged(id, "a bit".into()));
        }
    }

    /// A damaged replica is emptied if another leads; otherwise it is restored.
    fn repair(&mut self, node: usize, id: NodeId) {
        if !self.damaged[node] {
            return;
        }
        self.damaged[node] = false;
        if self.image.leader.is_some() {
            self.logs[node].clear();
            self.change(|change| change.with_defect(id, LogDefect::Empty));
        } else {
            self.change(|change| change.restored(id));
        }
    }

    fn fence(&mut self, node: usize, id: NodeId) {
        if self.active[node] {
            self.active[node] = false;
            self.change(|change| change.without(id));
        }
    }

    /// A new process registers; a fenced one that is running is unfenced.
    fn restart(&mut self, node: usize, id: NodeId) {
        if !self.running[node] {
            self.active[node] = false;
            match self.synced {
                true => self.change(|change| change.without(id)),
                false if !self.image.has_replica(id) => {}
                false => self.change(|change| change.with_defect(id, LogDefect::MayLackRecords)),
            }
            self.running[node] = true;
        } else if !self.active[node] {
            self.active[node] = true;
            if self.image.leader.is_none() {
                self.change(|change| change);
            }
        }
    }

    fn check(&self) {
        if let Some(leader) = self.leader() {
            let log = &self.logs[leader];
            assert!(log.starts_with(&self.committed), "leader {leader} of {:?} lost records", self.image);
        }
    }
}

#[test]
fn no_clean_leader_lacks_a_committed_record() {
    for seed in 0..4_500_u64 {
        let mut random = StdRng::seed_from_u64(seed);
        let min = *[1, 2, 3].choose(&mut random).unwrap();
        let mut model = Model::new(min, seed % 2 == 0);
        if seed >= 3_000 {
            model.rules.min_insync_racks = 2;
            model.rules.preferred_racks = PreferredRacks::new("c,b");
        }
        for _ in 0..120 {
            model.step(&mut random);
        }
        // All brokers come back: the partition has a leader again.
        for node in (0..BROKERS).cycle().take(3 * BROKERS) {
            model.repair(node, NodeId::new(node as u32));
            model.restart(node, NodeId::new(node as u32));
        }
        assert!(model.leader().is_some(), "seed {seed}: {:?}", model.image);
        model.check();
    }
}
