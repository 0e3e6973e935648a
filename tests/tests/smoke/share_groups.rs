//! The main path of the `share_groups` scenarios.

use std::time::Duration;

use vltava_model::ErrorCode;
use vltava_tests::fixtures::share_groups::{
    JOBS, WORKERS, configure, dead_letters, is, produce, single, wait_position,
};
use vltava_tests::fixtures::share_member::{ACCEPT, REJECT, RELEASE, RENEW, ShareMember};
use vltava_tests::fixtures::support::create;

#[test]
fn a_record_comes_again_until_it_is_accepted_or_given_up() {
    let mut cluster = single("");
    produce(&cluster, "good\nrejected\npoison\n");
    let dead_letters_on =
        ["errors.deadletterqueue.topic.name=failed", "errors.deadletterqueue.copy.record.enable=true"];
    configure(&cluster, WORKERS, &[&dead_letters_on[..], &["share.delivery.count.limit=3"]].concat());
    let [mut a, mut b, mut c] = ["a", "b", "c"].map(|id| ShareMember::join(&cluster, WORKERS, id, JOBS));
    assert_eq!(
        [&mut a, &mut b, &mut c].map(|it| it.fetch_one(&cluster)),
        ["good", "rejected", "poison"].map(|it| is(it, 1))
    );

    assert_eq!(a.acknowledge([(1, ACCEPT)]), Err(ErrorCode::InvalidRecordState), "another member holds it");
    assert_eq!(a.acknowledge([(0, ACCEPT), (3, ACCEPT)]), Err(ErrorCode::InvalidRequest), "never fetched");
    assert_eq!(a.acknowledge([(0, 9)]), Err(ErrorCode::InvalidRequest));
    assert_eq!([a.acknowledge([(0, RENEW)]), b.acknowledge([(1, REJECT)])], [Ok(()); 2]);

    // By a release, by the end of a connection, and by a new session of the same member.
    assert_eq!(c.acknowledge([(2, RELEASE)]), Ok(()));
    assert_eq!(c.fetch_one(&cluster), is("poison", 2));
    c.session = None;
    assert_eq!(b.fetch_one(&cluster), is("poison", 3));
    let _replaced = b.session.take();
    assert_eq!(b.try_fetch(&cluster, Duration::ZERO), Ok(Vec::new()));

    // Neither is finished until it has its dead letter, and the topic for that does not exist.
    assert_eq!(a.acknowledge([(0, ACCEPT)]), Ok(()));
    wait_position(&cluster, WORKERS, (1, 2));
    let metrics = cluster.page(1, "/metrics").expect("it is served");
    let series = r#"{group="workers",topic="jobs",partition="0","#;
    assert!(
        metrics.contains(&format!(r#"vltava_share_group_records{series}state="given-up"}} 2"#)),
        "{metrics}"
    );
    assert!(
        metrics.contains(&format!(r#"vltava_share_group_records_total{series}event="delivered"}} 5"#)),
        "{metrics}"
    );
    create(&cluster, "failed", 1, 1, &["errors.deadletterqueue.group.enable=true"]);
    let letters = dead_letters(&cluster, "failed", 2);
    for (letter, words) in
        letters.iter().zip([["\"rejected\"", "rejected by a member"], ["\"poison\"", "delivery limit"]])
    {
        assert!(
            words.iter().chain(&["__dlq.errors.offset", "workers"]).all(|it| letter.contains(it)),
            "{letter}"
        );
    }
    wait_position(&cluster, WORKERS, (3, 0));

    // A reset counts although the sessions of former members keep the queue open.
    let reset = ["groups", "reset-offsets", WORKERS, "--topic", JOBS, "--to-earliest"];
    assert!(cluster.cli(&reset).err.contains("3 members"));
    [&a, &b, &c].into_iter().for_each(|member| member.leave(&cluster));
    cluster.cli(&reset).ok();
    assert_eq!(ShareMember::join(&cluster, WORKERS, "d", JOBS).fetch_one(&cluster), is("good", 1));
    assert!(cluster.cli(&["groups", "list"]).ok().contains("share"));
    cluster.assert_healthy();
}
