//! What a decision costs with ten thousand entries: no allocation, and at most two microseconds.

use std::alloc::{GlobalAlloc, Layout, System};
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering::Relaxed};
use std::time::{Duration, Instant};

use vltava_access::{Access, AccessSettings, Caller, Operation, Resource, authorise};
use vltava_metadata::{Image, record};
use vltava_model::access::{Acl, PatternType, Permission, ResourceType};
use vltava_model::{ClusterId, Level};
use vltava_security::acls;
use vltava_security::principal::Principal;

struct CountingAllocator;

static ALLOCATIONS: AtomicUsize = AtomicUsize::new(0);

// SAFETY: every call is forwarded unchanged to the system's allocator.
unsafe impl GlobalAlloc for CountingAllocator {
    unsafe fn alloc(&self, layout: Layout) -> *mut u8 {
        ALLOCATIONS.fetch_add(1, Relaxed);
        // SAFETY: the caller meets the requirements of the system's allocator.
        unsafe { System.alloc(layout) }
    }

    unsafe fn dealloc(&self, pointer: *mut u8, layout: Layout) {
        // SAFETY: as above.
        unsafe { System.dealloc(pointer, layout) }
    }
}

#[global_allocator]
static ALLOCATOR: CountingAllocator = CountingAllocator;

const ENTRIES: usize = 10_000;
const DECISIONS: u32 = 1000;

/// Release builds check the promised time; debug builds, that it does not grow with the number of entries.
const DECISION_TIME_MAX: Duration = Duration::from_micros(if cfg!(debug_assertions) { 100 } else { 2 });

/// A hundred users with a hundred entries each: half of them literal, half prefixed.
fn entry(number: usize) -> Acl {
    let (user, topic) = (number % 100, number / 100);
    Acl {
        resource: ResourceType::Topic,
        pattern: if topic % 2 == 0 { PatternType::Literal } else { PatternType::Prefixed },
        name: format!("team-{user}.topic-{topic}").into(),
        principal: format!("User:{user}").into(),
        host: "*".into(),
        operation: Operation::Write,
        permission: Permission::Allow,
    }
}

// The only test here: the allocations of concurrent tests would be counted too.
#[test]
fn a_decision_among_ten_thousand_entries_allocates_nothing_and_takes_two_microseconds() {
    let acls = acls::AuthorizerSettings { enabled: true, ..acls::AuthorizerSettings::default() };
    let access = Access::new(AccessSettings { acls, ..AccessSettings::default() });
    let mut records = vec![record::cluster(ClusterId::new(1)), record::level(Level::HIGHEST)];
    records.extend((0..ENTRIES).map(|number| record::acl(&entry(number))));
    let empty = Image::empty();
    access.apply_metadata(empty.replayed(empty.offset(), &records).unwrap().access());

    let caller = Caller { principal: Principal::user("42"), access: Arc::clone(&access), ..Caller::node() };
    let topics = ["team-42.topic-50", "team-42.topic-51-eu"].map(Resource::Topic);
    let round = || {
        let (allocations, began) = (ALLOCATIONS.load(Relaxed), Instant::now());
        for topic in topics.iter().cycle().take(DECISIONS as usize) {
            assert!(authorise(&caller, Operation::Write, topic).is_ok());
        }
        (began.elapsed() / DECISIONS, ALLOCATIONS.load(Relaxed) - allocations)
    };
    // The best of many, as the machine may do other things.
    let (time, allocations) = (0..50).map(|_| round()).min().expect("there are rounds");
    println!("{time:?} for a decision among {ENTRIES} entries");
    assert!(time <= DECISION_TIME_MAX, "{time:?}");
    assert_eq!(allocations, 0);
    assert!(authorise(&caller, Operation::Write, &Resource::Topic("team-43.topic-50")).is_err());
}
