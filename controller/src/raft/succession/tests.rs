//! Each rule of a succession, as the only difference from a swap that is due.

use vltava_model::configs::HealingMode;

use super::plan::SuccessionObstacle as Obstacle;
use super::*;
use crate::decide::retire_voters::update;
use crate::raft::vote_claims::VoteClaim;

const ONE: VoterId = VoterId::new(1, 10);
const TWO: VoterId = VoterId::new(2, 20);
const OLD: VoterId = VoterId::new(3, 30);
const NEW: VoterId = VoterId::new(3, 31);
const RIVAL: VoterId = VoterId::new(3, 32);

fn at(seconds: u64) -> Duration {
    Duration::from_secs(seconds)
}

struct SuccessionCase {
    input: SuccessionInput,
    seen: VoterSightings,
}

impl SuccessionCase {
    fn due() -> Self {
        let mut input = SuccessionInput {
            mode: HealingMode::On,
            now: at(20),
            session_timeout: at(3),
            voters: [ONE, TWO, OLD].map(|id| (id, format!("h:{}", id.node))).into(),
            observers: [NEW].into(),
            caught_up: [NEW].into(),
            retired: Vec::new(),
        };
        update(&mut input.retired, OLD, Some(VoterRetirement::SucceededBy(NEW)));
        let claimant = VoteClaimant {
            claim: VoteClaim { address: "h:3".into(), is_authenticated: false },
            since: at(10),
            heard_at: at(20),
            answers_at: ["h:3".to_owned()].into(),
            has_voted: false,
            is_compatible: true,
        };
        let claimants = [(NEW, claimant)].into();
        Self {
            input,
            seen: VoterSightings { claimants, live_voters: [ONE, TWO].into(), ..Default::default() },
        }
    }

    fn claimant(&mut self) -> &mut VoteClaimant {
        self.seen.claimants.get_mut(&NEW).unwrap()
    }

    fn step(&self) -> Result<SuccessionStep, Obstacle> {
        plan::plan(&self.input, &self.seen)[0].step
    }
}

fn step_if<T>(change: impl FnOnce(&mut SuccessionCase) -> T) -> Result<SuccessionStep, Obstacle> {
    let mut case = SuccessionCase::due();
    change(&mut case);
    case.step()
}

#[test]
fn a_swap_follows_admission_catching_up_silence_and_its_record() {
    assert_eq!(step_if(|it| it.input.observers.clear()), Ok(SuccessionStep::Admit));
    assert_eq!(step_if(|it| it.input.caught_up.clear()), Err(Obstacle::CatchingUp));
    assert_eq!(step_if(|it| it.claimant().since = at(18)), Err(Obstacle::Silence(at(1))));
    assert_eq!(step_if(|it| it.input.retired.clear()), Ok(SuccessionStep::Retire));
    assert_eq!(SuccessionCase::due().step(), Ok(SuccessionStep::Swap));
}

#[test]
fn only_the_mode_on_changes_anything() {
    assert_eq!(step_if(|it| it.input.mode = HealingMode::Advise), Err(Obstacle::OnlyAdvised));
    let mut case = SuccessionCase::due();
    case.input.mode = HealingMode::Off;
    assert!(plan::plan(&case.input, &case.seen).is_empty());
}

#[test]
fn a_second_process_stops_the_swap_until_it_has_been_silent() {
    assert_eq!(step_if(|it| it.seen.voters_heard_at.insert(OLD, at(18))), Err(Obstacle::SecondProcess(OLD)));
    assert_eq!(step_if(|it| it.seen.voters_heard_at.insert(OLD, at(17))), Ok(SuccessionStep::Swap));
    let mut case = SuccessionCase::due();
    let rival = VoteClaimant { heard_at: at(18), ..case.claimant().clone() };
    case.seen.claimants.insert(RIVAL, rival);
    assert_eq!(case.step(), Err(Obstacle::SecondProcess(RIVAL)));
    case.claimant().since = at(19);
    assert_eq!(case.step(), Err(Obstacle::Silence(at(2))), "they ran one after the other");
}

#[test]
fn another_address_needs_authentication() {
    assert_eq!(step_if(|it| it.claimant().answers_at.clear()), Err(Obstacle::Unreachable));
    let mut case = SuccessionCase::due();
    case.input.voters.insert(OLD, "elsewhere:3".into());
    assert_eq!(case.step(), Err(Obstacle::UnknownAddress));
    case.claimant().claim.is_authenticated = true;
    assert_eq!(case.step(), Ok(SuccessionStep::Swap));
}

#[test]
fn a_claimant_is_admitted_where_it_answers() {
    let mut case = SuccessionCase::due();
    case.claimant().answers_at = ["configured:3".to_owned()].into();
    assert_eq!(plan::plan(&case.input, &case.seen)[0].address, "configured:3");
}

#[test]
fn an_incompatible_release_is_reported() {
    assert_eq!(step_if(|it| it.claimant().is_compatible = false), Err(Obstacle::IncompatibleRelease));
}

#[test]
fn a_majority_must_be_live_without_the_voter() {
    assert_eq!(step_if(|it| it.seen.live_voters.remove(&TWO)), Err(Obstacle::NoMajority));
    assert_eq!(
        step_if(|it| it.input.voters.insert(VoterId::new(4, 40), "h:4".into())),
        Err(Obstacle::NoMajority)
    );
}

#[test]
fn removed_and_former_voters_get_no_vote() {
    let removed = |id| step_if(|it| update(&mut it.input.retired, id, Some(VoterRetirement::Removed)));
    assert_eq!(removed(OLD), Err(Obstacle::RemovedByAdministrator));
    assert_eq!(removed(NEW), Err(Obstacle::FormerVoter));
    let mut case = SuccessionCase::due();
    case.claimant().has_voted = true;
    assert_eq!(case.step(), Ok(SuccessionStep::Swap), "its log has an uncommitted swap");
    case.input.retired.clear();
    assert_eq!(case.step(), Err(Obstacle::FormerVoter));
    case.input.voters.remove(&OLD);
    assert!(plan::plan(&case.input, &case.seen).is_empty());
}

#[test]
fn a_directory_that_was_succeeded_starts_over_once_it_could_succeed_like_an_empty_one() {
    let mut case = SuccessionCase::due();
    case.input.retired.clear();
    update(&mut case.input.retired, NEW, Some(VoterRetirement::SucceededBy(OLD)));
    case.claimant().has_voted = true;
    assert_eq!(case.step(), Err(Obstacle::Renewing));
    case.input.mode = HealingMode::Advise;
    assert_eq!(case.step(), Err(Obstacle::OnlyAdvised));
    case.seen.voters_heard_at.insert(OLD, at(20));
    assert_eq!(case.step(), Err(Obstacle::SecondProcess(OLD)));
}

#[test]
fn only_silent_observers_with_the_id_of_a_voter_are_dropped() {
    let mut case = SuccessionCase::due();
    case.input.observers.extend([RIVAL, VoterId::new(4, 40)]);
    assert_eq!(plan::abandoned_observers(&case.input, &case.seen), BTreeSet::from([RIVAL]));
    case.input.now = at(1);
    assert!(plan::abandoned_observers(&case.input, &case.seen).is_empty());
}
