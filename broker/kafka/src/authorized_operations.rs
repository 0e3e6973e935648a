//! The `authorized_operations` field of responses: one bit per operation, at the position of Kafka's code for
//! it.

use vltava_broker_core::requests::Operation::{
    Alter, AlterConfigs, ClusterAction, Create, Delete, Describe, DescribeConfigs, IdempotentWrite, Read,
    Write,
};
use vltava_broker_core::requests::{Caller, Operation, Resource, may};

/// The field's value if the client did not ask for it.
pub const OMITTED: i32 = i32::MIN;

pub fn for_topic(caller: &Caller, name: &str) -> i32 {
    const ALL: [Operation; 8] = [Read, Write, Create, Delete, Alter, Describe, DescribeConfigs, AlterConfigs];
    bits(caller, &Resource::Topic(name), &ALL)
}

pub fn for_group(caller: &Caller, id: &str) -> i32 {
    bits(caller, &Resource::Group(id), &[Read, Delete, Describe, DescribeConfigs, AlterConfigs])
}

/// Empty unless the caller may describe the cluster.
pub fn for_cluster(caller: &Caller) -> i32 {
    const ALL: [Operation; 7] =
        [Create, Alter, Describe, ClusterAction, DescribeConfigs, AlterConfigs, IdempotentWrite];
    let may_describe = may(caller, Describe, &Resource::Cluster);
    bits(caller, &Resource::Cluster, if may_describe { &ALL } else { &[] })
}

fn bits(caller: &Caller, resource: &Resource<'_>, operations: &[Operation]) -> i32 {
    let allowed = operations.iter().filter(|operation| may(caller, **operation, resource));
    allowed.fold(0, |bits, operation| bits | 1 << operation.number())
}

#[cfg(test)]
mod tests {
    use vltava_access::Access;

    use super::*;

    #[test]
    fn without_an_authorizer_all_operations_are_allowed() {
        let anybody = Caller { access: Access::open(), ..Caller::node() };
        assert_eq!(for_topic(&anybody, "t"), 0b1101_1111_1000);
        assert_eq!(for_group(&anybody, "g"), 0b1101_0100_1000);
        assert_eq!(for_cluster(&anybody), 0b1_1111_1010_0000);
    }
}
