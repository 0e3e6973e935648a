//! Names the clients that write to topics, for commands that are about to take a topic from them.

use std::collections::BTreeSet;

use vltava_client::{Admin, ClientError};
use vltava_proto::v1::{DescribeClientsRequest, TopicProducer};
use vltava_security::principal::Principal;

use crate::text::one_line;

/// As many as a broker takes in one request.
const TOPICS_MAX: usize = 100;

/// Who has written to the first [`TOPICS_MAX`] of the topics within the last ten minutes.
pub async fn names(
    admin: &Admin,
    topics: impl IntoIterator<Item = &String>,
) -> Result<BTreeSet<String>, ClientError> {
    let topics = topics.into_iter().take(TOPICS_MAX).cloned().collect();
    let clients = admin.describe_clients(DescribeClientsRequest { topics, ..Default::default() }).await?;
    Ok(clients.producers.iter().map(name).collect())
}

fn name(producer: &TopicProducer) -> String {
    let client = match producer.client_id.as_str() {
        "" => "a client".to_owned(),
        id => format!("client {}", one_line(id)),
    };
    let user = match producer.principal == Principal::anonymous().as_str() {
        true => String::new(),
        false => format!(" of {}", one_line(&producer.principal)),
    };
    format!("{client}{user} at {}", producer.host)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_producer_is_named_by_what_is_known_of_it() {
        let named = |principal: &str, client_id: &str| {
            let (principal, client_id) = (principal.into(), client_id.into());
            name(&TopicProducer { principal, client_id, host: "10.0.0.7".into(), topic: "orders".into() })
        };
        assert_eq!(named("User:alice", "shop"), "client shop of User:alice at 10.0.0.7");
        assert_eq!(named("User:ANONYMOUS", ""), "a client at 10.0.0.7");
        assert!(!named("User:alice", "two\nlines").contains('\n'));
    }
}
