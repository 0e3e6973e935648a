//! A broker's coordinators of groups and transactions, independent of the client protocol.
//!
//! | module | contents |
//! |---|---|
//! | [`coordinators`] | what all kinds of coordinators have in common |
//! | [`groups`] | the groups that this broker coordinates |
//! | [`transactions`] | the transactions that this broker coordinates, and their end markers |
//! | [`limits`] | the limits that a cluster's history can fill |

pub mod coordinators;
pub mod groups;
pub mod limits;
pub mod transactions;

use std::sync::Arc;

use futures_util::future::BoxFuture;

use self::groups::GroupCoordinators;
use self::transactions::TransactionCoordinators;

/// The tasks that run for as long as the broker does. They are boxed, so that they are compiled in this crate.
pub fn tasks(
    groups: &Arc<GroupCoordinators>,
    transactions: &Arc<TransactionCoordinators>,
) -> Vec<BoxFuture<'static, ()>> {
    vec![
        Box::pin(groups.clone().run()),
        Box::pin(groups::topic::OFFSETS.keep_replicated(groups.state.clone())),
        Box::pin(groups::lag::run(groups.clone())),
        Box::pin(transactions.clone().run()),
        Box::pin(transactions::TOPIC.keep_replicated(groups.state.clone())),
        Box::pin(transactions::open::run(transactions.clone())),
    ]
}
