//! The part of Kerberos that needs neither its library nor a KDC. `.ci/long kerberos` tests the rest.

use vltava_tests::{Cluster, ClusterOptions, Role};

#[test]
fn principal_rules_are_dynamic_and_a_keytab_is_not() {
    let mut cluster = Cluster::with(ClusterOptions { nodes: vec![Role::Both], ..ClusterOptions::default() });
    let alter = |config: &str| cluster.cli(&["configs", "alter", "--cluster", "--add-config", config]);
    alter("sasl.kerberos.principal.to.local.rules=RULE:[1:$1]/L").ok();
    for (config, expected) in [
        ("sasl.kerberos.principal.to.local.rules=RULE:[1:$2]/L", "is not a valid rule"),
        ("listener.name.kafka.gssapi.sasl.jaas.config=x", "set it in the node's config file"),
    ] {
        let error = alter(config).err;
        assert!(error.contains(expected), "{config}: {error}");
    }
    assert!(cluster.cli(&["configs", "describe", "--cluster"]).ok().contains("RULE:[1:$1]/L"));
    cluster.assert_healthy();
}
