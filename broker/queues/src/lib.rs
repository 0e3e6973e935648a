//! Delivers the records of the partitions that a broker leads: to share groups, and to other topics when they are due.
//!
//! | module | contents |
//! |---|---|
//! | [`queues`] | the partitions as share groups read them, and their dead letters |
//! | [`schedules`] | scheduled delivery |
//! | [`idempotent_append`] | appends the broker's own batches to any partition |

pub mod idempotent_append;
pub mod queues;
pub mod schedules;

use std::sync::Arc;

use futures_util::future::BoxFuture;
use vltava_broker_groups::groups::GroupCoordinators;

use self::queues::Queues;
use self::schedules::Schedules;

/// The tasks that run for as long as the broker does. They are boxed, so that they are compiled in this crate.
pub fn tasks(
    groups: &Arc<GroupCoordinators>,
    queues: &Arc<Queues>,
    schedules: &Arc<Schedules>,
) -> Vec<BoxFuture<'static, ()>> {
    vec![
        Box::pin(queues::dead_letters::monitor::run(groups.clone())),
        Box::pin(queues::host::run_all(queues.clone())),
        Box::pin(schedules.clone().keep_states()),
        Box::pin(schedules::tasks::run(schedules.clone())),
    ]
}
